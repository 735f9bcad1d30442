//! Keeps what an activation holds outside its instance within its user's allowance.
//!
//! Nothing is forgotten for a lack of memory. Replies move to disk first. If that does not suffice,
//! clients wait, outboxes stay small, and the node hibernates idle actors.

use std::sync::Arc;

use faasm_types::errno::CallError;

use super::writes::PendingWrite;
use super::{Activation, PendingOperation};
use crate::event::ActivationEffect;
use crate::message::OutboxCapacity;
use crate::retained::ReplyFile;
use crate::step::Step;
use crate::usage::MemoryAllowance;

/// An outbox may always take this much memory, so that actors which forward small messages can
/// drain the outboxes of others.
const ASSURED_OUTBOX_BYTES: usize = 64 << 10;
/// The pause after a failure to spill, which usually means that the disk is nearly full.
const SPILL_RETRY_MS: u64 = 5_000;

impl Activation {
    /// The approximate memory of its journal, and of the entries that wait for a commit, in bytes.
    pub fn held_bytes(&self) -> u64 {
        if self.is_stopped() {
            return 0;
        }
        let journal = self.journal.memory();
        (journal + self.batch.entry_bytes + self.committing_bytes()) as u64
    }

    fn committing_bytes(&self) -> usize {
        match &self.operation {
            Some(PendingOperation::Write(PendingWrite::Commit(batch))) => batch.entry_bytes,
            _ => 0,
        }
    }

    pub fn set_allowance(&mut self, allowance: MemoryAllowance) {
        self.allowance = allowance;
        self.mailbox.lacks_memory = allowance.is_exhausted();
    }

    /// Whether an operation is in flight that reduces [`Self::held_bytes`].
    pub fn is_freeing_memory(&self) -> bool {
        self.spill.is_some() || self.committing_bytes() > 0
    }

    /// A turn waits only for this activation's own disk writes, because anything else might in turn
    /// be waiting for the turn.
    pub(super) fn waits_for_memory(&self) -> bool {
        self.allowance.is_exhausted() && self.is_freeing_memory()
    }

    pub fn outbox_capacity(&self, step: &Step) -> OutboxCapacity {
        let (messages, bytes) = self.journal.outbox_capacity();
        let assured = ASSURED_OUTBOX_BYTES.saturating_sub(self.journal.outbox_memory());
        OutboxCapacity {
            messages,
            bytes,
            memory: assured.max(self.allowance.headroom as usize),
            // Other failures do not count, because their retries must be able to post.
            has_too_many_failures: self.is_blocked_by_failures(step)
                && self.journal.failures.is_full_of_undelivered(),
        }
    }

    pub(super) fn spill_if_needed(&mut self, step: &mut Step) {
        let unspilled = self.journal.senders.unspilled_bytes() as u64;
        // A checkpoint that is being written would keep the outputs in memory.
        if self.allowance.spill_from.is_some_and(|bytes| bytes <= unspilled)
            && self.spill.is_none()
            && self.next_spill_ms <= step.now_ms
            && !self.is_paused()
        {
            let (selection, outputs) = self.journal.senders.select_for_spill();
            self.spill = Some(selection);
            self.emit(ActivationEffect::Spill(outputs), step);
        }
    }

    pub(super) fn on_spilled(
        &mut self,
        file: Result<Arc<dyn ReplyFile>, CallError>,
        step: &mut Step,
    ) {
        let selection = self.spill.take().expect("a spill is in flight");
        match file {
            Ok(file) => self.journal.senders.on_spilled(selection, &file),
            Err(error) => {
                self.next_spill_ms = step.now_ms + SPILL_RETRY_MS;
                self.warn("spill its retained replies", error, step);
            }
        }
    }
}
