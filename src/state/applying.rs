//! Applies committed records a little at a time, so that a large push delays neither other shards,
//! which share the thread, nor other values of its own shard.

use std::collections::VecDeque;
use std::time::Instant;

use super::driver::ShardDriver;
use super::replica::{ReplicaEffect, WriteResult};
use super::store::ApplyTurn;
use crate::wire::shards::ShardId;

/// What a copy still has to apply.
#[derive(Default)]
pub struct PendingApplies {
    /// Up to this record.
    through: u64,
    /// Records up to this one are applied.
    reached: u64,
    /// Except this one, of which a part is applied.
    part: Option<u64>,
    /// Writes to be answered when they are applied.
    settles: Vec<ReplicaEffect>,
    /// Effects that must wait until all records up to a number are applied, in order.
    then: VecDeque<(u64, ReplicaEffect)>,
}

impl PendingApplies {
    fn has(&self, seq: u64) -> bool {
        seq <= self.reached && self.part != Some(seq)
    }

    fn has_all(&self, through: u64) -> bool {
        // An export must not contain a record that is applied in part.
        through <= self.reached && self.part.is_none()
    }
}

impl ShardDriver {
    /// Keeps an effect that must wait for what is being applied; otherwise returns it.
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

    /// Applies records up to this one. What does not fit into one turn is applied later.
    pub(super) fn apply(&mut self, shard: ShardId, through: u64, now: Instant) {
        if let Some(applying) = self.applying.get_mut(&shard) {
            applying.through = applying.through.max(through);
            return;
        }
        let applying = PendingApplies { through, ..PendingApplies::default() };
        if self.table.get(shard).is_none_or(|entry| entry.owner == self.me) {
            return self.apply_turn(shard, applying, now);
        }
        // Its owner waits for the acknowledgement, and nobody for this.
        self.applying.insert(shard, applying);
        self.apply_after_acks.push(shard);
    }

    /// Gives the copies that follow their first turn. Returns whether there were any.
    pub(super) fn apply_followed(&mut self, now: Instant) -> bool {
        let shards = std::mem::take(&mut self.apply_after_acks);
        for shard in &shards {
            if let Some(applying) = self.applying.remove(shard) {
                self.apply_turn(*shard, applying, now);
            }
        }
        !shards.is_empty()
    }

    /// Continues with the next of the copies that have something to apply.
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

    /// The copy starts again or was removed, so nothing more is applied. Callers that wait are told
    /// to ask again.
    pub(super) fn give_up_applying(&mut self, shard: ShardId, now: Instant) {
        self.renewal.forget(shard);
        let applying = self.applying.remove(&shard);
        for effect in applying.map(|applying| applying.settles).into_iter().flatten() {
            self.effect(shard, effect, now);
        }
    }
}
