//! Enforces the function's memory limit and the node's guest memory budget.

use std::sync::Arc;

use wasmtime::ResourceLimiter;

use crate::budget::ByteBudget;
use crate::errno::{CallError, Errno};
use crate::instance::engine::TABLE_ELEMENTS;
use crate::wire::function::FunctionLimits;

/// The private memory of each instance that is not charged to the node's budget. An idle instance
/// touches little of its 4 MiB stack and its data, and ten thousand instances must fit.
const INITIAL_FREE: u64 = 5 << 20;

/// The limit that denied a request for memory. It explains the trap that often follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryRefusal {
    /// The function's memory limit, in bytes.
    Function(u64),
    /// The node's budget, in bytes.
    Node(u64),
}

impl MemoryRefusal {
    /// Returns the error for a call that failed because of this denial.
    pub fn error(self) -> CallError {
        match self {
            Self::Function(limit) => CallError::new(
                Errno::Limit,
                format!(
                    "the function reached its memory limit of {limit} bytes; raise it with \
                     --memory when uploading"
                ),
            ),
            Self::Node(limit) => CallError::new(
                Errno::NoMem,
                format!("the node's guest memory budget of {limit} bytes is exhausted"),
            ),
        }
    }
}

/// Tracks the memory of one instance.
pub struct MemoryGrowth {
    limit: u64,
    private: u64,
    charged: u64,
    budget: Arc<ByteBudget>,
    refused: Option<MemoryRefusal>,
    region: bool,
}

impl MemoryGrowth {
    /// `limit` is the function's memory limit, in bytes.
    pub fn new(limit: u64, budget: Arc<ByteBudget>) -> Self {
        Self { limit, private: 0, charged: 0, budget, refused: None, region: false }
    }

    pub fn refused(&self) -> Option<MemoryRefusal> {
        self.refused
    }

    /// Returns the size of the private memory in bytes, including untouched pages.
    pub fn private(&self) -> u64 {
        self.private
    }

    /// While set, growth is for a host region, and is not counted as private memory.
    pub fn for_region(&mut self, on: bool) {
        self.region = on;
    }

    /// Counts a private region like memory that the guest grew itself. Returns `false` if a limit
    /// denies it.
    pub fn take(&mut self, bytes: u64) -> bool {
        let taken = self.grow(bytes);
        self.refused = taken.err().or(self.refused);
        taken.is_ok()
    }

    /// Reverses [`add_private`](Self::add_private).
    pub fn give(&mut self, bytes: u64) {
        let before = self.private.max(INITIAL_FREE);
        self.private = self.private.saturating_sub(bytes);
        self.discharge(before - self.private.max(INITIAL_FREE));
    }

    /// Charges the node's budget for bytes that the host holds for the guest. Returns `false` if
    /// the budget is exhausted.
    pub fn charge(&mut self, bytes: u64) -> bool {
        let taken = self.budget.take(bytes);
        self.charged += if taken { bytes } else { 0 };
        taken
    }

    /// Reverses [`charge`](Self::charge).
    pub fn discharge(&mut self, bytes: u64) {
        let bytes = bytes.min(self.charged);
        self.charged -= bytes;
        self.budget.give(bytes);
    }

    fn grow(&mut self, bytes: u64) -> Result<(), MemoryRefusal> {
        let private = self.private.saturating_add(bytes);
        if private > self.limit {
            return Err(MemoryRefusal::Function(self.limit));
        }
        let before = self.private.max(INITIAL_FREE);
        let chargeable = private.saturating_sub(before);
        if !self.charge(chargeable) {
            return Err(MemoryRefusal::Node(self.budget.limit()));
        }
        self.private = private;
        Ok(())
    }
}

impl ResourceLimiter for MemoryGrowth {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // wasmtime rejects such growth only after calling the limiter, so do not charge for it.
        // Growth that the kernel rejects stays charged until the call completes, within the
        // function's limit.
        if maximum.is_some_and(|most| desired > most) || desired as u64 > FunctionLimits::MAX_MEMORY
        {
            return Ok(false);
        }
        if self.region {
            return Ok(true);
        }
        let bytes = u64::try_from(desired.saturating_sub(current)).unwrap_or(u64::MAX);
        let grown = self.grow(bytes);
        self.refused = grown.err().or(self.refused);
        Ok(grown.is_ok())
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        Ok(desired <= TABLE_ELEMENTS)
    }
}

impl Drop for MemoryGrowth {
    fn drop(&mut self) {
        self.budget.give(self.charged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_functions_limit_counts_all_of_its_memory() {
        let mut growth = MemoryGrowth::new(3 * MIB, ByteBudget::new(100 * MIB));
        assert!(growth.grow(2 * MIB).is_ok());
        assert_eq!(growth.grow(2 * MIB), Err(MemoryRefusal::Function(3 * MIB)));
        assert!(growth.grow(MIB).is_ok());
    }

    #[test]
    fn the_budget_is_charged_beyond_the_free_part_and_given_back() {
        let budget = ByteBudget::new(4 * MIB);
        let mut growth = MemoryGrowth::new(100 * MIB, budget.clone());
        assert!(growth.grow(INITIAL_FREE - MIB).is_ok());
        assert_eq!(budget.used(), 0);
        assert!(growth.grow(4 * MIB).is_ok());
        assert_eq!(budget.used(), 3 * MIB);
        assert_eq!(growth.grow(2 * MIB), Err(MemoryRefusal::Node(4 * MIB)));
        // A private region is also charged while it exists.
        assert!(growth.take(MIB) && !growth.take(MIB));
        growth.give(MIB);
        assert_eq!((budget.used(), growth.private()), (3 * MIB, INITIAL_FREE + 3 * MIB));
        drop(growth);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn growth_past_the_modules_own_maximum_is_not_charged() {
        let budget = ByteBudget::new(100 * MIB);
        let mut growth = MemoryGrowth::new(100 * MIB, budget.clone());
        assert!(!growth.memory_growing(0, 9 << 20, Some(8 << 20)).unwrap());
        assert_eq!((budget.used(), growth.refused()), (0, None));
    }

    #[test]
    fn growth_for_regions_is_not_private() {
        let mut growth = MemoryGrowth::new(MIB, ByteBudget::new(MIB));
        growth.for_region(true);
        assert!(growth.memory_growing(0, 1 << 30, None).unwrap());
        assert_eq!(growth.refused(), None);
    }
}
