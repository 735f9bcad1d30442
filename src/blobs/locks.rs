//! One async mutex per blob, created on demand and removed when it has no holder and no waiter.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_types::id::BlobHash;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

type BlobLockTable = Arc<Mutex<HashMap<BlobHash, Arc<tokio::sync::Mutex<()>>>>>;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct BlobLocks {
    table: BlobLockTable,
}

/// Holds one blob's lock until dropped.
pub struct BlobGuard {
    // The order matters: the mutex must be released before the reference counts its users.
    _held: OwnedMutexGuard<()>,
    _lock_ref: BlobLockRef,
}

impl BlobLocks {
    /// Cancellation-safe.
    pub async fn lock(&self, hash: BlobHash) -> BlobGuard {
        let lock = self.table.lock().entry(hash).or_default().clone();
        let lock_ref = BlobLockRef { table: self.table.clone(), hash, lock };
        let held = lock_ref.lock.clone().lock_owned().await;
        BlobGuard { _held: held, _lock_ref: lock_ref }
    }
}

/// The reference of a holder or waiter to a lock. The last one removes the lock from the table.
struct BlobLockRef {
    table: BlobLockTable,
    hash: BlobHash,
    lock: Arc<tokio::sync::Mutex<()>>,
}

impl Drop for BlobLockRef {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        // Only the table and `self` are left. References are created and dropped under the table's
        // lock, so the count cannot change.
        if Arc::strong_count(&self.lock) == 2 {
            table.remove(&self.hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_holder_at_a_time_and_nothing_is_left_behind() {
        let locks = BlobLocks::default();
        let (a, b) = (BlobHash::of(b"a"), BlobHash::of(b"b"));
        let first = locks.lock(a).await;
        let _other = locks.lock(b).await;
        let mut second = Box::pin(locks.lock(a));
        assert!(futures_util::poll!(&mut second).is_pending());
        let mut abandoned = Box::pin(locks.lock(a));
        assert!(futures_util::poll!(&mut abandoned).is_pending());
        drop(first);
        let second = second.await;
        assert!(futures_util::poll!(&mut abandoned).is_pending());
        drop(abandoned);
        assert_eq!(locks.table.lock().len(), 2);
        drop(second);
        assert_eq!(locks.table.lock().len(), 1);
    }
}
