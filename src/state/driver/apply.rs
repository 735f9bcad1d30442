//! Applies committed records in short turns, so that a large push delays neither the other shards
//! on the driver thread nor the other values of its own shard.

use std::collections::VecDeque;
use std::time::Instant;

use faasm_wire::state::shards::ShardId;

use super::ShardDriver;
use crate::replica::{ReplicaEffect, WriteResult};
use crate::store::AppliedBatch;

/// The committed records that a replica has yet to apply, and the effects that wait for them.
#[derive(Default)]
pub struct PendingApplies {
    /// The last record to apply.
    through: u64,
    /// Records up to this one are applied, except for `partial`.
    reached: u64,
    /// A record that is only partly applied.
    partial: Option<u64>,
    /// Write completions that wait for their own record.
    settles: Vec<ReplicaEffect>,
    /// Effects that wait for all records up to a sequence number, in order.
    deferred: VecDeque<(u64, ReplicaEffect)>,
}

impl PendingApplies {
    fn is_applied(&self, seq: u64) -> bool {
        seq <= self.reached && self.partial != Some(seq)
    }

    fn is_fully_applied(&self, through: u64) -> bool {
        // An export must not contain a partly applied record.
        through <= self.reached && self.partial.is_none()
    }
}

impl ShardDriver {
    /// Defers an effect that depends on records that are not applied yet. Returns any other effect.
    pub(super) fn defer_effect(
        &mut self,
        shard: ShardId,
        effect: ReplicaEffect,
    ) -> Option<ReplicaEffect> {
        let Some(applying) = self.applying.get_mut(&shard) else { return Some(effect) };
        match &effect {
            ReplicaEffect::CompleteWrite { outcome: WriteResult::Committed { seq }, .. }
                if !applying.is_applied(*seq) =>
            {
                applying.settles.push(effect);
            }
            ReplicaEffect::Export { .. }
            | ReplicaEffect::ImportBegin { .. }
            | ReplicaEffect::Import { .. } => {
                applying.deferred.push_back((applying.through, effect));
            }
            _ => return Some(effect),
        }
        None
    }

    /// Applies the records up to `through`. Work that does not fit into one turn is done later.
    pub(super) fn apply(&mut self, shard: ShardId, through: u64, now: Instant) {
        if let Some(applying) = self.applying.get_mut(&shard) {
            applying.through = applying.through.max(through);
            return;
        }
        let applying = PendingApplies { through, ..PendingApplies::default() };
        if self.table.get(shard).is_none_or(|entry| entry.owner == self.me) {
            return self.apply_turn(shard, applying, now);
        }
        // A follower acknowledges first: the primary waits for that, but not for the apply.
        self.applying.insert(shard, applying);
        self.apply_after_acks.push(shard);
    }

    /// Gives follower replicas their first turn. Returns whether there were any.
    pub(super) fn apply_on_followers(&mut self, now: Instant) -> bool {
        let shards = std::mem::take(&mut self.apply_after_acks);
        for shard in &shards {
            if let Some(applying) = self.applying.remove(shard) {
                self.apply_turn(*shard, applying, now);
            }
        }
        !shards.is_empty()
    }

    /// Gives a turn to the next replica with pending records, in round-robin order.
    pub(super) fn continue_applying(&mut self, now: Instant) {
        let next = self.applying.range(self.apply_next..).next();
        let next = next.or_else(|| self.applying.iter().next()).map(|(shard, _)| *shard);
        let Some(shard) = next else { return };
        self.apply_next = ShardId(shard.0.saturating_add(1));
        if let Some(applying) = self.applying.remove(&shard) {
            self.apply_turn(shard, applying, now);
        }
    }

    fn apply_turn(&mut self, shard: ShardId, mut applying: PendingApplies, now: Instant) {
        let turn = match self.store.apply_batch(shard, applying.through, self.elapsed_ms(now)) {
            Ok(turn) => turn,
            Err(error) => {
                self.applying.insert(shard, applying);
                self.fail_replica(shard, &error, now);
                return self.abort_applying(shard, now);
            }
        };
        let AppliedBatch { applied, applied_through: reached, partial } = turn;
        (applying.reached, applying.partial) = (reached, partial);
        let released = self.replicas.get_mut(&shard).map(|hosted| {
            for (seq, applied) in applied {
                if let Some((_, written)) = applied.outcome {
                    hosted.ops.record_outcome(seq, written);
                }
            }
            hosted.ops.take_released(reached, partial)
        });
        let is_ready = |effect: &mut ReplicaEffect| match effect {
            ReplicaEffect::CompleteWrite { outcome: WriteResult::Committed { seq }, .. } => {
                reached >= *seq && partial != Some(*seq)
            }
            _ => true,
        };
        let mut ready: Vec<_> = applying.settles.extract_if(.., is_ready).collect();
        while let Some((required, _)) = applying.deferred.front()
            && applying.is_fully_applied(*required)
        {
            ready.extend(applying.deferred.pop_front().map(|(_, effect)| effect));
        }
        if !applying.is_fully_applied(applying.through) {
            self.applying.insert(shard, applying);
        }
        for op in released.unwrap_or_default() {
            self.handle_op(op, now);
        }
        for effect in ready {
            self.perform_effect(shard, effect, now);
        }
    }

    /// Stops applying because the replica is being reopened or removed. Waiting callers are told to
    /// retry.
    pub(super) fn abort_applying(&mut self, shard: ShardId, now: Instant) {
        self.rebuild.cancel(shard);
        let applying = self.applying.remove(&shard);
        for effect in applying.map(|applying| applying.settles).into_iter().flatten() {
            self.run_effect(shard, effect, now);
        }
    }
}
