//! Enforces the function's memory limit and the node's guest memory budget.

use std::sync::Arc;

use wasmtime::ResourceLimiter;

use crate::budget::ByteBudget;
use crate::errno::{CallError, Errno};
use crate::instance::engine::MAX_TABLE_ELEMENTS;
use crate::wire::function::FunctionLimits;

/// The private memory of each instance that is not charged to the node's budget. An idle instance
/// touches little of its 4 MiB stack and its data, and ten thousand instances must fit.
const UNCHARGED_BYTES: u64 = 5 << 20;

/// The limit that denied a request for memory. It explains the trap that often follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryDenial {
    /// The function's memory limit, in bytes.
    Function(u64),
    /// The node's budget, in bytes.
    Node(u64),
}

impl MemoryDenial {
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
pub struct MemoryAccount {
    limit: u64,
    private: u64,
    charged: u64,
    budget: Arc<ByteBudget>,
    last_denial: Option<MemoryDenial>,
    is_growing_for_region: bool,
}

impl MemoryAccount {
    /// `limit` is the function's memory limit, in bytes.
    pub fn new(limit: u64, budget: Arc<ByteBudget>) -> Self {
        Self {
            limit,
            private: 0,
            charged: 0,
            budget,
            last_denial: None,
            is_growing_for_region: false,
        }
    }

    pub fn last_denial(&self) -> Option<MemoryDenial> {
        self.last_denial
    }

    /// Returns the size of the private memory in bytes, including untouched pages.
    pub fn private(&self) -> u64 {
        self.private
    }

    /// While set, growth is for a host region, and is not counted as private memory.
    pub fn set_growing_for_region(&mut self, on: bool) {
        self.is_growing_for_region = on;
    }

    /// Counts a private region like memory that the guest grew itself. Returns `false` if a limit
    /// denies it.
    pub fn add_private(&mut self, bytes: u64) -> bool {
        let taken = self.grow(bytes);
        self.last_denial = taken.err().or(self.last_denial);
        taken.is_ok()
    }

    /// Reverses [`add_private`](Self::add_private).
    pub fn remove_private(&mut self, bytes: u64) {
        let before = self.private.max(UNCHARGED_BYTES);
        self.private = self.private.saturating_sub(bytes);
        self.discharge(before - self.private.max(UNCHARGED_BYTES));
    }

    /// Charges the node's budget for bytes that the host holds for the guest. Returns `false` if
    /// the budget is exhausted.
    pub fn charge(&mut self, bytes: u64) -> bool {
        let taken = self.budget.try_acquire(bytes);
        self.charged += if taken { bytes } else { 0 };
        taken
    }

    /// Reverses [`charge`](Self::charge).
    pub fn discharge(&mut self, bytes: u64) {
        let bytes = bytes.min(self.charged);
        self.charged -= bytes;
        self.budget.release(bytes);
    }

    fn grow(&mut self, bytes: u64) -> Result<(), MemoryDenial> {
        let private = self.private.saturating_add(bytes);
        if private > self.limit {
            return Err(MemoryDenial::Function(self.limit));
        }
        let before = self.private.max(UNCHARGED_BYTES);
        let chargeable = private.saturating_sub(before);
        if !self.charge(chargeable) {
            return Err(MemoryDenial::Node(self.budget.limit()));
        }
        self.private = private;
        Ok(())
    }
}

impl ResourceLimiter for MemoryAccount {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // wasmtime rejects such growth only after calling the limiter, so do not charge for it.
        // Growth that the kernel rejects stays charged until the call completes, within the
        // function's limit.
        if maximum.is_some_and(|max| desired > max) || desired as u64 > FunctionLimits::MAX_MEMORY {
            return Ok(false);
        }
        if self.is_growing_for_region {
            return Ok(true);
        }
        Ok(self.add_private(u64::try_from(desired.saturating_sub(current)).unwrap_or(u64::MAX)))
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        Ok(desired <= MAX_TABLE_ELEMENTS)
    }
}

impl Drop for MemoryAccount {
    fn drop(&mut self) {
        self.budget.release(self.charged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_functions_limit_counts_all_of_its_memory() {
        let mut account = MemoryAccount::new(3 * MIB, ByteBudget::new(100 * MIB));
        assert!(account.grow(2 * MIB).is_ok());
        assert_eq!(account.grow(2 * MIB), Err(MemoryDenial::Function(3 * MIB)));
        assert!(account.grow(MIB).is_ok());
    }

    #[test]
    fn the_budget_is_charged_beyond_the_allowance_and_released_on_drop() {
        let budget = ByteBudget::new(4 * MIB);
        let mut account = MemoryAccount::new(100 * MIB, budget.clone());
        assert!(account.grow(UNCHARGED_BYTES - MIB).is_ok());
        assert_eq!(budget.used(), 0);
        assert!(account.grow(4 * MIB).is_ok());
        assert_eq!(budget.used(), 3 * MIB);
        assert_eq!(account.grow(2 * MIB), Err(MemoryDenial::Node(4 * MIB)));
        // A private region is also charged while it exists.
        assert!(account.add_private(MIB) && !account.add_private(MIB));
        account.remove_private(MIB);
        assert_eq!((budget.used(), account.private()), (3 * MIB, UNCHARGED_BYTES + 3 * MIB));
        drop(account);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn growth_past_the_modules_own_maximum_is_not_charged() {
        let budget = ByteBudget::new(100 * MIB);
        let mut account = MemoryAccount::new(100 * MIB, budget.clone());
        assert!(!account.memory_growing(0, 9 << 20, Some(8 << 20)).unwrap());
        assert_eq!((budget.used(), account.last_denial()), (0, None));
    }

    #[test]
    fn growth_for_regions_is_not_private() {
        let mut account = MemoryAccount::new(MIB, ByteBudget::new(MIB));
        account.set_growing_for_region(true);
        assert!(account.memory_growing(0, 1 << 30, None).unwrap());
        assert_eq!(account.last_denial(), None);
    }
}
