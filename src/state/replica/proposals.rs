//! The primary's proposals to Raft: admitting a replica that has caught up, dropping a damaged or
//! unresponsive member, and promoting a successor. Only one proposal is pending at a time. If its
//! outcome is unknown, it is retried unchanged until the table shows the outcome.

use std::time::{Duration, Instant};

use super::base::SnapshotBase;
use super::event::{ProposalOutcome, ReplicaEffect};
use super::handover::HandoverStage;
use super::owner::{OwnerStage, ReplicaOwner};
use super::progress::CatchUpMode;
use crate::id::NodeId;
use crate::wire::shards::{ShardChange, ShardStep};

/// The delay after a proposal completes. It is also the initial delay before a failed replica
/// proposes a successor again, which doubles up to [`MAX_BACKOFF_DOUBLINGS`] times.
const PAUSE: Duration = Duration::from_secs(1);
const DOUBLINGS: u32 = 6;

struct OpenShardChange {
    change: ShardChange,
    /// Whether an attempt is awaiting Raft's response.
    asked: bool,
    /// Whether an earlier attempt may still take effect.
    doubt: bool,
}

pub struct ShardChangeProposals {
    open: Option<OpenShardChange>,
    /// Nothing is proposed before this time.
    after: Instant,
    /// A member that must be dropped because it lost data.
    damaged: Option<NodeId>,
    /// The successor that was proposed last.
    tried: Option<NodeId>,
}

impl ShardChangeProposals {
    /// If all members have failed, each promotes the next. The exponential backoff keeps the shard
    /// from circulating rapidly among them.
    pub fn new(given_away: u32, now: Instant) -> Self {
        let times = given_away.checked_sub(1).map_or(0, |again| 1 << again.min(DOUBLINGS));
        Self { open: None, after: now + PAUSE * times, damaged: None, tried: None }
    }
}

impl ReplicaOwner {
    pub fn may_propose(&self, now: Instant) -> bool {
        self.proposals.open.is_none() && now >= self.proposals.after
    }

    pub fn is_proposing(&self) -> bool {
        self.proposals.open.is_some()
    }

    /// Proposes a change to the current revision, unless a proposal is pending or the backoff has
    /// not elapsed.
    pub fn propose(&mut self, base: &mut SnapshotBase, now: Instant, step: ShardStep) {
        let Some(table) = base.table.as_ref().filter(|_| self.may_propose(now)) else { return };
        let change = ShardChange { shard: base.shard, was: table.revision, step };
        base.out.push(ReplicaEffect::Propose(change.clone()));
        self.proposals.open = Some(OpenShardChange { change, asked: true, doubt: false });
    }

    /// Inherits the previous primary's proposal, whose outcome is unknown.
    pub fn take_up(&mut self, change: ShardChange) {
        match change.step {
            ShardStep::Admit { node } => drop(self.admitting.insert(node)),
            ShardStep::Promote { .. } => self.handing = Some(HandoverStage::Proposed),
            // These are harmless if they take effect later.
            ShardStep::Found { .. } | ShardStep::Aim { .. } | ShardStep::Drop { .. } => return,
        }
        self.proposals.open = Some(OpenShardChange { change, asked: false, doubt: true });
    }

    /// Resubmits a proposal whose outcome is unknown.
    pub fn propose_again(&mut self, base: &mut SnapshotBase, now: Instant) {
        let Some(open) = self.proposals.open.as_mut() else { return };
        if !open.asked && now >= self.proposals.after {
            open.asked = true;
            base.out.push(ReplicaEffect::Propose(open.change.clone()));
        }
    }

    pub fn proposed(
        &mut self,
        base: &SnapshotBase,
        now: Instant,
        change: &ShardChange,
        outcome: ProposalOutcome,
    ) {
        let Some(open) = self.proposals.open.as_mut().filter(|open| open.change == *change) else {
            return;
        };
        open.asked = false;
        open.doubt |= outcome == ProposalOutcome::Unknown;
        self.proposals.after = now + PAUSE;
        // A drop is harmless if it takes effect later.
        let harmless = matches!(change.step, ShardStep::Drop { .. });
        let unchanged = base.table.as_ref().is_some_and(|table| table.revision == change.was);
        if outcome == ProposalOutcome::Refused && unchanged && (harmless || !open.doubt) {
            self.close_proposal(now);
        }
    }

    /// Clears the pending proposal, which can no longer take effect.
    fn close_proposal(&mut self, now: Instant) {
        self.proposals.open = None;
        self.admitting.clear();
        if matches!(self.handing, Some(HandoverStage::Proposed)) {
            self.handing = None;
            self.rest(now);
        }
    }

    /// Closes a proposal that was based on an earlier revision of the table.
    pub fn proposals_after_change(&mut self, base: &SnapshotBase) {
        let Some(table) = &base.table else { return };
        let over =
            self.proposals.open.as_ref().is_some_and(|open| open.change.was < table.revision);
        if over {
            let now = self.proposals.after;
            self.close_proposal(now);
        }
    }

    /// Proposes to drop a damaged or unresponsive member, or else to admit a replica that has
    /// caught up.
    pub fn propose_due(&mut self, base: &mut SnapshotBase, now: Instant) {
        if !self.may_propose(now) || self.hands_over() {
            return;
        }
        let Some(table) = &base.table else { return };
        if let Some(node) = self.proposals.damaged.take().filter(|n| table.in_sync.contains(n)) {
            return self.propose(base, now, ShardStep::Drop { node });
        }
        let silent = |node: &&NodeId| self.copies.get(node).is_some_and(|copy| copy.is_silent(now));
        if let Some(node) = table.in_sync.iter().find(silent).copied()
            && table.in_sync.len() > table.quorum()
        {
            return self.propose(base, now, ShardStep::Drop { node });
        }
        let needed = match self.stage {
            OwnerStage::Settling { first } => first.max(base.commit),
            OwnerStage::Serving => base.commit,
            _ => return,
        };
        let ready = |node: &&NodeId| {
            let copy = self.copies.get(node);
            !table.in_sync.contains(node)
                && copy.is_some_and(|c| c.way == CatchUpMode::Streaming && c.matched >= needed)
        };
        if let Some(node) = table.targets.iter().find(ready).copied() {
            // From now on commits wait for this replica, so it has every committed record when Raft
            // admits it.
            debug_assert!(self.admitting.is_empty(), "an admission outlived its proposal");
            self.admitting.insert(node);
            self.propose(base, now, ShardStep::Admit { node });
        }
    }

    /// Handles a follower's report that its disk has failed.
    pub fn failed(&mut self, base: &mut SnapshotBase, now: Instant, from: NodeId) {
        if let Some(copy) = self.copies.get_mut(&from) {
            copy.hear(now);
        }
        // A takeover needs the logs of all members, so it waits until Raft drops this one or it
        // recovers.
        self.lacks_much(base, now, from);
    }

    /// Proposes to drop a member that has lost acknowledged records, so that commits do not wait
    /// for it.
    pub fn lacks_much(&mut self, base: &mut SnapshotBase, now: Instant, node: NodeId) {
        if base.table.as_ref().is_some_and(|table| table.in_sync.contains(&node)) {
            self.proposals.damaged = Some(node);
            self.propose_due(base, now);
        }
    }

    /// The disk has recovered, so the backoff from proposing successors no longer applies.
    pub fn reopened(&mut self, now: Instant) {
        self.proposals.after = now;
    }

    /// If this replica is damaged, proposes each other member in turn as the primary.
    pub fn give_away(&mut self, base: &mut SnapshotBase, now: Instant) {
        let damaged = base.failed.is_some() || base.blank;
        let may = damaged && self.may_propose(now);
        let Some(table) = base.table.as_ref().filter(|_| may) else { return };
        let mut members: Vec<NodeId> = table.in_sync.clone();
        let has = |node: &NodeId| self.copies.get(node).map_or(0, |copy| copy.matched);
        members.retain(|node| *node != base.me);
        members.sort_by_key(|node| (std::cmp::Reverse(has(node)), *node));
        let tried = members.iter().position(|node| Some(*node) == self.proposals.tried);
        let next = tried.map_or(0, |at| at + 1);
        let Some(owner) = members.get(next).or(members.first()).copied() else { return };
        self.proposals.tried = Some(owner);
        base.given_away = base.given_away.saturating_add(1);
        self.propose(base, now, ShardStep::Promote { owner });
    }
}
