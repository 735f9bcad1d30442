//! Byte budgets: limits on the total that many holders may reserve.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A byte limit and the amount reserved against it.
#[derive(Debug)]
pub struct ByteBudget {
    limit: u64,
    used: AtomicU64,
    /// Whatever is reserved beyond `guaranteed` is also charged to this budget.
    parent: Option<Arc<Self>>,
    guaranteed: u64,
    /// Whether the parent was too small for a reservation.
    is_starved: AtomicBool,
}

impl ByteBudget {
    /// Creates an independent budget. A budget for the node's memory belongs in
    /// `faasm_memory` instead.
    pub fn new(limit: u64) -> Arc<Self> {
        let (used, is_starved) = Default::default();
        Arc::new(Self { limit, used, parent: None, guaranteed: limit, is_starved })
    }

    /// Creates a child budget with its own limit.
    pub fn within(parent: &Arc<Self>, limit: u64) -> Arc<Self> {
        Self::with_guarantee(parent, 0, limit)
    }

    /// Creates a child budget whose first `guaranteed` bytes are not charged to the parent.
    pub fn with_guarantee(parent: &Arc<Self>, guaranteed: u64, limit: u64) -> Arc<Self> {
        let (used, is_starved) = Default::default();
        Arc::new(Self { limit, used, parent: Some(parent.clone()), guaranteed, is_starved })
    }

    /// The bytes that can be reserved whatever the parent's other children hold.
    pub fn guaranteed(&self) -> u64 {
        self.guaranteed
    }

    /// The effective limit, given what the other children of the ancestors hold now.
    pub fn capacity(&self) -> u64 {
        let spare = self.parent.as_ref().map_or(0, |parent| parent.available());
        self.used().max(self.guaranteed).saturating_add(spare).min(self.limit)
    }

    /// The effective limit if the other children of the ancestors held nothing.
    pub fn max_capacity(&self) -> u64 {
        let spare = self.parent.as_ref().map_or(0, |parent| parent.max_capacity());
        self.guaranteed.saturating_add(spare).min(self.limit)
    }

    /// The largest reservation that would succeed now.
    pub fn available(&self) -> u64 {
        self.capacity().saturating_sub(self.used())
    }

    /// Records that the caller has rejected a reservation because of [`Self::capacity`].
    pub fn note_rejection(&self) {
        self.is_starved.fetch_or(self.capacity() < self.limit, Ordering::Relaxed);
    }

    /// Whether the parent was too small for a reservation since the previous call.
    pub fn take_starved(&self) -> bool {
        self.is_starved.swap(false, Ordering::Relaxed)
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
        let mut used = self.used();
        loop {
            let Some(total) = used.checked_add(bytes).filter(|total| *total <= limit) else {
                return false;
            };
            // The parent is charged first, so that a concurrent release never returns more to it
            // than it was charged.
            let borrowed = self.borrowed(total, bytes);
            if borrowed.is_some_and(|(parent, part)| !parent.try_acquire(part)) {
                self.is_starved.store(true, Ordering::Relaxed);
                return false;
            }
            match self.used.compare_exchange(used, total, Ordering::Release, Ordering::Relaxed) {
                Ok(_) => return true,
                Err(current) => used = current,
            }
            if let Some((parent, part)) = borrowed {
                parent.release(part);
            }
        }
    }

    /// The parent and its part of the last `bytes` of `total`, if it has one.
    fn borrowed(&self, total: u64, bytes: u64) -> Option<(&Self, u64)> {
        let part = total.saturating_sub(self.guaranteed).min(bytes);
        self.parent.as_deref().filter(|_| part > 0).map(|parent| (parent, part))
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
        let total = self.used.fetch_sub(bytes, Ordering::Acquire);
        if let Some((parent, part)) = self.borrowed(total, bytes) {
            parent.release(part);
        }
    }
}

/// A reservation that is released on drop.
#[derive(Debug)]
pub struct ByteShare {
    budget: Arc<ByteBudget>,
    bytes: u64,
}

impl ByteShare {
    /// Returns the reserved bytes, which the caller must then [release](ByteBudget::release).
    #[must_use]
    pub fn into_bytes(mut self) -> u64 {
        std::mem::take(&mut self.bytes)
    }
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

    #[test]
    fn a_guarantee_holds_when_a_sibling_has_exhausted_the_parent() {
        let pool = ByteBudget::new(10);
        let [first, second] = [3, 2].map(|bytes| ByteBudget::with_guarantee(&pool, bytes, 100));
        assert!(first.try_acquire(13));
        assert_eq!((first.capacity(), second.available()), (13, 2));
        assert_eq!(second.max_capacity(), 12);
        assert!(second.try_acquire(2) && !second.take_starved());
        assert!(!second.try_acquire(1) && second.take_starved());
        first.release(11);
        assert_eq!((pool.used(), second.available()), (0, 10));
    }

    #[test]
    fn concurrent_reservations_across_the_guarantee_leak_nothing() {
        let pool = ByteBudget::new(6);
        let budget = ByteBudget::with_guarantee(&pool, 4, 100);
        std::thread::scope(|scope| {
            for bytes in 2..6 {
                let budget = &budget;
                scope.spawn(move || {
                    for _share in (0..50_000).map(|_| budget.share(bytes)) {
                        assert!(budget.used() <= 10);
                    }
                });
            }
        });
        assert_eq!((pool.used(), budget.used()), (0, 0));
    }
}
