//! Charges the node for the pages that instances touch at the start of their memories.
//!
//! The first megabytes of a memory are mostly an untouched C stack, and charging their size would
//! admit few calls. However, hundreds of blocked calls that do use their stacks can exhaust a node.
//! Once a node has many instances, each further one is therefore measured when it blocks or is
//! preempted, and fails if the budget cannot cover it.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use faasm_types::errno::CallError;
use faasm_util::budget::ByteBudget;

use super::budget::{MemoryDenial, UNCHARGED_WITH_STACK_BOUNDS};
use super::touched::{resident_bytes, thread_page_faults};

/// What an instance takes outside its memory: its store, page tables and a shallow native stack.
const HOST_BYTES: u64 = 40 << 10;
/// Enough for a small call, which should succeed even while other calls hold the whole budget.
const SMALL_CALL_BYTES: u64 = 256 << 10;
/// Even the smallest node does not measure this many instances.
const MIN_UNMEASURED: u64 = 2;

thread_local! {
    /// This thread's page faults when it last suspended a measured instance.
    static PAGE_FAULTS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// The resident bytes that a new instance may hold without a charge, or `None` if it is not
/// measured. `live` includes that instance. Each of the two exemptions can take a quarter of
/// `overhead`, the node's allowance for uncounted memory.
pub fn exempt_bytes(live: usize, overhead: u64) -> Option<u64> {
    let (live, share) = (live as u64, overhead / 4);
    if live <= (share / UNCHARGED_WITH_STACK_BOUNDS).max(MIN_UNMEASURED) {
        return None;
    }
    Some(if live <= share / SMALL_CALL_BYTES { SMALL_CALL_BYTES } else { 0 })
}

/// The charge for the most that one instance has had resident.
pub struct ResidentCharge {
    /// The host addresses of the part of the memory that is not charged by its size.
    range: Range<usize>,
    exempt: u64,
    charged: u64,
    suspensions: u64,
    budget: Arc<ByteBudget>,
}

impl ResidentCharge {
    pub fn new(range: Range<usize>, exempt: u64, budget: Arc<ByteBudget>) -> Self {
        Self { range, exempt, charged: 0, suspensions: 0, budget }
    }

    /// Must be called whenever the instance is suspended, on the thread that ran it.
    pub fn update(&mut self) -> Result<(), CallError> {
        self.suspensions += 1;
        let faults = thread_page_faults();
        // A measurement takes longer than a switch between two ranks, and the instance cannot have
        // touched a new page without a fault. Occasional ones find what other threads wrote.
        let has_no_new_faults = PAGE_FAULTS.replace(faults) == faults && faults.is_some();
        if has_no_new_faults && !self.suspensions.is_power_of_two() {
            return Ok(());
        }
        let resident = resident_bytes(self.range.clone());
        let more = (HOST_BYTES + resident as u64).saturating_sub(self.exempt + self.charged);
        if !self.budget.try_acquire(more) {
            return Err(MemoryDenial::Node(self.budget.capacity()).error());
        }
        self.charged += more;
        Ok(())
    }
}

impl Drop for ResidentCharge {
    fn drop(&mut self) {
        self.budget.release(self.charged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_exemptions_together_take_at_most_half_of_the_overhead() {
        for overhead in [120 << 20, 245 << 20, 2 << 30] {
            let exempt = |live| exempt_bytes(live, overhead).unwrap_or(UNCHARGED_WITH_STACK_BOUNDS);
            assert!((1..=100_000).map(exempt).sum::<u64>() <= overhead / 2, "{overhead}");
        }
    }
}
