//! The repair tasks, which send local blobs to the targets that lack them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::local::LocalBlobs;
use super::members::BlobMembers;
use super::metrics;
use super::remote::RemoteBlobs;
use super::rendezvous;
use super::transfer;
use super::transfer_error::TransferError;
use crate::id::{BlobHash, NodeId};
use crate::wire::blobs::MAX_HAVE;

/// The throughput of repair in bytes per second: a tenth of what a stream can carry, so that calls
/// are not slowed down.
const RATE: u64 = 64 << 20;
const QUESTION: Duration = Duration::from_secs(5);
/// A task skips a peer after it has rejected this many blobs. One rejection is not enough, because
/// the peer may still accept smaller blobs.
const REFUSALS: usize = 3;

/// Performs repair tasks. Cheap to clone.
#[derive(Clone)]
pub struct RepairRounds {
    pub local: LocalBlobs,
    pub members: BlobMembers,
    pub remote: Arc<dyn RemoteBlobs>,
}

/// The local blobs that are not known to be on all their targets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingCopies {
    pub blobs: usize,
    /// The errors of the nodes that could not be queried.
    pub why: Vec<String>,
}

/// The strikes and the last error of each peer that has failed during one task.
#[derive(Default)]
struct BadPeers(BTreeMap<NodeId, (usize, String)>);

impl BadPeers {
    fn has(&self, peer: NodeId) -> bool {
        self.0.get(&peer).is_some_and(|(strikes, _)| *strikes >= REFUSALS)
    }

    fn note(&mut self, peer: NodeId, error: &TransferError) {
        let (strikes, why) = self.0.entry(peer).or_default();
        *strikes += match error {
            // A local read error is not the peer's fault.
            TransferError::Here(_) => 0,
            TransferError::Refused(_) | TransferError::Full(_) => 1,
            _ => REFUSALS,
        };
        *why = error.told(peer);
    }

    fn into_result(self) -> Result<(), Vec<String>> {
        let why: Vec<String> = self.0.into_values().map(|(_, why)| why).collect();
        if why.is_empty() { Ok(()) } else { Err(why) }
    }
}

impl RepairRounds {
    /// Sends a peer every local blob that it should have but lacks. Fails if any could not be sent.
    pub async fn round(&self, peer: NodeId) -> Result<(), Vec<String>> {
        let mut bad = BadPeers::default();
        let mut page = self.local.after(None, MAX_HAVE);
        while let Some(last) = page.last().copied() {
            let nodes = self.members.all();
            page.retain(|hash| self.targets(hash, &nodes).contains(&peer));
            self.supply(peer, page, &mut bad).await;
            if bad.has(peer) {
                break;
            }
            page = self.local.after(Some(&last), MAX_HAVE);
        }
        bad.into_result()
    }

    /// Sends the surplus blobs to the targets that lack them. A blob that is then on all its
    /// targets becomes a cache entry. Fails if any could not be sent.
    pub async fn settle(&self) -> Result<(), Vec<String>> {
        let mut bad = BadPeers::default();
        let mut page = self.local.surplus_after(None, MAX_HAVE);
        while let Some(last) = page.last().copied() {
            let nodes = self.members.all();
            let mut left = BTreeMap::new();
            for (peer, hashes) in self.by_target(&page, &nodes) {
                for hash in self.supply(peer, hashes, &mut bad).await {
                    left.insert(hash, peer);
                }
            }
            for hash in page.iter().filter(|hash| !left.contains_key(hash)) {
                // If the membership has changed in the meantime, the blob has other targets.
                if self.members.targets(hash) == self.targets(hash, &nodes) {
                    self.local.settle(hash).await;
                }
            }
            page = self.local.surplus_after(Some(&last), MAX_HAVE);
        }
        bad.into_result()
    }

    /// Queries the targets of all local blobs, and counts the blobs that some target lacks.
    pub async fn wanting(&self) -> MissingCopies {
        let mut bad = BadPeers::default();
        let mut blobs = 0;
        let mut page = self.local.after(None, MAX_HAVE);
        while let Some(last) = page.last().copied() {
            let nodes = self.members.all();
            let mut wanting: Vec<BlobHash> = Vec::new();
            for (peer, hashes) in self.by_target(&page, &nodes) {
                wanting.extend(self.lacking(peer, hashes, &mut bad).await);
            }
            wanting.sort_unstable();
            wanting.dedup();
            blobs += wanting.len();
            page = self.local.after(Some(&last), MAX_HAVE);
        }
        MissingCopies { blobs, why: bad.0.into_values().map(|(_, why)| why).collect() }
    }

    fn targets(&self, hash: &BlobHash, nodes: &[NodeId]) -> Vec<NodeId> {
        rendezvous::targets(hash, nodes, self.members.copies)
    }

    /// Groups blobs by their targets, excluding this node.
    fn by_target(&self, page: &[BlobHash], nodes: &[NodeId]) -> BTreeMap<NodeId, Vec<BlobHash>> {
        let mut by_target: BTreeMap<NodeId, Vec<BlobHash>> = BTreeMap::new();
        for hash in page {
            for node in self.targets(hash, nodes).into_iter().filter(|n| *n != self.members.me) {
                by_target.entry(node).or_default().push(*hash);
            }
        }
        by_target
    }

    /// Sends a peer those of the blobs that it lacks. Returns the blobs that it may still lack.
    async fn supply(
        &self,
        peer: NodeId,
        hashes: Vec<BlobHash>,
        bad: &mut BadPeers,
    ) -> Vec<BlobHash> {
        let mut lacking = self.lacking(peer, hashes, bad).await;
        // Each node that has these blobs sends them in a different order, so that few are sent
        // twice.
        lacking.sort_by_cached_key(|hash| rendezvous::weight(hash, self.members.me));
        let mut left = Vec::new();
        for hash in lacking {
            if bad.has(peer) {
                left.push(hash);
            } else if let Err(error) = self.give(peer, hash).await {
                bad.note(peer, &error);
                left.push(hash);
            }
        }
        left
    }

    async fn give(&self, peer: NodeId, hash: BlobHash) -> Result<(), TransferError> {
        // Other nodes repair the same peer concurrently, so it may have the blob by now.
        if self.ask(peer, vec![hash]).await?.is_empty() {
            return Ok(());
        }
        let bytes = match self.local.read(&hash).await? {
            Some(bytes) => bytes,
            // The blob has disappeared from this node, so there is nothing to send.
            None => return Ok(()),
        };
        let len = bytes.len() as u64;
        let deadline = Instant::now() + transfer::REPLY_WAIT + transfer::time_for(len);
        transfer::offer(&*self.remote, peer, hash, &bytes, deadline).await?;
        ::metrics::counter!(metrics::REPAIRED).increment(1);
        tracing::info!(blob = %hash, to = %peer, len, "created a missing blob replica");
        tokio::time::sleep(Duration::from_micros(len.saturating_mul(1_000_000) / RATE)).await;
        Ok(())
    }

    /// Returns the blobs that the peer lacks, or all of them if the query fails.
    async fn lacking(
        &self,
        peer: NodeId,
        hashes: Vec<BlobHash>,
        bad: &mut BadPeers,
    ) -> Vec<BlobHash> {
        if hashes.is_empty() || bad.has(peer) {
            return hashes;
        }
        match self.ask(peer, hashes.clone()).await {
            Ok(lacking) => lacking,
            Err(error) => {
                bad.note(peer, &error);
                hashes
            }
        }
    }

    async fn ask(
        &self,
        peer: NodeId,
        hashes: Vec<BlobHash>,
    ) -> Result<Vec<BlobHash>, TransferError> {
        let deadline = Instant::now() + QUESTION;
        let mut lacking = self.remote.lacking(peer, hashes.clone(), deadline).await?;
        lacking.sort_unstable();
        Ok(hashes.into_iter().filter(|hash| lacking.binary_search(hash).is_ok()).collect())
    }
}
