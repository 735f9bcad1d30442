//! Monitoring: where and when calls ran, and the resource usage of nodes.
//!
//! Each node keeps the spans of its own calls in memory. Nodes exchange nothing until a client
//! sends a query; the node that serves it then gathers the results from its peers.
//!
//! | file | responsibility |
//! |---|---|
//! | `span`, `log` | what is recorded about a call, and eviction |
//! | `select` | filters spans and merges the results of nodes |
//! | [`activity`], `responses` | counts calls and HTTP responses by function |
//! | `usage` | samples a node's resource usage |
//! | `inspection` | gathers stacks and profiles |
//! | `local` | serves queries on this node |
//! | [`otlp`] | exports spans to an OpenTelemetry collector |

mod activity;
mod inspection;
mod local;
mod log;
pub mod metrics;
pub mod otlp;
mod responses;
mod select;
mod span;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::{Net, ServiceId};
use faasm_scheduler::Scheduler;
use faasm_types::id::NodeId;
use faasm_wire::decode;
use faasm_wire::monitor::{
    ActivityQuery, MonitorRequest, NamedResources, NodeActivity, NodeResources, NodeUsage,
    SpanQuery, SpanSet, SpanSubject,
};
use faasm_wire::protocol::{PROTOCOL_0_4, PROTOCOL_0_5};
use futures_util::future::join_all;
use tokio::task::AbortHandle;

use self::activity::CallHistogram;
pub use self::inspection::CallInspector;
use self::local::LocalMonitor;
pub use self::log::SpanLog;
pub use self::responses::ResponseCounts;
pub use self::span::{ActiveSpanSource, CallSpan, SpanRole, span_id};
pub use self::usage::DiskMeter;
use self::usage::UsageSampler;

/// How long to wait for a peer. A partial result is more useful than a late one.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

pub struct MonitorSetup {
    pub me: NodeId,
    /// The data directory, whose disk usage is sampled.
    pub dir: PathBuf,
    pub disk: DiskMeter,
    pub net: Net,
    /// Provides the number of running and queued calls.
    pub scheduler: Scheduler,
    /// The spans of finished calls.
    pub finished: Arc<SpanLog>,
    /// The spans of queued and running calls.
    pub active: Arc<dyn ActiveSpanSource>,
    pub inspector: Arc<dyn CallInspector>,
    /// The setting `resources`.
    pub named_resources: BTreeMap<String, f64>,
}

/// The merged result of a span query.
#[derive(Debug)]
pub struct ClusterSpans {
    pub found: SpanSet,
    /// The nodes that did not respond.
    pub unresponsive: Vec<NodeId>,
}

/// The recent calls of functions on all nodes.
#[derive(Debug, Default)]
pub struct ClusterActivity {
    pub window_us: u64,
    /// By `user/name`.
    pub functions: BTreeMap<String, CallHistogram>,
    /// The nodes that did not respond, or that run a release which does not count.
    pub unresponsive: Vec<NodeId>,
}

/// A handle to the monitor. Cheap to clone.
#[derive(Clone)]
pub struct Monitor {
    me: NodeId,
    net: Net,
    local: LocalMonitor,
    finished: Arc<SpanLog>,
    sampler: AbortHandle,
    responses: Arc<ResponseCounts>,
}

impl Monitor {
    /// Starts sampling on the control runtime, and registers the service for peers.
    pub fn start(setup: MonitorSetup) -> anyhow::Result<Self> {
        let MonitorSetup {
            me,
            dir,
            disk,
            net,
            scheduler,
            finished,
            active,
            inspector,
            named_resources,
        } = setup;
        let sampler = UsageSampler::new(dir, disk, scheduler, finished.clone())?;
        let runtime = net.runtime();
        let local = LocalMonitor::new(
            me,
            finished.clone(),
            (active, inspector),
            sampler.watch(),
            runtime.clone(),
        )
        .with_named_resources(named_resources);
        net.register(ServiceId::Monitor, Arc::new(local.clone()));
        let sampler = runtime.spawn(sampler.run(runtime.clone())).abort_handle();
        Ok(Self { me, net, local, finished, sampler, responses: Arc::default() })
    }

    /// Stops sampling, and waits up to `grace` for queued spans to be exported.
    pub async fn stop(&self, grace: Duration) {
        self.sampler.abort();
        if let Some(exporter) = self.finished.exporter() {
            exporter.stop(grace).await;
        }
    }

    /// Returns the spans that match a query. A query for a chained call returns its whole call
    /// tree.
    pub async fn spans(&self, query: SpanQuery) -> ClusterSpans {
        let spans = self.collect(&query).await;
        match (query.subject, spans.found.rows.first()) {
            (SpanSubject::Tree(call), Some(row)) if row.root != call => {
                self.collect(&SpanQuery { subject: SpanSubject::Tree(row.root), ..query }).await
            }
            _ => spans,
        }
    }

    /// Returns the usage of each node that responds.
    pub async fn usage(&self) -> Vec<(NodeId, NodeUsage)> {
        let responses = self.query_peers(&MonitorRequest::Usage).await.into_iter();
        let others =
            responses.filter_map(|(node, head)| Some((node, decode("usage", &head?).ok()?)));
        others.chain([(self.me, self.local.usage())]).collect()
    }

    /// Returns the cores and memory of each node that responds, and the demand for them.
    pub async fn resources(&self) -> Vec<(NodeId, NodeResources)> {
        let responses = self.query_peers(&MonitorRequest::Resources).await.into_iter();
        let others =
            responses.filter_map(|(node, head)| Some((node, decode("resources", &head?).ok()?)));
        others.chain([(self.me, self.local.resources())]).collect()
    }

    /// Returns the resources that each responding node declares.
    pub async fn named_resources(&self) -> Vec<(NodeId, BTreeMap<String, f64>)> {
        let responses = self.query_peers(&MonitorRequest::NamedResources).await.into_iter();
        let others = responses
            .filter_map(|(node, head)| Some((node, decode("named resources", &head?).ok()?)));
        let amounts = |NamedResources { amounts }| {
            let whole = |(name, thousandths)| (name, thousandths as f64 / 1000.0);
            amounts.into_iter().map(whole).collect()
        };
        let all = others.chain([(self.me, self.local.named_resources.clone())]);
        all.map(|(node, named)| (node, amounts(named))).collect()
    }

    /// The responses of this node's web listener.
    pub fn responses(&self) -> &ResponseCounts {
        &self.responses
    }

    pub async fn activity(&self, query: ActivityQuery) -> ClusterActivity {
        let mut parts = self.finished.activity(&query).functions;
        let window_us = activity::window_us(faasm_util::clock::now_us());
        let mut all = ClusterActivity { window_us, ..ClusterActivity::default() };
        for (node, head) in self.query_peers(&MonitorRequest::Activity(Box::new(query))).await {
            match head.and_then(|head| decode::<NodeActivity>("activity", &head).ok()) {
                Some(activity) => parts.extend(activity.functions),
                None => all.unresponsive.push(node),
            }
        }
        for part in parts {
            all.functions.entry(part.function).or_default().add(part.failed, part.latencies);
        }
        all
    }

    async fn collect(&self, query: &SpanQuery) -> ClusterSpans {
        let request = MonitorRequest::Spans(query.clone());
        let (own, responses) =
            tokio::join!(self.local.spans(query.clone()), self.query_peers(&request));
        let read = |head: Bytes| decode::<SpanSet>("spans", &head).ok();
        let others = responses.into_iter().map(|(node, head)| (node, head.and_then(read)));
        let mut parts = Vec::new();
        let mut unresponsive = Vec::new();
        for (node, part) in others.chain([(self.me, own)]) {
            match part {
                Some(part) => parts.push(part),
                None => unresponsive.push(node),
            }
        }
        ClusterSpans { found: select::merge(query, parts), unresponsive }
    }

    async fn query_peers(&self, request: &MonitorRequest) -> Vec<(NodeId, Option<Bytes>)> {
        self.query_peers_within(request, PEER_TIMEOUT).await
    }

    async fn query_peers_within(
        &self,
        request: &MonitorRequest,
        timeout: Duration,
    ) -> Vec<(NodeId, Option<Bytes>)> {
        let deadline = Instant::now() + timeout;
        let required_version = match request {
            MonitorRequest::Spans(_) | MonitorRequest::Usage => None,
            MonitorRequest::Activity(_) | MonitorRequest::Resources => Some(PROTOCOL_0_4),
            MonitorRequest::Stacks(_)
            | MonitorRequest::Profile(_)
            | MonitorRequest::NamedResources => Some(PROTOCOL_0_5),
        };
        let peers: Vec<NodeId> = self.net.peers().borrow().keys().copied().collect();
        let query_peer = |node: NodeId| async move {
            if self.net.protocol_version(node) < required_version {
                return (node, None);
            }
            let reply = self.net.request(node, ServiceId::Monitor, request, Bytes::new(), deadline);
            (node, reply.await.ok().map(|reply| reply.head))
        };
        join_all(peers.into_iter().map(query_peer)).await
    }
}
