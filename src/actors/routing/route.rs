//! Finds an actor's activation, and finds the next one when that ends.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use faasm_types::cause::ErrorCause;
use faasm_types::errno::{ACTOR_NOT_STARTED_PREFIX, CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{
    ActorId, ActorLocation, ActorMessage, ActorReservation, CallKey, MailRejection, MailboxRequest,
    MailboxResponse, MessageId, MessageKind, OpenOutcome, SenderId,
};

use super::stream::{Abandonment, MessageStream, PendingMessage, retry_delay_ms};
use crate::event::ActorEffect;
use crate::message::{ActorReply, is_transient};
use crate::step::{LocalEvent, PostOutcome, Step};

/// How long a node may be silent before the actor is located again. This covers two lost polls.
const SILENCE_MS: u64 = 3_000;
/// How long an unused location is cached. Every tick visits every route.
const CACHE_MS: u64 = 10_000;
/// The pause after an actor has failed to start, unless a new message arrives.
const FAILED_START_DELAY_MS: u64 = 5_000;
/// An actor that inherits a deletion marker's journal increments its `creation`. Any other has a
/// random one, which is further away than this.
const MAX_SUCCESSORS: u128 = 1 << 32;
/// The most keys in one request, which keeps it well below the size limit of an archive.
const MAX_SETTLED_KEYS: usize = 4_096;

/// What the routes of a node share.
#[derive(Default)]
pub(super) struct RouteIndex {
    /// The submitted messages that have not completed.
    pub calls: HashMap<CallId, (ActorId, MessageId)>,
    /// The last known activation of each route.
    pub activations: HashMap<CallId, ActorId>,
    serial: u64,
}

impl RouteIndex {
    /// Orders the node's messages and `Open` requests.
    pub fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub fn is_empty(&self) -> bool {
        self.calls.is_empty() && self.activations.is_empty()
    }

    fn complete(
        &mut self,
        message: PendingMessage,
        reply: ActorReply,
        served_by: Option<(NodeId, u64)>,
        step: &mut Step,
    ) {
        let (number, is_post) = (message.envelope.id.number, message.is_post());
        let may_have_run = message.may_have_run();
        for call in message.waiters {
            if is_post {
                let outcome = PostOutcome { result: reply.result.clone(), may_have_run };
                step.local.push_back(LocalEvent::Posted(call, number, outcome));
            } else {
                self.calls.remove(&call);
                step.effects.push(ActorEffect::Complete { call, reply: reply.clone(), served_by });
            }
        }
    }

    fn fail(&mut self, messages: Vec<PendingMessage>, error: &CallError, step: &mut Step) {
        for message in messages {
            let reply = match (message.envelope.kind, error.code) {
                // The wake-ups of a deleted actor are not failed calls.
                (MessageKind::Wake(_), Errno::NoEnt) => ActorReply::new(Ok(0), Bytes::new()),
                _ => error.clone().into(),
            };
            self.complete(message, reply, None, step);
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RouteState {
    /// The actor is located as soon as there is a message, but not before this time.
    Unknown {
        retry_ms: u64,
    },
    Locating,
    Opening {
        request: u64,
    },
    Active,
}

pub(super) struct Route {
    actor: ActorId,
    state: RouteState,
    /// Outlasts the active state, since the activation's last responses may still arrive.
    location: Option<ActorLocation>,
    /// Responses to `Open` requests up to this one are older than `location`.
    opened: u64,
    /// Whether the last such request was one for maintenance.
    is_opened_for_maintenance: bool,
    /// What the last node that was asked to start the actor has lacked.
    pub start_obstacle: Option<CallError>,
    /// The number of attempts to locate the actor since a message last completed.
    attempts: u32,
    /// When the other node last responded, or began to owe a response.
    heard_ms: u64,
    streams: BTreeMap<SenderId, MessageStream>,
    /// The calls that the next tick settles. If that is lost, the actor keeps their replies longer.
    settled: Vec<CallKey>,
}

impl Route {
    pub fn new(actor: ActorId, serial: u64) -> Self {
        Self {
            actor,
            state: RouteState::Unknown { retry_ms: 0 },
            location: None,
            opened: serial,
            is_opened_for_maintenance: false,
            start_obstacle: None,
            attempts: 0,
            heard_ms: 0,
            streams: BTreeMap::new(),
            settled: Vec::new(),
        }
    }

    pub fn active_location(&self) -> Option<ActorLocation> {
        self.location.filter(|_| self.state == RouteState::Active)
    }

    pub fn state(&self) -> RouteState {
        self.state
    }

    pub fn is_stalled(&self, sender: SenderId) -> bool {
        self.streams.get(&sender).is_some_and(MessageStream::is_stalled)
    }

    pub fn enqueue(&mut self, message: PendingMessage, step: &mut Step) {
        if self.streams.is_empty() {
            self.heard_ms = step.now_ms;
        }
        if let RouteState::Unknown { retry_ms } = &mut self.state {
            *retry_ms = (step.now_ms + retry_delay_ms(self.attempts)).min(*retry_ms);
        }
        let (sender, location) = (message.envelope.id.sender, self.active_location());
        let stream = self.streams.entry(sender).or_insert_with(|| MessageStream::new(sender, step));
        stream.push(message);
        stream.flush(location, step);
        self.locate_if_due(step);
    }

    pub fn withdraw(&mut self, sender: SenderId) {
        self.streams.remove(&sender);
    }

    /// `pending` is the call's message, if that has no reply yet.
    pub fn settle(&mut self, key: CallKey, pending: Option<MessageId>) {
        match pending {
            Some(id) => self.stream_of(id).settle_on_reply(id.number),
            None => self.settled.push(key),
        }
    }

    pub fn withdraw_call(&mut self, id: MessageId) {
        self.stream_of(id).remove(id.number);
    }

    fn stream_of(&mut self, id: MessageId) -> &mut MessageStream {
        self.streams.get_mut(&id.sender).expect("a message keeps its stream")
    }

    pub fn abandon(&mut self, id: MessageId, call: CallId, how: Abandonment, step: &mut Step) {
        let location = self.active_location();
        let stream = self.stream_of(id);
        stream.abandon(id.number, call, how, step);
        stream.flush(location, step);
    }

    /// Set if the next message of some sender may create the actor.
    fn creation(&self) -> Option<ActorReservation> {
        self.streams.values().find_map(|stream| stream.first()?.create)
    }

    /// Whether the next message of some sender needs no instance.
    fn has_maintenance(&self, step: &Step) -> bool {
        let mut next = self.streams.values().filter_map(MessageStream::first);
        step.view.is_finalized() && next.any(|message| message.envelope.kind.is_maintenance())
    }

    fn locate_if_due(&mut self, step: &mut Step) {
        if matches!(self.state, RouteState::Unknown { retry_ms } if retry_ms <= step.now_ms)
            && self.streams.values().any(|it| it.first().is_some() && !it.is_backing_off(step))
        {
            self.state = RouteState::Locating;
            self.attempts = self.attempts.saturating_add(1);
            let reservation = self.creation().unwrap_or_default();
            step.effects.push(ActorEffect::Locate { actor: self.actor.clone(), reservation });
        }
    }

    fn relocate(&mut self, step: &mut Step) {
        self.state = RouteState::Unknown { retry_ms: step.now_ms + retry_delay_ms(self.attempts) };
        self.locate_if_due(step);
    }

    pub fn on_located(
        &mut self,
        node: Result<NodeId, CallError>,
        index: &mut RouteIndex,
        step: &mut Step,
    ) {
        match node {
            _ if self.state != RouteState::Locating => {}
            Ok(node) => {
                let (request, create) = (index.next_serial(), self.creation());
                (self.state, self.heard_ms) = (RouteState::Opening { request }, step.now_ms);
                self.is_opened_for_maintenance = self.has_maintenance(step);
                let actor = (&self.actor).into();
                let open = if self.is_opened_for_maintenance {
                    ActorMessage::OpenForMaintenance { actor, request, create }
                } else {
                    ActorMessage::Open { actor, request, create }
                };
                step.send(node, open, Bytes::new());
            }
            Err(error) if is_transient(&error) => self.relocate(step),
            // The function no longer exists, or is no longer an actor.
            Err(error) if matches!(error.code, Errno::NoEnt | Errno::Inval) => {
                index.fail(self.take(|_| true), &error, step);
                self.pause_after_failure(step);
            }
            Err(error) => self.on_failed_start(&error, index, step),
        }
    }

    pub fn on_opened(
        &mut self,
        request: u64,
        outcome: OpenOutcome,
        index: &mut RouteIndex,
        step: &mut Step,
    ) {
        match outcome {
            OpenOutcome::Active(location) if request > self.opened => {
                self.opened = request;
                self.connect(location, index, step);
            }
            _ if self.state != (RouteState::Opening { request }) => {}
            OpenOutcome::Busy(obstacle) => {
                self.start_obstacle = Some(obstacle);
                self.relocate(step);
            }
            OpenOutcome::Active(_) | OpenOutcome::Retry => self.relocate(step),
            OpenOutcome::Missing => {
                let detail = format!("the actor {} does not exist", self.actor);
                let error = CallError::new(Errno::NoEnt, detail);
                for stream in self.streams.values_mut() {
                    // The actor may exist for a message that follows the request or a creation.
                    let mut fails = true;
                    let messages = stream.take(|it| {
                        fails &= it.serial < request && it.create.is_none();
                        fails
                    });
                    index.fail(messages, &error, step);
                }
                self.attempts = 0;
                self.relocate(step);
            }
            OpenOutcome::Failed(_)
                if !self.is_opened_for_maintenance && self.has_maintenance(step) =>
            {
                self.relocate(step);
            }
            OpenOutcome::Failed(error) => self.on_failed_start(&error, index, step),
        }
    }

    fn on_failed_start(&mut self, error: &CallError, index: &mut RouteIndex, step: &mut Step) {
        // After an error such as a trap, a sender assumes that its message did not apply.
        let detail = format!(
            "the actor may have handled the message, but failed to start again: {}",
            error.detail
        );
        let is_out_of_space = error.has_cause(ErrorCause::ActorNotStored);
        let is_kept =
            |it: &PendingMessage| it.is_post() || (is_out_of_space && it.waits_for_space());
        let indeterminate = self.take(|it| !is_kept(it) && it.may_have_run());
        let reply_lost =
            CallError::new(Errno::Unavailable, detail).with_cause(ErrorCause::ReplyLost);
        index.fail(indeterminate, &reply_lost, step);
        if !is_out_of_space && error.code != Errno::NoEnt {
            // Only a client knows whether it has sent its message before.
            let numbered = self
                .take(|it| !is_kept(it) && matches!(it.envelope.id.sender, SenderId::Client(_)));
            let cause = match error.cause {
                Some(ErrorCause::RunTimeLimit) => ErrorCause::ActorStartTooSlow,
                _ => ErrorCause::ActorNotStarted,
            };
            let detail = format!("{ACTOR_NOT_STARTED_PREFIX}{}", error.detail);
            index.fail(numbered, &error.with_detail(detail).with_cause(cause), step);
        }
        index.fail(self.take(|it| !is_kept(it)), error, step);
        self.pause_after_failure(step);
    }

    /// The remaining messages have no caller that could retry them.
    fn pause_after_failure(&mut self, step: &Step) {
        self.attempts = 0;
        self.state = RouteState::Unknown { retry_ms: step.now_ms + FAILED_START_DELAY_MS };
    }

    fn take(&mut self, select: impl Fn(&PendingMessage) -> bool) -> Vec<PendingMessage> {
        self.streams.values_mut().flat_map(|stream| stream.take(&select)).collect()
    }

    fn connect(&mut self, new: ActorLocation, index: &mut RouteIndex, step: &mut Step) {
        (self.state, self.heard_ms) = (RouteState::Active, step.now_ms);
        self.start_obstacle = None;
        if let Some(old) = self.location.replace(new).filter(|it| it.activation != new.activation) {
            index.activations.remove(&old.activation);
            // An actor that has lost its journal would not recognize a duplicate.
            let is_related = new.creation.wrapping_sub(old.creation) < MAX_SUCCESSORS;
            if !is_related || old.generation != new.generation {
                let (code, cause) = match is_related {
                    true => (Errno::HostLost, "lost its variables and restarted"),
                    false => (Errno::NoEnt, "was deleted"),
                };
                let detail = format!("the actor {} {cause} before it replied", self.actor);
                let error = CallError::new(code, detail).with_cause(ErrorCause::ReplyLost);
                index.fail(self.take(PendingMessage::may_have_run), &error, step);
            }
            self.streams.values_mut().for_each(MessageStream::rewind);
        }
        index.activations.insert(new.activation, self.actor.clone());
        // A retry is likely to end this activation too, so awaited messages go first. The retries
        // go last, and take turns.
        let is_blocked = self.streams.values().any(MessageStream::is_blocked);
        let mut streams: Vec<_> = self.streams.values_mut().collect();
        streams.sort_by_cached_key(|stream| {
            let serial = stream.first().map(|message| message.serial);
            (is_blocked && !stream.is_awaited(), stream.rejected_ms(), serial)
        });
        streams.into_iter().for_each(|stream| stream.flush(Some(new), step));
    }

    pub fn on_response(
        &mut self,
        response: MailboxResponse,
        body: Bytes,
        index: &mut RouteIndex,
        step: &mut Step,
    ) {
        use MailboxResponse::{Gone, Rejected, Reply, Status};
        self.heard_ms = step.now_ms;
        let is_gone = matches!(response, Gone | Rejected(_, MailRejection::Gone));
        if is_gone && self.state == RouteState::Active {
            self.relocate(step);
        }
        let sender = match response {
            Reply(id, _) | Rejected(id, _) => id.sender,
            Status { sender, .. } => sender,
            Gone => return,
        };
        let location = self.active_location();
        let Some(stream) = self.streams.get_mut(&sender) else { return };
        match response {
            Reply(id, head) => {
                let no_space = head.result.as_ref().err();
                let no_space =
                    no_space.filter(|it| it.has_cause(ErrorCause::ActorNotStored)).cloned();
                if let Some(error) = &no_space
                    && stream.waits_for_space(id.number)
                {
                    let successors = stream.on_out_of_space(id.number, step);
                    self.streams.values_mut().for_each(|stream| stream.postpone_retry(step));
                    let detail = format!("an earlier one-way message is waiting: {}", error.detail);
                    return index.fail(successors, &error.with_detail(detail), step);
                }
                let Some(message) = stream.on_reply(id.number, step) else { return };
                self.attempts = 0;
                self.settled.extend(message.envelope.key.filter(|_| message.is_committed));
                let is_call = message.envelope.kind.runs_handler();
                let served_by = self.location.map(|it| (it.owner.node, it.generation));
                index.complete(message, ActorReply::from_wire(head, body), served_by, step);
                // The journal lacks this failure, and the client may resend the message. If a
                // successor applied first, the actor would take it for an old duplicate.
                if let Some(error) = no_space.filter(|_| is_call && stream.is_client()) {
                    index.fail(stream.take_successors(id.number), &error, step);
                }
            }
            Rejected(id, reason) => {
                for message in stream.on_rejected(id.number, reason, step) {
                    let detail = "the actor has not received an earlier message of this sender; \
                                  resend all messages after `ack`";
                    index.complete(message, ActorReply::error(Errno::Again, detail), None, step);
                }
            }
            Status { admitted, missing, .. } => stream.on_status(&admitted, &missing),
            Gone => {}
        }
        stream.flush(location, step);
    }

    /// Returns whether the route is still needed.
    pub fn tick(&mut self, index: &mut RouteIndex, step: &mut Step) -> bool {
        let location = self.active_location();
        self.streams.retain(|_, stream| stream.tick(location, step));
        if let Some(to) = location {
            for keys in std::mem::take(&mut self.settled).chunks(MAX_SETTLED_KEYS) {
                let request = ActorMessage::ToActivation(
                    to.activation,
                    MailboxRequest::Settle(keys.to_vec()),
                );
                step.send(to.owner.node, request, Bytes::new());
            }
        }
        let silence_ms = step.now_ms.saturating_sub(self.heard_ms);
        let expects_response = !self.streams.is_empty()
            && matches!(self.state, RouteState::Opening { .. } | RouteState::Active);
        if (expects_response && silence_ms > SILENCE_MS)
            || location.is_some_and(|it| step.view.session_is_over(it.owner))
        {
            self.relocate(step);
        }
        self.locate_if_due(step);
        let is_cached = self.state == RouteState::Active && silence_ms < CACHE_MS;
        let is_needed = is_cached || !self.streams.is_empty();
        if let Some(location) = self.location.filter(|_| !is_needed) {
            index.activations.remove(&location.activation);
        }
        is_needed
    }
}
