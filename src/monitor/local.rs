//! Serves monitoring queries from this node's gateway and from peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_net::{Inbound, Peer, Replier};
use faasm_types::id::NodeId;
use faasm_wire::inspection::{InspectionSubject, NodeProfile, NodeStacks, ProfileRequest};
use faasm_wire::monitor::{
    MonitorRequest, NamedResources, NodeResources, NodeUsage, SpanQuery, SpanSet,
};
use faasm_wire::{MalformedMessage, decode};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

use super::inspection::CallInspector;
use super::log::SpanLog;
use super::select;
use super::span::ActiveSpanSource;
use super::usage::NodeSample;

/// The requests for stacks or profiles that are served at once. Each may hold a response of 1 MiB.
const MAX_INSPECTIONS: usize = 64;
const MAX_QUEUED_SEARCHES: usize = 256;
/// After this time in the queue, the requester is about to time out.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(1500);

/// This node's spans and usage. Cheap to clone.
#[derive(Clone)]
pub struct LocalMonitor {
    me: NodeId,
    finished: Arc<SpanLog>,
    active: Arc<dyn ActiveSpanSource>,
    inspector: Arc<dyn CallInspector>,
    inspections: Arc<Semaphore>,
    latest: watch::Receiver<NodeSample>,
    queue: Arc<Semaphore>,
    /// Allows one search at a time, so that monitoring uses at most one core.
    search_permit: Arc<Semaphore>,
    runtime: Handle,
    pub named_resources: NamedResources,
}

impl LocalMonitor {
    pub fn new(
        me: NodeId,
        finished: Arc<SpanLog>,
        (active, inspector): (Arc<dyn ActiveSpanSource>, Arc<dyn CallInspector>),
        latest: watch::Receiver<NodeSample>,
        runtime: Handle,
    ) -> Self {
        let queue = Arc::new(Semaphore::new(MAX_QUEUED_SEARCHES));
        let search_permit = Arc::new(Semaphore::new(1));
        let inspections = Arc::new(Semaphore::new(MAX_INSPECTIONS));
        Self {
            me,
            finished,
            active,
            inspector,
            inspections,
            latest,
            queue,
            search_permit,
            runtime,
            named_resources: NamedResources::default(),
        }
    }

    pub fn with_named_resources(self, named: BTreeMap<String, f64>) -> Self {
        let thousandths = |(name, amount): (String, f64)| (name, (amount * 1000.0).round() as u64);
        let amounts = named.into_iter().map(thousandths).collect();
        Self { named_resources: NamedResources { amounts }, ..self }
    }

    pub fn usage(&self) -> NodeUsage {
        self.latest.borrow().usage.clone()
    }

    pub fn resources(&self) -> NodeResources {
        self.latest.borrow().resources.clone()
    }

    /// Returns the local spans that match a query, or `None` if the node is overloaded with
    /// queries.
    pub async fn spans(&self, query: SpanQuery) -> Option<SpanSet> {
        let _queue_permit = self.queue.try_acquire().ok()?;
        let permit = self.search_permit.clone().acquire_owned();
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, permit).await.ok()?;
        let this = self.clone();
        // A search takes milliseconds, which is too long to block the control runtime.
        let search = self.runtime.spawn_blocking(move || {
            let _permit = permit;
            // Read active calls first, so that a call that finishes in between is found twice
            // instead of missed.
            let active = this.active.spans(&query);
            let blocks = this.finished.blocks(query.user.as_deref());
            let finished = blocks.iter().flat_map(|block| &block.spans);
            select::evaluate(this.me, &query, finished.chain(&active))
        });
        search.await.ok()
    }

    /// Returns `None` if the node is overloaded with such requests.
    pub async fn stacks(&self, subject: InspectionSubject) -> Option<NodeStacks> {
        let _permit = self.inspections.try_acquire().ok()?;
        Some(self.inspector.clone().stacks(subject).await)
    }

    /// Likewise.
    pub async fn profile(&self, request: ProfileRequest) -> Option<NodeProfile> {
        let _permit = self.inspections.try_acquire().ok()?;
        Some(self.inspector.clone().profile(request, self.runtime.clone()).await)
    }
}

impl Inbound for LocalMonitor {
    fn request(
        &self,
        _: Peer,
        head: &[u8],
        _: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        match decode("monitor request", head)? {
            MonitorRequest::Usage => reply.send(&self.usage(), Bytes::new()),
            MonitorRequest::Resources => reply.send(&self.resources(), Bytes::new()),
            MonitorRequest::NamedResources => reply.send(&self.named_resources, Bytes::new()),
            MonitorRequest::Activity(query) => {
                reply.send(&self.finished.activity(&query), Bytes::new())
            }
            MonitorRequest::Stacks(subject) => {
                let this = self.clone();
                self.runtime.spawn(async move {
                    match this.stacks(*subject).await {
                        Some(stacks) => reply.send(&stacks, Bytes::new()),
                        None => reply.fail("too many stacks are requested"),
                    }
                });
            }
            MonitorRequest::Profile(request) => {
                let this = self.clone();
                self.runtime.spawn(async move {
                    match this.profile(*request).await {
                        Some(profile) => reply.send(&profile, Bytes::new()),
                        None => reply.fail("too many profiles are requested"),
                    }
                });
            }
            MonitorRequest::Spans(query) => {
                let this = self.clone();
                self.runtime.spawn(async move {
                    match this.spans(query).await {
                        Some(spans) => reply.send(&spans, Bytes::new()),
                        None => reply.fail("too many span queries are queued"),
                    }
                });
            }
        }
        Ok(())
    }
}
