//! Asks a guest to stop by itself, as SIGINT does for a process, so that it can clean up.
//!
//! The guest takes part only while it *accepts* an interruption. It then has a list of *stores*,
//! which the host applies to its memory once. That lets an interpreter notice the request without
//! polling the host. [`host::interrupts`](crate::host::interrupts) applies them.

use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;

use futures_util::task::AtomicWaker;

/// The calls that an interruption concerns. The guest sees the discriminant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum InterruptScope {
    /// The calls that it has chained continue.
    Call = 1,
    /// Its descendants are cancelled when it has completed.
    Descendants = 2,
}

impl InterruptScope {
    pub fn new(is_recursive: bool) -> Self {
        if is_recursive { Self::Descendants } else { Self::Call }
    }
}

/// The states in which no interruption is requested. The others are an [`InterruptScope`].
const REJECTING: u8 = 0;
const ACCEPTING: u8 = u8::MAX;

/// Whether a guest accepts an interruption, and whether it has been asked for one.
#[derive(Debug, Default)]
pub struct CallInterruption {
    state: AtomicU8,
    waker: AtomicWaker,
}

impl CallInterruption {
    /// Returns whether the guest learns of this or an earlier request. If not, it must be aborted.
    pub fn request(&self, scope: InterruptScope) -> bool {
        let previous = self.state.compare_exchange(
            ACCEPTING,
            scope as u8,
            Ordering::AcqRel,
            Ordering::Acquire,
        );
        self.waker.wake();
        previous != Err(REJECTING)
    }

    /// Starts or stops accepting. Returns the scope of a request since the last change, or 0.
    pub(crate) fn set_accepting(&self, is_accepting: bool) -> u8 {
        let state = if is_accepting { ACCEPTING } else { REJECTING };
        match self.state.swap(state, Ordering::AcqRel) {
            ACCEPTING => 0,
            other => other,
        }
    }

    pub(crate) fn is_requested(&self) -> bool {
        !matches!(self.state.load(Ordering::Acquire), ACCEPTING | REJECTING)
    }

    /// Completes when an interruption is requested. Only the accepting thread may await it.
    pub(crate) async fn requested(&self) {
        std::future::poll_fn(|context| {
            self.waker.register(context.waker());
            if self.is_requested() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_a_guest_that_accepts_is_interrupted_and_the_first_scope_counts() {
        let interruption = CallInterruption::default();
        assert!(!interruption.request(InterruptScope::Call));
        assert_eq!(interruption.set_accepting(true), 0);
        assert_eq!(interruption.requested().now_or_never(), None);
        assert!(interruption.request(InterruptScope::Call));
        assert!(interruption.request(InterruptScope::Descendants));
        assert_eq!(interruption.requested().now_or_never(), Some(()));
        assert_eq!(interruption.set_accepting(false), InterruptScope::Call as u8);
        assert!(!interruption.request(InterruptScope::Call));
    }
}
