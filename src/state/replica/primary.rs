//! The primary role: accepts writes, replicates them to the followers, and commits them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::state::replicas::{MAX_BODY, ReplicaEpoch, ReplicaMessage, ReplicaMessageKind};

use super::common::ReplicaCore;
use super::event::{PreviousPrimary, ReplicaEffect, ReplicaRecord, WriteResult, WriteTicket};
use super::handover::HandoverStage;
use super::progress::{CatchUpMode, FollowerProgress};
use super::proposals::ShardChangeProposals;
use super::takeover::{TailAdoption, TailSurvey};
use super::window::RecordWindow;
use super::{MAX_UNCOMMITTED_BYTES, MAX_UNCOMMITTED_RECORDS, ReplicaRole, WriteError};

pub enum PrimaryStage {
    /// Asking the members for the state of their logs.
    Surveying(TailSurvey),
    /// Fetching the tail of a log that is more up to date than its own.
    Adopting(TailAdoption),
    /// Waiting for the first record of its epoch to commit.
    Committing {
        first: u64,
    },
    Serving,
    /// This replica is damaged or too far behind, so another one should become primary.
    SteppingDown,
}

struct UncommittedRecord {
    seq: u64,
    bytes: usize,
    ticket: Option<WriteTicket>,
}

pub struct ReplicaPrimary {
    pub epoch: ReplicaEpoch,
    pub stage: PrimaryStage,
    pub handover: Option<HandoverStage>,
    pub proposals: ShardChangeProposals,
    pub followers: BTreeMap<NodeId, FollowerProgress>,
    /// Replicas whose admission has been proposed. They may already be members, so commits wait for
    /// them.
    pub admitting: BTreeSet<NodeId>,
    pub window: RecordWindow,
    uncommitted: VecDeque<UncommittedRecord>,
    uncommitted_bytes: usize,
    last_round: u64,
}

impl ReplicaPrimary {
    /// Starts a takeover by surveying the members.
    pub fn new(core: &mut ReplicaCore, now: Instant) -> Self {
        let table = core.table.as_ref().expect("only a table makes a replica the primary");
        assert_eq!(table.owner, core.me, "the table names another primary");
        let epoch = ReplicaEpoch::new(table.epoch, core.incarnation, core.attempt);
        core.max_epoch = core.max_epoch.max(epoch);
        let mut primary = Self {
            epoch,
            stage: PrimaryStage::Surveying(TailSurvey::new(now)),
            handover: None,
            proposals: ShardChangeProposals::new(core.successor_proposals, now),
            followers: BTreeMap::new(),
            admitting: BTreeSet::new(),
            window: RecordWindow::default(),
            uncommitted: VecDeque::new(),
            uncommitted_bytes: 0,
            last_round: 0,
        };
        if core.failure.is_some() {
            primary.stage = PrimaryStage::SteppingDown;
        }
        primary.send_probes(core, now);
        primary
    }

    /// Succeeds an earlier primary of this process and shard epoch. Uses the next attempt number,
    /// and inherits any pending proposal.
    pub fn resume(previous: PreviousPrimary, core: &mut ReplicaCore, now: Instant) -> Self {
        match previous.epoch.attempt().checked_add(1) {
            Some(attempt) => core.attempt = attempt,
            None => {
                core.attempt = previous.epoch.attempt();
                core.failure = Some("the primary restarted too many times in one epoch".into());
            }
        }
        let mut primary = Self::new(core, now);
        let revision = core.table.as_ref().map_or(0, |table| table.revision);
        if let Some(change) = previous.proposal.filter(|it| it.expected_revision >= revision) {
            primary.inherit_proposal(change);
        }
        primary
    }

    pub fn role(&self) -> ReplicaRole {
        match &self.stage {
            PrimaryStage::Serving if !self.is_handing_over() => ReplicaRole::Serving,
            PrimaryStage::Serving => ReplicaRole::HandingOver,
            _ => ReplicaRole::Activating,
        }
    }

    pub fn epoch(&self) -> ReplicaEpoch {
        self.epoch
    }

    /// Returns an unused round number. A new round lets the primary ignore a follower's responses
    /// to earlier messages.
    pub fn next_round(&mut self) -> u64 {
        self.last_round += 1;
        self.last_round
    }

    pub fn write(
        &mut self,
        core: &mut ReplicaCore,
        ticket: WriteTicket,
        body: Bytes,
    ) -> Result<u64, WriteError> {
        if self.role() != ReplicaRole::Serving {
            return Err(WriteError::NotServing);
        }
        if body.len() > MAX_BODY {
            return Err(WriteError::TooLarge(body.len()));
        }
        if self.uncommitted_bytes > MAX_UNCOMMITTED_BYTES
            || self.uncommitted.len() >= MAX_UNCOMMITTED_RECORDS
        {
            return Err(WriteError::Full);
        }
        Ok(self.append(core, Some(ticket), body))
    }

    /// Appends a record in this primary's epoch, and returns its sequence number.
    pub fn append(
        &mut self,
        core: &mut ReplicaCore,
        ticket: Option<WriteTicket>,
        body: Bytes,
    ) -> u64 {
        assert!(
            matches!(self.stage, PrimaryStage::Committing { .. } | PrimaryStage::Serving),
            "appended a record before adopting the most up-to-date log"
        );
        let (seq, bytes) = (core.log.last().seq + 1, body.len());
        let record = ReplicaRecord { epoch: self.epoch, seq, body };
        self.window.push(record.clone());
        core.log.append(record, &mut core.effects);
        self.uncommitted.push_back(UncommittedRecord { seq, bytes, ticket });
        self.uncommitted_bytes += bytes;
        seq
    }

    pub fn handle_message(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        from: NodeId,
        message: ReplicaMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let ReplicaMessage { epoch, round, kind, .. } = message;
        if kind == ReplicaMessageKind::Hello && epoch.shard_epoch() == self.epoch.shard_epoch() {
            self.on_hello(core, now, from);
            return Ok(());
        }
        if epoch != self.epoch {
            return Ok(());
        }
        // A failed disk may have lost records that were already sent, so followers can be ahead
        // within this epoch, and their responses do not describe the current log. The primary will
        // restart in a new epoch.
        let describes_log = matches!(
            kind,
            ReplicaMessageKind::Ack { .. }
                | ReplicaMessageKind::Behind(_)
                | ReplicaMessageKind::DiffRequest { .. }
        );
        if describes_log && matches!(self.stage, PrimaryStage::SteppingDown) {
            return Ok(());
        }
        match kind {
            ReplicaMessageKind::Position(status) => self.on_position(core, now, from, status),
            ReplicaMessageKind::Tail { prev, records } => {
                self.on_tail(core, now, from, (prev, &records, &body))?
            }
            ReplicaMessageKind::TailGone => self.on_tail_gone(core, now, from),
            ReplicaMessageKind::Failed { .. } => self.on_follower_failed(core, now, from),
            ReplicaMessageKind::Ack { through } => {
                self.on_ack(core, now, (from, round), through)?
            }
            ReplicaMessageKind::Behind(status) => {
                self.on_log_mismatch(core, now, (from, round), status)
            }
            ReplicaMessageKind::DiffRequest { number } => {
                self.on_diff_request(core, now, (from, round, number), body)
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a revision of the table that follows `previous` within the same shard epoch.
    pub fn on_table_changed(&mut self, core: &mut ReplicaCore, now: Instant, previous: u64) {
        self.close_superseded_proposal(core);
        if let Some(table) = &core.table {
            // A skipped revision may have removed a target, which then deleted its data.
            let is_next = table.revision == previous + 1;
            self.followers.retain(|node, _| {
                table.in_sync.contains(node) || (is_next && table.targets.contains(node))
            });
        }
        self.try_finish_survey(core, now);
        self.track_followers(core, now);
    }

    /// Messages on the previous connection are lost, so this schedules their retransmission.
    pub fn on_connected(&mut self, core: &ReplicaCore, now: Instant, node: NodeId) {
        if let Some(follower) = self.followers.get_mut(&node) {
            let next = follower.resume_at(core.log.last().seq);
            match follower.mode {
                // The follower repeats its request when it receives `BeginDiff` again.
                CatchUpMode::Diff(_) => {
                    follower.transfer.on_connected();
                    follower.last_sent = None;
                }
                _ => follower.probe(next),
            }
        }
        if let PrimaryStage::Surveying(survey) = &mut self.stage {
            survey.probe_now(now);
        }
    }

    pub fn tick(&mut self, core: &mut ReplicaCore, now: Instant) {
        match &self.stage {
            PrimaryStage::Surveying(_) => self.send_probes(core, now),
            PrimaryStage::Adopting(_) => self.retry_adoption(core, now),
            PrimaryStage::SteppingDown => {
                self.propose_successor(core, now);
                self.restart_if_recovered(core, now);
            }
            PrimaryStage::Committing { .. } | PrimaryStage::Serving => {
                self.retransmit(core, now);
                self.advance_handover(core, now);
                self.propose_membership_change(core, now);
                self.compact(core, now);
                self.window.tick(core.commit, now);
            }
        }
        self.retry_proposal(core, now);
    }

    /// Commits the records that are durable on all members and on all replicas being admitted.
    fn advance_commit(&mut self, core: &mut ReplicaCore) {
        let first = match self.stage {
            PrimaryStage::Committing { first } => first,
            PrimaryStage::Serving => 0,
            _ => return,
        };
        let Some(table) = &core.table else { return };
        if table.in_sync.len() < table.quorum() {
            return;
        }
        let required = table.in_sync.iter().chain(&self.admitting).filter(|node| **node != core.me);
        let matched =
            required.map(|node| self.followers.get(node).map_or(0, |follower| follower.matched));
        let commit = matched.fold(core.log.durable(), u64::min);
        if commit < first || commit <= core.commit {
            return;
        }
        core.commit_through(commit);
        if matches!(self.stage, PrimaryStage::Committing { .. }) {
            self.stage = PrimaryStage::Serving;
            core.known_complete = true;
        }
        while let Some(record) = self.uncommitted.pop_front_if(|record| record.seq <= commit) {
            self.uncommitted_bytes -= record.bytes;
            if let Some(ticket) = record.ticket {
                let outcome = WriteResult::Committed { seq: record.seq };
                core.effects.push(ReplicaEffect::CompleteWrite { ticket, outcome });
            }
        }
        assert!(
            !self.uncommitted.is_empty() || self.uncommitted_bytes == 0,
            "uncommitted bytes have leaked"
        );
        self.window.trim(commit);
    }

    /// Commits records, advances a handover, and sends pending records.
    pub fn flush(&mut self, core: &mut ReplicaCore, now: Instant) {
        self.advance_commit(core);
        if self.handover.is_some() {
            self.advance_handover(core, now);
        }
        self.send_all(core, now);
    }

    /// Reports all pending writes as indeterminate.
    pub fn abandon_pending_writes(&mut self, core: &mut ReplicaCore) {
        for ticket in self.uncommitted.drain(..).filter_map(|record| record.ticket) {
            core.effects
                .push(ReplicaEffect::CompleteWrite { ticket, outcome: WriteResult::Indeterminate });
        }
        self.uncommitted_bytes = 0;
    }

    /// Restarts the takeover if the disk has recovered and no other node was promoted. This needs a
    /// new epoch, because followers may hold records of the old one that this replica has lost.
    fn restart_if_recovered(&mut self, core: &mut ReplicaCore, now: Instant) {
        if core.failure.is_some() || (core.blank && !core.is_accepted()) || !self.can_propose(now) {
            return;
        }
        let Some(attempt) = core.attempt.checked_add(1) else { return };
        core.attempt = attempt;
        *self = Self::new(core, now);
    }

    /// Stops serving because this replica has failed.
    pub fn step_down(&mut self, core: &mut ReplicaCore) {
        self.abandon_pending_writes(core);
        self.handover = None;
        self.stage = PrimaryStage::SteppingDown;
    }
}
