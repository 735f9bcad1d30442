//! Programs wait for each other by polling a window, with a flush, an unlock or `MPI_Win_sync` in
//! each iteration. On one node none of these blocks, so such a loop would use up its time slice
//! while the rank that it waits for cannot run.

use faasm_instance::has_waiting_guests;

use crate::api::context::CallContext;
use crate::api::rank::MpiRank;

/// After how many polls a rank offers its worker to other guests, and its core to other threads.
/// Both take several times as long as a poll.
const POLLS_PER_WORKER_YIELD: u32 = 16;
const POLLS_PER_CORE_YIELD: u32 = 256;

/// Counts the synchronisation calls since the rank last issued a put or an accumulate.
#[derive(Debug, Default)]
pub struct SpinDetector {
    polls: u32,
}

impl SpinDetector {
    pub fn reset(&mut self) {
        self.polls = 0;
    }

    /// Whether the next poll should offer the worker to other guests.
    pub fn is_yield_due(&self) -> bool {
        self.polls % POLLS_PER_WORKER_YIELD == POLLS_PER_WORKER_YIELD - 1
    }
}

/// Counts a poll that keeps the worker.
pub fn count_poll(rank: &mut MpiRank) {
    rank.rma.spin.polls = rank.rma.spin.polls.wrapping_add(1);
    if rank.rma.spin.polls.is_multiple_of(POLLS_PER_CORE_YIELD) {
        rank.polling.make_progress(&rank.endpoint);
    }
}

/// Counts a poll, and yields to other ranks and threads if that is due.
pub async fn on_poll(cx: &mut CallContext<'_>) {
    cx.note_miss();
    let is_due = cx.rank().rma.spin.is_yield_due();
    count_poll(cx.rank());
    if is_due && (cx.thread().is_some() || has_waiting_guests()) {
        cx.yield_after_miss().await;
    }
}
