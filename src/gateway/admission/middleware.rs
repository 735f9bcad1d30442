//! Processing common to all requests before routing: head size limits, authentication, admission
//! control for the node and the user, and metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use faasm_api::MAX_URI;
use faasm_config::GatewayOptions;
use faasm_types::errno::Errno;
use http::header::{HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, Request, StatusCode, Uri};
use tower::Service;

use super::access::{RequestCaller, UserDirectory};
use super::user_limits::{ConnectionUser, LimitRejection, UserLimits, UserRequestPermit};
use crate::error::ApiError;
use crate::metrics::{HttpMetrics, RouteKind};
use crate::server::service::{ClientConnection, HttpService};

/// Maximum total size of header names and values.
pub const MAX_HEADER_BYTES: usize = 16 << 10;
/// Maximum size of a request head. Beyond it, hyper sends a bare 431 and closes the connection.
pub const MAX_HEAD_BYTES: usize = 64 << 10;

/// The router, wrapped in authentication and admission control.
pub struct AdmittedRoutes {
    router: Router,
    directory: Arc<UserDirectory>,
    pub user_limits: UserLimits,
    max_requests: usize,
    in_flight: AtomicUsize,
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
            user_limits: UserLimits::new(options),
            max_requests: options.requests,
            in_flight: AtomicUsize::new(0),
            metrics: HttpMetrics::new(),
        })
    }

    /// Handles a request. Dropping the future cancels it.
    pub async fn handle(
        self: Arc<Self>,
        connection: &ConnectionUser,
        mut request: Request<Body>,
    ) -> Response {
        let route = RouteKind::from_path(request.uri().path());
        let timed = self.metrics.begin(route);
        let mut response = match self.admit(route, connection, &mut request) {
            Err(rejection) => {
                if !rejection.delay.is_zero() {
                    tokio::time::sleep(rejection.delay).await;
                }
                rejection.error.into_response()
            }
            Ok(_permits) => match self.router.clone().call(request).await {
                Ok(response) => response,
                Err(never) => match never {},
            },
        };
        // Outputs, values and files share the web UI's origin, so a browser must not run them as
        // code.
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        timed.complete(response.status().as_u16());
        response
    }

    /// Authenticates the request, stores the result in its extensions, and acquires its permits.
    fn admit(
        &self,
        route: RouteKind,
        connection: &ConnectionUser,
        request: &mut Request<Body>,
    ) -> Result<(NodeRequestPermit<'_>, Option<UserRequestPermit>), LimitRejection> {
        let reject_now = |error| LimitRejection { error, delay: Duration::ZERO };
        check_head(request).map_err(reject_now)?;
        let node_permit = NodeRequestPermit { in_flight: &self.in_flight };
        let already_in_flight = self.in_flight.fetch_add(1, Ordering::Relaxed);
        // HTTP/1.0 needs no `Host`. A browser always sends one, so this cannot be DNS rebinding.
        if request.version() == http::Version::HTTP_10 {
            let localhost = http::HeaderValue::from_static("localhost");
            request.headers_mut().entry(http::header::HOST).or_insert(localhost);
        }
        let caller = self.directory.authenticate(request.headers());
        let mut user_permit = None;
        if route != RouteKind::Monitoring {
            if already_in_flight >= self.max_requests {
                return Err(reject_now(self.at_capacity_error()));
            }
            if let Ok(principal) = &caller {
                let at = Instant::now();
                connection.assign_to(&self.user_limits, &principal.name, at)?;
                user_permit = Some(self.user_limits.admit_request(principal, at)?);
            }
        }
        request.extensions_mut().insert(RequestCaller(caller));
        Ok((node_permit, user_permit))
    }

    fn at_capacity_error(&self) -> ApiError {
        let detail = format!(
            "this node has reached its limit on requests in flight ({}); retry, or use another \
             node",
            self.max_requests
        );
        ApiError::new(Errno::Full, detail)
    }
}

impl HttpService for AdmittedRoutes {
    fn metrics(&self) -> &HttpMetrics {
        &self.metrics
    }

    fn respond(
        self: Arc<Self>,
        connection: &ClientConnection,
        request: Request<Body>,
    ) -> impl Future<Output = Response> + Send {
        self.handle(&connection.user, request)
    }
}

/// Counts a request against the node's limit until it is dropped.
struct NodeRequestPermit<'a> {
    in_flight: &'a AtomicUsize,
}

impl Drop for NodeRequestPermit<'_> {
    fn drop(&mut self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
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
    check_head_size(request.uri(), request.headers())
}

pub fn check_head_size(uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    let length = uri.path_and_query().map_or(0, |text| text.as_str().len());
    if length > MAX_URI {
        let detail = format!(
            "the path and query are {length} bytes long, but the limit is {MAX_URI}; send large \
             data as the function's input"
        );
        return Err(ApiError::new(Errno::TooBig, detail).with_status(StatusCode::URI_TOO_LONG));
    }
    let length = header_bytes(headers);
    if length > MAX_HEADER_BYTES {
        let detail =
            format!("the headers are {length} bytes long, but the limit is {MAX_HEADER_BYTES}");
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
    use faasm_api::calls::ErrorBody;
    use http_body_util::BodyExt;
    use tokio::sync::Notify;

    use super::*;

    fn request(uri: &str) -> Request<Body> {
        Request::get(uri).body(Body::empty()).unwrap()
    }

    fn admitted_routes(router: Router, requests: usize) -> Arc<AdmittedRoutes> {
        let options = GatewayOptions { requests, requests_per_user: 100, ..Default::default() };
        AdmittedRoutes::new(router, Arc::new(UserDirectory::unguarded()), &options)
    }

    async fn ask(routes: &Arc<AdmittedRoutes>, request: Request<Body>) -> Response {
        routes.clone().handle(&ConnectionUser::default(), request).await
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
        let routes = admitted_routes(router, 1);
        let held = routes.clone();
        let first = tokio::spawn(async move { ask(&held, request("/v1/nodes")).await });
        entered.notified().await;
        let rejection = ask(&routes, request("/v1/nodes")).await;
        assert_eq!(rejection.headers()["retry-after"], "1");
        assert_eq!(code(rejection).await, (503, "FAASM_EFULL".to_owned()));
        assert_eq!(ask(&routes, request("/healthz")).await.status(), 200);
        release.notify_one();
        assert_eq!(first.await.unwrap().status(), 200);
        assert_eq!(routes.in_flight.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn a_dropped_request_releases_its_permit() {
        let router = Router::new().route("/v1/nodes", get(std::future::pending::<()>));
        let routes = admitted_routes(router, 1);
        let handling = ask(&routes, request("/v1/nodes"));
        let gone = tokio::time::timeout(std::time::Duration::ZERO, handling).await;
        assert!(gone.is_err());
        assert_eq!(routes.in_flight.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn long_heads_are_rejected() {
        let routes = admitted_routes(Router::new(), 1);
        let long = request(&format!("/{}", "x".repeat(MAX_URI)));
        let response = ask(&routes, long).await;
        assert_eq!(code(response).await, (414, "FAASM_ETOOBIG".to_owned()));
        let mut wide = request("/");
        wide.headers_mut().insert("x", "y".repeat(MAX_HEADER_BYTES).parse().unwrap());
        assert_eq!(code(ask(&routes, wide).await).await, (431, "FAASM_ETOOBIG".to_owned()));
    }
}
