//! Monitoring routes for the web UI and `faasm top`: call trees, MPI jobs and node resource usage.

use std::collections::BTreeMap;

use faasm_api::monitor::{
    ActivityView, ClusterUsageView, FunctionActivityView, NodeUsageView, SpansView,
};
use faasm_api::resources::{DemandView, ResourcesView};
use faasm_types::errno::Errno;
use faasm_types::id::{FunctionKey, Name, NodeId};
use faasm_util::clock::now_us;
use faasm_wire::monitor::{ActivityQuery, SpanQuery, SpanSubject};
use faasm_wire::protocol::{PROTOCOL_0_4, PROTOCOL_0_5};
use http::Uri;
use http::request::Parts;

use super::nodes;
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::extract::EmptyQuery;
use crate::input::{extract, query};
use crate::state::{self, Gateway, GatewayState, HandlerResult};

const DEFAULT_SPAN_LIMIT: u32 = 1000;
/// Roughly the number of spans that fit in one message between nodes.
const MAX_SPANS: u32 = 5000;
/// The features that a client can ask about, with the cluster versions that they require.
const FEATURES: [(&str, u16); 5] = [
    ("reservations", PROTOCOL_0_4),
    ("objects", PROTOCOL_0_4),
    ("actors", PROTOCOL_0_4),
    ("graceful-cancellation", PROTOCOL_0_5),
    ("session-actors", PROTOCOL_0_5),
];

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
    let monitor = &gateway.handles.monitor;
    let (usage, resources, named) =
        tokio::join!(monitor.usage(), monitor.resources(), monitor.named_resources());
    let mut named = by_node_name(named);
    let (mut usage, resources) = (by_node_name(usage), by_node_name(resources));
    let members = nodes::members(&gateway);
    let nodes = members.nodes.into_iter().map(|member| NodeUsageView {
        usage: usage.remove(&member.node),
        resources: resources.get(&member.node).map(ResourcesView::from),
        named_resources: named.remove(&member.node).unwrap_or_default(),
        member,
    });
    let version = gateway.handles.consensus.cluster_version();
    let features = FEATURES.into_iter().filter(|(_, since)| version.allows(*since));
    state::json_ok(&ClusterUsageView {
        cluster: gateway.handles.cluster.to_string(),
        answered_by: members.answered_by,
        now_us: now_us(),
        features: features.map(|(name, _)| name.to_owned()).collect(),
        nodes: nodes.collect(),
    })
}

/// `GET /v1/nodes/demand`: the cluster's cores and memory, and the demand for them.
pub async fn demand(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let resources = BTreeMap::from_iter(gateway.handles.monitor.resources().await);
    let mut view = DemandView::default();
    for member in gateway.handles.consensus.members() {
        match resources.get(&member.node) {
            Some(resources) => view.add(resources, member.session.is_some() && !member.draining),
            None => view.silent.push(member.node.to_string()),
        }
    }
    state::json_ok(&view)
}

fn by_node_name<T>(replies: Vec<(NodeId, T)>) -> BTreeMap<String, T> {
    replies.into_iter().map(|(node, reply)| (node.to_string(), reply)).collect()
}

/// `GET /v1/function-activity`: the number, the failures and the latency of recent calls.
pub async fn activity(gateway: Gateway, principal: RequestPrincipal, uri: Uri) -> HandlerResult {
    let key = query::parse_single(uri.query(), "function", |value| {
        value.parse::<FunctionKey>().map_err(|reason| query::invalid_parameter("function", reason))
    })?;
    key.as_ref().map_or(Ok(()), |key| principal.authorize_function(key))?;
    let user = key.as_ref().map(|key| &key.user).or(principal.user_filter()).map(Name::to_string);
    let query = ActivityQuery { user, name: key.map(|key| key.name.to_string()) };
    let activity = gateway.handles.monitor.activity(query).await;
    let exists = |name: &str| {
        name.parse().is_ok_and(|key| gateway.handles.consensus.function(&key).is_some())
    };
    let functions = activity.functions.into_iter().filter(|(function, _)| exists(function));
    let functions = functions.map(|(function, histogram)| FunctionActivityView {
        function,
        calls: histogram.calls,
        failed: histogram.failed,
        p50_us: histogram.percentile_us(50),
        p99_us: histogram.percentile_us(99),
    });
    state::json_ok(&ActivityView {
        window_s: activity.window_us as f64 / 1e6,
        functions: functions.collect(),
        silent: activity.unresponsive.iter().map(NodeId::to_string).collect(),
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
