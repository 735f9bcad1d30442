//! Monitoring routes for the web UI and `faasm top`: call trees, MPI jobs and node resource usage.

use std::collections::BTreeMap;

use http::Uri;
use http::request::Parts;

use super::access::RequestPrincipal;
use super::error::ApiError;
use super::extract::EmptyQuery;
use super::state::{self, Gateway, GatewayState, HandlerResult};
use super::{extract, nodes, query};
use crate::api::monitor::{ClusterUsageView, NodeUsageView, SpansView};
use crate::clock::now_us;
use crate::errno::Errno;
use crate::id::Name;
use crate::wire::monitor::{SpanQuery, SpanSubject};

const DEFAULT_SPAN_LIMIT: u32 = 1000;
/// Roughly the number of spans that fit in one message between nodes.
const MAX_SPANS: u32 = 5000;

/// `GET /v1/calls/{id}/tree`: returns the call tree that contains a call.
pub async fn tree(gateway: Gateway, principal: RequestPrincipal, mut head: Parts) -> HandlerResult {
    let call = extract::call_id(&mut head).await?;
    let subject = SpanSubject::Tree(call);
    let view = collect_spans(&gateway, &principal, subject, head.uri.query()).await?;
    if view.spans.is_empty() && view.silent.is_empty() {
        let detail = format!(
            "no spans found for call {call}: it has not started, its spans were evicted by \
             newer ones, or its nodes were restarted"
        );
        return Err(ApiError::new(Errno::NoEnt, detail));
    }
    state::json_ok(&view)
}

/// `GET /v1/jobs`: lists running and recently completed MPI jobs.
pub async fn jobs(gateway: Gateway, principal: RequestPrincipal, uri: Uri) -> HandlerResult {
    let view = collect_spans(&gateway, &principal, SpanSubject::Jobs, uri.query()).await?;
    state::json_ok(&view)
}

/// `GET /v1/nodes/usage`: the members with their load, memory and disk.
pub async fn usage(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let replies = gateway.handles.monitor.usage().await.into_iter();
    let mut usage: BTreeMap<_, _> = replies.map(|(node, used)| (node.to_string(), used)).collect();
    let members = nodes::members(&gateway);
    let nodes = members.nodes.into_iter();
    let nodes = nodes.map(|member| NodeUsageView { usage: usage.remove(&member.node), member });
    state::json_ok(&ClusterUsageView {
        cluster: gateway.handles.cluster.to_string(),
        answered_by: members.answered_by,
        now_us: now_us(),
        nodes: nodes.collect(),
    })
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
    let limit = query::parse_single(parameters, "limit", |value| Ok(value.parse().unwrap_or(0)))?;
    query::check_limit(limit.unwrap_or(DEFAULT_SPAN_LIMIT), MAX_SPANS)
}
