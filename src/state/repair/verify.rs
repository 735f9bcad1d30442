//! Verifies all replicas of a shard on request, and compares their digests.
//!
//! A replica can match its own checksums and still be wrong, after a bug or a memory error. The
//! primary therefore logs a record at which each replica computes a digest, and a replica that
//! differs from a majority is rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::repair::{RepairRequest, RepairResponse, StoredItem, VerifyPosition};
use faasm_wire::state::shards::ShardId;
use futures_util::future::join_all;

use super::service::RepairService;

/// The time for one request. A slice may wait for a checkpoint, and fetch many copies.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a replica may reject requests, which is longer than a failover takes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often digests are requested. A replica has none while it replays, or lacks a chunk.
const DIGEST_ATTEMPTS: usize = 3;

/// The result of verifying one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardVerification {
    /// The replicas that were verified completely.
    pub replicas: usize,
    /// The bytes that were read, on all replicas.
    pub bytes: u64,
    /// The chunks and other parts that were repaired, and the replicas that were rebuilt.
    pub repaired: u64,
    /// The items that remain damaged, each with the nodes on which it is.
    pub damaged: BTreeMap<StoredItem, Vec<NodeId>>,
    /// Why the shard could not be verified completely.
    pub problems: Vec<VerifyError>,
}

impl ShardVerification {
    /// Whether every replica is intact or has been repaired.
    pub fn is_intact(&self) -> bool {
        self.damaged.is_empty() && self.problems.is_empty()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    #[error("verifying replicas needs all nodes to be upgraded; run `faasm upgrade finalize`")]
    NotFinalized,
    #[error("{0} has not been created yet")]
    NotCreated(ShardId),
    #[error("node {0} is down")]
    Down(NodeId),
    #[error("node {0} did not reply")]
    NoReply(NodeId),
    #[error("node {0}: {1}")]
    Unavailable(NodeId, String),
    #[error("the replica on node {0} is not in sync")]
    NotInSync(NodeId),
    #[error("the replica on node {0} has not computed a digest")]
    NoDigest(NodeId),
    #[error("the replicas differ, and no majority of them agrees")]
    NoMajority,
}

impl RepairService {
    /// Verifies and repairs all replicas of a shard. Calls `on_progress` with the bytes of each slice.
    pub async fn verify_shard(
        &self,
        shard: ShardId,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> ShardVerification {
        let mut result = ShardVerification::default();
        if !self.ports.consensus.cluster_version().allows(PROTOCOL_0_5) {
            result.problems.push(VerifyError::NotFinalized);
            return result;
        }
        let Some(entry) = self.ports.consensus.shard(shard) else {
            result.problems.push(VerifyError::NotCreated(shard));
            return result;
        };
        let verify = |node: &NodeId| self.verify_replica(shard, *node, on_progress);
        for replica in join_all(entry.targets.iter().map(verify)).await {
            result.replicas += replica.replicas;
            result.bytes += replica.bytes;
            result.repaired += replica.repaired;
            result.problems.extend(replica.problems);
            for (item, nodes) in replica.damaged {
                result.damaged.entry(item).or_default().extend(nodes);
            }
        }
        if result.is_intact() {
            match self.confirm_equal(shard, &entry.targets).await {
                Ok(rebuilt) => result.repaired += rebuilt,
                Err(error) => result.problems.push(error),
            }
        }
        result
    }

    async fn verify_replica(
        &self,
        shard: ShardId,
        node: NodeId,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> ShardVerification {
        let mut result = ShardVerification::default();
        let mut next = Some(VerifyPosition::Start);
        while let Some(from) = next {
            let slice =
                match self.ask_with_retries(node, RepairRequest::Verify { shard, from }).await {
                    Ok(RepairResponse::Verified(slice)) => slice,
                    other => {
                        result.problems.push(other.err().unwrap_or(VerifyError::NoReply(node)));
                        return result;
                    }
                };
            on_progress(slice.bytes);
            result.bytes += slice.bytes;
            result.repaired += slice.repaired;
            result.damaged.extend(slice.damaged.into_iter().map(|item| (item, vec![node])));
            next = slice.next;
        }
        result.replicas = 1;
        result
    }

    /// Compares the digests until all `targets` agree. Returns how many had to be rebuilt.
    async fn confirm_equal(&self, shard: ShardId, targets: &[NodeId]) -> Result<u64, VerifyError> {
        self.wait_in_sync(shard, targets).await?;
        let outvoted = self.compare_digests(shard).await?;
        if !outvoted.is_empty() {
            self.wait_in_sync(shard, targets).await?;
            if let Some(node) = self.compare_digests(shard).await?.first() {
                return Err(VerifyError::NotInSync(*node));
            }
        }
        Ok(outvoted.len() as u64)
    }

    async fn wait_in_sync(&self, shard: ShardId, targets: &[NodeId]) -> Result<(), VerifyError> {
        let deadline = clock::now() + RETRY_TIMEOUT;
        loop {
            let entry = self.ports.consensus.shard(shard).ok_or(VerifyError::NotCreated(shard))?;
            let is_behind =
                |node: &&NodeId| entry.targets.contains(node) && !entry.in_sync.contains(node);
            match targets.iter().find(is_behind) {
                None => return Ok(()),
                Some(node) if clock::now() >= deadline => {
                    return Err(VerifyError::NotInSync(*node));
                }
                Some(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Compares the in-sync replicas, and returns those that are being rebuilt because they differ.
    pub(super) async fn compare_digests(&self, shard: ShardId) -> Result<Vec<NodeId>, VerifyError> {
        let mut collected = self.collect_digests(shard).await;
        for _ in 1..DIGEST_ATTEMPTS {
            if let Err(VerifyError::NoDigest(_) | VerifyError::Unavailable(..)) = collected {
                collected = self.collect_digests(shard).await;
            }
        }
        let (seq, digests) = collected?;
        let votes = |digest: u128| digests.iter().filter(|(_, other)| *other == digest).count();
        let majority = digests.iter().find(|(_, digest)| 2 * votes(*digest) > digests.len());
        let (_, majority) = majority.ok_or(VerifyError::NoMajority)?;
        let mut outvoted = Vec::new();
        for (node, _) in digests.iter().filter(|(_, digest)| digest != majority) {
            tracing::error!(%shard, %node, "a replica differs from the others; rebuilding it");
            self.ask_with_retries(*node, RepairRequest::Outvoted { shard, seq }).await?;
            outvoted.push(*node);
        }
        Ok(outvoted)
    }

    /// Returns a new record, and the digest of each in-sync replica at that record.
    async fn collect_digests(
        &self,
        shard: ShardId,
    ) -> Result<(u64, Vec<(NodeId, u128)>), VerifyError> {
        let entry = self.ports.consensus.shard(shard).ok_or(VerifyError::NotCreated(shard))?;
        let started =
            self.ask_with_retries(entry.owner, RepairRequest::StartDigest { shard }).await?;
        let RepairResponse::DigestRecord(seq) = started else {
            return Err(VerifyError::NoReply(entry.owner));
        };
        let mut digests = Vec::new();
        for node in &entry.in_sync {
            match self.ask_with_retries(*node, RepairRequest::Digest { shard, seq }).await? {
                RepairResponse::Digest(Some(digest)) => digests.push((*node, digest)),
                _ => return Err(VerifyError::NoDigest(*node)),
            }
        }
        Ok((seq, digests))
    }

    /// Repeats a request while its replica is catching up.
    async fn ask_with_retries(
        &self,
        node: NodeId,
        request: RepairRequest,
    ) -> Result<RepairResponse, VerifyError> {
        let deadline = clock::now() + RETRY_TIMEOUT;
        loop {
            if self.ports.consensus.session_of(node).is_none() {
                return Err(VerifyError::Down(node));
            }
            let error = match self.ask(node, request.clone(), clock::now() + REQUEST_TIMEOUT).await
            {
                Some(RepairResponse::Unavailable(reason)) => VerifyError::Unavailable(node, reason),
                Some(response) => return Ok(response),
                None => VerifyError::NoReply(node),
            };
            if clock::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The items that running nodes have failed to repair, each with those nodes. A node lists at
    /// most [`MAX_LISTED_DAMAGE`](faasm_wire::state::repair::MAX_LISTED_DAMAGE).
    pub async fn damaged_items(&self, deadline: Instant) -> BTreeMap<StoredItem, Vec<NodeId>> {
        let consensus = &self.ports.consensus;
        let mut damaged: BTreeMap<StoredItem, Vec<NodeId>> = BTreeMap::new();
        if !consensus.cluster_version().allows(PROTOCOL_0_5) {
            return damaged;
        }
        let table = consensus.shards();
        let mut nodes: BTreeSet<NodeId> =
            table.iter().flat_map(|(_, it)| it.in_sync.clone()).collect();
        nodes.retain(|node| consensus.session_of(*node).is_some());
        let ask = async |node| (node, self.ask(node, RepairRequest::ListDamage, deadline).await);
        for (node, response) in join_all(nodes.into_iter().map(ask)).await {
            if let Some(RepairResponse::Damage(items)) = response {
                items.into_iter().for_each(|item| damaged.entry(item).or_default().push(node));
            }
        }
        damaged
    }
}
