//! The driver's bookkeeping for each replica on this node.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;

use super::pending_ops::OwnerOps;
use super::replica::{PastReign, ProposalOutcome, ShardReplica};
use super::store::StoreError;
use crate::wire::replicas::ReplicaTerm;
use crate::wire::shards::{ShardChange, ShardId};

/// A replica's state machine and the operations that wait for it.
pub struct ShardCopy {
    pub replica: ShardReplica,
    /// The epoch in which this node was the primary when the replica was last flushed.
    pub noted: Option<ReplicaTerm>,
    pub jobs: OwnerOps,
    /// Whether the replica has handled an event since it was last flushed.
    pub dirty: bool,
    /// When to retry after the disk was full.
    pub retry_at: Option<Instant>,
    /// The number of retries since the last completed rebuild.
    pub retries: u32,
}

impl ShardCopy {
    pub fn new(replica: ShardReplica) -> Self {
        Self {
            replica,
            noted: None,
            jobs: OwnerOps::default(),
            dirty: true,
            retry_at: None,
            retries: 0,
        }
    }

    /// Whether no node can serve the shard because the replicas' disks are full.
    pub fn is_stuck_for_room(&self) -> bool {
        let full = || StoreError::Full.to_string();
        self.replica.failure().is_some_and(|why| why == full()) && self.replica.is_stuck()
    }
}

/// The last epoch in which this node was the primary of each shard. It outlives the driver, because
/// the next driver needs it after a panic.
#[derive(Default)]
pub struct PastReigns(Mutex<BTreeMap<ShardId, NotedReign>>);

struct NotedReign {
    reign: PastReign,
    /// Whether an earlier attempt at the same proposal may still commit.
    doubt: bool,
}

impl PastReigns {
    /// Records that this node is the primary in a new epoch, before other nodes learn of it.
    pub fn began(&self, shard: ShardId, term: ReplicaTerm) {
        let new = || NotedReign { reign: PastReign { term, proposed: None }, doubt: false };
        self.0.lock().entry(shard).or_insert_with(new).reign.term = term;
    }

    /// Records a proposal, which may be a retry.
    pub fn proposes(&self, change: &ShardChange) {
        if let Some(noted) = self.0.lock().get_mut(&change.shard)
            && noted.reign.proposed.as_ref() != Some(change)
        {
            (noted.reign.proposed, noted.doubt) = (Some(change.clone()), false);
        }
    }

    /// Clears a proposal, unless this attempt or an earlier one may still commit.
    pub fn proposed(&self, change: &ShardChange, outcome: ProposalOutcome) {
        let mut all = self.0.lock();
        let noted = all.get_mut(&change.shard);
        let noted = noted.filter(|noted| noted.reign.proposed.as_ref() == Some(change));
        let Some(noted) = noted else { return };
        noted.doubt |= outcome == ProposalOutcome::Unknown;
        if !noted.doubt {
            noted.reign.proposed = None;
        }
    }

    /// Returns the last epoch and pending proposal for the shard's next primary on this node. That
    /// primary repeats the proposal while the first attempt may still be in flight.
    pub fn last(&self, shard: ShardId) -> Option<PastReign> {
        let mut all = self.0.lock();
        let noted = all.get_mut(&shard)?;
        noted.doubt |= noted.reign.proposed.is_some();
        Some(noted.reign.clone())
    }
}
