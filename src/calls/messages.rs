//! Calls that are messages to actors. A message is hosted on its sender's node, so handles,
//! deadlines, records and spans apply to it. [`ActorPort`](crate::role::ActorPort) delivers it.

use std::sync::Arc;

use faasm_instance::{TaskOutcome, TerminationReason};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_util::clock::now_us;
use faasm_wire::actors::{ActorReservation, ClientSequence, MessageKind};
use faasm_wire::function::FunctionEntry;
use faasm_wire::objects::ActorBranch;

use super::Calls;
use super::live::LiveCall;
use super::ports::CallPorts;
use super::spec::CallSpec;

/// Fails unless a function can receive messages.
pub fn check_actor(
    node: &CallPorts,
    key: &FunctionKey,
    entry: &FunctionEntry,
) -> Result<(), CallError> {
    if entry.settings.actor.is_some() {
        return Ok(());
    }
    node.check_actors_allowed()?;
    let detail =
        format!("function {key} has no actors; upload it with --actor volatile or durable");
    Err(CallError::new(Errno::Inval, detail))
}

/// Fails unless a function can receive ordinary calls.
pub fn check_not_actor(key: &FunctionKey, entry: &FunctionEntry) -> Result<(), CallError> {
    if entry.settings.actor.is_none() {
        return Ok(());
    }
    let detail =
        format!("function {key} runs actors; name one with --actor KEY, ?actor=KEY or actor_call");
    Err(CallError::new(Errno::Inval, detail))
}

/// An idempotency key is a sender with one message, whose reply it never acknowledges.
pub fn keyed_sequence(key: &str) -> ClientSequence {
    let hash = blake3::hash(key.as_bytes());
    let sender = u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
    ClientSequence { sender, number: 1, ack: 0 }
}

impl CallSpec {
    /// Whether it is an activation, or descends from one.
    pub(super) fn is_in_actor(&self) -> bool {
        self.role.activation().is_some() || self.ancestors.first() == Some(&self.tree.root)
    }

    /// The tree of its [`ActorBranch`], if it descends from an activation.
    pub(super) fn branch_tree(&self) -> Option<CallId> {
        let (activation, between) = self.ancestors.split_first()?;
        let child = between.first().copied().unwrap_or(self.call);
        (*activation == self.tree.root).then(|| ActorBranch::of(child).tree(*activation))
    }

    /// Whether this is a message whose sender was told that it was accepted. A wake-up is not: its
    /// coordinator awaits it, and repeats it after any failure.
    pub fn is_unawaited_message(&self) -> bool {
        let is_durable = self.tree.root == self.call && self.tree.fencing_token > 0;
        self.role.message().is_some_and(|message| {
            message.is_one_way || (is_durable && message.target.kind == MessageKind::Call)
        })
    }

    /// What an actor reserves if this message creates it.
    pub fn actor_reservation(&self) -> ActorReservation {
        ActorReservation { cpus: self.scheduling.cpus, memory: self.scheduling.reserve_memory }
    }
}

impl Calls {
    /// Completes a message. `served_by` is the node and the generation of the actor that replied.
    pub fn finish_message(
        self: &Arc<Self>,
        live: &Arc<LiveCall>,
        mut reply: TaskOutcome,
        served_by: Option<(NodeId, u64)>,
    ) {
        // The message lasts until its reply arrives, and another node's clock may be skewed.
        reply.times.ended_us = now_us().max(live.accepted_us);
        reply.times.started_us =
            reply.times.started_us.clamp(live.accepted_us, reply.times.ended_us);
        self.finish_on(live, reply, served_by.unwrap_or((self.node.me, 0)));
    }

    #[inline(never)]
    pub(super) fn submit_message(self: &Arc<Self>, live: Arc<LiveCall>) {
        live.set_running();
        let Ok(actors) = self.actors() else {
            let error = live.spec.role.termination_error(TerminationReason::Stopping);
            return self.finish_unstarted(&live, error);
        };
        actors.submit(live.clone());
        // It may have been aborted before it was submitted.
        if let Some(reason) = live.control.termination_reason() {
            self.abandon_message(&live, reason);
        }
    }

    /// Fails an aborted call if it is a message.
    #[inline(never)]
    pub(super) fn abandon_message(&self, live: &LiveCall, reason: TerminationReason) {
        if live.spec.role.target().is_some()
            && let Ok(actors) = self.actors()
        {
            actors.abandon(live.spec.call, reason);
        }
    }
}
