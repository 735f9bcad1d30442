//! The counter behind a [memory handle](crate::memory::handle): the number of pins, and
//! whether new ones are allowed. It is a separate file that uses the atomics of `super::sync`, so
//! that a loom test can check its interleavings.

use super::sync::atomic::{AtomicU64, Ordering};

const CLOSED: u64 = 1 << 63;

/// Counts pins until it is closed.
#[derive(Debug)]
pub struct PinCount {
    state: AtomicU64,
}

impl PinCount {
    pub fn new() -> Self {
        Self { state: AtomicU64::new(0) }
    }

    /// Takes a pin. Returns `false` if the counter is closed, in which case the memory must not be
    /// accessed.
    pub fn pin(&self) -> bool {
        let mut state = self.state.load(Ordering::Relaxed);
        while state & CLOSED == 0 {
            let next =
                self.state.compare_exchange(state, state + 1, Ordering::Acquire, Ordering::Relaxed);
            match next {
                Ok(_) => return true,
                Err(now) => state = now,
            }
        }
        false
    }

    /// Releases a pin. Its accesses happen before [`PinCount::is_drained`] returns `true`.
    pub fn unpin(&self) {
        let previous = self.state.fetch_sub(1, Ordering::Release);
        debug_assert!(previous & !CLOSED != 0, "released a pin that was not taken");
    }

    /// Rejects all further pins.
    pub fn close(&self) {
        self.state.fetch_or(CLOSED, Ordering::AcqRel);
    }

    /// Whether the counter is closed and has no pins. Once true, this stays true.
    pub fn is_drained(&self) -> bool {
        self.state.load(Ordering::Acquire) == CLOSED
    }
}

impl Default for PinCount {
    fn default() -> Self {
        Self::new()
    }
}
