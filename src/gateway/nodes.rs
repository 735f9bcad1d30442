//! Membership and node status: `/v1/nodes`, `/healthz`, `/readyz`, `/metrics`.

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::IntoResponse;
use http::StatusCode;
use http::header::CONTENT_TYPE;

use super::request;
use super::state::{self, GatewayState, HandlerResult};
use crate::api::calls::{NodesView, ReadyView};

/// `GET /v1/nodes`: the members, as this node sees them.
pub async fn list(
    State(gateway): State<Arc<GatewayState>>,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::require_empty_query(query.as_deref())?;
    state::json(StatusCode::OK, &members(&gateway))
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
pub async fn health(State(gateway): State<Arc<GatewayState>>) -> HandlerResult {
    state::json(StatusCode::OK, &ready_view(&gateway))
}

/// `GET /readyz`: the readiness probe. Responds with 503 unless the node accepts calls (its session
/// is live and it is not shutting down) and its replicas have caught up, so that another node can
/// safely be stopped.
pub async fn ready(State(gateway): State<Arc<GatewayState>>) -> HandlerResult {
    let view = ready_view(&gateway);
    let status = if view.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    state::json(status, &view)
}

/// `GET /metrics`, in the Prometheus text format.
pub async fn metrics(State(gateway): State<Arc<GatewayState>>) -> HandlerResult {
    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    Ok(([(CONTENT_TYPE, content_type)], gateway.recorder.render()).into_response())
}

fn ready_view(gateway: &GatewayState) -> ReadyView {
    let handles = &gateway.handles;
    ReadyView {
        node: handles.node.to_string(),
        incarnation: handles.incarnation.to_string(),
        ready: handles.scheduler.is_accepting() && handles.catch_up.is_done(&handles.consensus),
        leader: handles.consensus.status().leader.map(|node| node.to_string()),
    }
}
