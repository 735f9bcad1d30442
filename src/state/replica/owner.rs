//! The primary role: accepts writes, replicates them to the followers, and commits them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use bytes::Bytes;

use super::base::SnapshotBase;
use super::event::{PastReign, ReplicaEffect, ReplicaRecord, WriteResult, WriteTicket};
use super::handover::HandoverStage;
use super::progress::FollowerProgress;
use super::proposals::ShardChangeProposals;
use super::takeover::{TailAdoption, TailSurvey};
use super::window::RecordWindow;
use super::{MAX_UNCOMMITTED, MAX_UNCOMMITTED_RECORDS, ReplicaRole, WriteError};
use crate::id::NodeId;
use crate::wire::MalformedMessage;
use crate::wire::replicas::{MAX_BODY, ReplicaMessage, ReplicaMessageKind, ReplicaTerm};

pub enum OwnerStage {
    /// Asking the members for the state of their logs.
    Asking(TailSurvey),
    /// Fetching the tail of a log that is more up to date than its own.
    Adopting(TailAdoption),
    /// Waiting for the first record of its epoch to commit.
    Settling {
        first: u64,
    },
    Serving,
    /// This replica is damaged or too far behind, so another one should become primary.
    StandingBack,
}

struct UncommittedRecord {
    seq: u64,
    bytes: usize,
    ticket: Option<WriteTicket>,
}

pub struct ReplicaOwner {
    pub term: ReplicaTerm,
    pub stage: OwnerStage,
    pub handing: Option<HandoverStage>,
    pub proposals: ShardChangeProposals,
    pub copies: BTreeMap<NodeId, FollowerProgress>,
    /// Replicas whose admission has been proposed. They may already be members, so commits wait for
    /// them.
    pub admitting: BTreeSet<NodeId>,
    pub window: RecordWindow,
    open: VecDeque<UncommittedRecord>,
    bytes: usize,
    rounds: u64,
}

impl ReplicaOwner {
    /// Starts a takeover by surveying the members.
    pub fn new(base: &mut SnapshotBase, now: Instant) -> Self {
        let table = base.table.as_ref().expect("only a table makes a replica the primary");
        debug_assert_eq!(table.owner, base.me, "the table names another primary");
        let term = ReplicaTerm::new(table.epoch, base.start, base.attempt);
        base.promised = base.promised.max(term);
        let mut owner = Self {
            term,
            stage: OwnerStage::Asking(TailSurvey::new(now)),
            handing: None,
            proposals: ShardChangeProposals::new(base.given_away, now),
            copies: BTreeMap::new(),
            admitting: BTreeSet::new(),
            window: RecordWindow::default(),
            open: VecDeque::new(),
            bytes: 0,
            rounds: 0,
        };
        if base.failed.is_some() {
            owner.stage = OwnerStage::StandingBack;
        }
        owner.ask(base, now);
        owner
    }

    /// Succeeds an earlier primary of this process and shard epoch. Uses the next attempt number,
    /// and inherits any pending proposal.
    pub fn after(past: PastReign, base: &mut SnapshotBase, now: Instant) -> Self {
        match past.term.attempt().checked_add(1) {
            Some(attempt) => base.attempt = attempt,
            None => {
                base.attempt = past.term.attempt();
                base.failed = Some("the primary restarted too many times in one epoch".into());
            }
        }
        let mut owner = Self::new(base, now);
        let revision = base.table.as_ref().map_or(0, |table| table.revision);
        if let Some(change) = past.proposed.filter(|change| change.was >= revision) {
            owner.take_up(change);
        }
        owner
    }

    pub fn role(&self) -> ReplicaRole {
        match &self.stage {
            OwnerStage::Serving if !self.hands_over() => ReplicaRole::Serving,
            OwnerStage::Serving => ReplicaRole::HandingOver,
            _ => ReplicaRole::Activating,
        }
    }

    pub fn term(&self) -> ReplicaTerm {
        self.term
    }

    /// Returns an unused round number. A new round lets the primary ignore a follower's responses
    /// to earlier messages.
    pub fn round(&mut self) -> u64 {
        self.rounds += 1;
        self.rounds
    }

    pub fn write(
        &mut self,
        base: &mut SnapshotBase,
        ticket: WriteTicket,
        body: Bytes,
    ) -> Result<u64, WriteError> {
        if self.role() != ReplicaRole::Serving {
            return Err(WriteError::NotServing);
        }
        if body.len() > MAX_BODY {
            return Err(WriteError::TooBig(body.len()));
        }
        if self.bytes > MAX_UNCOMMITTED || self.open.len() >= MAX_UNCOMMITTED_RECORDS {
            return Err(WriteError::Full);
        }
        Ok(self.append(base, Some(ticket), body))
    }

    /// Appends a record in this primary's epoch, and returns its sequence number.
    pub fn append(
        &mut self,
        base: &mut SnapshotBase,
        ticket: Option<WriteTicket>,
        body: Bytes,
    ) -> u64 {
        debug_assert!(
            matches!(self.stage, OwnerStage::Settling { .. } | OwnerStage::Serving),
            "appended a record before adopting the most up-to-date log"
        );
        let (seq, bytes) = (base.log.last().seq + 1, body.len());
        let record = ReplicaRecord { term: self.term, seq, body };
        self.window.push(record.clone());
        base.log.append(record, &mut base.out);
        self.open.push_back(UncommittedRecord { seq, bytes, ticket });
        self.bytes += bytes;
        seq
    }

    pub fn message(
        &mut self,
        base: &mut SnapshotBase,
        now: Instant,
        from: NodeId,
        message: ReplicaMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let ReplicaMessage { term, round, what, .. } = message;
        if what == ReplicaMessageKind::Hello && term.epoch() == self.term.epoch() {
            self.hello(base, now, from);
            return Ok(());
        }
        if term != self.term {
            return Ok(());
        }
        // A failed disk may have lost records that were already sent, so followers can be ahead
        // within this epoch, and their responses do not describe the current log. The primary will
        // restart in a new epoch.
        let of_the_log = matches!(
            what,
            ReplicaMessageKind::Ack { .. }
                | ReplicaMessageKind::Behind(_)
                | ReplicaMessageKind::Want { .. }
        );
        if of_the_log && matches!(self.stage, OwnerStage::StandingBack) {
            return Ok(());
        }
        match what {
            ReplicaMessageKind::Position(held) => self.position(base, now, from, held),
            ReplicaMessageKind::Tail { prev, records } => {
                self.tail(base, now, from, (prev, &records, &body))?
            }
            ReplicaMessageKind::TailGone => self.tail_gone(base, now, from),
            ReplicaMessageKind::Failed { .. } => self.failed(base, now, from),
            ReplicaMessageKind::Ack { through } => self.acked(base, now, (from, round), through)?,
            ReplicaMessageKind::Behind(held) => self.behind(base, now, (from, round), held),
            ReplicaMessageKind::Want { number } => {
                self.wanted(base, now, (from, round, number), body)
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a new revision of the table within the same shard epoch.
    pub fn table_changed(&mut self, base: &mut SnapshotBase, now: Instant) {
        self.proposals_after_change(base);
        if let Some(table) = &base.table {
            let counts =
                |node: &NodeId| table.in_sync.contains(node) || table.targets.contains(node);
            self.copies.retain(|node, _| counts(node));
        }
        self.decide(base, now);
        self.connect_all(base, now);
    }

    /// Messages on the previous connection are lost, so this schedules their retransmission.
    pub fn connected(&mut self, base: &SnapshotBase, now: Instant, node: NodeId) {
        if let Some(copy) = self.copies.get_mut(&node) {
            let next = copy.resume_at(base.log.last().seq);
            match copy.way {
                // The follower repeats its request when it receives `BeginDiff` again.
                super::progress::CatchUpMode::Difference(_) => copy.sent = None,
                _ => copy.probe(next),
            }
        }
        if let OwnerStage::Asking(asking) = &mut self.stage {
            asking.again(now);
        }
    }

    pub fn tick(&mut self, base: &mut SnapshotBase, now: Instant) {
        match &self.stage {
            OwnerStage::Asking(_) => self.ask(base, now),
            OwnerStage::Adopting(_) => self.adopt_again(base, now),
            OwnerStage::StandingBack => {
                self.give_away(base, now);
                self.begin_anew(base, now);
            }
            OwnerStage::Settling { .. } | OwnerStage::Serving => {
                self.resend(base, now);
                self.hand_over(base, now);
                self.propose_due(base, now);
                self.compact(base, now);
                self.window.tick(base.commit, now);
            }
        }
        self.propose_again(base, now);
    }

    /// Commits the records that are durable on all members and on all replicas being admitted.
    fn commit(&mut self, base: &mut SnapshotBase) {
        let first = match self.stage {
            OwnerStage::Settling { first } => first,
            OwnerStage::Serving => 0,
            _ => return,
        };
        let Some(table) = &base.table else { return };
        if table.in_sync.len() < table.quorum() {
            return;
        }
        let counts = table.in_sync.iter().chain(&self.admitting).filter(|node| **node != base.me);
        let matched = counts.map(|node| self.copies.get(node).map_or(0, |copy| copy.matched));
        let commit = matched.fold(base.log.durable(), u64::min);
        if commit < first || commit <= base.commit {
            return;
        }
        base.committed(commit);
        if matches!(self.stage, OwnerStage::Settling { .. }) {
            self.stage = OwnerStage::Serving;
            base.proven = true;
        }
        while let Some(open) = self.open.pop_front_if(|open| open.seq <= commit) {
            self.bytes -= open.bytes;
            if let Some(ticket) = open.ticket {
                let outcome = WriteResult::Committed { seq: open.seq };
                base.out.push(ReplicaEffect::Settle { ticket, outcome });
            }
        }
        debug_assert!(!self.open.is_empty() || self.bytes == 0, "uncommitted bytes have leaked");
        self.window.trim(commit);
    }

    /// Commits records, advances a handover, and sends pending records.
    pub fn flush(&mut self, base: &mut SnapshotBase, now: Instant) {
        self.commit(base);
        if self.handing.is_some() {
            self.hand_over(base, now);
        }
        self.send_all(base, now);
    }

    /// Reports all pending writes as indeterminate.
    fn lose_tickets(&mut self, base: &mut SnapshotBase) {
        for ticket in self.open.drain(..).filter_map(|open| open.ticket) {
            base.out.push(ReplicaEffect::Settle { ticket, outcome: WriteResult::Lost });
        }
        self.bytes = 0;
    }

    pub fn deposed(&mut self, base: &mut SnapshotBase) {
        self.lose_tickets(base);
    }

    /// Restarts the takeover if the disk has recovered and no other node was promoted. This needs a
    /// new epoch, because followers may hold records of the old one that this replica has lost.
    fn begin_anew(&mut self, base: &mut SnapshotBase, now: Instant) {
        if base.failed.is_some() || base.blank || !self.may_propose(now) {
            return;
        }
        let Some(attempt) = base.attempt.checked_add(1) else { return };
        base.attempt = attempt;
        *self = Self::new(base, now);
    }

    /// Stops serving because this replica has failed.
    pub fn stand_back(&mut self, base: &mut SnapshotBase) {
        self.lose_tickets(base);
        self.handing = None;
        self.stage = OwnerStage::StandingBack;
    }
}
