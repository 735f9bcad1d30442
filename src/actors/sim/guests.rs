//! The shell of an activation, and its guest. A guest's memory is the list of the tokens that it
//! has handled, and its reply is the position of the message in that list.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{
    ActorHeader, ActorId, ActorMode, ActorReservation, ActorTarget, MessageContext, MessageId,
};
use faasm_wire::consensus::SessionId;

use super::clients::{Action, Source, actor, mode_of};
use super::spill::reply_read;
use super::world::{PlantedBug, World};
use crate::{
    ActivationEffect, ActivationEvent, ActorEvent, ActorPost, ActorReply, DurableCaller, Mail,
    MessageWaiter, OutgoingMessage, TurnChanges,
};

/// Marks the token of the alarm or one-way message that the message with the other bits has caused.
pub const FOLLOW_UP: u64 = 1 << 32;
/// Marks the tokens of the two calls that the message with the other bits has caused.
pub const PAYMENTS: [u64; 2] = [1 << 33, 1 << 34];
/// A guest waits this often for its payments. They may then outlive its turn.
const PAYMENT_WAITS: u32 = 20;
/// How often a guest checks the message that it awaits. It divides a second.
const AWAIT_INTERVAL_MS: u64 = 100;

pub fn encode_memory(tokens: &[u64]) -> Bytes {
    tokens.iter().flat_map(|token| token.to_le_bytes()).collect()
}

pub fn decode_memory(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}

pub struct Shell {
    pub node: NodeId,
    pub actor: ActorId,
    pub revision: Option<u128>,
    pub claimed_by: Option<SessionId>,
    /// The header with which its instance started, as long as that exists.
    pub started: Option<ActorHeader>,
    pub memory: Vec<u64>,
    pub is_in_turn: bool,
    /// The message that the guest waits for, and since when.
    pub awaited: Option<(CallId, u64)>,
    replies: Vec<(MessageId, u64)>,
    changes: TurnChanges,
}

impl World {
    pub fn shell(&mut self, id: CallId) -> &mut Shell {
        self.shells.get_mut(&id).expect("an effect followed `Stop`")
    }

    /// Schedules a task that is discarded if the activation stops.
    pub fn on_shell(&mut self, id: CallId, delay: u64, task: impl FnOnce(&mut Self) + 'static) {
        let Some(shell) = self.shells.get(&id) else { return };
        self.on_node(shell.node, delay, move |world| {
            if world.shells.contains_key(&id) {
                task(world);
            }
        });
    }

    fn on_guest(&mut self, id: CallId, delay: u64, task: impl FnOnce(&mut Self) + 'static) {
        self.on_shell(id, delay, move |world| {
            if world.shells[&id].started.is_some() {
                task(world);
            }
        });
    }

    fn report(&mut self, id: CallId, event: ActivationEvent) {
        if let Some(shell) = self.shells.get(&id) {
            self.handle(shell.node, ActorEvent::Activation(id, event));
        }
    }

    pub fn respond(&mut self, id: CallId, event: ActivationEvent) {
        self.on_shell(id, self.latency(), move |world| world.report(id, event));
    }

    pub fn perform(&mut self, node: NodeId, id: CallId, effect: ActivationEffect) {
        match effect {
            ActivationEffect::Read(actor) => {
                self.shells.entry(id).or_insert(Shell {
                    node,
                    actor,
                    revision: None,
                    claimed_by: None,
                    started: None,
                    memory: Vec::new(),
                    is_in_turn: false,
                    awaited: None,
                    replies: Vec::new(),
                    changes: TurnChanges::default(),
                });
                self.read(id);
            }
            ActivationEffect::Write(write) => self.write(id, write),
            ActivationEffect::Start(header) => self.start(id, header),
            ActivationEffect::ReadJournal => {
                let journal = self.store[&self.shells[&id].actor].journal.clone();
                self.respond(id, ActivationEvent::Started(Ok(journal)));
            }
            ActivationEffect::Export => {
                let saved = encode_memory(&self.store[&self.shells[&id].actor].memory);
                self.respond(id, ActivationEvent::Exported(Ok(saved)));
            }
            ActivationEffect::Spill(outputs) => self.spill(id, &outputs),
            ActivationEffect::ReadReply(output) => self.respond(id, reply_read(output)),
            ActivationEffect::RunTurn => {
                let was_in_turn = std::mem::replace(&mut self.shell(id).is_in_turn, true);
                assert!(!was_in_turn, "two turns overlap");
                self.on_guest(id, self.between(0..2), move |world| world.receive(id));
            }
            ActivationEffect::Stop(_) => _ = self.shells.remove(&id).expect("stopped twice"),
            ActivationEffect::Notify
            | ActivationEffect::Cancel(_)
            | ActivationEffect::Committed => {}
        }
    }

    fn start(&mut self, id: CallId, header: ActorHeader) {
        if self.is_faulty() {
            let error = CallError::new(Errno::Again, "no capacity");
            return self.respond(id, ActivationEvent::Started(Err(error)));
        }
        if self.workload.failing_wake_hooks.contains(&self.shells[&id].actor) {
            let error = CallError::new(Errno::Failed, "the wake hook has trapped");
            return self.respond(id, ActivationEvent::Started(Err(error)));
        }
        self.shell(id).started = Some(header);
        self.check_single_activation(id);
        let stored = &self.store[&self.shells[&id].actor];
        let forgets = self.bug == Some(PlantedBug::ForgetsJournal);
        let journal = if forgets { Vec::new() } else { stored.journal.clone() };
        self.shell(id).memory = stored.memory.clone();
        self.respond(id, ActivationEvent::Started(Ok(journal)));
    }

    pub fn trap(&mut self, id: CallId) {
        self.terminate(id, ActivationEvent::Failed(ActorReply::error(Errno::Failed, "trap")));
    }

    pub fn terminate(&mut self, id: CallId, event: ActivationEvent) {
        self.shell(id).awaited = None;
        if self.shell(id).started.take().is_some() {
            self.report(id, event);
        }
    }

    /// The token of the alarm that a guest with this memory has set last.
    pub fn last_alarm(&self, memory: &[u64]) -> Option<u64> {
        let action = |token: u64| self.workload.messages.get(token as usize).map(|it| it.action);
        let token = memory.iter().rfind(|it| matches!(action(**it), Some(Action::Alarm(_))))?;
        Some(token | FOLLOW_UP)
    }

    fn receive(&mut self, id: CallId) {
        let node = self.shells[&id].node;
        let (message, input) = match self.with_machine(node, |it, view| it.receive(id, view)) {
            Some(Mail::Message { id, input, .. }) => (Some(id), input),
            Some(Mail::Retry { input, .. }) => (None, input),
            Some(Mail::Alarm) => {
                let alarm = self.last_alarm(&self.shells[&id].memory).expect("no alarm was set");
                (None, encode_memory(&[alarm]))
            }
            None => return self.end_turn(id),
        };
        let token = decode_memory(&input)[0];
        self.check_handling(id, token);
        let is_durable = mode_of(&self.shells[&id].actor) == ActorMode::Durable;
        if is_durable
            && token & FOLLOW_UP != 0
            && self.between(0..100) < self.workload.outage_percent
        {
            self.report(id, ActivationEvent::AlarmInput(input));
            return self.trap(id);
        }
        let action = self.workload.messages.get(token as usize).map_or(Action::Add, |it| it.action);
        let shell = self.shell(id);
        shell.replies.extend(message.map(|message| (message, shell.memory.len() as u64)));
        shell.memory.push(token);
        shell.changes.image.extend(is_durable.then_some(input));
        match action {
            Action::Trap => {
                if is_durable {
                    self.send_replies(id);
                }
                return self.trap(id);
            }
            Action::Post(to) if is_durable => {
                let input = encode_memory(&[token | FOLLOW_UP]);
                shell.changes.posts.push(ActorPost { to: actor(to), trace: 0, input });
            }
            Action::Alarm(delay) => {
                self.report(id, ActivationEvent::SetAlarm(Some(self.now + delay)));
            }
            Action::DeleteSelf => shell.changes.delete = true,
            Action::Sleep(time) => return self.on_guest(id, time, move |world| world.end_turn(id)),
            Action::Pay => return self.pay(id, token),
            Action::Ask([next, rest @ ..]) => {
                let token = self.create(Source::Node(node), &actor(next), Action::Ask(rest));
                let call = self.submit_on(node, token);
                self.shell(id).awaited = Some((call, self.now));
                return self.await_reply(id, call, 0);
            }
            _ => {}
        }
        // A volatile turn may take further mail, and a durable one must find none.
        let next = if self.between(0..3) == 0 { Self::receive } else { Self::end_turn };
        self.on_guest(id, self.between(0..3), move |world| next(world, id));
    }

    /// Like every effect, the calls wait until the earlier turns are committed.
    fn pay(&mut self, id: CallId, token: u64) {
        let node = self.shells[&id].node;
        if !self.nodes[&node].machine.as_ref().unwrap().is_committed(id) {
            return self.on_guest(id, 5, move |world| world.pay(id, token));
        }
        let calls = PAYMENTS.map(|mark| {
            let call = CallId(self.random_id());
            let input = encode_memory(&[token | mark]);
            let caller = DurableCaller { activation: id, input_hash: blake3::hash(&input).into() };
            let ActorId { function, key } = actor("d2");
            self.workload.payments.insert(call, token | mark);
            self.handle(
                node,
                ActorEvent::Submit(OutgoingMessage {
                    function,
                    target: ActorTarget::new(key),
                    context: MessageContext { call, trace: 0 },
                    waiter: MessageWaiter::Guest,
                    reservation: ActorReservation::default(),
                    input,
                    caller: Some(caller).filter(|_| self.bug != Some(PlantedBug::OmitsCallKeys)),
                }),
            );
            call
        });
        self.await_payments(id, calls[1], PAYMENT_WAITS);
    }

    fn await_payments(&mut self, id: CallId, last: CallId, waits: u32) {
        self.on_guest(id, AWAIT_INTERVAL_MS, move |world| {
            if waits > 0 && world.workload.payments.contains_key(&last) {
                world.await_payments(id, last, waits - 1);
            } else {
                world.end_turn(id);
            }
        });
    }

    fn await_reply(&mut self, id: CallId, call: CallId, waited: u64) {
        if !self.workload.calls.contains_key(&call) {
            self.shell(id).awaited = None;
            return self.end_turn(id);
        }
        if waited > 0 && waited.is_multiple_of(1_000) {
            self.handle(self.shells[&id].node, ActorEvent::Probe(call));
        }
        let waited = waited + AWAIT_INTERVAL_MS;
        self.on_guest(id, AWAIT_INTERVAL_MS, move |world| world.await_reply(id, call, waited));
    }

    /// Replies in reverse order.
    fn send_replies(&mut self, id: CallId) {
        while let Some((to, position)) = self.shells.get_mut(&id).and_then(|it| it.replies.pop()) {
            let reply = ActorReply::new(Ok(0), encode_memory(&[position]));
            self.report(id, ActivationEvent::Replied(to, reply));
        }
    }

    fn end_turn(&mut self, id: CallId) {
        self.send_replies(id);
        let Some(shell) = self.shells.get_mut(&id) else { return };
        shell.is_in_turn = false;
        let changes = std::mem::take(&mut shell.changes);
        self.report(id, ActivationEvent::TurnEnded(changes));
    }
}
