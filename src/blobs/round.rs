//! The repair tasks, which send local blobs to the targets that lack them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::blobs::MAX_HAVE_HASHES;

use super::local::LocalBlobs;
use super::members::{BlobMembers, BlobPlacement};
use super::remote::RemoteBlobs;
use super::transfer_error::TransferError;
use super::{metrics, rendezvous, transfer};

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// A task skips a peer after it has rejected this many blobs. One rejection is not enough, because
/// the peer may still accept smaller blobs.
const MAX_STRIKES: usize = 3;

/// Performs repair tasks. Cheap to clone.
#[derive(Clone)]
pub struct RepairRounds {
    pub local: LocalBlobs,
    pub members: BlobMembers,
    pub remote: Arc<dyn RemoteBlobs>,
    /// The throughput, in bytes per second.
    pub rate: u64,
}

/// The local blobs that are not known to be on all their targets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingReplicas {
    pub blobs: usize,
    /// The errors of the nodes that could not be queried.
    pub reasons: Vec<String>,
}

/// The strikes and the last error of each peer that has failed during one task.
#[derive(Default)]
struct RepairFailures(BTreeMap<NodeId, (usize, String)>);

impl RepairFailures {
    fn should_skip(&self, peer: NodeId) -> bool {
        self.0.get(&peer).is_some_and(|(strikes, _)| *strikes >= MAX_STRIKES)
    }

    fn record(&mut self, peer: NodeId, error: &TransferError) {
        let (strikes, reason) = self.0.entry(peer).or_default();
        *strikes += match error {
            // A local read error is not the peer's fault.
            TransferError::Local(_) => 0,
            TransferError::Rejected(_) | TransferError::Full(_) => 1,
            _ => MAX_STRIKES,
        };
        *reason = error.describe(peer);
    }

    fn into_reasons(self) -> Vec<String> {
        self.0.into_values().map(|(_, reason)| reason).collect()
    }

    fn into_result(self) -> Result<(), Vec<String>> {
        if self.0.is_empty() { Ok(()) } else { Err(self.into_reasons()) }
    }
}

impl RepairRounds {
    /// Sends a peer every local blob that it should have but lacks. Fails if any could not be sent.
    pub async fn repair_peer(&self, peer: NodeId) -> Result<(), Vec<String>> {
        let mut failures = RepairFailures::default();
        let mut page = self.local.list_after(None, MAX_HAVE_HASHES);
        while let Some(last) = page.last().copied() {
            let placement = self.members.placement();
            page.retain(|hash| placement.targets(hash).contains(&peer));
            self.send_lacking(peer, page, &mut failures).await;
            if failures.should_skip(peer) {
                break;
            }
            page = self.local.list_after(Some(&last), MAX_HAVE_HASHES);
        }
        failures.into_result()
    }

    /// Sends the surplus blobs to the targets that lack them. A blob that is then on all its
    /// targets becomes a cache entry. Fails if any could not be sent.
    pub async fn settle(&self) -> Result<(), Vec<String>> {
        let mut failures = RepairFailures::default();
        let mut page = self.local.list_surplus_after(None, MAX_HAVE_HASHES);
        while let Some(last) = page.last().copied() {
            let placement = self.members.placement();
            let mut remaining = BTreeSet::<BlobHash>::new();
            for (peer, hashes) in self.group_by_target(&page, &placement) {
                remaining.extend(self.send_lacking(peer, hashes, &mut failures).await);
            }
            for hash in page.iter().filter(|hash| !remaining.contains(*hash)) {
                // If the membership has changed in the meantime, the blob has other targets.
                if self.members.targets(hash) == placement.targets(hash) {
                    self.local.settle(hash).await;
                }
            }
            page = self.local.list_surplus_after(Some(&last), MAX_HAVE_HASHES);
        }
        failures.into_result()
    }

    /// Queries the targets of all local blobs, and counts the blobs that some target lacks.
    pub async fn count_missing(&self) -> MissingReplicas {
        let mut failures = RepairFailures::default();
        let mut blobs = 0;
        let mut page = self.local.list_after(None, MAX_HAVE_HASHES);
        while let Some(last) = page.last().copied() {
            let placement = self.members.placement();
            let mut missing = BTreeSet::<BlobHash>::new();
            for (peer, hashes) in self.group_by_target(&page, &placement) {
                missing.extend(self.lacking(peer, hashes, &mut failures).await);
            }
            blobs += missing.len();
            page = self.local.list_after(Some(&last), MAX_HAVE_HASHES);
        }
        MissingReplicas { blobs, reasons: failures.into_reasons() }
    }

    /// Groups blobs by their targets, excluding this node.
    fn group_by_target(
        &self,
        page: &[BlobHash],
        placement: &BlobPlacement,
    ) -> BTreeMap<NodeId, Vec<BlobHash>> {
        let mut by_target: BTreeMap<NodeId, Vec<BlobHash>> = BTreeMap::new();
        for hash in page {
            for node in placement.targets(hash).into_iter().filter(|n| *n != self.members.me) {
                by_target.entry(node).or_default().push(*hash);
            }
        }
        by_target
    }

    /// Sends a peer those of the blobs that it lacks. Returns the blobs that it may still lack.
    async fn send_lacking(
        &self,
        peer: NodeId,
        hashes: Vec<BlobHash>,
        failures: &mut RepairFailures,
    ) -> Vec<BlobHash> {
        let mut lacking = self.lacking(peer, hashes, failures).await;
        // Each node sends these blobs in a different order, so that few are sent twice.
        lacking.sort_by_cached_key(|hash| rendezvous::weight(hash, self.members.me));
        let mut remaining = Vec::new();
        for hash in lacking {
            if failures.should_skip(peer) {
                remaining.push(hash);
            } else if let Err(error) = self.send_blob(peer, hash).await {
                failures.record(peer, &error);
                remaining.push(hash);
            }
        }
        remaining
    }

    async fn send_blob(&self, peer: NodeId, hash: BlobHash) -> Result<(), TransferError> {
        // Other nodes repair the same peer concurrently, so it may have the blob by now.
        if self.query_lacking(peer, vec![hash]).await?.is_empty() {
            return Ok(());
        }
        // If the blob has disappeared from this node, there is nothing to send.
        let Some(bytes) = self.local.read(&hash).await? else { return Ok(()) };
        let len = bytes.len() as u64;
        let deadline = Instant::now() + transfer::REPLY_TIMEOUT + transfer::transfer_time(len);
        transfer::upload(&*self.remote, peer, hash, &bytes, deadline).await?;
        ::metrics::counter!(metrics::REPAIRED).increment(1);
        tracing::info!(blob = %hash, to = %peer, len, "created a missing blob replica");
        let pause = Duration::from_micros(len.saturating_mul(1_000_000) / self.rate);
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Returns the blobs that the peer lacks, or all of them if the query fails.
    async fn lacking(
        &self,
        peer: NodeId,
        hashes: Vec<BlobHash>,
        failures: &mut RepairFailures,
    ) -> Vec<BlobHash> {
        if hashes.is_empty() || failures.should_skip(peer) {
            return hashes;
        }
        self.query_lacking(peer, hashes.clone()).await.unwrap_or_else(|error| {
            failures.record(peer, &error);
            hashes
        })
    }

    async fn query_lacking(
        &self,
        peer: NodeId,
        hashes: Vec<BlobHash>,
    ) -> Result<Vec<BlobHash>, TransferError> {
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let mut lacking = self.remote.lacking(peer, hashes.clone(), deadline).await?;
        lacking.sort_unstable();
        Ok(hashes.into_iter().filter(|hash| lacking.binary_search(hash).is_ok()).collect())
    }
}
