//! The driver's bookkeeping for each replica on this node.

use std::collections::BTreeMap;
use std::time::Instant;

use faasm_wire::state::replicas::ReplicaEpoch;
use faasm_wire::state::shards::{ShardChange, ShardId};
use parking_lot::Mutex;

use super::pending_ops::PendingOps;
use super::retry_backoff::ReplicaBackoff;
use crate::replica::{PreviousPrimary, ProposalOutcome, ShardReplica};

/// A replica's state machine and the operations that wait for it.
pub struct HostedReplica {
    pub replica: ShardReplica,
    /// The epoch in which this node was the primary when the replica was last flushed.
    pub primary_epoch: Option<ReplicaEpoch>,
    pub ops: PendingOps,
    /// Whether the replica has handled an event since it was last flushed.
    pub dirty: bool,
    /// Whether the replica has failed since it was last flushed.
    pub failed_since_flush: bool,
    /// Whether its last failure was a full disk.
    pub has_full_disk: bool,
    pub backoff: ReplicaBackoff,
    /// Set until the replica has been rebuilt.
    pub is_damaged: bool,
    /// When a read first failed for a reason other than damage.
    pub read_error_at: Option<Instant>,
}

impl HostedReplica {
    pub fn new(replica: ShardReplica) -> Self {
        let ops = PendingOps::default();
        Self {
            replica,
            primary_epoch: None,
            ops,
            dirty: false,
            failed_since_flush: false,
            has_full_disk: false,
            backoff: ReplicaBackoff::default(),
            is_damaged: false,
            read_error_at: None,
        }
    }

    /// Whether no node can serve the shard because the replicas' disks are full.
    pub fn is_out_of_space(&self) -> bool {
        self.has_full_disk && self.replica.is_stuck()
    }
}

/// The last epoch in which this node was the primary of each shard. It outlives the driver, because
/// the next driver needs it after a panic.
#[derive(Default)]
pub struct PrimaryHistory(Mutex<BTreeMap<ShardId, PrimaryHistoryEntry>>);

struct PrimaryHistoryEntry {
    last: PreviousPrimary,
    /// Whether an earlier attempt at the same proposal may still commit.
    in_doubt: bool,
}

impl PrimaryHistory {
    /// Records that this node is the primary in a new epoch, before other nodes learn of it.
    pub fn record_epoch(&self, shard: ShardId, epoch: ReplicaEpoch) {
        let last = PreviousPrimary { epoch, proposal: None };
        let new = PrimaryHistoryEntry { last, in_doubt: false };
        self.0.lock().entry(shard).or_insert(new).last.epoch = epoch;
    }

    /// Records a proposal, which may be a retry.
    pub fn record_proposal(&self, change: &ShardChange) {
        if let Some(entry) = self.0.lock().get_mut(&change.shard)
            && entry.last.proposal.as_ref() != Some(change)
        {
            (entry.last.proposal, entry.in_doubt) = (Some(change.clone()), false);
        }
    }

    /// Clears a proposal, unless this attempt or an earlier one may still commit.
    pub fn record_outcome(&self, change: &ShardChange, outcome: ProposalOutcome) {
        let mut entries = self.0.lock();
        let entry = entries.get_mut(&change.shard);
        let entry = entry.filter(|entry| entry.last.proposal.as_ref() == Some(change));
        let Some(entry) = entry else { return };
        entry.in_doubt |= outcome == ProposalOutcome::Unknown;
        if !entry.in_doubt {
            entry.last.proposal = None;
        }
    }

    /// Returns the last epoch and pending proposal for the shard's next primary on this node. That
    /// primary repeats the proposal while the first attempt may still be in flight.
    pub fn last(&self, shard: ShardId) -> Option<PreviousPrimary> {
        let mut entries = self.0.lock();
        let entry = entries.get_mut(&shard)?;
        entry.in_doubt |= entry.last.proposal.is_some();
        Some(entry.last.clone())
    }
}
