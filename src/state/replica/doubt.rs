//! Takeover by a primary that may lack acknowledged records. It must not serve, so it hands the
//! shard over to each other member in turn, and a complete one keeps it.
//!
//! The Raft leader drops members that are down, and cannot know that the remaining ones are
//! incomplete. A replica that starts incomplete therefore remembers the members of that moment as
//! *witnesses*, like the eligible leader replicas of Kafka (KIP-966). Nothing is committed without
//! this replica while it is a member, so a witness still has every committed record after it was
//! dropped. This replica forgets its witnesses before it acknowledges a record that could be
//! committed, and once dropped itself, it is admitted only after that. An incomplete primary readmits
//! a witness that returns. If another node with data returns, it also hands over to the blank
//! members, whose witness that may be.
//!
//! If no replica is complete, the shard is unavailable until the operator accepts one of them.

use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::state::replicas::{LogPoint, ReplicaEpoch, ReplicaLogStatus};
use faasm_wire::state::shards::ShardStep;

use super::common::ReplicaCore;
use super::primary::{PrimaryStage, ReplicaPrimary};
use super::progress::UNRESPONSIVE_TIMEOUT;

/// The delay before a member is tried again. It doubles up to [`MAX_DOUBLINGS`] times, because
/// every handover is a Raft entry.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_DOUBLINGS: u32 = 6;

/// How many sequence numbers an accepted replica skips. Later writes then get versions that no lost
/// write had, and no other replica's log can match, so all of them are rebuilt.
pub const SEQUENCE_GAP: u64 = 1 << 28;

/// How an accepted replica answers a probe. A complete primary of any release reads this as a blank
/// replica and rebuilds it, so accepting a loss has no effect if nothing was lost.
pub const ACCEPTED_STATUS: ReplicaLogStatus = ReplicaLogStatus {
    last: LogPoint { epoch: ReplicaEpoch(0), seq: u64::MAX },
    committed: 0,
    needs_diff: true,
};

impl ReplicaCore {
    /// Whether a primary at `base` descends from an accepted loss, and so may lack records that
    /// this replica has.
    pub fn precedes_accepted_loss(&self, base: LogPoint) -> bool {
        let last = self.log.last().seq;
        last > 0 && base.seq.saturating_sub(last) > SEQUENCE_GAP / 2
    }

    /// A member that Raft has not promoted has had no chance to serve instead of an accepted
    /// replica.
    pub fn on_step_rejected(&mut self, step: &ShardStep) {
        if let ShardStep::Promote { owner } = step
            && self.is_accepted()
        {
            self.handovers.remove(owner);
        }
    }
}

impl ReplicaPrimary {
    /// Takes the next step of an incomplete primary.
    pub fn seek_complete_replica(&mut self, core: &mut ReplicaCore, now: Instant) {
        if !self.can_propose(now) {
            return;
        }
        if let Some(node) = self.returned_target(core) {
            return self.propose(core, now, ShardStep::Admit { node });
        }
        if core.is_accepted() && self.has_found_no_successor(core, now) {
            core.blank = false;
            core.mark_complete();
            return self.append_first_record(core, now);
        }
        let Some((attempts, owner)) = self.next_successor(core) else { return };
        let PrimaryStage::Surveying(survey) = &mut self.stage else { return };
        let delay = RETRY_DELAY * (1 << attempts.min(MAX_DOUBLINGS));
        if attempts == 0 || now >= survey.last_handover + delay {
            survey.last_handover = now;
            core.handovers.insert(owner, attempts.saturating_add(1));
            self.propose(core, now, ShardStep::Promote { owner });
        }
    }

    /// Whether every member that could serve instead has been tried.
    pub fn has_found_no_successor(&self, core: &ReplicaCore, now: Instant) -> bool {
        let members = Self::other_members(core);
        let PrimaryStage::Surveying(survey) = &self.stage else { return members.is_empty() };
        let has_waited = now >= survey.started + UNRESPONSIVE_TIMEOUT
            || members.iter().all(|node| survey.logs.contains_key(node));
        has_waited
            && self.returned_target(core).is_none()
            && self.next_successor(core).is_none_or(|(attempts, _)| attempts > 0)
    }

    /// A target outside the in-sync set that is a witness, or that the operator has accepted.
    fn returned_target(&self, core: &ReplicaCore) -> Option<NodeId> {
        let PrimaryStage::Surveying(survey) = &self.stage else { return None };
        let table = core.table.as_ref()?;
        let qualifies = |node: &NodeId| {
            survey.logs.get(node).is_some_and(|status| {
                *status == ACCEPTED_STATUS
                    || (!status.needs_diff && core.doubt.witnesses.contains(node))
            })
        };
        table.targets.iter().copied().filter(|node| !table.in_sync.contains(node)).find(qualifies)
    }

    /// The member with data or witnesses that was tried least often, and how often that was.
    fn next_successor(&self, core: &ReplicaCore) -> Option<(u32, NodeId)> {
        let PrimaryStage::Surveying(survey) = &self.stage else { return None };
        let members = Self::other_members(core);
        let mut outsiders = survey.logs.iter().filter(|(node, _)| !members.contains(node));
        let may_have_witness = outsiders.any(|(_, status)| !status.needs_diff);
        let can_help = |node: &NodeId| {
            let status = survey.logs.get(node);
            status.is_some_and(|it| !it.needs_diff || *it == ACCEPTED_STATUS || may_have_witness)
        };
        let attempts = |node| (core.handovers.get(&node).copied().unwrap_or(0), node);
        members.iter().copied().filter(can_help).map(attempts).min()
    }
}
