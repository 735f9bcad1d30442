//! Decides whether the metadata of a write fits on all replicas of its shard. Pure.
//!
//! A follower never rejects a record, so the primary checks for it, against the spare memory that
//! it last reported. Several primaries can together exceed that by what they write between two
//! reports.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;

use crate::store::MetadataCount;

/// An older report is ignored, so that a node that is down does not prevent writes.
const REPORT_TTL: Duration = Duration::from_secs(5);

/// The memory of the metadata on this node, and what is spare on its peers, in bytes.
#[derive(Debug)]
pub struct MetadataAccount {
    me: NodeId,
    limit: u64,
    /// The sum over `shards`, including their unapplied records.
    used: u64,
    shards: BTreeMap<ShardId, ShardMetadata>,
    peers: BTreeMap<NodeId, PeerReport>,
}

#[derive(Debug, Default)]
struct ShardMetadata {
    counted: u64,
    /// The admitted records that the count does not reflect yet, each with its growth.
    unapplied: VecDeque<(u64, u64)>,
}

#[derive(Debug)]
struct PeerReport {
    received_at: Instant,
    /// Less what this node has admitted since.
    spare: u64,
}

impl MetadataAccount {
    pub fn new(me: NodeId, limit: u64) -> Self {
        Self { me, limit, used: 0, shards: BTreeMap::new(), peers: BTreeMap::new() }
    }

    pub fn used(&self) -> u64 {
        self.used
    }

    pub fn spare(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    /// Replaces the count of a replica. Unless this node is its primary, the records that it has
    /// admitted may never be applied.
    pub fn record_count(&mut self, shard: ShardId, count: MetadataCount, is_primary: bool) {
        let known = self.shards.entry(shard).or_default();
        self.used = self.used - known.counted + count.bytes;
        known.counted = count.bytes;
        let is_settled = |(seq, _): &mut (u64, u64)| !is_primary || *seq <= count.applied;
        while let Some((_, bytes)) = known.unapplied.pop_front_if(is_settled) {
            self.used -= bytes;
        }
    }

    /// Forgets the replicas that this node no longer has.
    pub fn retain_shards(&mut self, is_hosted: impl Fn(ShardId) -> bool) {
        for (_, known) in self.shards.extract_if(.., |shard, _| !is_hosted(*shard)) {
            let unapplied: u64 = known.unapplied.iter().map(|(_, bytes)| bytes).sum();
            self.used -= known.counted + unapplied;
        }
    }

    pub fn record_report(&mut self, node: NodeId, spare: u64, now: Instant) {
        self.peers.retain(|_, report| now < report.received_at + REPORT_TTL);
        self.peers.insert(node, PeerReport { received_at: now, spare });
    }

    /// This node or one of `replicas`, if it lacks the memory for `bytes` more.
    pub fn find_full_node(&self, replicas: &[NodeId], bytes: u64, now: Instant) -> Option<NodeId> {
        if bytes > self.spare() {
            return Some(self.me);
        }
        replicas.iter().copied().find(|node| {
            let report = self.peers.get(node);
            report.is_some_and(|it| now < it.received_at + REPORT_TTL && bytes > it.spare)
        })
    }

    /// Charges the growth of record `seq` to this node and to `replicas`.
    pub fn charge(&mut self, shard: ShardId, seq: u64, replicas: &[NodeId], bytes: u64) {
        let unapplied = &mut self.shards.entry(shard).or_default().unapplied;
        // The number is reused if the previous record was not logged after all.
        while let Some((_, unlogged)) = unapplied.pop_back_if(|(earlier, _)| *earlier >= seq) {
            self.used -= unlogged;
        }
        unapplied.push_back((seq, bytes));
        self.used += bytes;
        for node in replicas {
            if let Some(report) = self.peers.get_mut(node) {
                report.spare = report.spare.saturating_sub(bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);
    const SHARD: ShardId = ShardId(7);

    #[test]
    fn an_admitted_record_counts_until_it_is_applied() {
        let mut account = MetadataAccount::new(ME, 100);
        account.charge(SHARD, 1, &[], 30);
        account.charge(SHARD, 2, &[], 10);
        account.charge(SHARD, 2, &[], 40);
        account.record_count(SHARD, MetadataCount { bytes: 25, applied: 1 }, true);
        assert_eq!(account.used(), 65);
        assert_eq!(account.find_full_node(&[], 35, Instant::now()), None);
        assert_eq!(account.find_full_node(&[], 36, Instant::now()), Some(ME));

        account.record_count(SHARD, MetadataCount { bytes: 25, applied: 1 }, false);
        assert_eq!(account.used(), 25, "a deposed primary should forget its records");
        account.retain_shards(|_| false);
        assert_eq!(account.used(), 0);
    }

    #[test]
    fn a_node_above_its_limit_admits_only_writes_that_add_nothing() {
        let mut account = MetadataAccount::new(ME, 100);
        account.record_count(SHARD, MetadataCount { bytes: 500, applied: 1 }, false);
        assert_eq!(account.find_full_node(&[], 0, Instant::now()), None);
        assert_eq!(account.find_full_node(&[], 1, Instant::now()), Some(ME));
    }

    #[test]
    fn a_full_peer_stops_only_its_own_shards_and_only_while_it_reports() {
        let now = Instant::now();
        let mut account = MetadataAccount::new(ME, 1_000);
        account.record_report(PEER, 50, now);
        assert_eq!(account.find_full_node(&[ME, PEER], 30, now), None);
        account.charge(SHARD, 1, &[ME, PEER], 30);
        assert_eq!(account.find_full_node(&[ME, PEER], 30, now), Some(PEER));
        assert_eq!(account.find_full_node(&[ME, NodeId(3)], 30, now), None);
        assert_eq!(account.find_full_node(&[ME, PEER], 30, now + REPORT_TTL), None);
    }
}
