//! Applies committed records in short turns, so that a large push delays neither the other shards
//! on the driver thread nor the other values of its own shard.

use std::collections::VecDeque;
use std::time::Instant;

use super::driver::ShardDriver;
use super::replica::{ReplicaEffect, WriteResult};
use super::store::ApplyTurn;
use crate::wire::shards::ShardId;

/// The committed records that a replica has yet to apply, and the effects that wait for them.
#[derive(Default)]
pub struct PendingApplies {
    /// The last record to apply.
    through: u64,
    /// Records up to this one are applied, except for `partial`.
    reached: u64,
    /// A record that is only partly applied.
    part: Option<u64>,
    /// Write completions that wait for their own record.
    settles: Vec<ReplicaEffect>,
    /// Effects that wait for all records up to a sequence number, in order.
    then: VecDeque<(u64, ReplicaEffect)>,
}

impl PendingApplies {
    fn has(&self, seq: u64) -> bool {
        seq <= self.reached && self.part != Some(seq)
    }

    fn has_all(&self, through: u64) -> bool {
        // An export must not contain a partly applied record.
        through <= self.reached && self.part.is_none()
    }
}

impl ShardDriver {
    /// Defers an effect that depends on records that are not applied yet. Returns any other effect.
    pub(super) fn hold_back(
        &mut self,
        shard: ShardId,
        effect: ReplicaEffect,
    ) -> Option<ReplicaEffect> {
        let Some(applying) = self.applying.get_mut(&shard) else { return Some(effect) };
        match &effect {
            ReplicaEffect::Settle { outcome: WriteResult::Committed { seq }, .. }
                if !applying.has(*seq) =>
            {
                applying.settles.push(effect);
            }
            ReplicaEffect::Export { .. }
            | ReplicaEffect::ImportBegin { .. }
            | ReplicaEffect::Import { .. } => {
                applying.then.push_back((applying.through, effect));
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
    pub(super) fn apply_followed(&mut self, now: Instant) -> bool {
        let shards = std::mem::take(&mut self.apply_after_acks);
        for shard in &shards {
            if let Some(applying) = self.applying.remove(shard) {
                self.apply_turn(*shard, applying, now);
            }
        }
        !shards.is_empty()
    }

    /// Gives a turn to the next replica with pending records, in round-robin order.
    pub(super) fn go_on(&mut self, now: Instant) {
        let next = self.applying.range(self.apply_next..).next();
        let next = next.or_else(|| self.applying.iter().next()).map(|(shard, _)| *shard);
        let Some(shard) = next else { return };
        self.apply_next = ShardId(shard.0.saturating_add(1));
        if let Some(applying) = self.applying.remove(&shard) {
            self.apply_turn(shard, applying, now);
        }
    }

    fn apply_turn(&mut self, shard: ShardId, mut applying: PendingApplies, now: Instant) {
        let turn = match self.store.apply_some(shard, applying.through, self.ms(now)) {
            Ok(turn) => turn,
            Err(error) => {
                self.applying.insert(shard, applying);
                self.copy_failed(shard, &error, now);
                return self.give_up_applying(shard, now);
            }
        };
        let ApplyTurn { applied, reached, part } = turn;
        (applying.reached, applying.part) = (reached, part);
        let released = self.copies.get_mut(&shard).map(|copy| {
            for (seq, applied) in applied {
                if let Some((_, written)) = applied.written {
                    copy.jobs.applied(seq, written);
                }
            }
            copy.jobs.released(reached, part)
        });
        let mut ready: Vec<ReplicaEffect> = Vec::new();
        let is_ready = |effect: &mut ReplicaEffect| match effect {
            ReplicaEffect::Settle { outcome: WriteResult::Committed { seq }, .. } => {
                reached >= *seq && part != Some(*seq)
            }
            _ => true,
        };
        ready.extend(applying.settles.extract_if(.., is_ready));
        while let Some((needs, _)) = applying.then.front()
            && applying.has_all(*needs)
        {
            ready.extend(applying.then.pop_front().map(|(_, effect)| effect));
        }
        if !applying.has_all(applying.through) {
            self.applying.insert(shard, applying);
        }
        for job in released.unwrap_or_default() {
            self.ask(job, now);
        }
        for effect in ready {
            self.effect(shard, effect, now);
        }
    }

    /// Stops applying because the replica is being reopened or removed. Waiting callers are told to
    /// retry.
    pub(super) fn give_up_applying(&mut self, shard: ShardId, now: Instant) {
        self.renewal.forget(shard);
        let applying = self.applying.remove(&shard);
        for effect in applying.map(|applying| applying.settles).into_iter().flatten() {
            self.effect(shard, effect, now);
        }
    }
}
