//! The store's part in repairs: it finds damaged parts, supplies its own copies to other replicas,
//! and stores theirs.
//!
//! | File | Purpose |
//! |---|---|
//! | `verify` | Compares chunks, element bounds and row fragments with their checksums |
//! | `metadata` | Verifies the checkpoint and the log, which a new checkpoint repairs |
//! | `copies` | Reads parts for other replicas, and restores parts from them |
//! | `schedule` | Remembers when each replica was last verified |

pub(super) mod applied_blocks;
mod copies;
mod metadata;
mod records;
mod schedule;
mod verify;

use std::time::Instant;

use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::ShardId;
use parking_lot::MutexGuard;

pub use self::verify::{DamagedParts, FIRST_BOUNDS_PAGE, VerifyFindings, VerifyScope};
use super::error::ReplicaFault;
use super::shard::StoredShard;
use super::{ShardStore, StoreError};
use crate::values::DamageState;

impl ShardStore {
    /// Whether the formats and messages of protocol version 14 may be used.
    pub fn repairs(&self) -> bool {
        self.log.has_summary()
    }

    /// Locks a replica whose files must match their checksums, because its log has been replayed.
    fn lock_replayed(&self, shard: ShardId) -> Result<MutexGuard<'_, StoredShard>, StoreError> {
        let replica = self.lock_usable(shard)?;
        let log_state = self.log_state(shard)?.lock();
        let values = &replica.values;
        if log_state.metadata.blank || values.applied < values.replay_through.min(log_state.last) {
            return Err(StoreError::InvalidRequest(format!(
                "the replica of {shard} is catching up"
            )));
        }
        Ok(replica)
    }

    /// Up to `max` items of a replica for which a repair is due, and a number for
    /// [`Self::clear_damage`].
    pub fn due_repairs(&self, shard: ShardId, now: Instant, max: usize) -> (Vec<StoredItem>, u64) {
        let Ok(replica) = self.lock_replayed(shard) else { return (Vec::new(), 0) };
        let damage = &replica.values.damage;
        (damage.due(now).take(max).cloned().collect(), damage.findings())
    }

    /// Forgets the damage in an item that has been verified completely since [`Self::due_repairs`]
    /// returned `findings`.
    pub fn clear_damage(
        &self,
        shard: ShardId,
        item: &StoredItem,
        findings: u64,
    ) -> Result<(), StoreError> {
        self.lock_usable(shard)?.values.damage.clear(item, findings);
        Ok(())
    }

    /// The replicas that have damaged items, or that await records.
    pub fn shards_to_repair(&self) -> Vec<ShardId> {
        let needs_repair = |replica: &StoredShard| {
            !replica.values.damage.is_empty()
                || matches!(replica.fault, Some(ReplicaFault::LostRecord(_)))
        };
        let replicas = (0..).map(ShardId).zip(&self.shards);
        replicas
            .filter(|(_, replica)| needs_repair(&replica.lock()))
            .map(|(shard, _)| shard)
            .collect()
    }

    pub fn record_failed_repair(
        &self,
        shard: ShardId,
        item: &StoredItem,
        state: DamageState,
        now: Instant,
    ) {
        if let Ok(mut replica) = self.lock_usable(shard) {
            replica.values.damage.record_failed_repair(item, state, now);
        }
    }

    /// Makes the failed repairs of a replica due again.
    pub fn retry_repairs(&self, shard: ShardId) {
        if let Ok(mut replica) = self.lock_usable(shard) {
            replica.values.damage.retry_all();
        }
    }

    pub fn has_damage(&self, shard: ShardId) -> bool {
        self.lock_usable(shard).is_ok_and(|replica| !replica.values.damage.is_empty())
    }

    /// The number of items on this node that could not be repaired, and up to `max` of them.
    pub fn unrepaired_items(&self, max: usize) -> (usize, Vec<StoredItem>) {
        let mut count = 0;
        let mut items = Vec::new();
        for replica in &self.shards {
            let damage = &replica.lock().values.damage;
            count += damage.unrepaired().count();
            items.extend(damage.unrepaired().take(max - items.len()).cloned());
        }
        (count, items)
    }

    /// The replica's digest at a record that has asked for it. Fails if that is not applied yet.
    pub fn digest_at(&self, shard: ShardId, seq: u64) -> Result<Option<u128>, StoreError> {
        let replica = self.lock_replayed(shard)?;
        if replica.values.applied < seq {
            let reason = format!("the replica of {shard} has not applied record {seq}");
            return Err(StoreError::InvalidRequest(reason));
        }
        Ok(replica.values.digest_at(seq))
    }

    /// Marks a replica as damaged because its digest at this record differs from that of a majority.
    /// Returns the error to report, unless the replica has been rebuilt since.
    pub fn mark_outvoted(&self, shard: ShardId, seq: u64) -> Option<StoreError> {
        let mut replica = self.lock_usable(shard).ok()?;
        replica.values.digest_at(seq)?;
        let fault =
            ReplicaFault::Damaged("its data differs from that of the other replicas".into());
        Some(replica.fault.insert(fault).to_error(shard))
    }
}
