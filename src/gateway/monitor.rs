//! Monitoring routes for the web UI and `faasm top`: call trees, MPI jobs and node resource usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use http::StatusCode;
use http::request::Parts;

use super::access::RequestPrincipal;
use super::error::ApiError;
use super::state::{self, GatewayState, HandlerResult};
use super::{extract, nodes, query, request};
use crate::api::monitor::{ClusterUsageView, NodeUsageView, SpansView};
use crate::clock::now_us;
use crate::errno::Errno;
use crate::id::Name;
use crate::wire::monitor::{SpanQuery, SpanSubject};

const DEFAULT_SPAN_LIMIT: u32 = 1000;
/// Roughly the number of spans that fit in one message between nodes.
const MAX_SPANS: u32 = 5000;

/// `GET /v1/calls/{id}/tree`: returns the call tree that contains a call.
pub async fn tree(
    State(gateway): State<Arc<GatewayState>>,
    principal: RequestPrincipal,
    mut head: Parts,
) -> HandlerResult {
    let call = extract::call_id(&mut head, &()).await?;
    let view =
        collect_spans(&gateway, &principal, SpanSubject::Tree(call), head.uri.query()).await?;
    if view.spans.is_empty() && view.silent.is_empty() {
        let detail = format!(
            "no spans found for call {call}: it has not started, its spans were evicted by \
             newer ones, or its nodes were restarted"
        );
        return Err(ApiError::new(Errno::NoEnt, detail));
    }
    state::json(StatusCode::OK, &view)
}

/// `GET /v1/jobs`: lists running and recently completed MPI jobs.
pub async fn jobs(
    State(gateway): State<Arc<GatewayState>>,
    principal: RequestPrincipal,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let view = collect_spans(&gateway, &principal, SpanSubject::Jobs, query.as_deref()).await?;
    state::json(StatusCode::OK, &view)
}

/// `GET /v1/nodes/usage`: the members with their load, memory and disk.
pub async fn usage(
    State(gateway): State<Arc<GatewayState>>,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::require_empty_query(query.as_deref())?;
    let replies = gateway.handles.monitor.usage().await.into_iter();
    let mut usage: BTreeMap<_, _> = replies.map(|(node, used)| (node.to_string(), used)).collect();
    let members = nodes::members(&gateway);
    let nodes = members.nodes.into_iter();
    let nodes = nodes.map(|member| NodeUsageView { usage: usage.remove(&member.node), member });
    let view = ClusterUsageView {
        cluster: gateway.handles.cluster.to_string(),
        answered_by: members.answered_by,
        now_us: now_us(),
        nodes: nodes.collect(),
    };
    state::json(StatusCode::OK, &view)
}

/// Collects the spans of `subject` that the caller may see.
async fn collect_spans(
    gateway: &GatewayState,
    principal: &RequestPrincipal,
    subject: SpanSubject,
    parameters: Option<&str>,
) -> Result<SpansView, ApiError> {
    let query = SpanQuery {
        subject,
        user: principal.user_filter().map(Name::to_string),
        since_us: principal.user_filter().map_or(0, |_| principal.since_ms * 1000),
        limit: parse_limit(parameters)?,
    };
    let spans = gateway.handles.monitor.spans(query).await;
    Ok(SpansView::new(spans.found, &spans.unresponsive, now_us()))
}

fn parse_limit(parameters: Option<&str>) -> Result<u32, ApiError> {
    let mut max = DEFAULT_SPAN_LIMIT;
    for (name, value) in query::parse(parameters)? {
        match name.as_str() {
            "limit" => max = value.parse().unwrap_or(0),
            _ => return Err(query::unknown_parameter(&name, "limit")),
        }
    }
    match (1..=MAX_SPANS).contains(&max) {
        true => Ok(max),
        false => {
            Err(query::invalid_parameter("limit", format!("must be between 1 and {MAX_SPANS}")))
        }
    }
}
