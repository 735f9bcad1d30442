//! Gives mail to the instance, and collects what its turns do.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_wire::actors::failures::MailOrigin;
use faasm_wire::actors::{JournalEntry, MessageEnvelope, MessageId, MessageKind, SenderId};

use super::failures::{UnawaitedMail, one_way_origin};
use super::keyed_calls::MailIdentity;
use super::{Activation, Phase};
use crate::event::{ActivationEffect, StopReason};
use crate::message::{ActorPost, ActorReply, Mail, TurnChanges};
use crate::step::Step;

/// How long a call waits for an actor to finish deleting itself. It then fails, because the actor's
/// outbox may be waiting for the caller.
const DELETION_WAIT_MS: u64 = 5_000;
/// A drain withholds mail so that a turn can end. If the turn sends no reply for this long, its
/// handlers may be waiting for that mail, as the consumers of a queue do.
const STALLED_TURN_MS: u64 = 1_000;
/// How long such a turn gets mail again before the next attempt.
const RESUMED_TURN_MS: u64 = 4_000;

#[derive(Default)]
pub(super) struct Turn {
    has_received: bool,
    has_received_alarm: bool,
    /// Whether it has found no mail, and has not been notified since.
    is_waiting: bool,
    was_told_to_yield: bool,
    /// When it gets mail again despite a drain.
    resume_ms: Option<u64>,
    /// A durable actor's reply, which a trap later in the turn discards.
    reply: Option<(MessageId, ActorReply)>,
    /// What a durable actor keeps if the turn fails.
    unawaited: Option<UnawaitedMail>,
}

struct TakenMail {
    mail: Mail,
    identity: MailIdentity,
    unawaited: Option<UnawaitedMail>,
}

impl Activation {
    /// Whether the instance is needed for something else than mail.
    pub fn must_yield(&self, step: &Step) -> bool {
        self.journal.is_deleting
            || (self.must_leave(step) && !self.has_stalled_handlers(step))
            || self.must_compact(step)
            || self.is_hook_next()
    }

    fn has_stalled_handlers(&self, step: &Step) -> bool {
        let resume_ms = self.turn.as_ref().and_then(|turn| turn.resume_ms);
        resume_ms.is_some_and(|at_ms| at_ms <= step.now_ms)
            && self.mailbox.first_running().is_some()
    }

    /// Begins the next attempt to end a volatile turn on a draining node, if one is due.
    pub(super) fn withhold_mail_if_due(&mut self, step: &Step) {
        let must_end = self.turn.is_some() && !self.is_durable() && self.must_leave(step);
        if let Some(turn) = self.turn.as_mut().filter(|_| must_end)
            && turn.resume_ms.is_none_or(|at_ms| at_ms + RESUMED_TURN_MS <= step.now_ms)
        {
            turn.resume_ms = Some(step.now_ms + STALLED_TURN_MS);
        }
    }

    /// A commit must not include anything that follows an unfinished durable turn.
    fn may_handle_mail(&self) -> bool {
        let has_received = self.turn.as_ref().is_some_and(|turn| turn.has_received);
        !(self.is_paused() || (self.is_durable() && has_received))
    }

    fn is_alarm_due(&self, step: &Step) -> bool {
        self.journal.alarm().is_some_and(|at_ms| at_ms <= step.view.confirmed_time().now_ms)
    }

    fn has_mail(&self, step: &Step) -> bool {
        (self.mailbox.queued_count() > 0
            || self.is_alarm_due(step)
            || self.due_retry(step).is_some())
            && self.may_handle_mail()
            && !self.is_without_instance
            && !self.must_yield(step)
            && !self.waits_for_memory()
    }

    /// Updates the alarm, and answers the next messages as long as they need no handler.
    pub(super) fn handle_without_instance(&mut self, step: &mut Step) {
        if !self.may_handle_mail() {
            return;
        }
        self.apply_new_alarm(step);
        while let Some(next) = self.mailbox.peek() {
            let reply = self.automatic_reply(next, step);
            let changes_failed =
                matches!(next.kind, MessageKind::RetryFailed | MessageKind::DiscardFailed);
            if reply.is_none() && !changes_failed {
                if self.join_running_call() {
                    continue;
                }
                return;
            }
            let (envelope, input) = self.mailbox.pop().expect("a message is queued");
            let reply = reply.unwrap_or_else(|| self.change_failed(envelope.kind, &input, step));
            self.header.wake_ms.take_if(|at_ms| envelope.kind == MessageKind::Wake(*at_ms));
            self.finish(envelope.id, reply, step);
        }
    }

    fn automatic_reply(&self, envelope: &MessageEnvelope, step: &Step) -> Option<ActorReply> {
        let (actor, current) = (&self.actor, self.header.generation);
        if let Some(first) = envelope.key.and_then(|key| self.repeated_reply(key)) {
            return Some(first);
        }
        Some(match (envelope.kind, envelope.generation) {
            (MessageKind::Wake(_), _) => ActorReply::new(Ok(0), Bytes::new()),
            (MessageKind::Tombstone, _) => {
                ActorReply::error(Errno::Cancelled, "the message was cancelled before it ran")
            }
            (_, Some(expected)) if expected != current => {
                let detail = format!(
                    "the actor {actor} has restarted: its generation is {current}, not {expected}"
                );
                ActorReply::error(Errno::Stale, detail)
            }
            _ if matches!(envelope.id.sender, SenderId::Outbox(_)) => return None,
            _ if self.journal.is_deleting && self.used_ms + DELETION_WAIT_MS < step.now_ms => {
                self.deleted_reply()
            }
            _ => return None,
        })
    }

    /// Starts a turn, or notifies the current one.
    pub(super) fn offer_mail(&mut self, step: &mut Step) {
        let effect = match &self.turn {
            None if self.has_mail(step) => ActivationEffect::RunTurn,
            Some(turn @ Turn { is_waiting: true, .. })
                if self.has_mail(step) || (!turn.was_told_to_yield && self.must_yield(step)) =>
            {
                ActivationEffect::Notify
            }
            _ => return,
        };
        self.turn.get_or_insert_default().is_waiting = false;
        self.emit(effect, step);
    }

    pub fn receive(&mut self, step: &mut Step) -> Option<Mail> {
        if !self.has_mail(step) {
            let (is_volatile, must_yield) = (!self.is_durable(), self.must_yield(step));
            let turn = self.turn.as_mut()?;
            (turn.is_waiting, turn.was_told_to_yield) = (is_volatile, must_yield);
            return None;
        }
        self.turn.as_ref()?;
        let TakenMail { mail, identity, unawaited } = self.take_mail(step);
        let is_new_alarm =
            mail == Mail::Alarm && !matches!(unawaited, Some(UnawaitedMail::Retry(_)));
        let is_durable = self.is_durable();
        let turn = self.turn.as_mut()?;
        turn.has_received = true;
        turn.has_received_alarm |= is_new_alarm;
        turn.unawaited = unawaited.filter(|_| is_durable);
        if is_durable && step.view.is_finalized() {
            self.uncommitted_calls.begin_turn(identity);
        } else if let MailIdentity::Keyed(key) = identity
            && !is_durable
        {
            self.running_calls.insert(key, Vec::new());
        }
        self.is_unused_successor = false;
        self.is_new = false;
        self.is_dirty = !is_durable;
        self.own_mail_was_last = !matches!(mail, Mail::Message { .. });
        if is_new_alarm {
            self.new_alarm = Some(None);
        }
        Some(mail)
    }

    fn take_mail(&mut self, step: &Step) -> TakenMail {
        if !self.own_mail_was_last || self.mailbox.queued_count() == 0 {
            // Retries are finite, whereas an alarm may always be due.
            if let Some(number) = self.due_retry(step) {
                let (mail, attempts) = self.retried_mail(number, step);
                let identity = MailIdentity::Retry { number, attempts };
                return TakenMail { mail, identity, unawaited: Some(UnawaitedMail::Retry(number)) };
            }
            if let Some(at_ms) = self.journal.alarm().filter(|_| self.is_alarm_due(step)) {
                let origin = MailOrigin::Alarm { is_replaced: false };
                let alarm = UnawaitedMail::New { origin, trace: self.id.0, input: Bytes::new() };
                let identity = MailIdentity::Alarm { at_ms, id: self.journal.alarm_id };
                return TakenMail { mail: Mail::Alarm, identity, unawaited: Some(alarm) };
            }
        }
        let (envelope, input) = self.mailbox.pop().expect("the actor has mail");
        let MessageEnvelope { id, context, .. } = envelope;
        let unawaited = one_way_origin(&envelope).map(|origin| UnawaitedMail::New {
            origin,
            trace: context.trace,
            input: input.clone(),
        });
        let identity = MailIdentity::of_message(&envelope);
        TakenMail { mail: Mail::Message { id, context, input }, identity, unawaited }
    }

    pub(super) fn on_replied(&mut self, id: MessageId, reply: ActorReply, step: &mut Step) {
        match (self.is_durable(), &mut self.turn) {
            (true, Some(turn)) => turn.reply = Some((id, reply)),
            (false, Some(turn)) => {
                if turn.resume_ms.is_some_and(|at_ms| at_ms > step.now_ms) {
                    turn.resume_ms = Some(step.now_ms + STALLED_TURN_MS);
                }
                self.finish(id, reply, step);
            }
            (_, None) => {}
        }
    }

    pub(super) fn on_turn_ended(&mut self, changes: TurnChanges, step: &mut Step) {
        let Some(turn) = self.turn.take() else { return };
        self.used_ms = step.now_ms;
        if let Some((id, reply)) = turn.reply {
            self.finish(id, reply, step);
        }
        while let Some(id) = self.mailbox.first_running() {
            let detail = "the actor ended its turn without replying to the message";
            self.finish(id, ActorReply::error(Errno::Failed, detail), step);
        }
        if let Some(UnawaitedMail::Retry(number)) = turn.unawaited {
            self.resolve(number);
        }
        self.apply_new_alarm(step);
        self.journal.is_deleting |= changes.delete;
        if !self.is_durable() {
            debug_assert!(changes.posts.is_empty(), "a volatile actor has no outbox");
            return;
        }
        self.batch.add_turn(changes.image);
        self.include_calls_in_batch();
        for post in changes.posts {
            self.add_post(post, step);
        }
        if changes.delete {
            self.batch.add_entry(JournalEntry::Deleting);
        }
    }

    pub(super) fn add_post(&mut self, post: ActorPost, step: &Step) {
        let (number, entry) = self.journal.add_post(post, step.view.wall_ms());
        self.batch.posts.push(number);
        self.batch.add_entry(entry);
    }

    pub(super) fn on_alarm_input(&mut self, alarm_input: Bytes) {
        let mail = self.turn.as_mut().and_then(|turn| turn.unawaited.as_mut());
        if let Some(UnawaitedMail::New { origin: MailOrigin::Alarm { .. }, input, .. }) = mail {
            *input = alarm_input;
        }
    }

    /// `outcome` is `None` if the guest is not at fault.
    pub(super) fn on_instance_lost(&mut self, outcome: Option<ActorReply>, step: &mut Step) {
        let error = outcome.as_ref().and_then(|it| it.result.clone().err());
        let interrupted = |code| CallError::new(code, "the actor's node stopped its instance");
        if self.phase != Phase::Serving {
            return self.on_started(Err(error.unwrap_or_else(|| interrupted(Errno::Again))), step);
        }
        self.phase = Phase::Releasing(StopReason::Failed);
        let turn = self.turn.take().unwrap_or_default();
        if self.is_durable() && outcome.is_none() {
            return self.uncommitted_calls.end_turn();
        }
        self.include_calls_in_batch();
        let running = self.mailbox.first_running();
        let kept = turn.unawaited.filter(|_| step.view.is_finalized()).zip(error.clone());
        // An outbox must not keep the message too. Any other sender records the error.
        let acknowledged =
            running.filter(|id| kept.is_some() && matches!(id.sender, SenderId::Outbox(_)));
        if let Some(error) = error.filter(|_| running == acknowledged) {
            let operation = match &kept {
                _ if turn.has_received_alarm => "handle its alarm",
                Some((UnawaitedMail::New { .. }, _)) => "handle a one-way message",
                Some((UnawaitedMail::Retry(_), _)) => "retry a message or an alarm",
                None => "run",
            };
            self.warn(operation, error, step);
        }
        // An alarm that has trapped would trap again at once.
        self.new_alarm = turn.has_received_alarm.then_some(None);
        self.apply_new_alarm(step);
        if let Some((mail, error)) = kept {
            self.keep_failed(mail, error, step);
        }
        if let Some(id) = acknowledged {
            self.finish(id, ActorReply::new(Ok(0), Bytes::new()), step);
        }
        let outcome = outcome.unwrap_or_else(|| interrupted(Errno::HostLost).into());
        while let Some(id) = self.mailbox.first_running() {
            self.finish(id, outcome.clone(), step);
        }
    }

    fn include_calls_in_batch(&mut self) {
        self.uncommitted_calls.end_turn();
        self.batch.last_turn = self.uncommitted_calls.turns;
    }

    fn apply_new_alarm(&mut self, step: &Step) {
        let Some(alarm) = self.new_alarm.take() else { return };
        self.journal.set_alarm(alarm);
        if self.is_durable() {
            self.batch.add_entry(JournalEntry::Alarm(alarm));
            if alarm.is_some() && step.view.is_finalized() {
                self.journal.alarm_id = step.view.random() as u64;
                self.batch.add_entry(JournalEntry::AlarmId(self.journal.alarm_id));
            }
        }
    }

    /// Records a running message's outcome. A durable actor's reply then waits for the commit.
    pub(super) fn finish(&mut self, id: MessageId, mut reply: ActorReply, step: &mut Step) {
        let Some(&MessageEnvelope { ack, key, .. }) = self.mailbox.finish(id) else { return };
        let entry = self.journal.senders.record(id, ack, step.view.wall_ms());
        let is_post = matches!(id.sender, SenderId::Outbox(_));
        if is_post {
            reply = ActorReply::new(reply.result, Bytes::new());
        }
        let is_retained_by_key = key.is_some_and(|key| self.retain_keyed(key, &reply, step));
        let is_retained_by_id = !is_post && !is_retained_by_key;
        if is_retained_by_id {
            self.journal.senders.retain(id, reply.result.clone(), reply.output.clone());
        }
        if !self.is_durable() {
            for repeat in key.and_then(|key| self.running_calls.remove(&key)).unwrap_or_default() {
                self.finish(repeat, reply.clone(), step);
            }
            return self.mailbox.reply(id, reply, step);
        }
        self.batch.add_entry(entry);
        if is_retained_by_id {
            let (result, output) = (reply.result.clone(), reply.output.to_vec());
            self.batch.add_entry(JournalEntry::Reply { id, result, output });
        }
        self.batch.replies.push((id, reply));
    }
}
