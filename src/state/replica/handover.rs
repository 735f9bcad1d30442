//! Planned handover. A primary that is not the shard's first target promotes that target once it
//! has caught up. The primary serves nothing until it knows the outcome, because the target may
//! already be serving.

use std::time::{Duration, Instant};

use super::base::SnapshotBase;
use super::owner::{OwnerStage, ReplicaOwner};
use super::progress::CatchUpMode;
use crate::wire::shards::ShardStep;

/// How long to wait for pending records to commit before serving again.
const DRAIN: Duration = Duration::from_secs(2);
/// The delay after a failed handover.
const REST: Duration = Duration::from_secs(5);
/// A handover starts when the target lags by at most this many records.
const NEAR: u64 = 256;

pub enum HandoverStage {
    /// Rejecting writes until the pending ones are committed.
    Draining { until: Instant },
    /// The promotion was proposed, and its outcome is not yet known.
    Proposed,
    /// Serving again, with no new attempt before `until`.
    Resting { until: Instant },
}

impl ReplicaOwner {
    /// Starts, continues or abandons a handover.
    pub fn hand_over(&mut self, base: &mut SnapshotBase, now: Instant) {
        if !matches!(self.stage, OwnerStage::Serving) {
            return;
        }
        let Some(table) = &base.table else { return };
        let Some(first) = table.targets.first().copied().filter(|node| *node != base.me) else {
            if !matches!(self.handing, Some(HandoverStage::Proposed)) {
                self.handing = None;
            }
            return;
        };
        let last = base.log.last().seq;
        let near = self
            .copies
            .get(&first)
            .is_some_and(|copy| copy.way == CatchUpMode::Streaming && copy.matched + NEAR >= last);
        let able = table.in_sync.contains(&first) && near;
        match &self.handing {
            Some(HandoverStage::Proposed) => {}
            Some(HandoverStage::Resting { until }) if now < *until => {}
            Some(HandoverStage::Draining { until }) if now >= *until || !able => self.rest(now),
            Some(HandoverStage::Draining { .. }) => {
                if base.commit == last && self.may_propose(now) {
                    self.handing = Some(HandoverStage::Proposed);
                    self.propose(base, now, ShardStep::Promote { owner: first });
                }
            }
            _ if able && self.may_propose(now) => {
                self.handing = Some(HandoverStage::Draining { until: now + DRAIN });
            }
            _ => self.handing = None,
        }
    }

    /// Resumes serving, and delays the next attempt.
    pub fn rest(&mut self, now: Instant) {
        self.handing = Some(HandoverStage::Resting { until: now + REST });
    }

    /// Whether a handover has paused serving.
    pub fn hands_over(&self) -> bool {
        matches!(self.handing, Some(HandoverStage::Draining { .. } | HandoverStage::Proposed))
    }
}
