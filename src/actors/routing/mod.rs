//! The sender's side. A node has a *route* for each actor that it has recently sent to, which
//! caches the actor's location. A route has a *stream* for each sender, which keeps messages until
//! they are answered.

mod route;
mod stream;

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{
    ActorId, ActorLocation, ActorReservation, CallKey, MailboxResponse, MessageContext,
    MessageEnvelope, MessageId, MessageKind, OpenOutcome, SenderId,
};

pub(crate) use self::route::RouteState;
use self::route::{Route, RouteIndex};
pub(crate) use self::stream::Abandonment;
use self::stream::PendingMessage;
use crate::event::ActorEffect;
use crate::message::{ActorPost, ActorReply, MessageWaiter, OutgoingMessage};
use crate::step::{KeyedCall, Step};

pub(crate) struct Router {
    sender: SenderId,
    /// Sends unordered messages while `sender` waits for space, which they may be meant to free.
    bypass_sender: SenderId,
    routes: BTreeMap<ActorId, Route>,
    index: RouteIndex,
}

impl Router {
    pub fn new(sender: u128) -> Self {
        let (sender, bypass_sender) = (SenderId::Node(sender), SenderId::Node(!sender));
        Self { sender, bypass_sender, routes: BTreeMap::new(), index: RouteIndex::default() }
    }

    pub fn is_empty(&self) -> bool {
        debug_assert!(!self.routes.is_empty() || self.index.is_empty(), "the index has leaked");
        self.routes.is_empty()
    }

    pub fn submit(&mut self, message: OutgoingMessage, key: Option<CallKey>, step: &mut Step) {
        let OutgoingMessage { function, target, context, waiter, reservation, input, caller: _ } =
            message;
        let (call, serial) = (context.call, self.index.next_serial());
        let actor = ActorId { function, key: target.key };
        let bypasses = waiter == MessageWaiter::Client
            && self.routes.get(&actor).is_some_and(|route| route.is_stalled(self.sender));
        let (sender, number, ack) = match target.sequence {
            Some(it) => (SenderId::Client(it.sender), it.number, it.ack),
            None if bypasses => (self.bypass_sender, serial, 0),
            None => (self.sender, serial, 0),
        };
        if number <= ack {
            let detail = format!("the message number {number} must be greater than its ack, {ack}");
            let reply = ActorReply::error(Errno::Inval, detail);
            return step.effects.push(ActorEffect::Complete { call, reply, served_by: None });
        }
        let (id, kind, generation) = (MessageId { sender, number }, target.kind, target.generation);
        let envelope = MessageEnvelope { id, after: 0, ack, kind, generation, context, key };
        let creates = (kind.runs_handler() || kind == MessageKind::Import)
            && !target.must_exist
            && generation.is_none();
        let create = creates.then_some(reservation);
        self.index.calls.insert(call, (actor.clone(), id));
        let mut message = PendingMessage::new(envelope, input, call, serial, create);
        message.is_unawaited = waiter == MessageWaiter::Nobody;
        self.enqueue(actor, message, step);
    }

    pub fn post(&mut self, activation: CallId, id: MessageId, post: ActorPost, step: &mut Step) {
        let context = MessageContext { call: CallId(step.view.random()), trace: post.trace };
        let kind = MessageKind::Call;
        let envelope =
            MessageEnvelope { id, after: 0, ack: 0, kind, generation: None, context, key: None };
        let (serial, create) = (self.index.next_serial(), Some(ActorReservation::default()));
        let message = PendingMessage::new(envelope, post.input, activation, serial, create);
        self.enqueue(post.to, message, step);
    }

    fn enqueue(&mut self, actor: ActorId, message: PendingMessage, step: &mut Step) {
        let new = |actor: &ActorId| Route::new(actor.clone(), message.serial);
        self.routes.entry(actor).or_insert_with_key(new).enqueue(message, step);
    }

    pub fn withdraw(&mut self, actor: &ActorId, sender: SenderId) {
        if let Some(route) = self.routes.get_mut(actor) {
            route.withdraw(sender);
        }
    }

    /// Lets the recipient of a committed call drop the reply, as soon as this node has it.
    pub fn settle(&mut self, keyed: &KeyedCall) {
        let pending = self.index.calls.get(&keyed.call).map(|(_, id)| *id);
        if let Some(route) = self.routes.get_mut(&keyed.to) {
            route.settle(keyed.key, pending);
        }
    }

    pub fn withdraw_call(&mut self, call: CallId, step: &mut Step) {
        let Some((actor, id)) = self.index.calls.remove(&call) else { return };
        self.routes.get_mut(&actor).expect("a message keeps its route").withdraw_call(id);
        step.complete_undone(call);
    }

    pub fn abandon(&mut self, call: CallId, how: Abandonment, step: &mut Step) {
        let Some((actor, id)) = self.index.calls.remove(&call) else { return };
        self.routes
            .get_mut(&actor)
            .expect("a message keeps its route")
            .abandon(id, call, how, step);
    }

    pub fn state(&self, actor: &ActorId) -> Option<RouteState> {
        self.routes.get(actor).map(Route::state)
    }

    pub fn start_obstacle(&self, actor: &ActorId) -> Option<&CallError> {
        self.routes.get(actor)?.start_obstacle.as_ref()
    }

    /// The actor of a message that has not completed.
    pub fn recipient(&self, call: CallId) -> Option<&ActorId> {
        self.index.calls.get(&call).map(|(actor, _)| actor)
    }

    /// The activation to which a message is being delivered.
    pub fn destination(&self, call: CallId) -> Option<(ActorLocation, MessageId)> {
        let (actor, id) = self.index.calls.get(&call)?;
        Some((self.routes[actor].active_location()?, *id))
    }

    pub fn on_located(
        &mut self,
        actor: &ActorId,
        node: Result<NodeId, CallError>,
        step: &mut Step,
    ) {
        if let Some(route) = self.routes.get_mut(actor) {
            route.on_located(node, &mut self.index, step);
        }
    }

    pub fn on_opened(
        &mut self,
        actor: &ActorId,
        request: u64,
        outcome: OpenOutcome,
        step: &mut Step,
    ) {
        if let Some(route) = self.routes.get_mut(actor) {
            route.on_opened(request, outcome, &mut self.index, step);
        }
    }

    pub fn on_response(
        &mut self,
        activation: CallId,
        response: MailboxResponse,
        body: Bytes,
        step: &mut Step,
    ) {
        let Some(actor) = self.index.activations.get(&activation) else { return };
        let route = self.routes.get_mut(actor).expect("a route removes itself from the index");
        route.on_response(response, body, &mut self.index, step);
    }

    pub fn tick(&mut self, step: &mut Step) {
        self.routes.retain(|_, route| route.tick(&mut self.index, step));
    }
}
