//! Claims an actor, and gives it up when the claim is in doubt.
//!
//! This is a lease with fencing, as in Chubby. The lease is the node's session: the header is
//! claimed only if it is free or its session is over, and a node sees its session expire before any
//! other does. The fence is the stored revision: a claim changes it, so no delayed write of an
//! earlier activation can succeed.

use bytes::Bytes;
use faasm_actor_store::DELETED_GENERATION;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;
use faasm_wire::actors::{ActorHeader, ActorLocation, ActorMessage, ActorMode, OpenOutcome};
use faasm_wire::consensus::SessionId;

use super::journal::Journal;
use super::writes::PendingWrite;
use super::{Activation, PendingOperation, Phase, Purpose, deletion};
use crate::event::{ActivationEffect, StopReason, StoredChange};
use crate::journal_records::JournalCheckpoint;
use crate::message::is_transient;
use crate::step::Step;

/// The minimum time between two reads of the header by one activation.
const READ_INTERVAL_MS: u64 = 40;

impl Activation {
    pub fn on_open(&mut self, from: NodeId, request: u64, is_for_maintenance: bool) {
        if is_for_maintenance {
            self.maintainers.insert(from);
        }
        if self.next_read_ms == 0 {
            self.first_opener = Some((from, request));
        }
        self.openers.insert(from, request);
    }

    pub(super) fn answer_openers(&mut self, outcome: &OpenOutcome, step: &mut Step) {
        for (node, request) in std::mem::take(&mut self.openers) {
            // The actor may have been created between the read and a later request.
            let outcome = match outcome {
                OpenOutcome::Missing if self.first_opener != Some((node, request)) => {
                    OpenOutcome::Retry
                }
                outcome => outcome.clone(),
            };
            let opened = ActorMessage::Opened { actor: (&self.actor).into(), request, outcome };
            step.send(node, opened, Bytes::new());
        }
    }

    /// Tells the waiting nodes that they can send.
    pub(super) fn announce(&mut self, step: &mut Step) {
        let maintainers = std::mem::take(&mut self.maintainers);
        if self.openers.is_empty() {
            return;
        }
        // Without an instance, the others wait for the next activation.
        let must_wait =
            |node: &NodeId, _: &mut u64| self.is_without_instance && !maintainers.contains(node);
        let waiting = self.openers.extract_if(.., must_wait).collect();
        self.routes.extend(self.openers.keys());
        let ActorHeader { owner, creation, generation, .. } = self.header;
        let owner = owner.expect("a claimed header has an owner");
        let location = ActorLocation { activation: self.id, owner, creation, generation };
        self.answer_openers(&OpenOutcome::Active(location), step);
        self.openers = waiting;
    }

    pub(super) fn has_tried_to_claim(&self) -> bool {
        self.header.owner.is_some()
    }

    pub(super) fn check_lease(&mut self, step: &mut Step) {
        if step.view.session() == self.header.owner {
            return;
        }
        if self.phase == Phase::Serving && step.view.has_threads(self.id) {
            self.stop(StopReason::Fenced, step);
        } else if self.is_owner {
            self.lose_ownership(step);
        }
    }

    /// An idle volatile instance is the only copy of its variables, so it waits for a new claim.
    pub(super) fn lose_ownership(&mut self, step: &mut Step) {
        self.is_owner = false;
        let is_running =
            self.turn.is_some() || matches!(self.operation, Some(PendingOperation::Start));
        if is_running || (self.is_durable() && self.phase != Phase::Claiming) {
            self.stop(StopReason::Fenced, step);
        }
    }

    pub(super) fn read_header(&mut self, step: &mut Step) {
        if self.operation.is_none()
            && self.next_read_ms <= step.now_ms
            && (!self.has_tried_to_claim() || step.view.session().is_some())
        {
            self.next_read_ms = step.now_ms + READ_INTERVAL_MS;
            self.operation = Some(PendingOperation::Read);
            self.emit(ActivationEffect::Read(self.actor.clone()), step);
        }
    }

    pub(super) fn on_read(
        &mut self,
        stored: Result<Option<(ActorHeader, ActorMode)>, CallError>,
        step: &mut Step,
    ) {
        debug_assert!(
            matches!(self.operation, Some(PendingOperation::Read)),
            "no read is in flight"
        );
        self.operation = None;
        match (stored, step.view.session()) {
            (Err(error), _) if !is_transient(&error) => self.abort(error, step),
            (Ok(stored), Some(session)) if self.has_tried_to_claim() => {
                self.reclaim(stored.map(|(header, _)| header), session, step);
            }
            (Ok(stored), Some(session)) => self.claim(stored, session, step),
            _ if self.has_tried_to_claim() => {}
            _ => self.stop(StopReason::NotStarted, step),
        }
    }

    fn claim(
        &mut self,
        mut stored: Option<(ActorHeader, ActorMode)>,
        session: SessionId,
        step: &mut Step,
    ) {
        // A header can name this session without an activation, if the last one was fenced. Even a
        // draining node must then claim it, because no other node can release it.
        let owner = stored.and_then(|(header, _)| header.owner);
        let is_free = owner.is_none_or(|owner| step.view.session_is_over(owner));
        if owner != Some(session) && (!is_free || step.view.is_draining()) {
            return self.stop(StopReason::NotStarted, step);
        }
        let marker = stored.take_if(|(it, _)| it.generation == DELETED_GENERATION).map(|it| it.0);
        let header = match (self.purpose, stored) {
            (Purpose::Delete { creation }, Some((header, _))) if header.creation == creation => {
                return self.write_last(StopReason::Deleted, StoredChange::Delete, step);
            }
            (Purpose::Serve { .. }, Some((header, _))) => header,
            (Purpose::Serve { create: Some(reservation) }, None) => {
                // A consecutive number tells routes that the journal continues.
                let successor = marker.map(|marker| marker.creation.wrapping_add(1));
                self.is_unused_successor = successor.is_some();
                self.is_new = successor.is_none();
                let creation = successor.unwrap_or_else(|| step.view.random());
                let mut header =
                    ActorHeader { creation, generation: 1, reservation, ..ActorHeader::default() };
                header.extension.restored_ms = marker.and_then(|it| it.extension.restored_ms);
                header
            }
            _ if marker.is_some_and(|marker| deletion::has_expired(&marker, step)) => {
                return self.write_last(StopReason::NotStarted, StoredChange::Delete, step);
            }
            (Purpose::Serve { create: None }, None) | (Purpose::Delete { .. }, _) => {
                self.answer_openers(&OpenOutcome::Missing, step);
                return self.stop(StopReason::NotStarted, step);
            }
        };
        self.header = ActorHeader { owner: Some(session), claim: self.id.0, ..header };
        self.mobility.on_claimed(self.header.extension.moved.take());
        if owner.is_some() && matches!(stored, Some((_, ActorMode::Volatile))) {
            // It has run since its checkpoint, which would silently rewind it.
            self.header.generation = header.generation.saturating_add(1);
            // The lost activation may have answered this wake-up.
            self.header.wake_ms = None;
            let change = StoredChange::Reset { journal: JournalCheckpoint::default() };
            self.write(PendingWrite::Reset, change, step);
        } else {
            self.write(PendingWrite::Claim, StoredChange::Claim, step);
        }
    }

    /// Continues if the last claim was this activation's, and was not released.
    fn reclaim(&mut self, stored: Option<ActorHeader>, session: SessionId, step: &mut Step) {
        let own_claims = self.id.0..=self.header.claim;
        if stored.is_some_and(|it| own_claims.contains(&it.claim) && it.owner.is_some()) {
            if self.phase == Phase::Claiming {
                // The store binds the function's version only for a claim that it has not seen.
                self.header.claim += 1;
            }
            self.header.owner = Some(session);
            self.write(PendingWrite::Claim, StoredChange::Claim, step);
        } else if self.phase == Phase::Claiming {
            self.stop(StopReason::NotStarted, step);
        } else {
            self.stop(StopReason::Fenced, step);
        }
    }

    pub(super) fn start(&mut self, step: &mut Step) {
        if self.operation.is_some() {
            return;
        }
        if step.view.is_draining() {
            self.phase = Phase::Releasing(StopReason::NotStarted);
            return self.release(StopReason::NotStarted, step);
        }
        self.operation = Some(PendingOperation::Start);
        if self.is_without_instance {
            self.emit(ActivationEffect::ReadJournal, step);
        } else {
            self.emit(ActivationEffect::Start(self.header), step);
        }
    }

    pub(super) fn on_started(&mut self, records: Result<Vec<Bytes>, CallError>, step: &mut Step) {
        if self.operation.take_if(|it| matches!(it, PendingOperation::Start)).is_none() {
            return;
        }
        let damaged = |error| {
            let detail = format!("the stored actor {} is damaged: {error}", self.actor);
            CallError::new(Errno::Io, detail)
        };
        match records.and_then(|records| Journal::replay(records).map_err(damaged)) {
            Ok(journal) => {
                (self.journal, self.phase, self.used_ms) = (journal, Phase::Serving, step.now_ms);
                self.has_journal = true;
                self.mobility.on_started(step.now_ms);
                self.send_posts(self.journal.outbox().keys().copied(), step);
            }
            Err(error) if self.may_serve_without_instance(&error) => {
                self.is_without_instance = true;
                self.warn("activate", error, step);
            }
            Err(error) => {
                self.phase = Phase::Releasing(StopReason::NotStarted);
                self.start_obstacle = is_transient(&error).then(|| error.clone());
                self.report_failure(error, step);
            }
        }
    }

    fn may_serve_without_instance(&self, error: &CallError) -> bool {
        !self.is_without_instance && !self.maintainers.is_empty() && !is_transient(error)
    }

    /// Stops without releasing the header.
    pub(super) fn abort(&mut self, error: CallError, step: &mut Step) {
        self.report_failure(error, step);
        self.stop(StopReason::Failed, step);
    }

    fn report_failure(&mut self, error: CallError, step: &mut Step) {
        // The failure may be due to the shutdown of this node, and another one tries next.
        if !is_transient(&error) && !step.view.is_draining() {
            self.warn("activate", error.clone(), step);
            self.answer_openers(&OpenOutcome::Failed(error), step);
        }
    }
}
