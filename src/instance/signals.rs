//! The signals that an MPI job sends to a rank, until its main thread has passed them to the guest.
//! [`host::signals`](crate::host::signals) does that.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use faasm_wire::jobs::JobSignal;
use futures_util::task::AtomicWaker;

/// No signal has the number 0, so its bit says that the guest's word may have signals.
const POSTED: u32 = 1;

/// What a program does with signals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignalSupport {
    /// It cannot have handlers.
    DefaultActions,
    /// The addresses of its [words](faasm_rewrite::exports::SENT_SIGNALS).
    Handlers { sent: u32, catches_sigterm: u32 },
}

#[derive(Debug, Default)]
pub struct SentSignals {
    /// Unset before the program starts, and if it was not linked for signals.
    support: OnceLock<SignalSupport>,
    /// Bit N is signal N.
    bits: AtomicU32,
    waker: AtomicWaker,
}

impl SentSignals {
    /// Returns `false` if the program certainly does not act on the signal.
    pub fn send(&self, signal: JobSignal) -> bool {
        match (self.support(), signal) {
            (None, _) | (Some(SignalSupport::DefaultActions), JobSignal::Terminate) => {
                return false;
            }
            _ => self.bits.fetch_or(1 << signal as u32, Ordering::AcqRel),
        };
        self.waker.wake();
        true
    }

    pub(crate) fn support(&self) -> Option<SignalSupport> {
        self.support.get().copied()
    }

    /// The word of a rank that is restored from a checkpoint may have signals already.
    pub(crate) fn accept(&self, support: SignalSupport) {
        self.support.get_or_init(|| support);
        self.bits.fetch_or(POSTED, Ordering::AcqRel);
    }

    /// Whether a signal has yet to be passed to the guest.
    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        self.bits.load(Ordering::Acquire) > POSTED
    }

    /// Whether the guest may have a handler to run.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.bits.load(Ordering::Acquire) != 0
    }

    /// Takes the pending signals, which stay due.
    pub(crate) fn take(&self) -> impl Iterator<Item = JobSignal> + use<> {
        let bits = self.bits.swap(POSTED, Ordering::AcqRel);
        JobSignal::ALL.into_iter().filter(move |signal| bits >> *signal as u32 & 1 == 1)
    }

    pub(crate) fn on_handlers_run(&self) {
        self.bits.fetch_and(!POSTED, Ordering::AcqRel);
    }

    /// Is ready while a signal is pending. Only the main thread may poll it.
    pub fn poll_pending(&self, context: &Context<'_>) -> Poll<()> {
        self.waker.register(context.waker());
        if self.is_pending() { Poll::Ready(()) } else { Poll::Pending }
    }
}
