//! Processing common to all requests before routing: head size limits, authentication, admission
//! control for the node and the user, and metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, Request, StatusCode};
use tower::Service;

use super::access::{RequestCaller, UserDirectory};
use super::error::ApiError;
use super::metrics::{HttpMetrics, RouteKind};
use super::user_limits::{ConnectionUser, LimitRefusal, UserLimits, UserRequestPlace};
use crate::api::MAX_URI;
use crate::config::GatewayOptions;
use crate::errno::Errno;

/// Maximum total size of header names and values.
pub const MAX_HEADERS: usize = 16 << 10;
/// Maximum size of a request head. Beyond it, hyper sends a bare 431 and closes the connection.
pub const MAX_HEAD: usize = 64 << 10;

/// The router, wrapped in authentication and admission control.
pub struct AdmittedRoutes {
    router: Router,
    directory: Arc<UserDirectory>,
    pub lanes: UserLimits,
    requests: usize,
    under_way: AtomicUsize,
    pub metrics: HttpMetrics,
}

impl AdmittedRoutes {
    pub fn new(
        router: Router,
        directory: Arc<UserDirectory>,
        options: &GatewayOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            router,
            directory,
            lanes: UserLimits::new(options),
            requests: options.requests,
            under_way: AtomicUsize::new(0),
            metrics: HttpMetrics::new(),
        })
    }

    /// Handles a request. Dropping the future cancels it.
    pub async fn handle(
        self: Arc<Self>,
        connection: &ConnectionUser,
        mut request: Request<Body>,
    ) -> Response {
        let route = RouteKind::of(request.uri().path());
        let timed = self.metrics.begin(route);
        let mut response = match self.admit(route, connection, &mut request) {
            Err(refused) => {
                if !refused.after.is_zero() {
                    tokio::time::sleep(refused.after).await;
                }
                refused.error.into_response()
            }
            Ok(_places) => match self.router.clone().call(request).await {
                Ok(response) => response,
                Err(never) => match never {},
            },
        };
        // Outputs, values and files share the web UI's origin, so a browser must not run them as
        // code.
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        timed.answered(response.status().as_u16());
        response
    }

    /// Authenticates the request, stores the result in its extensions, and acquires its permits.
    fn admit(
        &self,
        route: RouteKind,
        connection: &ConnectionUser,
        request: &mut Request<Body>,
    ) -> Result<(RequestPlace<'_>, Option<UserRequestPlace>), LimitRefusal> {
        let now = |error| LimitRefusal { error, after: Duration::ZERO };
        check_head(request).map_err(now)?;
        let place = RequestPlace { under_way: &self.under_way };
        let before = self.under_way.fetch_add(1, Ordering::Relaxed);
        // HTTP/1.0 needs no `Host`. A browser always sends one, so this cannot be DNS rebinding.
        if request.version() == http::Version::HTTP_10 {
            let localhost = http::HeaderValue::from_static("localhost");
            request.headers_mut().entry(http::header::HOST).or_insert(localhost);
        }
        let caller = self.directory.caller(request.headers());
        let mut lane = None;
        if route != RouteKind::Watch {
            if before >= self.requests {
                return Err(now(self.full()));
            }
            if let Ok(principal) = &caller {
                let at = Instant::now();
                connection.used_by(&self.lanes, &principal.name, at)?;
                lane = Some(self.lanes.enter(principal, at)?);
            }
        }
        request.extensions_mut().insert(RequestCaller(caller));
        Ok((place, lane))
    }

    fn full(&self) -> ApiError {
        let detail = format!(
            "this node has reached its limit on requests in flight ({}); retry, or use another \
             node",
            self.requests
        );
        ApiError::new(Errno::Full, detail)
    }
}

/// Counts a request against the node's limit until it is dropped.
struct RequestPlace<'a> {
    under_way: &'a AtomicUsize,
}

impl Drop for RequestPlace<'_> {
    fn drop(&mut self) {
        self.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

fn check_head(request: &Request<Body>) -> Result<(), ApiError> {
    // No route accepts a partial body; each would mistake it for the whole (RFC 9110, 14.5).
    if !request.method().is_safe() && request.headers().contains_key(http::header::CONTENT_RANGE) {
        return Err(ApiError::invalid(
            "Content-Range is not supported: send the whole body, or write a part of a value with \
             ?offset=N",
        ));
    }
    let uri = request.uri();
    let length = uri.path_and_query().map_or(0, |text| text.as_str().len());
    if length > MAX_URI {
        let detail = format!(
            "the path and query are {length} bytes long, but the limit is {MAX_URI}; send large \
             data as the function's input"
        );
        return Err(ApiError::new(Errno::TooBig, detail).with_status(StatusCode::URI_TOO_LONG));
    }
    let length = header_bytes(request.headers());
    if length > MAX_HEADERS {
        let detail = format!("the headers are {length} bytes long, but the limit is {MAX_HEADERS}");
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Err(ApiError::new(Errno::TooBig, detail).with_status(status));
    }
    Ok(())
}

fn header_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use http_body_util::BodyExt;
    use tokio::sync::Notify;

    use super::*;
    use crate::api::calls::ErrorBody;

    fn request(uri: &str) -> Request<Body> {
        Request::get(uri).body(Body::empty()).unwrap()
    }

    fn front(router: Router, requests: usize) -> Arc<AdmittedRoutes> {
        let options = GatewayOptions { requests, requests_per_user: 100, ..Default::default() };
        AdmittedRoutes::new(router, Arc::new(UserDirectory::unguarded()), &options)
    }

    async fn ask(front: &Arc<AdmittedRoutes>, request: Request<Body>) -> Response {
        front.clone().handle(&ConnectionUser::default(), request).await
    }

    async fn code(response: Response) -> (u16, String) {
        let status = response.status().as_u16();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        let body: ErrorBody = serde_json::from_slice(&bytes).unwrap();
        (status, body.error.code)
    }

    #[tokio::test]
    async fn requests_past_the_limit_get_503_but_health_is_answered() {
        let (entered, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (inside, wait) = (entered.clone(), release.clone());
        let hold = move || async move {
            inside.notify_one();
            wait.notified().await;
        };
        let router =
            Router::new().route("/v1/nodes", get(hold)).route("/healthz", get(|| async {}));
        let front = front(router, 1);
        let held = front.clone();
        let first = tokio::spawn(async move { ask(&held, request("/v1/nodes")).await });
        entered.notified().await;
        let refused = ask(&front, request("/v1/nodes")).await;
        assert_eq!(refused.headers()["retry-after"], "1");
        assert_eq!(code(refused).await, (503, "FAASM_EFULL".to_owned()));
        assert_eq!(ask(&front, request("/healthz")).await.status(), 200);
        release.notify_one();
        assert_eq!(first.await.unwrap().status(), 200);
        assert_eq!(front.under_way.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn a_dropped_request_gives_its_place_back() {
        let router = Router::new().route("/v1/nodes", get(std::future::pending::<()>));
        let front = front(router, 1);
        let handling = ask(&front, request("/v1/nodes"));
        let gone = tokio::time::timeout(std::time::Duration::ZERO, handling).await;
        assert!(gone.is_err());
        assert_eq!(front.under_way.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn long_heads_are_refused() {
        let front = front(Router::new(), 1);
        let long = request(&format!("/{}", "x".repeat(MAX_URI)));
        let response = ask(&front, long).await;
        assert_eq!(code(response).await, (414, "FAASM_ETOOBIG".to_owned()));
        let mut wide = request("/");
        wide.headers_mut().insert("x", "y".repeat(MAX_HEADERS).parse().unwrap());
        assert_eq!(code(ask(&front, wide).await).await, (431, "FAASM_ETOOBIG".to_owned()));
    }
}
