//! Admits each sender's messages once and in order, and keeps them until their replies leave.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{
    ActorMessage, MailRejection, MailboxResponse, MessageEnvelope, MessageId, MessageKind, SenderId,
};

use super::senders::SenderTable;
use crate::event::{ActivationEffect, ActorEffect};
use crate::message::ActorReply;
use crate::step::Step;

/// The limit for the inputs in a mailbox. The last message may exceed it.
const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Far above the concurrency of real handlers. It bounds a guest that receives and never replies.
const MAX_RUNNING: usize = 1 << 16;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum MailProgress {
    /// In the mailbox, or still at its sender.
    Queued,
    Running,
    Handled,
}

/// One attempt of a sender to have a message admitted.
pub(super) struct Delivery {
    pub from: NodeId,
    pub envelope: MessageEnvelope,
    pub input: Bytes,
    /// Whether the activation cannot take such a message now.
    pub must_wait: bool,
}

struct AdmittedMessage {
    envelope: MessageEnvelope,
    /// `None` once it has left the queue.
    input: Option<Bytes>,
    reply_to: NodeId,
}

pub(super) struct Mailbox {
    activation: CallId,
    /// Each of these is queued, running, or else waits for its commit.
    admitted: BTreeMap<MessageId, AdmittedMessage>,
    queue: VecDeque<MessageId>,
    queued_bytes: usize,
    running: BTreeSet<MessageId>,
    /// Whether the user's actors have exhausted their share of the node's memory.
    pub lacks_memory: bool,
    has_admitted: bool,
}

impl Mailbox {
    pub fn new(activation: CallId) -> Self {
        Self {
            activation,
            admitted: BTreeMap::new(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            running: BTreeSet::new(),
            lacks_memory: false,
            has_admitted: false,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.admitted.is_empty()
    }

    /// The number of messages that are queued or running, or wait for their commit.
    pub fn len(&self) -> usize {
        self.admitted.len()
    }

    pub fn queued_count(&self) -> usize {
        self.queue.len()
    }

    pub fn progress(&self, id: MessageId, senders: &SenderTable) -> MailProgress {
        match self.running.contains(&id) {
            true => MailProgress::Running,
            false if id.number > senders.handled(id.sender) => MailProgress::Queued,
            false => MailProgress::Handled,
        }
    }

    /// Returns whether the message was handled earlier, in which case the caller must answer it.
    pub fn deliver(&mut self, delivery: Delivery, senders: &SenderTable, step: &mut Step) -> bool {
        let Delivery { from, envelope, input, must_wait } = delivery;
        let id @ MessageId { sender, number } = envelope.id;
        if let Some(original) = self.admitted.get_mut(&id) {
            original.reply_to = from;
            if envelope.kind == MessageKind::Tombstone {
                // It keeps its position, because the journal has only the highest handled number.
                original.envelope.kind = MessageKind::Tombstone;
                self.queued_bytes -=
                    original.input.as_mut().map_or(0, |it| std::mem::take(it).len());
                if self.running.contains(&id) {
                    let cancel = ActivationEffect::Cancel(id);
                    step.effects.push(ActorEffect::Activation(self.activation, cancel));
                }
            }
            return false;
        }
        let all = MessageId { sender, number: 0 }..=MessageId { sender, number: u64::MAX };
        let newest = self.admitted.range(all).next_back().map(|(id, _)| id.number);
        let highest = newest.unwrap_or(0).max(senders.handled(sender)).max(envelope.ack);
        if number <= highest {
            return true;
        }
        // An eighth is reserved for senders without a message here, so that they do not starve.
        let share = |limit: usize| if newest.is_some() { limit - limit / 8 } else { limit };
        // The first message is exempt, because the actor may have hibernated for a lack of memory,
        // and would otherwise never make progress.
        let must_wait_for_memory =
            self.lacks_memory && self.has_admitted && senders.grows_with(sender, envelope.ack);
        let rejection = if envelope.after > highest {
            MailRejection::Gap
        } else if self.admitted.len() - self.running.len() >= share(step.limits.mailbox)
            || self.running.len() >= MAX_RUNNING
            || self.queued_bytes >= share(MAX_QUEUED_BYTES)
            || !senders.has_capacity_for(sender)
            || must_wait_for_memory
            || must_wait
        {
            MailRejection::Full
        } else {
            self.queued_bytes += input.len();
            let message = AdmittedMessage { envelope, input: Some(input), reply_to: from };
            self.admitted.insert(id, message);
            self.queue.push_back(id);
            self.has_admitted = true;
            return false;
        };
        step.respond(from, self.activation, MailboxResponse::Rejected(id, rejection));
        false
    }

    pub fn report_status(&self, to: NodeId, sender: SenderId, numbers: &[u64], step: &mut Step) {
        let (admitted, missing) = numbers.iter().partition(|&&number| {
            self.admitted.get(&MessageId { sender, number }).is_some_and(|it| it.reply_to == to)
        });
        step.respond(to, self.activation, MailboxResponse::Status { sender, admitted, missing });
    }

    pub fn peek(&self) -> Option<&MessageEnvelope> {
        self.queue.front().map(|id| &self.admitted[id].envelope)
    }

    /// The input of the message that [`Self::peek`] returns.
    pub fn next_input(&self) -> Bytes {
        let input = self.queue.front().and_then(|id| self.admitted[id].input.clone());
        input.expect("a message is queued")
    }

    /// Takes the next message, which is then running.
    pub fn pop(&mut self) -> Option<(MessageEnvelope, Bytes)> {
        let id = self.queue.pop_front()?;
        let message = self.admitted.get_mut(&id).expect("a queued message is admitted");
        let input = message.input.take().expect("a queued message has its input");
        self.queued_bytes -= input.len();
        self.running.insert(id);
        Some((message.envelope, input))
    }

    pub fn first_running(&self) -> Option<MessageId> {
        self.running.first().copied()
    }

    /// Marks a message as handled. Returns `None` if it was not running.
    pub fn finish(&mut self, id: MessageId) -> Option<&MessageEnvelope> {
        self.running.remove(&id).then(|| &self.admitted[&id].envelope)
    }

    /// Sends the reply to a handled message, and forgets the message.
    pub fn reply(&mut self, id: MessageId, reply: ActorReply, step: &mut Step) {
        let message = self.admitted.remove(&id).expect("a message gets one reply");
        self.send_reply(message.reply_to, id, reply, step);
    }

    pub fn send_reply(&self, to: NodeId, id: MessageId, reply: ActorReply, step: &mut Step) {
        let (head, body) = reply.into_wire();
        let response = MailboxResponse::Reply(id, head);
        step.send(to, ActorMessage::FromActivation(self.activation, response), body);
    }

    /// Gives all messages this outcome, or else returns the queued ones to their senders.
    pub fn close(&mut self, outcome: Option<&ActorReply>, step: &mut Step) {
        for (id, message) in std::mem::replace(self, Self::new(self.activation)).admitted {
            if let Some(reply) = outcome {
                self.send_reply(message.reply_to, id, reply.clone(), step);
            } else if message.input.is_some() {
                let response = MailboxResponse::Rejected(id, MailRejection::Gone);
                step.respond(message.reply_to, self.activation, response);
            }
        }
    }
}
