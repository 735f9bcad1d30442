//! Answers the messages that the actor has already handled.

use std::io;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;
use faasm_wire::actors::{MailRejection, MailboxResponse, MessageEnvelope, MessageId, SenderId};

use super::Activation;
use crate::event::ActivationEffect;
use crate::message::ActorReply;
use crate::retained::{RetainedOutput, RetainedReply};
use crate::step::Step;

/// A duplicate whose reply is being read from disk.
pub(super) struct PendingDuplicate {
    from: NodeId,
    id: MessageId,
    result: Result<u8, CallError>,
}

impl Activation {
    pub(super) fn answer_duplicate(
        &mut self,
        from: NodeId,
        envelope: &MessageEnvelope,
        step: &mut Step,
    ) {
        let id = envelope.id;
        let reply = match self.journal.senders.reply(id) {
            Some(RetainedReply { result, output: RetainedOutput::InMemory(output) }) => {
                ActorReply::new(result, output)
            }
            // One read at a time bounds the memory that duplicates take.
            Some(_) if self.duplicate.is_some() => {
                let full = MailboxResponse::Rejected(id, MailRejection::Full);
                return step.respond(from, self.id, full);
            }
            Some(RetainedReply { result, output: RetainedOutput::Spilled(output) }) => {
                self.duplicate = Some(PendingDuplicate { from, id, result });
                return self.emit(ActivationEffect::ReadReply(output), step);
            }
            None if matches!(id.sender, SenderId::Outbox(_)) => {
                ActorReply::new(Ok(0), Bytes::new())
            }
            None => envelope.key.and_then(|key| self.journal.calls.reply(key)).unwrap_or_else(|| {
                let detail = "the actor has already handled or skipped this message, and no longer has its reply";
                ActorReply::error(Errno::Stale, detail)
            }),
        };
        self.mailbox.send_reply(from, id, reply, step);
    }

    pub(super) fn on_reply_read(&mut self, output: io::Result<Bytes>, step: &mut Step) {
        let PendingDuplicate { from, id, result } =
            self.duplicate.take().expect("a read is in flight");
        let reply = match output {
            Ok(output) => ActorReply::new(result, output),
            Err(error) => {
                let detail = format!(
                    "the actor has already handled this message, but its node failed to read the \
                     reply from disk: {error}"
                );
                ActorReply::error(Errno::Stale, detail)
            }
        };
        self.mailbox.send_reply(from, id, reply, step);
    }
}
