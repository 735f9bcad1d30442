//! An actor's deletion of itself.
//!
//! The senders of a durable actor may still resend messages that it has handled. It therefore leaves
//! a *deletion marker*: its journal, under a header that hides it from everything but a claim. A
//! message that creates the actor again inherits that journal, and a wake-up removes the marker.

use faasm_actor_store::DELETED_GENERATION;
use faasm_util::clock::MAX_SKEW_MS;
use faasm_wire::actors::{ActorHeader, SenderId};

use super::writes::PendingWrite;
use super::{Activation, PendingOperation};
use crate::event::{ActivationEffect, ActorWrite, StopReason, StoredChange};
use crate::step::Step;

/// Outlasts a failover or a restart of the cluster. Each marker has a durable call for this long.
const MARKER_RETENTION_MS: u64 = 10 * 60_000;

/// A wake-up follows the clock of another node, and must not arrive before the marker has expired.
pub(super) fn has_expired(marker: &ActorHeader, step: &Step) -> bool {
    marker.wake_ms.is_none_or(|at_ms| at_ms <= step.view.confirmed_time().now_ms + MAX_SKEW_MS)
}

impl Activation {
    /// Completes the deletion if that is possible yet, and returns whether it was.
    pub(super) fn try_delete_self(&mut self, step: &mut Step) -> bool {
        let next = self.mailbox.peek().map(|next| next.id.sender);
        if !self.is_durable() {
            self.write_last(StopReason::Deleted, StoredChange::Delete, step);
        } else if matches!(next, Some(SenderId::Outbox(_))) || self.has_messages_to_retry() {
            // A one-way message must not fail, and the outbox may be waiting for it. It would create
            // the actor again, so that happens at once, and the new actor inherits the outbox.
            let change = self.discard_variables();
            self.write_last(StopReason::Deleted, change, step);
        } else if self.journal.outbox().is_empty() {
            self.write_marker(step);
        }
        self.operation.is_some()
    }

    fn has_messages_to_retry(&mut self) -> bool {
        // The deletion clears the alarm.
        self.journal.failures.on_alarm_changed();
        self.journal.failures.retry_count() > 0
    }

    pub(super) fn write_marker(&mut self, step: &mut Step) {
        self.discard_dead_letters(step);
        self.header.extension.failed_messages = 0;
        let wake_ms = Some(step.view.wall_ms() + MARKER_RETENTION_MS + MAX_SKEW_MS);
        let generation = DELETED_GENERATION;
        let header = ActorHeader { owner: None, generation, wake_ms, ..self.header };
        let (change, batch) = (self.discard_variables(), std::mem::take(&mut self.batch));
        let pending = PendingWrite::Last(StopReason::Deleted, batch);
        self.operation = Some(PendingOperation::Write(pending));
        let write = ActorWrite { schedule_wake_ms: wake_ms, header, change };
        self.emit(ActivationEffect::Write(write), step);
    }

    fn discard_variables(&mut self) -> StoredChange {
        self.journal.set_alarm(None);
        self.journal.is_deleting = false;
        StoredChange::Reset { journal: self.journal.checkpoint() }
    }
}
