//! Upgrades, exports and imports, which wait in the mailbox and run between two turns.
//!
//! They are also the way to repair an actor whose wake hook fails. If such a message is waiting when
//! the start fails, the activation keeps its claim and serves *without an instance*. It then admits
//! only maintenance, and releases the header as soon as there is none.

use bytes::Bytes;
use faasm_types::errno::CallError;
use faasm_wire::actors::{MessageEnvelope, MessageKind};

use super::writes::PendingWrite;
use super::{Activation, PendingOperation, Phase};
use crate::event::{ActivationEffect, StopReason, StoredChange, UpgradeSource};
use crate::message::ActorReply;
use crate::step::Step;

/// How long an activation without an instance waits for a message that was announced.
const MAINTENANCE_WAIT_MS: u64 = 500;

impl Activation {
    pub(super) fn is_hook_next(&self) -> bool {
        self.mailbox.peek().is_some_and(|next| next.kind.runs_hooks())
    }

    /// Whether the sender of the upgrade in flight has given up.
    pub fn is_upgrade_cancelled(&self) -> bool {
        self.mailbox.peek().is_none_or(|next| next.kind == MessageKind::Tombstone)
    }

    pub(super) fn must_wait_for_instance(&self, envelope: &MessageEnvelope) -> bool {
        self.is_without_instance
            && !envelope.kind.is_maintenance()
            && envelope.kind != MessageKind::Tombstone
    }

    /// Releases the header of an activation without an instance, once it has nothing to do.
    pub(super) fn end_maintenance_if_done(&mut self, step: &mut Step) {
        let is_done = self.mailbox.is_empty() && self.used_ms + MAINTENANCE_WAIT_MS <= step.now_ms;
        if self.operation.is_none() && (is_done || step.view.is_draining()) {
            self.phase = Phase::Releasing(StopReason::NotStarted);
            self.release(StopReason::NotStarted, step);
        }
    }

    /// The message stays queued, so that it runs again if the activation is lost.
    pub(super) fn run_hooks(&mut self, step: &mut Step) {
        let &MessageEnvelope { id, ack, kind, .. } =
            self.mailbox.peek().expect("a message is next");
        let source = match kind {
            MessageKind::Export => {
                self.operation = Some(PendingOperation::Export);
                return self.emit(ActivationEffect::Export, step);
            }
            MessageKind::Import => UpgradeSource::Imported(self.mailbox.next_input()),
            _ => UpgradeSource::Own { is_forced: kind == MessageKind::ForcedUpgrade },
        };
        let mut journal = self.journal.checkpoint();
        journal.add_success(id, ack, step.view.wall_ms());
        self.write(PendingWrite::Upgrade(id), StoredChange::Upgrade { journal, source }, step);
    }

    /// An export changes nothing, and its output can be large, so the journal has no trace of it.
    pub(super) fn on_exported(&mut self, saved: Result<Bytes, CallError>, step: &mut Step) {
        debug_assert!(
            matches!(self.operation, Some(PendingOperation::Export)),
            "no export is in flight"
        );
        self.operation = None;
        self.used_ms = step.now_ms;
        let (MessageEnvelope { id, .. }, _) = self.mailbox.pop().expect("the export is queued");
        self.mailbox.finish(id);
        let reply = saved.map_or_else(ActorReply::from, |saved| ActorReply::new(Ok(0), saved));
        self.mailbox.reply(id, reply, step);
    }

    /// Fails the next message, because its hooks or the checkpoint before them have failed.
    pub(super) fn on_hooks_rejected(&mut self, error: CallError, step: &mut Step) {
        let Some((envelope, _)) = self.mailbox.pop() else { return };
        // A failed import must not leave behind the empty actor that it has created.
        let is_import = matches!(envelope.kind, MessageKind::Import | MessageKind::Tombstone);
        let is_leftover = is_import && self.is_new && self.mailbox.len() == 1;
        self.finish(envelope.id, error.into(), step);
        if is_leftover {
            self.write_last(StopReason::Deleted, StoredChange::Delete, step);
        }
    }
}
