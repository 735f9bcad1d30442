//! Wraps a listener's service, and records its changes and the requests that it denies.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use faasm_consensus::Consensus;
use faasm_types::id::NodeId;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::audit::{AuditEvent, AuditOutcome};
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, Method, Request, StatusCode, Uri};

use super::AuditNote;
use super::actions::{self, AuditedRoute};
use crate::admission::access::{UserDirectory, bearer_token_hash};
use crate::metrics::{AUTH_REJECTED, HttpMetrics, RouteKind};
use crate::server::service::{ClientConnection, HttpService};
use crate::state::GatewayState;

/// How long a response waits for its event to commit. That takes one round of Raft, unless the
/// leader fails just then.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

pub struct AuditedService<S> {
    inner: Arc<S>,
    /// The most specific first. Empty for the web listener, whose paths belong to functions.
    routes: Vec<AuditedRoute>,
    directory: Arc<UserDirectory>,
    consensus: Consensus,
    node: NodeId,
}

impl<S> AuditedService<S> {
    /// `routes` has the method and the path of each route of `inner`.
    pub fn new(
        inner: Arc<S>,
        routes: Vec<(&'static str, &'static str)>,
        gateway: &GatewayState,
    ) -> Arc<Self> {
        let mut routes: Vec<_> =
            routes.into_iter().map(|(method, path)| AuditedRoute::new(method, path)).collect();
        routes.sort_by_key(|route| route.pattern.matches('{').count());
        let (consensus, node) = (gateway.handles.consensus.clone(), gateway.handles.node);
        Arc::new(Self { inner, routes, directory: gateway.directory.clone(), consensus, node })
    }

    /// Starts an event with who is asking.
    fn event(&self, connection: &ClientConnection, headers: &HeaderMap) -> AuditEvent {
        let user = self.directory.authenticate(headers).ok().map(|caller| caller.name.to_string());
        let token = bearer_token_hash(headers).ok().flatten().map(|hash| hash.short_id());
        AuditEvent {
            count: 1,
            user: user.unwrap_or_default(),
            token: token.unwrap_or_default(),
            address: connection.peer.ip().to_canonical().to_string(),
            node: self.node.to_string(),
            ..AuditEvent::default()
        }
    }

    /// The route of a request and its action, if it is audited.
    fn action(&self, method: &Method, path: &str) -> Option<(&AuditedRoute, &String)> {
        // Invocations are too frequent to be compared with every route.
        if RouteKind::from_path(path) == RouteKind::Invoke && method == Method::POST {
            return None;
        }
        let mut audited =
            self.routes.iter().filter_map(|route| Some((route, route.action.as_ref()?)));
        audited.find(|(route, _)| route.matches(method.as_str(), path))
    }

    /// Whether an admin asks this node to remove itself, after which it can no longer propose.
    fn is_own_removal(&self, event: &AuditEvent, headers: &HeaderMap) -> bool {
        event.action == "node.delete"
            && event.target.parse::<NodeId>().is_ok_and(|node| node == self.node)
            && self.directory.authenticate(headers).is_ok_and(|caller| caller.is_admin())
    }

    /// Records a request with a rejected token, or one to an unaudited route that was forbidden.
    fn record_denial(&self, event: AuditEvent, status: StatusCode, method: &Method, uri: &Uri) {
        let route = self.routes.iter().find(|route| route.matches(method.as_str(), uri.path()));
        let action =
            if status == StatusCode::UNAUTHORIZED { "auth.rejected" } else { "auth.forbidden" };
        let target = route.map(|route| format!("{} {}", route.method, route.pattern));
        let event =
            AuditEvent { action: action.into(), target: target.unwrap_or_default(), ..event };
        record(&self.consensus, event, Some(status));
    }
}

impl<S: HttpService> HttpService for AuditedService<S> {
    fn metrics(&self) -> &HttpMetrics {
        self.inner.metrics()
    }

    async fn respond(
        self: Arc<Self>,
        connection: &ClientConnection,
        request: Request<Body>,
    ) -> Response {
        let token = request.headers().get(AUTHORIZATION).cloned();
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let event = self.action(&method, uri.path()).map(|(route, action)| {
            let (target, detail) = (route.target(uri.path()), actions::detail(uri.query()));
            let event = self.event(connection, request.headers());
            Box::new(AuditEvent { action: action.clone(), target, detail, ..event })
        });
        let own_removal =
            event.as_deref().filter(|event| self.is_own_removal(event, request.headers()));
        if let Some(event) = own_removal {
            let detail = format!("recorded in advance {}", event.detail).trim_end().to_owned();
            record(&self.consensus, AuditEvent { detail, ..event.clone() }, None);
            Box::pin(self.consensus.wait_for_audit_log(COMMIT_TIMEOUT)).await;
        }
        let is_own_removal = own_removal.is_some();
        let mut pending = PendingEvent { consensus: &self.consensus, event };
        let response = self.inner.clone().respond(connection, request).await;
        let status = response.status();
        let event = pending.event.take().filter(|_| !(is_own_removal && status.is_success()));
        let is_rejected = token.is_some() && is_own_challenge(&response);
        let is_forbidden = status == StatusCode::FORBIDDEN && !self.routes.is_empty();
        if is_rejected {
            metrics::counter!(AUTH_REJECTED).increment(1);
        }
        match event {
            // A token that is revoked during a change does not hide who began it.
            Some(mut event) if !is_rejected || !event.user.is_empty() => {
                if let Some(AuditNote(note)) = response.extensions().get() {
                    event.detail = format!("{note} {}", event.detail).trim_end().to_owned();
                }
                record(&self.consensus, *event, Some(status));
                if status.is_success() {
                    Box::pin(self.consensus.wait_for_audit_log(COMMIT_TIMEOUT)).await;
                }
            }
            _ if is_rejected || is_forbidden => {
                let headers = token.into_iter().map(|token| (AUTHORIZATION, token)).collect();
                self.record_denial(self.event(connection, &headers), status, &method, &uri);
            }
            _ => {}
        }
        response
    }
}

/// Whether the gateway responded with 401, as opposed to an endpoint with its own authentication.
fn is_own_challenge(response: &Response) -> bool {
    response.status() == StatusCode::UNAUTHORIZED
        && response.headers().get(WWW_AUTHENTICATE).is_some_and(|c| c == "Bearer realm=\"faasm\"")
}

/// Records a request that is cancelled, because its change may still be committed.
struct PendingEvent<'a> {
    consensus: &'a Consensus,
    event: Option<Box<AuditEvent>>,
}

impl Drop for PendingEvent<'_> {
    fn drop(&mut self) {
        if let Some(event) = self.event.take() {
            record(self.consensus, *event, None);
        }
    }
}

fn record(consensus: &Consensus, event: AuditEvent, status: Option<StatusCode>) {
    let (status, time_ms) = (status.map_or(0, |status| status.as_u16()), now_ms());
    let outcome = match status {
        200..=399 => AuditOutcome::Ok,
        401 | 403 => AuditOutcome::Denied,
        400..=499 => AuditOutcome::Failed,
        _ => AuditOutcome::Unknown,
    };
    consensus.record_audit_event(AuditEvent {
        time_ms,
        last_ms: time_ms,
        outcome,
        status,
        ..event
    });
}
