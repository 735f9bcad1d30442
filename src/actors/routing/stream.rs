//! The messages of one sender to one actor: a sliding window with selective retransmission.
//!
//! Each message names its predecessor, so the numbers need not be consecutive, and nothing has to
//! be remembered about an empty stream. Inputs can be large, so a timeout never resends one. The
//! stream polls instead, and resends what the activation reports as missing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use faasm_types::id::CallId;
use faasm_wire::actors::{
    ActorLocation, ActorMessage, ActorReservation, MailRejection, MailboxRequest, MessageEnvelope,
    MessageKind, SenderId,
};

use crate::step::Step;

/// The most messages that are sent and not known to be admitted. A full mailbox wastes as many.
const WINDOW: usize = 256;
/// The same limit for their inputs. The last message may exceed it.
const WINDOW_BYTES: usize = 4 << 20;
const POLL_INTERVAL_MS: u64 = 1_000;
/// The most numbers in one poll, which keeps it well below the size limit of an archive.
const MAX_POLLED: usize = 8_192;
/// How long a client's message waits for a predecessor that may be passing through another node.
const GAP_TIMEOUT_MS: u64 = 1_000;
/// How long a cancellation is retried. This outlasts a failover.
const TOMBSTONE_MS: u64 = 30_000;
/// The backoff after a commit has found no space. Each attempt restarts the actor and runs its
/// handler again.
const MIN_SPACE_BACKOFF_MS: u64 = 250;
const MAX_SPACE_BACKOFF_MS: u64 = 16_000;
/// The rejections of other senders must not hold back a message that would now fit for ever.
const MAX_POSTPONEMENT_MS: u64 = 300_000;

/// An exponential backoff, from no delay up to 320 ms.
pub(super) fn retry_delay_ms(failures: u32) -> u64 {
    if failures == 0 { 0 } else { 5 << failures.min(6) }
}

/// What becomes of a client's message when its last call ends. Any other message is cancelled.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Abandonment {
    Cancel,
    Detach,
}

pub(super) struct PendingMessage {
    pub envelope: MessageEnvelope,
    input: Bytes,
    /// The calls that get its outcome, or the activation that has posted it.
    pub waiters: Vec<CallId>,
    /// Its position among all messages and requests of this node.
    pub serial: u64,
    /// Set if it may create the actor.
    pub create: Option<ActorReservation>,
    /// Whether it was submitted by a sender that does not await its outcome.
    pub is_unawaited: bool,
    /// Whether it is the call of a durable turn that has been committed.
    pub is_committed: bool,
    /// The number of its deliveries that were not rejected.
    deliveries: u32,
    first_gap_ms: Option<u64>,
    abandoned_ms: u64,
}

impl PendingMessage {
    pub fn new(
        envelope: MessageEnvelope,
        input: Bytes,
        waiter: CallId,
        serial: u64,
        create: Option<ActorReservation>,
    ) -> Self {
        Self {
            envelope,
            input,
            waiters: vec![waiter],
            serial,
            create,
            is_unawaited: false,
            is_committed: false,
            deliveries: 0,
            first_gap_ms: None,
            abandoned_ms: 0,
        }
    }

    pub fn is_post(&self) -> bool {
        matches!(self.envelope.id.sender, SenderId::Outbox(_))
    }

    /// Whether it is retried, until its call ends, if there is no space to store its actor.
    pub fn waits_for_space(&self) -> bool {
        self.is_unawaited && self.envelope.kind.runs_handler()
    }

    pub fn may_have_run(&self) -> bool {
        self.deliveries > 0
    }
}

pub(super) struct MessageStream {
    sender: SenderId,
    /// Each of these is unsent, in flight, or else admitted.
    pending: BTreeMap<u64, Box<PendingMessage>>,
    unsent: BTreeSet<u64>,
    /// The size of each input.
    in_flight: BTreeMap<u64, usize>,
    in_flight_bytes: usize,
    /// Shrinks to 1 after a rejection, and grows with each admission (slow start).
    window: usize,
    /// The number of pauses since the last admission.
    pauses: u32,
    resume_ms: u64,
    /// The last backoff for a lack of space, or 0 if a retry has been answered since.
    space_backoff_ms: u64,
    /// When that backoff ends. Unlike `resume_ms`, it also applies to a new activation.
    space_retry_ms: u64,
    rejected_ms: u64,
    /// When the pause for the rejections of other senders ends.
    postponed_ms: u64,
    poll_ms: u64,
    is_polling: bool,
    /// A client's highest acknowledgement, or another sender's highest number.
    ack_limit: u64,
}

impl MessageStream {
    pub fn new(sender: SenderId, step: &Step) -> Self {
        Self {
            sender,
            pending: BTreeMap::new(),
            unsent: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            in_flight_bytes: 0,
            window: WINDOW,
            pauses: 0,
            resume_ms: 0,
            space_backoff_ms: 0,
            space_retry_ms: 0,
            rejected_ms: 0,
            postponed_ms: 0,
            poll_ms: step.now_ms + POLL_INTERVAL_MS,
            is_polling: false,
            ack_limit: 0,
        }
    }

    /// Whether some of the sender's messages may pass through other nodes.
    pub fn is_client(&self) -> bool {
        matches!(self.sender, SenderId::Client(_))
    }

    pub fn first(&self) -> Option<&PendingMessage> {
        self.pending.values().next().map(Box::as_ref)
    }

    /// Whether it is retrying a message for which there was no space.
    pub fn is_blocked(&self) -> bool {
        self.space_backoff_ms > 0
    }

    /// Whether an awaited message would queue behind one that may be retried for hours.
    pub fn is_stalled(&self) -> bool {
        self.is_blocked() || (self.pauses > 0 && self.first().is_some_and(|it| it.is_unawaited))
    }

    /// When its commit was last rejected, if it is blocked.
    pub fn rejected_ms(&self) -> Option<u64> {
        self.is_blocked().then_some(self.rejected_ms)
    }

    /// Follows the rejection of any sender's commit, so that many blocked senders do not restart
    /// the actor continuously.
    pub fn postpone_retry(&mut self, step: &Step) {
        if self.is_blocked() && !self.is_awaited() {
            let latest_ms = self.rejected_ms + MAX_POSTPONEMENT_MS;
            self.postponed_ms = latest_ms.min(step.now_ms + self.space_backoff_ms);
        }
    }

    pub fn is_backing_off(&self, step: &Step) -> bool {
        step.now_ms < self.space_retry_ms.max(self.postponed_ms)
    }

    pub fn is_awaited(&self) -> bool {
        self.pending.values().any(|it| !it.is_unawaited && !it.is_post())
    }

    pub fn waits_for_space(&self, number: u64) -> bool {
        self.pending.get(&number).is_some_and(|it| it.waits_for_space())
    }

    /// Schedules the retry of a message whose commit was rejected. Returns its successors.
    pub fn on_out_of_space(&mut self, number: u64, step: &Step) -> Vec<PendingMessage> {
        if self.space_retry_ms <= step.now_ms {
            self.space_backoff_ms =
                (2 * self.space_backoff_ms).clamp(MIN_SPACE_BACKOFF_MS, MAX_SPACE_BACKOFF_MS);
            self.space_retry_ms = step.now_ms + self.space_backoff_ms;
        }
        self.rejected_ms = step.now_ms;
        self.take_successors(number)
    }

    /// Removes the messages that must neither wait for nor overtake one whose commit was rejected.
    /// They have not applied, since commits are in order.
    pub fn take_successors(&mut self, number: u64) -> Vec<PendingMessage> {
        self.take(|it| it.envelope.id.number > number && !it.waits_for_space())
    }

    fn ack(&self) -> u64 {
        match self.pending.keys().next() {
            Some(first) if !self.is_client() => first.saturating_sub(1),
            _ => self.ack_limit,
        }
    }

    pub fn push(&mut self, mut message: PendingMessage) {
        let MessageEnvelope { id, ack, kind, .. } = message.envelope;
        (message.envelope.after, self.ack_limit) = match self.is_client() {
            true => (id.number - 1, self.ack_limit.max(ack)),
            false => (self.pending.keys().next_back().copied().unwrap_or(0), id.number),
        };
        if !message.is_unawaited {
            // Its caller needs an outcome now, and there may be space again.
            (self.space_retry_ms, self.postponed_ms) = (0, 0);
        }
        if let Some(original) = self.pending.get_mut(&id.number) {
            original.is_unawaited |= message.is_unawaited;
            original.waiters.extend(message.waiters);
            if kind == MessageKind::Tombstone {
                self.cancel(id.number);
            }
        } else {
            self.pending.insert(id.number, Box::new(message));
            self.unsent.insert(id.number);
        }
    }

    pub fn abandon(&mut self, number: u64, call: CallId, how: Abandonment, step: &Step) {
        let is_client = self.is_client();
        let message = self.pending.get_mut(&number).expect("an incomplete message is pending");
        message.waiters.retain(|waiter| *waiter != call);
        message.abandoned_ms = step.now_ms;
        if !message.waiters.is_empty() {
            return;
        }
        if is_client && how == Abandonment::Detach {
            // Its successor must keep waiting for it.
            message.envelope.after = number;
            self.remove(number);
        } else if is_client || message.may_have_run() {
            self.cancel(number);
        } else {
            self.remove(number);
        }
    }

    pub fn settle_on_reply(&mut self, number: u64) {
        self.pending.get_mut(&number).expect("an incomplete message is pending").is_committed =
            true;
    }

    fn cancel(&mut self, number: u64) {
        let message = self.pending.get_mut(&number).expect("the caller has found the message");
        message.envelope.kind = MessageKind::Tombstone;
        (message.input, message.create) = (Bytes::new(), None);
        self.resend(number);
    }

    /// Returns whether the message was in flight.
    fn leave_window(&mut self, number: u64) -> bool {
        self.in_flight.remove(&number).inspect(|len| self.in_flight_bytes -= len).is_some()
    }

    fn resend(&mut self, number: u64) {
        if self.pending.contains_key(&number) {
            self.leave_window(number);
            self.unsent.insert(number);
        }
    }

    /// Removes a message, whose successor then no longer waits for it.
    pub fn remove(&mut self, number: u64) -> Option<PendingMessage> {
        let message = self.pending.remove(&number)?;
        self.unsent.remove(&number);
        self.leave_window(number);
        if let Some((_, next)) = self.pending.range_mut(number..).next()
            && next.envelope.after == number
        {
            next.envelope.after = message.envelope.after;
        }
        Some(*message)
    }

    /// Removes the selected messages, which are visited in order.
    pub fn take(&mut self, mut select: impl FnMut(&PendingMessage) -> bool) -> Vec<PendingMessage> {
        let selected = self.pending.iter().filter(|(_, message)| select(message));
        let numbers: Vec<u64> = selected.map(|(number, _)| *number).collect();
        numbers.into_iter().filter_map(|number| self.remove(number)).collect()
    }

    /// Prepares to send everything to a new activation.
    pub fn rewind(&mut self) {
        self.unsent = self.pending.keys().copied().collect();
        self.in_flight.clear();
        (self.in_flight_bytes, self.resume_ms, self.is_polling) = (0, 0, false);
    }

    fn on_admitted(&mut self, number: u64) {
        if self.leave_window(number) {
            (self.window, self.pauses) = (WINDOW.min(self.window + 1), 0);
        }
    }

    pub fn on_reply(&mut self, number: u64, step: &Step) -> Option<PendingMessage> {
        self.on_admitted(number);
        // The mailbox has capacity again.
        self.resume_ms = 0;
        if self.is_blocked() && self.space_retry_ms <= step.now_ms && self.waits_for_space(number) {
            (self.space_backoff_ms, self.postponed_ms) = (0, 0);
        }
        self.remove(number)
    }

    pub fn on_status(&mut self, admitted: &[u64], missing: &[u64]) {
        self.is_polling = false;
        admitted.iter().for_each(|number| self.on_admitted(*number));
        missing.iter().for_each(|number| self.resend(*number));
    }

    /// Returns the messages behind a gap that only their client can fill.
    pub fn on_rejected(
        &mut self,
        number: u64,
        reason: MailRejection,
        step: &Step,
    ) -> Vec<PendingMessage> {
        self.resend(number);
        let is_client = self.is_client();
        let Some(message) = self.pending.get_mut(&number) else { return Vec::new() };
        message.deliveries = message.deliveries.saturating_sub(1);
        if self.resume_ms <= step.now_ms {
            (self.window, self.pauses) = (1, self.pauses.saturating_add(1));
            self.resume_ms = step.now_ms + retry_delay_ms(self.pauses);
        }
        let after = message.envelope.after;
        if is_client
            && reason == MailRejection::Gap
            && *message.first_gap_ms.get_or_insert(step.now_ms) + GAP_TIMEOUT_MS < step.now_ms
            && !self.pending.contains_key(&after)
        {
            return self.take(|it| it.envelope.id.number >= number);
        }
        Vec::new()
    }

    /// Sends what the window allows.
    pub fn flush(&mut self, location: Option<ActorLocation>, step: &mut Step) {
        let is_due = self.resume_ms <= step.now_ms && !self.is_backing_off(step);
        let Some(to) = location.filter(|_| is_due) else { return };
        let ack = self.ack();
        while self.in_flight.len() < self.window && self.in_flight_bytes < WINDOW_BYTES {
            let Some(number) = self.unsent.pop_first() else { return };
            let message = self.pending.get_mut(&number).expect("an unsent message is pending");
            message.deliveries += 1;
            self.in_flight.insert(number, message.input.len());
            self.in_flight_bytes += message.input.len();
            let request = MailboxRequest::deliver(MessageEnvelope { ack, ..message.envelope });
            let request = ActorMessage::ToActivation(to.activation, request);
            step.send(to.owner.node, request, message.input.clone());
        }
        if !self.unsent.is_empty() && !self.is_polling {
            self.is_polling = true;
            self.poll(to, self.in_flight.keys().copied().collect(), step);
        }
    }

    fn poll(&self, to: ActorLocation, numbers: Vec<u64>, step: &mut Step) {
        let request = MailboxRequest::Poll { sender: self.sender, ack: self.ack(), numbers };
        step.send(to.owner.node, ActorMessage::ToActivation(to.activation, request), Bytes::new());
    }

    /// Returns whether the stream still has messages.
    pub fn tick(&mut self, location: Option<ActorLocation>, step: &mut Step) -> bool {
        if self.pending.is_empty() {
            if let (Some(to), SenderId::Node(_)) = (location, self.sender) {
                self.poll(to, Vec::new(), step);
            }
            return false;
        }
        if self.poll_ms <= step.now_ms {
            (self.poll_ms, self.is_polling) = (step.now_ms + POLL_INTERVAL_MS, false);
            self.take(|it| it.waiters.is_empty() && it.abandoned_ms + TOMBSTONE_MS < step.now_ms);
            if let Some(to) = location {
                let sent = self.pending.keys().filter(|number| !self.unsent.contains(number));
                let sent: Vec<u64> = sent.copied().collect();
                sent.chunks(MAX_POLLED).for_each(|numbers| self.poll(to, numbers.to_vec(), step));
            }
        }
        self.flush(location, step);
        true
    }
}
