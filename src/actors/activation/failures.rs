//! Keeps the one-way messages and alarms that fail in a durable actor, and retries them.
//!
//! The commit that records the failure of a turn also records its mail, and acknowledges it to the
//! sender. A retry is local mail, whose commit removes it again. At any time, the mail is therefore
//! either at its sender, or in the table, or applied.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::actors::failures::{FailedMail, MailOrigin};
use faasm_wire::actors::{JournalEntry, MessageContext, MessageEnvelope, MessageKind, SenderId};

use super::Activation;
use super::failure_table::FailureTable;
use crate::event::{ActorEffect, DeadLetterEvent};
use crate::message::{ActorPost, ActorReply, Mail, decode_numbers, encode_numbers};
use crate::step::Step;

/// The mail of a durable turn whose failure no caller would learn of.
pub(super) enum UnawaitedMail {
    New { origin: MailOrigin, trace: u128, input: Bytes },
    Retry(u64),
}

/// Where a message comes from, if it is a one-way message.
pub(super) fn one_way_origin(envelope: &MessageEnvelope) -> Option<MailOrigin> {
    match envelope.id.sender {
        SenderId::Outbox(creation) => Some(MailOrigin::Outbox(creation)),
        _ => (envelope.kind == MessageKind::OneWay).then_some(MailOrigin::Function),
    }
}

impl Activation {
    /// Whether the table has no space, and the actor has asked for retries. Its senders then wait.
    /// Any other actor drops dead letters instead, so that no program stalls that ignores them.
    pub(super) fn is_blocked_by_failures(&self, step: &Step) -> bool {
        self.journal.failures.is_full() && step.view.retry_policy(&self.actor.function).retries > 0
    }

    /// An outbox also waits while one of its messages is retried, so that they stay in order.
    pub(super) fn must_wait_for_failures(&self, envelope: &MessageEnvelope, step: &Step) -> bool {
        match one_way_origin(envelope) {
            None => false,
            Some(MailOrigin::Outbox(sender)) if self.journal.failures.is_retrying(sender) => true,
            Some(_) => self.is_blocked_by_failures(step),
        }
    }

    /// The number of the failed mail whose retry is due.
    pub(super) fn due_retry(&self, step: &Step) -> Option<u64> {
        let (at_ms, number) = self.journal.failures.next_retry()?;
        (at_ms <= step.view.confirmed_time().now_ms).then_some(number)
    }

    /// Also returns how often the mail has failed.
    pub(super) fn retried_mail(&self, number: u64, step: &Step) -> (Mail, u32) {
        let mail = self.journal.failures.get(number).expect("a retry has its mail");
        if matches!(mail.origin, MailOrigin::Alarm { .. }) {
            return (Mail::Alarm, mail.attempts);
        }
        let context = MessageContext { call: CallId(step.view.random()), trace: mail.trace };
        (Mail::Retry { context, input: mail.input.clone().into() }, mail.attempts)
    }

    /// Records the failure of a turn's mail in the next commit.
    pub(super) fn keep_failed(&mut self, mail: UnawaitedMail, error: CallError, step: &mut Step) {
        let mut mail = match mail {
            UnawaitedMail::New { origin, trace, input } => {
                self.new_failure(origin, (trace, input), error, step)
            }
            UnawaitedMail::Retry(number) => {
                let mail = self.journal.failures.remove(number).expect("a retry has its mail");
                let attempts = mail.attempts.saturating_add(1);
                FailedMail { error, attempts, failed_ms: step.view.wall_ms(), ..mail }
            }
        };
        let policy = step.view.retry_policy(&self.actor.function);
        let delay_ms = policy.delay_ms(&mail.error, mail.attempts);
        mail.retry_ms = delay_ms.map(|delay_ms| mail.failed_ms + delay_ms);
        self.store_failure(mail, step);
    }

    /// Records a message of the outbox that has failed without its recipient keeping it.
    pub(super) fn keep_undelivered(
        &mut self,
        post: ActorPost,
        error: CallError,
        may_have_applied: bool,
        step: &mut Step,
    ) {
        let origin = MailOrigin::Undelivered { to: (&post.to).into(), may_have_applied };
        let mail = self.new_failure(origin, (post.trace, post.input), error, step);
        self.store_failure(mail, step);
    }

    fn new_failure(
        &mut self,
        origin: MailOrigin,
        (trace, input): (u128, Bytes),
        error: CallError,
        step: &mut Step,
    ) -> FailedMail {
        self.drop_excess_dead_letters(step);
        FailedMail {
            number: self.journal.failures.next_number(),
            origin,
            trace,
            input: input.into(),
            error,
            attempts: 1,
            failed_ms: step.view.wall_ms(),
            retry_ms: None,
        }
    }

    fn store_failure(&mut self, mail: FailedMail, step: &mut Step) {
        if mail.retry_ms.is_none() {
            self.report_dead_letters(DeadLetterEvent::Added, step);
        }
        self.batch.add_entry(JournalEntry::Failed(Box::new(mail.clone())));
        self.journal.failures.insert(mail);
    }

    fn drop_excess_dead_letters(&mut self, step: &mut Step) {
        let keeps_messages = self.is_blocked_by_failures(step);
        let is_droppable = |mail: &&FailedMail| {
            !keeps_messages || mail.origin == MailOrigin::Alarm { is_replaced: true }
        };
        while self.journal.failures.is_full() {
            let oldest = self.journal.failures.dead_letters().find(is_droppable);
            let Some(number) = oldest.map(|mail| mail.number) else { return };
            self.resolve(number);
            self.journal.failures.dropped += 1;
            self.batch.add_entry(JournalEntry::Dropped(self.journal.failures.dropped));
            self.report_dead_letters(DeadLetterEvent::Dropped, step);
        }
    }

    pub(super) fn resolve(&mut self, number: u64) -> Option<FailedMail> {
        self.batch.add_entry(JournalEntry::Resolved(number));
        self.journal.failures.remove(number)
    }

    /// The actor has deleted itself.
    pub(super) fn discard_dead_letters(&mut self, step: &mut Step) {
        let count = self.journal.failures.dead_letter_count();
        self.journal.failures = FailureTable::default();
        if count > 0 {
            self.report_dead_letters(DeadLetterEvent::Deleted(count as u32), step);
        }
    }

    fn report_dead_letters(&self, event: DeadLetterEvent, step: &mut Step) {
        step.effects.push(ActorEffect::DeadLetters(self.actor.clone(), event));
    }

    /// Handles [`MessageKind::RetryFailed`] or [`MessageKind::DiscardFailed`].
    pub(super) fn change_failed(
        &mut self,
        kind: MessageKind,
        input: &[u8],
        step: &Step,
    ) -> ActorReply {
        let is_retry = kind == MessageKind::RetryFailed;
        let numbers = match self.select_failed(decode_numbers(input), is_retry) {
            Ok(numbers) => numbers,
            Err(error) => return error.into(),
        };
        for &number in &numbers {
            let mail = self.resolve(number).expect("the mail was selected");
            if is_retry {
                self.retry_now(mail, step);
            }
        }
        ActorReply::new(Ok(0), encode_numbers(&[numbers.len() as u64]))
    }

    fn select_failed(&self, named: Vec<u64>, is_retry: bool) -> Result<Vec<u64>, CallError> {
        let failures = &self.journal.failures;
        let is_eligible =
            |mail: &FailedMail| !is_retry || mail.origin != MailOrigin::Alarm { is_replaced: true };
        if named.is_empty() {
            let eligible = failures.dead_letters().filter(|mail| is_eligible(mail));
            return Ok(eligible.map(|mail| mail.number).collect());
        }
        let mut numbers = named;
        numbers.sort_unstable();
        numbers.dedup();
        for &number in &numbers {
            let Some(mail) = failures.get(number) else {
                let detail = format!("the actor {} has no failed message {number}", self.actor);
                return Err(CallError::new(Errno::NoEnt, detail));
            };
            if !is_eligible(mail) {
                let detail = format!(
                    "the actor {} has set or cleared its alarm since the alarm {number} failed; \
                     discard that instead",
                    self.actor
                );
                return Err(CallError::new(Errno::Stale, detail));
            }
        }
        Ok(numbers)
    }

    fn retry_now(&mut self, mail: FailedMail, step: &Step) {
        if let MailOrigin::Undelivered { to, .. } = &mail.origin {
            let to = to.parse().expect("a journal has only valid addresses");
            return self
                .add_post(ActorPost { to, trace: mail.trace, input: mail.input.into() }, step);
        }
        let mail = FailedMail { retry_ms: Some(step.view.wall_ms()), ..mail };
        self.batch.add_entry(JournalEntry::Failed(Box::new(mail.clone())));
        self.journal.failures.insert(mail);
    }
}
