//! The context in which one event is handled.

use std::collections::VecDeque;

use bytes::Bytes;
use faasm_types::errno::CallError;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{ActorId, ActorMessage, MailboxResponse, MessageId, SenderId};

use crate::event::ActorEffect;
use crate::message::ActorPost;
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

    pub fn respond(&mut self, to: NodeId, activation: CallId, response: MailboxResponse) {
        self.send(to, ActorMessage::FromActivation(activation, response), Bytes::new());
    }
}
