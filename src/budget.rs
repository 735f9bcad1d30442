//! Byte budgets: limits on the total that many holders may reserve.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A byte limit and the amount reserved against it.
#[derive(Debug)]
pub struct ByteBudget {
    limit: u64,
    used: AtomicU64,
    /// Every reservation is also charged to this budget.
    above: Option<Arc<Self>>,
}

impl ByteBudget {
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicU64::new(0), above: None })
    }

    /// Creates a child budget with its own limit.
    pub fn within(above: &Arc<Self>, limit: u64) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicU64::new(0), above: Some(above.clone()) })
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Reserves bytes. Returns `false` if that would exceed this budget or an ancestor.
    pub fn take(&self, bytes: u64) -> bool {
        self.take_within(bytes, self.limit)
    }

    fn take_within(&self, bytes: u64, limit: u64) -> bool {
        let taken = self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
            used.checked_add(bytes).filter(|sum| *sum <= limit)
        });
        if taken.is_err() {
            return false;
        }
        if self.above.as_ref().is_none_or(|above| above.take(bytes)) {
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
        self.take_within(bytes, limit).then(|| ByteShare { budget: self.clone(), bytes })
    }

    /// Releases reserved bytes.
    pub fn give(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(above) = &self.above {
            above.give(bytes);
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
        self.budget.give(self.bytes);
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
    fn a_part_takes_of_the_whole_too() {
        let whole = ByteBudget::new(10);
        let part = ByteBudget::within(&whole, 7);
        assert!(!part.take(8) && part.take(6) && whole.take(3));
        assert!(!part.take(2));
        assert_eq!(
            (part.used(), whole.used()),
            (6, 9),
            "a rejected reservation should not be charged"
        );
        part.give(6);
        assert_eq!((part.used(), whole.used()), (0, 3));
    }
}
