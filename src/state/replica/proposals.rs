//! The primary's proposals to Raft: admitting a replica that has caught up, dropping a damaged or
//! unresponsive member, and promoting a successor. Only one proposal is pending at a time. If its
//! outcome is unknown, it is retried unchanged until the table shows the outcome.

use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::state::shards::{ShardChange, ShardStep};

use super::common::ReplicaCore;
use super::event::{ProposalOutcome, ReplicaEffect, ReplicaTrust};
use super::handover::HandoverStage;
use super::primary::{PrimaryStage, ReplicaPrimary};
use super::progress::{CatchUpMode, FollowerProgress};

/// The delay after a proposal completes. It is also the initial delay before a failed replica
/// proposes a successor again, which doubles up to [`MAX_BACKOFF_DOUBLINGS`] times.
const PROPOSAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF_DOUBLINGS: u32 = 6;

struct PendingShardChange {
    change: ShardChange,
    /// Whether an attempt is awaiting Raft's response.
    in_flight: bool,
    /// Whether an earlier attempt may still take effect.
    indeterminate: bool,
}

pub struct ShardChangeProposals {
    pending: Option<PendingShardChange>,
    /// Nothing is proposed before this time.
    not_before: Instant,
    /// A member that has reported a disk failure. It repeats the report until it recovers.
    failed: Option<NodeId>,
    /// The successor that was proposed last.
    last_successor: Option<NodeId>,
}

impl ShardChangeProposals {
    /// If all members have failed, each promotes the next. The exponential backoff keeps the shard
    /// from circulating rapidly among them.
    pub fn new(successor_proposals: u32, now: Instant) -> Self {
        let retries = successor_proposals.checked_sub(1);
        let factor = retries.map_or(0, |retries| 1 << retries.min(MAX_BACKOFF_DOUBLINGS));
        let not_before = now + PROPOSAL_BACKOFF * factor;
        Self { pending: None, not_before, failed: None, last_successor: None }
    }
}

impl ReplicaPrimary {
    pub fn can_propose(&self, now: Instant) -> bool {
        self.proposals.pending.is_none() && now >= self.proposals.not_before
    }

    pub fn is_proposing(&self) -> bool {
        self.proposals.pending.is_some()
    }

    /// Proposes a change to the current revision, unless a proposal is pending or the backoff has
    /// not elapsed.
    pub fn propose(&mut self, core: &mut ReplicaCore, now: Instant, step: ShardStep) {
        let Some(table) = core.table.as_ref().filter(|_| self.can_propose(now)) else { return };
        let change = ShardChange { shard: core.shard, expected_revision: table.revision, step };
        core.effects.push(ReplicaEffect::Propose(change.clone()));
        self.proposals.pending =
            Some(PendingShardChange { change, in_flight: true, indeterminate: false });
    }

    /// Inherits the previous primary's proposal, whose outcome is unknown.
    pub fn inherit_proposal(&mut self, change: ShardChange) {
        match change.step {
            ShardStep::Admit { node } => drop(self.admitting.insert(node)),
            ShardStep::Promote { .. } => self.handover = Some(HandoverStage::Proposed),
            // These are harmless if they take effect later.
            ShardStep::Create { .. } | ShardStep::SetTargets { .. } | ShardStep::Drop { .. } => {
                return;
            }
        }
        self.proposals.pending =
            Some(PendingShardChange { change, in_flight: false, indeterminate: true });
    }

    /// Resubmits a proposal whose outcome is unknown.
    pub fn retry_proposal(&mut self, core: &mut ReplicaCore, now: Instant) {
        let Some(pending) = self.proposals.pending.as_mut() else { return };
        if !pending.in_flight && now >= self.proposals.not_before {
            pending.in_flight = true;
            core.effects.push(ReplicaEffect::Propose(pending.change.clone()));
        }
    }

    pub fn on_proposal_outcome(
        &mut self,
        core: &ReplicaCore,
        now: Instant,
        change: &ShardChange,
        outcome: ProposalOutcome,
    ) {
        let pending = self.proposals.pending.as_mut();
        let Some(pending) = pending.filter(|pending| pending.change == *change) else { return };
        pending.in_flight = false;
        pending.indeterminate |= outcome == ProposalOutcome::Unknown;
        self.proposals.not_before = now + PROPOSAL_BACKOFF;
        // A drop is harmless if it takes effect later.
        let harmless = matches!(change.step, ShardStep::Drop { .. });
        let unchanged =
            core.table.as_ref().is_some_and(|table| table.revision == change.expected_revision);
        if outcome == ProposalOutcome::Rejected && unchanged && (harmless || !pending.indeterminate)
        {
            self.close_proposal(now);
        }
    }

    /// Clears the pending proposal, which can no longer take effect.
    fn close_proposal(&mut self, now: Instant) {
        self.proposals.pending = None;
        self.admitting.clear();
        if matches!(self.handover, Some(HandoverStage::Proposed)) {
            self.postpone_handover(now);
        }
    }

    /// Closes a proposal that was based on an earlier revision of the table.
    pub fn close_superseded_proposal(&mut self, core: &ReplicaCore) {
        let Some(table) = &core.table else { return };
        let pending = self.proposals.pending.as_ref();
        if pending.is_some_and(|pending| pending.change.expected_revision < table.revision) {
            self.close_proposal(self.proposals.not_before);
        }
    }

    /// Raft rejects a drop that breaks the quorum, so a replacement must be admitted first. An
    /// incomplete primary must not drop what may be the only member with the data.
    pub fn can_drop_member(&self, core: &ReplicaCore) -> bool {
        let Some(table) = &core.table else { return false };
        let has_found_data = matches!(&self.stage,
            PrimaryStage::Surveying(survey) if survey.has_found_data(&table.in_sync));
        core.doubt.trust == ReplicaTrust::Trusted
            && (!core.blank || has_found_data)
            && table.in_sync.len() > table.quorum()
    }

    /// Proposes to drop a damaged or unresponsive member, or else to admit a replica that has
    /// caught up.
    pub fn propose_membership_change(&mut self, core: &mut ReplicaCore, now: Instant) {
        if !self.can_propose(now) || self.is_handing_over() {
            return;
        }
        let Some(table) = &core.table else { return };
        let failed = self.proposals.failed.take();
        let find_member = |matches: &dyn Fn(&FollowerProgress) -> bool| {
            table.in_sync.iter().copied().find(|node| self.followers.get(node).is_some_and(matches))
        };
        // The quorum may allow only one drop, so the members that still have their data come last.
        let blocking = find_member(&|it| matches!(it.mode, CatchUpMode::Diff(_)))
            .or(failed.filter(|node| table.in_sync.contains(node)))
            .or_else(|| find_member(&|it| it.is_unresponsive(now)));
        if let Some(node) = blocking.filter(|_| self.can_drop_member(core)) {
            return self.propose(core, now, ShardStep::Drop { node });
        }
        let needed = match self.stage {
            PrimaryStage::Committing { first } => first.max(core.commit),
            PrimaryStage::Serving => core.commit,
            _ => return,
        };
        let ready = |node: &&NodeId| {
            let follower = self.followers.get(node);
            !table.in_sync.contains(node)
                && follower.is_some_and(|c| c.mode == CatchUpMode::Streaming && c.matched >= needed)
        };
        if let Some(node) = table.targets.iter().find(ready).copied() {
            // From now on commits wait for this replica, so it has every committed record when Raft
            // admits it.
            assert!(self.admitting.is_empty(), "an admission outlived its proposal");
            self.admitting.insert(node);
            self.propose(core, now, ShardStep::Admit { node });
        }
    }

    /// Handles a follower's report that its disk has failed.
    pub fn on_follower_failed(&mut self, core: &mut ReplicaCore, now: Instant, from: NodeId) {
        if let Some(follower) = self.followers.get_mut(&from) {
            follower.record_response(now);
        }
        // A takeover needs the logs of all members, so it waits until Raft drops this one or it
        // recovers.
        if core.table.as_ref().is_some_and(|table| table.in_sync.contains(&from)) {
            self.proposals.failed = Some(from);
            self.propose_membership_change(core, now);
        }
    }

    /// The disk has recovered, so the backoff from proposing successors no longer applies.
    pub fn on_reopened(&mut self, now: Instant) {
        self.proposals.not_before = now;
    }

    /// If this replica is damaged, proposes each other member in turn as the primary.
    pub fn propose_successor(&mut self, core: &mut ReplicaCore, now: Instant) {
        let cannot_serve = core.failure.is_some() || core.blank || core.attempt == u8::MAX;
        let can_propose = cannot_serve && self.can_propose(now);
        let Some(table) = core.table.as_ref().filter(|_| can_propose) else { return };
        let mut members: Vec<NodeId> = table.in_sync.clone();
        let matched =
            |node: &NodeId| self.followers.get(node).map_or(0, |follower| follower.matched);
        members.retain(|node| *node != core.me);
        members.sort_by_key(|node| (std::cmp::Reverse(matched(node)), *node));
        let tried = members.iter().position(|node| Some(*node) == self.proposals.last_successor);
        let next = tried.map_or(0, |at| at + 1);
        let Some(successor) = members.get(next).or(members.first()).copied() else { return };
        self.proposals.last_successor = Some(successor);
        core.successor_proposals = core.successor_proposals.saturating_add(1);
        self.propose(core, now, ShardStep::Promote { owner: successor });
    }
}
