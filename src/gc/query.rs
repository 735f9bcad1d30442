//! Asks all members which blobs they use, and responds to the same question from other nodes.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::{Inbound, Peer, Replier, ServiceId};
use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::gc::{GcRequest, MAX_QUERY_HASHES, UseQuery, UseReport};
use faasm_wire::protocol::PROTOCOL_0_4;
use faasm_wire::{MalformedMessage, decode};
use futures_util::future::join_all;

use super::{CollectError, Collector};

/// The timeout of a read barrier, a proposal or a query. Much longer than a leader election.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a deletion lease lasts if the collector does not end it. It is shorter than the
/// timeout of an upload's put, which waits for it.
pub(super) const LEASE_TIME: Duration = Duration::from_secs(45);

/// The merged reports of all members that may be using blobs.
#[derive(Default)]
pub(super) struct ClusterUse {
    pub blobs: HashSet<BlobHash>,
    pub engines: HashSet<u64>,
}

impl Collector {
    pub(super) async fn read_barrier(&self) -> Result<u64, CollectError> {
        Ok(self.node.consensus.read_barrier(Instant::now() + STEP_TIMEOUT).await?)
    }

    /// The members that a sweep must hear from.
    pub(super) fn required_members(&self) -> Vec<NodeId> {
        let members = self.node.consensus.members();
        let members: Vec<_> = members.iter().map(|it| (it.node, it.session.is_some())).collect();
        self.absent.lock().observe(&members, Instant::now())
    }

    /// Returns those of at most [`MAX_QUERY_HASHES`] candidates that are garbage.
    pub(super) async fn confirm_garbage(
        &self,
        candidates: &[BlobHash],
        lease: Option<u64>,
    ) -> Result<Vec<BlobHash>, CollectError> {
        let mut used = self.query_members(candidates, lease).await?.blobs;
        let may_have_jobs = self.node.consensus.cluster_version().allows(PROTOCOL_0_4);
        if may_have_jobs && !candidates.iter().all(|hash| used.contains(hash)) {
            used.extend(self.node.jobs.referenced_blobs().await?);
        }
        let referenced = self.blocking(|node| node.referenced_blobs()).await?;
        let is_garbage = |hash: &BlobHash| !used.contains(hash) && !referenced.contains(hash);
        Ok(candidates.iter().copied().filter(is_garbage).collect())
    }

    /// Queries the members between two read barriers.
    pub(super) async fn query_members(
        &self,
        hashes: &[BlobHash],
        lease: Option<u64>,
    ) -> Result<ClusterUse, CollectError> {
        let query = &UseQuery { index: self.read_barrier().await?, hashes: hashes.to_vec(), lease };
        let members = self.required_members().into_iter();
        let reports = members.map(|node| async move { (node, self.query(node, query).await) });
        let mut reports: BTreeMap<_, _> = join_all(reports).await.into_iter().collect();
        self.read_barrier().await?;
        let mut merged = ClusterUse::default();
        for node in self.required_members() {
            let unresponsive = |reason| CollectError::Unresponsive { node, reason };
            let report =
                reports.remove(&node).ok_or_else(|| unresponsive("it has just joined".into()))?;
            let report = report.map_err(|error| unresponsive(error.to_string()))?;
            merged.blobs.extend(report.used);
            merged.engines.insert(report.engine);
        }
        Ok(merged)
    }

    async fn query(&self, node: NodeId, query: &UseQuery) -> Result<UseReport, CollectError> {
        if node == self.node.me {
            return self.report_use(query.clone()).await;
        }
        let (request, deadline) = (GcRequest::Query(query.clone()), Instant::now() + STEP_TIMEOUT);
        let reply = self.node.net.request(node, ServiceId::Gc, &request, Bytes::new(), deadline);
        Ok(decode("use report", &reply.await?.head)?)
    }

    /// Ends a deletion lease on all members. On a member that does not respond, it expires.
    pub(super) async fn end_lease(&self, id: u64) {
        self.node.blobs.end_deletion_lease(id);
        let (request, deadline) = (GcRequest::EndLease(id), Instant::now() + STEP_TIMEOUT);
        let others = self.required_members().into_iter().filter(|node| *node != self.node.me);
        let end = |to| self.node.net.request(to, ServiceId::Gc, &request, Bytes::new(), deadline);
        join_all(others.map(end)).await;
    }

    async fn report_use(&self, query: UseQuery) -> Result<UseReport, CollectError> {
        let consensus = &self.node.consensus;
        // Until a restarted node has a new session, a proposal of its predecessor can still commit.
        if !consensus.session_is_live()
            || !consensus.wait_applied(query.index, Instant::now() + STEP_TIMEOUT).await
        {
            return Err(CollectError::NoSession(self.node.me));
        }
        self.blocking(move |node| {
            let UseQuery { hashes: mut used, lease, .. } = query;
            // In this order, because a held version is replaced by pins, never the reverse.
            let of_calls = node.blobs_of_calls();
            let pinned = match lease {
                Some(id) => node.blobs.lease_for_deletion(id, &used, LEASE_TIME),
                None => node.blobs.pinned(),
            };
            used.retain(|hash| of_calls.contains(hash) || pinned.contains(hash));
            UseReport { used, engine: node.functions.engine_fingerprint() }
        })
        .await
    }

    async fn serve(self, request: GcRequest, reply: Replier) {
        match request {
            GcRequest::Query(query) => match self.report_use(query).await {
                Ok(report) => reply.send(&report, Bytes::new()),
                Err(error) => reply.fail(&error.to_string()),
            },
            GcRequest::EndLease(id) => {
                self.node.blobs.end_deletion_lease(id);
                reply.send(&(), Bytes::new());
            }
            GcRequest::Collect => match self.collect_now(false).await {
                Ok(freed) => reply.send(&freed, Bytes::new()),
                Err(error) => reply.fail(&error.to_string()),
            },
        }
    }
}

impl Inbound for Collector {
    fn request(
        &self,
        _: Peer,
        head: &[u8],
        _: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let what = "garbage collection request";
        let request = decode(what, head)?;
        if matches!(&request, GcRequest::Query(query) if query.hashes.len() > MAX_QUERY_HASHES) {
            let reason = format!("it has more than {MAX_QUERY_HASHES} hashes");
            return Err(MalformedMessage { what, reason });
        }
        let Ok(permit) = self.inbound.clone().try_acquire_owned() else {
            reply.fail("too many garbage collection requests are in flight");
            return Ok(());
        };
        let serving = self.clone().serve(request, reply);
        self.node.net.runtime().spawn(async move {
            serving.await;
            drop(permit);
        });
        Ok(())
    }
}
