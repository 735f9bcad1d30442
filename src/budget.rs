//! Byte budgets: limits on the total that many holders may reserve.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A byte limit and the amount reserved against it.
#[derive(Debug)]
pub struct ByteBudget {
    limit: u64,
    used: AtomicU64,
    /// Every reservation is also charged to this budget.
    parent: Option<Arc<Self>>,
}

impl ByteBudget {
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicU64::new(0), parent: None })
    }

    /// Creates a child budget with its own limit.
    pub fn within(parent: &Arc<Self>, limit: u64) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicU64::new(0), parent: Some(parent.clone()) })
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Reserves bytes. Returns `false` if that would exceed this budget or an ancestor.
    pub fn try_acquire(&self, bytes: u64) -> bool {
        self.try_acquire_within(bytes, self.limit)
    }

    fn try_acquire_within(&self, bytes: u64, limit: u64) -> bool {
        let taken = self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
            used.checked_add(bytes).filter(|sum| *sum <= limit)
        });
        if taken.is_err() {
            return false;
        }
        if self.parent.as_ref().is_none_or(|parent| parent.try_acquire(bytes)) {
            return true;
        }
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        false
    }

    /// Reserves bytes until the returned guard is dropped. Returns `None` if they do not fit.
    pub fn share(self: &Arc<Self>, bytes: u64) -> Option<ByteShare> {
        self.share_within(bytes, self.limit)
    }

    /// Like [`Self::share`], but checks against `limit` instead of this budget's own limit.
    pub fn share_within(self: &Arc<Self>, bytes: u64, limit: u64) -> Option<ByteShare> {
        self.try_acquire_within(bytes, limit).then(|| ByteShare { budget: self.clone(), bytes })
    }

    /// Releases reserved bytes.
    pub fn release(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(parent) = &self.parent {
            parent.release(bytes);
        }
    }
}

/// A reservation that is released on drop.
#[derive(Debug)]
pub struct ByteShare {
    budget: Arc<ByteBudget>,
    bytes: u64,
}

impl Drop for ByteShare {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_returns_its_bytes_and_neither_limit_is_passed() {
        let budget = ByteBudget::new(10);
        let share = budget.share(6).unwrap();
        assert!(budget.share(5).is_none() && budget.share_within(2, 7).is_none());
        assert!(budget.share(u64::MAX).is_none(), "the sum does not overflow");
        assert_eq!(budget.used(), 6);
        drop(share);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_child_budget_also_charges_its_parent() {
        let whole = ByteBudget::new(10);
        let part = ByteBudget::within(&whole, 7);
        assert!(!part.try_acquire(8) && part.try_acquire(6) && whole.try_acquire(3));
        assert!(!part.try_acquire(2));
        assert_eq!(
            (part.used(), whole.used()),
            (6, 9),
            "a rejected reservation should not be charged"
        );
        part.release(6);
        assert_eq!((part.used(), whole.used()), (0, 3));
    }
}
