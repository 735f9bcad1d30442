//! Nobody awaits an alarm or a one-way message. One that prints or fails therefore gets the record
//! of a root call, where `faasm logs` finds it.

use faasm_calls::live::LiveCall;
use faasm_records::{UnawaitedTurn, is_worth_recording};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{ActorId, MessageContext, SenderId};

use super::instance::{ActorInstance, OpenMessage};
use super::shell::ActorShell;
use crate::ActorReply;

impl ActorInstance {
    /// Records an alarm or a message from an outbox, neither of which is a call on any node.
    pub fn record_if_unawaited(&self, message: &OpenMessage, reply: &ActorReply) {
        let is_unawaited = message.id.is_none_or(|id| matches!(id.sender, SenderId::Outbox(_)));
        if !is_unawaited || !is_worth_recording(&reply.result, &reply.log) {
            return;
        }
        let (node, version) = (&self.shell.calls.node, self.state.lock().version);
        let of_alarm = || MessageContext { call: CallId(node.random_u128()), trace: self.id.0 };
        self.shell.invoker.record_turn(UnawaitedTurn {
            function: &self.actor.function,
            version,
            context: message.context.unwrap_or_else(of_alarm),
            node: node.me,
            started_us: message.received_us,
            result: reply.result.clone(),
            log: reply.log.clone(),
        });
    }
}

impl ActorShell {
    /// Records any other one-way message, on its sender's node, which also knows if it never ran.
    pub fn record_if_one_way(&self, message: &LiveCall, reply: &ActorReply, node: Option<NodeId>) {
        let spec = &message.spec;
        let is_one_way = spec.role.message().is_some_and(|message| message.is_one_way);
        if is_one_way && let (Some(target), Err(error)) = (spec.role.target(), &reply.result) {
            let actor = ActorId { function: spec.key.clone(), key: target.key.clone() };
            self.warn(&actor, "handle a one-way message", error);
        }
        if is_one_way && is_worth_recording(&reply.result, &reply.log) {
            self.invoker.record_turn(UnawaitedTurn {
                function: &spec.key,
                version: spec.entry.meta.number,
                context: MessageContext { call: spec.call, trace: spec.tree.trace },
                node: node.unwrap_or(self.calls.node.me),
                started_us: message.accepted_us,
                result: reply.result.clone(),
                log: reply.log.clone(),
            });
        }
    }
}
