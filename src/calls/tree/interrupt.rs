//! Graceful cancellation, as with SIGTERM and SIGKILL in Kubernetes: a call is asked to stop by
//! itself, and is aborted after a grace period. A call that stops in time completes as any other.

use std::time::{Duration, Instant};

use faasm_instance::{InterruptScope, TerminationReason};
use faasm_types::id::CallId;
use faasm_wire::calls::CallMessage;

use super::{CallTree, CancelScope, HostedCall, HostedStage, OriginatedCall, TreeEffect};
use crate::completion::AttemptId;

/// Long enough to close files and to store a last result, and short enough to wait for.
pub(super) const INTERRUPT_GRACE: Duration = Duration::from_secs(10);

impl CallTree {
    pub(super) fn interrupt(&mut self, call: CallId, scope: InterruptScope, now: Instant) {
        let Some(originated) = self.originated.get_mut(&call) else { return };
        let scope = *originated.interrupted.get_or_insert(scope);
        let id = (call, originated.attempt);
        match originated.route {
            Some(route) => {
                let message =
                    CallMessage::Interrupt(call, id.1, scope == InterruptScope::Descendants);
                self.effects.push(TreeEffect::Notify(route.node, message.into()));
            }
            None if self.hosted.contains_key(&id) => self.interrupt_attempt(id, scope, now),
            None => self.cancel(&CancelScope::Attempts(id), TerminationReason::Cancelled),
        }
    }

    pub(super) fn interrupt_attempt(&mut self, id: AttemptId, scope: InterruptScope, now: Instant) {
        let Some(hosted) = self.hosted.get_mut(&id) else { return self.withdraw(id, now) };
        if hosted.stage != HostedStage::Finished && hosted.abort_at.is_none() {
            hosted.abort_at = Some(now + INTERRUPT_GRACE);
            self.effects.push(TreeEffect::Interrupt(hosted.live.clone(), scope));
        }
    }
}

impl HostedCall {
    /// A finished attempt is hosted only for its children, which an abort would cancel.
    pub(super) fn has_outlasted_its_grace(&self, now: Instant) -> bool {
        self.abort_at.is_some_and(|at| now >= at) && self.stage != HostedStage::Finished
    }
}

impl OriginatedCall {
    /// Keeps an interrupted call from being placed again, after its attempt was rejected or lost.
    pub(super) fn cancel_if_interrupted(&mut self) {
        if self.interrupted.is_some() {
            self.cancelled.get_or_insert(TerminationReason::Cancelled);
        }
    }
}
