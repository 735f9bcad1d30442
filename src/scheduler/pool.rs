//! A non-blocking counting semaphore for instance permits. It is lock-free, because every call
//! acquires and releases one.

use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Debug)]
pub struct PermitPool {
    taken: AtomicUsize,
    total: usize,
}

impl PermitPool {
    pub fn new(total: usize) -> Self {
        Self { taken: AtomicUsize::new(0), total }
    }

    /// Takes a permit if one is free.
    pub fn try_acquire(&self) -> bool {
        let update = |taken| (taken < self.total).then_some(taken + 1);
        self.taken.try_update(Ordering::SeqCst, Ordering::SeqCst, update).is_ok()
    }

    pub fn release(&self) {
        let before = self.taken.fetch_sub(1, Ordering::SeqCst);
        debug_assert!(before > 0, "released more permits than were acquired");
    }

    pub fn free(&self) -> usize {
        self.total.saturating_sub(self.taken())
    }

    pub fn taken(&self) -> usize {
        self.taken.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_more_are_taken_than_there_are() {
        let pool = PermitPool::new(3);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..10_000 {
                        if pool.try_acquire() {
                            assert!(pool.taken() <= 3);
                            pool.release();
                        }
                    }
                });
            }
        });
        assert_eq!(pool.free(), 3);
    }
}
