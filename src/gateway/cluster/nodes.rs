//! Membership and node status: `/v1/nodes`, `/healthz`, `/readyz`, `/metrics`.

use std::time::Duration;

use axum::response::IntoResponse;
use faasm_api::calls::{NodesView, ReadyView};
use faasm_api::redundancy::{RedundancyView, UnhealthyReplicasView};
use faasm_types::errno::Errno;
use http::StatusCode;
use http::header::CONTENT_TYPE;

use crate::error::ApiError;
use crate::input::extract::EmptyQuery;
use crate::state::{self, Gateway, GatewayState, HandlerResult};

/// Longer than a survey that waits for a node that does not respond.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);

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
    NodesView::new(me, &members, &peers, &raft, &handles.consensus.placement())
}

/// `GET /v1/nodes/redundancy`: whether the cluster can lose a node.
pub async fn redundancy(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let report = gateway.handles.redundancy.recent_report(SURVEY_TIMEOUT).await;
    let timed_out = || ApiError::new(Errno::Unavailable, "timed out checking the replicas");
    state::json_ok(&RedundancyView::from(&*report.ok_or_else(timed_out)?))
}

/// `GET /healthz`: the liveness probe.
pub async fn health(gateway: Gateway) -> HandlerResult {
    if gateway.restore.is_incomplete() {
        gateway.restore.refresh(&gateway.handles).await;
    }
    state::json_ok(&ready_view(&gateway))
}

/// `GET /readyz`: the readiness probe. Responds with 503 unless the node accepts calls (its session
/// is live and it is not shutting down), its replicas have caught up, so that another node can
/// safely be stopped, and no restore is incomplete.
pub async fn ready(gateway: Gateway) -> HandlerResult {
    let mut view = ready_view(&gateway);
    if view.ready || view.accepting && gateway.restore.obstacle().is_some() {
        gateway.restore.refresh(&gateway.handles).await;
        view = ready_view(&gateway);
    }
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
    let accepting = handles.scheduler.is_accepting();
    let mut reasons = handles.redundancy.pending_on_this_node();
    reasons.extend(gateway.restore.obstacle().map(str::to_owned));
    let replicas = handles.state.replica_health();
    ReadyView {
        node: handles.node.to_string(),
        incarnation: handles.incarnation.to_string(),
        ready: accepting && reasons.is_empty(),
        accepting,
        restoring: gateway.restore.is_incomplete(),
        reasons,
        draining: crate::calls::invoke::check_not_draining(gateway).is_err(),
        queues_jobs: handles.jobs.queues_by_default(),
        leader: handles.consensus.status().leader.map(|node| node.to_string()),
        web: gateway.web.map(|listener| listener.url()),
        unhealthy_replicas: UnhealthyReplicasView::all(&replicas),
        unavailable_shards: replicas.unavailable.iter().map(|shard| shard.0).collect(),
        clock_problem: handles.net.clock().problem(),
    }
}
