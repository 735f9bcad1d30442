//! Planned handover. A primary that is not the shard's first target promotes that target once it
//! has caught up. The primary serves nothing until it knows the outcome, because the target may
//! already be serving.

use std::time::{Duration, Instant};

use faasm_wire::state::shards::ShardStep;

use super::common::ReplicaCore;
use super::primary::{PrimaryStage, ReplicaPrimary};
use super::progress::CatchUpMode;

/// How long to wait for pending records to commit before serving again.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay after a failed handover.
const HANDOVER_BACKOFF: Duration = Duration::from_secs(5);
/// A handover starts when the target lags by at most this many records.
const MAX_HANDOVER_LAG: u64 = 256;

pub enum HandoverStage {
    /// Rejecting writes until the pending ones are committed.
    Draining { until: Instant },
    /// The promotion was proposed, and its outcome is not yet known.
    Proposed,
    /// Serving again, with no new attempt before `until`.
    Postponed { until: Instant },
}

impl ReplicaPrimary {
    /// Starts, continues or abandons a handover.
    pub fn advance_handover(&mut self, core: &mut ReplicaCore, now: Instant) {
        if !matches!(self.stage, PrimaryStage::Serving) {
            return;
        }
        let Some(table) = &core.table else { return };
        let Some(target) = table.targets.first().copied().filter(|node| *node != core.me) else {
            if !matches!(self.handover, Some(HandoverStage::Proposed)) {
                self.handover = None;
            }
            return;
        };
        let last = core.log.last().seq;
        let is_caught_up = self.followers.get(&target).is_some_and(|follower| {
            follower.mode == CatchUpMode::Streaming && follower.matched + MAX_HANDOVER_LAG >= last
        });
        let is_eligible = table.in_sync.contains(&target) && is_caught_up;
        match &self.handover {
            Some(HandoverStage::Proposed) => {}
            Some(HandoverStage::Postponed { until }) if now < *until => {}
            Some(HandoverStage::Draining { until }) if now >= *until || !is_eligible => {
                self.postpone_handover(now)
            }
            Some(HandoverStage::Draining { .. }) => {
                if core.commit == last && self.can_propose(now) {
                    self.handover = Some(HandoverStage::Proposed);
                    self.propose(core, now, ShardStep::Promote { owner: target });
                }
            }
            _ if is_eligible && self.can_propose(now) => {
                self.handover = Some(HandoverStage::Draining { until: now + DRAIN_TIMEOUT });
            }
            _ => self.handover = None,
        }
    }

    /// Resumes serving, and delays the next attempt.
    pub fn postpone_handover(&mut self, now: Instant) {
        self.handover = Some(HandoverStage::Postponed { until: now + HANDOVER_BACKOFF });
    }

    /// Whether a handover has paused serving.
    pub fn is_handing_over(&self) -> bool {
        matches!(self.handover, Some(HandoverStage::Draining { .. } | HandoverStage::Proposed))
    }
}
