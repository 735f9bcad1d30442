//! The context in which one event is handled.

use std::collections::VecDeque;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{ActorId, ActorMessage, CallKey, MailboxResponse, MessageId, SenderId};

use crate::event::ActorEffect;
use crate::message::{ActorPost, ActorReply};
use crate::view::{ActorLimits, ClusterContext};

/// What the routes and activations of one node tell each other.
pub(crate) enum LocalEvent {
    Message(ActorMessage, Bytes),
    /// Sends a committed message of an activation's outbox.
    Post(CallId, MessageId, ActorPost),
    /// The message with this number in an activation's outbox has completed.
    Posted(CallId, u64, PostOutcome),
    /// Stops sending an outbox's messages to this actor. The next activation resumes that.
    Withdraw(ActorId, SenderId),
    /// The turn that made this call is committed.
    SettleCall(KeyedCall),
    /// Stops sending a call whose turn may run again. It is not cancelled, because a recipient that
    /// skipped only some of a turn's calls would handle their repeats out of order.
    WithdrawCall(CallId),
}

/// A call of a durable turn.
pub(crate) struct KeyedCall {
    pub call: CallId,
    pub to: ActorId,
    pub key: CallKey,
}

pub(crate) struct PostOutcome {
    pub result: Result<u8, CallError>,
    /// Whether it may have reached an activation of its recipient.
    pub may_have_run: bool,
}

pub(crate) struct Step<'a> {
    pub me: NodeId,
    pub view: &'a dyn ClusterContext,
    pub limits: ActorLimits,
    pub now_ms: u64,
    pub effects: Vec<ActorEffect>,
    /// These are handled before the step ends.
    pub local: VecDeque<LocalEvent>,
}

impl<'a> Step<'a> {
    pub fn new(me: NodeId, limits: ActorLimits, view: &'a dyn ClusterContext) -> Self {
        let now_ms = view.now_ms();
        Self { me, view, limits, now_ms, effects: Vec::new(), local: VecDeque::new() }
    }

    pub fn send(&mut self, to: NodeId, message: ActorMessage, body: Bytes) {
        match to == self.me {
            true => self.local.push_back(LocalEvent::Message(message, body)),
            false => self.effects.push(ActorEffect::Send(to, message, body)),
        }
    }

    /// Fails the call of a turn that will not be committed.
    pub fn complete_undone(&mut self, call: CallId) {
        let reply = ActorReply::error(Errno::Cancelled, "the turn that made the call was undone");
        self.effects.push(ActorEffect::Complete { call, reply, served_by: None });
    }

    pub fn respond(&mut self, to: NodeId, activation: CallId, response: MailboxResponse) {
        self.send(to, ActorMessage::FromActivation(activation, response), Bytes::new());
    }
}
