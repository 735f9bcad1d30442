//! Membership and node status: `/v1/nodes`, `/healthz`, `/readyz`, `/metrics`.

use axum::response::IntoResponse;
use http::StatusCode;
use http::header::CONTENT_TYPE;

use super::extract::EmptyQuery;
use super::state::{self, Gateway, GatewayState, HandlerResult};
use crate::api::calls::{NodesView, ReadyView};

/// `GET /v1/nodes`: the members, as this node sees them.
pub async fn list(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    state::json_ok(&members(&gateway))
}

/// The members, as this node sees them.
pub fn members(gateway: &GatewayState) -> NodesView {
    let handles = &gateway.handles;
    let peers = handles.net.peers().borrow().clone();
    let me = (handles.node, handles.incarnation);
    let (members, raft) = (handles.consensus.members(), handles.consensus.status());
    NodesView::new(me, &members, &peers, &raft)
}

/// `GET /healthz`: the liveness probe.
pub async fn health(gateway: Gateway) -> HandlerResult {
    state::json_ok(&ready_view(&gateway))
}

/// `GET /readyz`: the readiness probe. Responds with 503 unless the node accepts calls (its session
/// is live and it is not shutting down) and its replicas have caught up, so that another node can
/// safely be stopped.
pub async fn ready(gateway: Gateway) -> HandlerResult {
    let view = ready_view(&gateway);
    let status = if view.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    state::json(status, &view)
}

/// `GET /metrics`, in the Prometheus text format.
pub async fn metrics(gateway: Gateway) -> HandlerResult {
    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    Ok(([(CONTENT_TYPE, content_type)], super::scrape::render(&gateway).await).into_response())
}

fn ready_view(gateway: &GatewayState) -> ReadyView {
    let handles = &gateway.handles;
    ReadyView {
        node: handles.node.to_string(),
        incarnation: handles.incarnation.to_string(),
        ready: handles.scheduler.is_accepting() && handles.catch_up.is_done(&handles.consensus),
        draining: super::invoke::check_not_draining(gateway).is_err(),
        leader: handles.consensus.status().leader.map(|node| node.to_string()),
        web: gateway.web.map(|listener| listener.url()),
    }
}
