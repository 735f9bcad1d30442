//! The senders, and the history of their messages. A message's *token* is its index in the history.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_wire::actors::{
    ActorId, ActorKey, ActorMode, ActorReservation, ActorTarget, ClientSequence, MessageContext,
    MessageKind,
};

use super::guests::{decode_memory, encode_memory};
use super::world::{NODES, World};
use crate::{ActorEvent, ActorReply, MessageWaiter, OutgoingMessage};

/// An actor is volatile if its key starts with `v`, and may be deleted if it ends with `x`. `dsx` is
/// deleted only by itself, and only `v2` has threads.
pub fn actor(key: &str) -> ActorId {
    ActorId { function: FunctionKey::new("alice", "f").unwrap(), key: ActorKey::new(key).unwrap() }
}

pub fn mode_of(actor: &ActorId) -> ActorMode {
    if actor.key.as_str().starts_with('v') { ActorMode::Volatile } else { ActorMode::Durable }
}

pub fn is_deletable(actor: &ActorId) -> bool {
    actor.key.as_str().ends_with('x')
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    /// Its messages are lost with the node.
    Node(NodeId),
    /// Resends its messages through any node.
    Client(u128),
    /// A durable call, which is retried until it succeeds.
    Timer,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Action {
    Add,
    /// Like `Add`, but only for an actor that exists, and has this generation if one is given.
    AddToExisting(Option<u64>),
    Sleep(u64),
    Trap,
    Post(&'static str),
    Alarm(u64),
    /// Awaits a message to the first of these actors, which does the same with the others.
    Ask(&'static [&'static str]),
    DeleteSelf,
    Upgrade,
    Wake(u64),
    /// Calls `d2` twice, with inputs that depend only on the message.
    Pay,
    /// Retries all dead letters.
    RetryFailed,
}

#[derive(Debug)]
pub struct SimMessage {
    pub source: Source,
    pub actor: ActorId,
    pub action: Action,
    pub waiter: MessageWaiter,
    number: u64,
    pub is_cancelled: bool,
    /// Whether its sender's node has crashed, which ends that sender's order.
    pub is_orphaned: bool,
    /// Whether its client has missed an outcome, and has therefore resent it.
    pub has_lost_outcome: bool,
    /// Its position in the actor's memory, or its error.
    pub outcome: Option<Result<u64, Errno>>,
}

#[derive(Default)]
pub struct Workload {
    pub messages: Vec<SimMessage>,
    /// The node and token of each call that has not completed.
    pub calls: BTreeMap<CallId, (NodeId, usize)>,
    /// The tokens of each sender to each actor.
    streams: BTreeMap<(Source, ActorId), Vec<usize>>,
    /// The token of each call of [`Action::Pay`] that has not completed.
    pub payments: BTreeMap<CallId, u64>,
    pub save_hook_traps: bool,
    /// The actors that cannot start until they are upgraded.
    pub failing_wake_hooks: BTreeSet<ActorId>,
    /// The probability that a durable handler of an alarm or a one-way message traps.
    pub outage_percent: u64,
    /// The alarms and one-way messages that have been dead letters, and so have no order.
    pub dead_letters: BTreeSet<u64>,
    pub quota_exhausted_until: u64,
    /// Rejects claims as well as commits.
    pub is_disk_full: bool,
    /// The token of a message whose changes exceed the quota.
    pub oversized: Option<u64>,
    pub rejected_writes: usize,
    /// The tokens in those writes, whose messages may have failed.
    pub rejected_tokens: BTreeSet<u64>,
}

impl World {
    pub fn create(&mut self, source: Source, actor: &ActorId, action: Action) -> usize {
        let token = self.workload.messages.len();
        let stream = self.workload.streams.entry((source, actor.clone())).or_default();
        stream.push(token);
        let (actor, number) = (actor.clone(), stream.len() as u64);
        self.workload.messages.push(SimMessage {
            source,
            actor,
            action,
            waiter: MessageWaiter::Guest,
            number,
            is_cancelled: false,
            is_orphaned: false,
            has_lost_outcome: false,
            outcome: None,
        });
        token
    }

    /// The node of a `Source::Node` must not be paused.
    pub fn send(&mut self, source: Source, key: &str, action: Action) -> usize {
        let token = self.create(source, &actor(key), action);
        self.submit(token);
        token
    }

    pub fn submit(&mut self, token: usize) {
        let node = match self.workload.messages[token].source {
            Source::Node(node) => node,
            Source::Client(id) if !self.is_faulty() => {
                NODES[(id as usize + self.now as usize / 2_000) % NODES.len()]
            }
            Source::Client(_) | Source::Timer => self.pick(&NODES),
        };
        if self.nodes[&node].paused_until > self.now {
            self.after(200, move |world| world.submit(token));
        } else {
            self.submit_on(node, token);
        }
    }

    /// The tokens of the same sender and actor, from the first one without an outcome.
    fn unacknowledged(&self, token: usize) -> &[usize] {
        let Workload { messages, streams, .. } = &self.workload;
        let stream = &streams[&(messages[token].source, messages[token].actor.clone())];
        &stream[stream.iter().take_while(|it| messages[**it].outcome.is_some()).count()..]
    }

    pub fn submit_on(&mut self, node: NodeId, token: usize) -> CallId {
        let message = &self.workload.messages[token];
        let mut target = ActorTarget::new(message.actor.key.clone());
        match message.action {
            _ if message.is_cancelled || message.outcome.is_some() => {
                target.kind = MessageKind::Tombstone;
            }
            Action::Upgrade => target.kind = MessageKind::Upgrade,
            Action::RetryFailed => {
                (target.kind, target.must_exist) = (MessageKind::RetryFailed, true)
            }
            Action::Wake(at_ms) => target.kind = MessageKind::Wake(at_ms),
            Action::AddToExisting(it) => (target.must_exist, target.generation) = (true, it),
            _ => {}
        }
        if let Source::Client(sender) = message.source {
            let oldest = self.unacknowledged(token).first().map_or(token, |it| token.min(*it));
            let ack = self.workload.messages[oldest].number - 1;
            target.sequence = Some(ClientSequence { sender, number: message.number, ack });
        }
        let is_control = message.action == Action::RetryFailed;
        let input = if is_control { Bytes::new() } else { encode_memory(&[token as u64]) };
        let call = CallId(self.random_id());
        let message = OutgoingMessage {
            function: message.actor.function.clone(),
            target,
            context: MessageContext { call, trace: 0 },
            waiter: message.waiter,
            reservation: ActorReservation::default(),
            input,
            caller: None,
        };
        self.workload.calls.insert(call, (node, token));
        self.handle(node, ActorEvent::Submit(message));
        call
    }

    /// Resends a message, and for a client also the earlier ones that are not in flight.
    pub fn resend(&mut self, token: usize) {
        self.after(50, move |world| {
            if world.workload.messages[token].source == Source::Timer {
                return world.submit(token);
            }
            let mut tokens = world.unacknowledged(token).to_vec();
            let calls = &world.workload.calls;
            tokens.retain(|it| *it <= token && calls.values().all(|(_, other)| other != it));
            tokens.into_iter().for_each(|token| world.submit(token));
        });
    }

    pub fn complete(&mut self, call: CallId, reply: ActorReply) {
        if let Some(payment) = self.workload.payments.remove(&call) {
            return self.check_payment(payment, &reply);
        }
        let (_, token) = self.workload.calls.remove(&call).expect("a call completed twice");
        let message = &self.workload.messages[token];
        let position = decode_memory(&reply.output).pop().unwrap_or(0);
        match (message.source, reply.result) {
            _ if message.outcome.is_some() => {}
            (Source::Client(_), Err(CallError { code: Errno::Again, .. })) => self.resend(token),
            (Source::Client(_), _) if self.is_faulty() => self.lose_outcome(token),
            (Source::Timer, Err(error)) if error.code != Errno::NoEnt => self.resend(token),
            (_, result) => {
                let outcome = result.map(|_| position);
                self.check_outcome(token, &outcome);
                self.workload.messages[token].outcome = Some(outcome.map_err(|error| error.code));
            }
        }
    }

    /// Resends a client's message as if its response had been lost.
    pub fn lose_outcome(&mut self, token: usize) {
        let message = &mut self.workload.messages[token];
        (message.outcome, message.has_lost_outcome) = (None, true);
        self.resend(token);
    }

    pub fn cancel(&mut self, token: usize) {
        let (&call, &(node, _)) = self.workload.calls.iter().find(|(_, it)| it.1 == token).unwrap();
        self.workload.calls.remove(&call);
        let message = &mut self.workload.messages[token];
        message.is_cancelled = true;
        message.outcome.get_or_insert(Err(Errno::Cancelled));
        self.handle(node, ActorEvent::Abandon(call));
    }

    pub fn lose_calls(&mut self, node: NodeId) {
        let lost: Vec<_> = self.workload.calls.extract_if(.., |_, it| it.0 == node).collect();
        for message in
            self.workload.messages.iter_mut().filter(|it| it.source == Source::Node(node))
        {
            message.is_orphaned = true;
            message.outcome.get_or_insert(Err(Errno::HostLost));
        }
        for (_, (_, token)) in lost {
            if self.workload.messages[token].outcome.is_none() {
                self.resend(token);
            }
        }
    }

    /// Asks the actor's owner, if it has one, to delete it.
    pub fn delete(&mut self, node: NodeId, key: &str) {
        let actor = actor(key);
        if let Some(owner) = self.live_owner(&actor) {
            let creation = self.store[&actor].header.creation;
            self.handle(node, ActorEvent::Delete { actor, owner, creation });
        }
    }
}
