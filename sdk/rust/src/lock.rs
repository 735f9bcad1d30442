//! Reader-writer locks on keys.

use std::mem::ManuallyDrop;
use std::time::Duration;

use crate::error::{check, Result};
use crate::host;

/// A reader-writer lock on a key, granted in FIFO order.
///
/// Locking fails with `TimedOut`, or with `Deadlock` when the wait would never end.
#[derive(Debug, Clone, Copy)]
#[must_use = "the lock is not acquired until `read` or `write` is called"]
pub struct Lock<'a> {
    key: &'a str,
    scope: u32,
    timeout: Option<Duration>,
}

impl<'a> Lock<'a> {
    pub(crate) fn new(key: &'a str, scope: u32) -> Self {
        Self { key, scope, timeout: None }
    }

    /// Limits the wait. With a zero timeout, locking succeeds only if the lock is free.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Acquires the lock in shared mode.
    pub fn read(self) -> Result<LockGuard<'a>> {
        self.take(self.scope)
    }

    /// Acquires the lock in exclusive mode.
    pub fn write(self) -> Result<LockGuard<'a>> {
        self.take(self.scope | host::LOCK_WRITE)
    }

    fn take(self, what: u32) -> Result<LockGuard<'a>> {
        let Self { key, timeout, .. } = self;
        // SAFETY: the host reads the key.
        check(unsafe { host::state_lock(key.as_ptr(), key.len(), what, host::millis(timeout)) })?;
        Ok(LockGuard { key, what })
    }
}

/// Holds a lock until it is dropped, or the call ends.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct LockGuard<'a> {
    key: &'a str,
    what: u32,
}

impl LockGuard<'_> {
    /// Unlocks, and reports `LockLost` if this node was partitioned in the meantime.
    pub fn unlock(self) -> Result<()> {
        ManuallyDrop::new(self).release()
    }

    fn release(&self) -> Result<()> {
        // SAFETY: the host reads the key.
        check(unsafe { host::state_unlock(self.key.as_ptr(), self.key.len(), self.what) }).map(drop)
    }
}

impl Drop for LockGuard<'_> {
    fn drop(&mut self) {
        // A lock that was lost has made every write under it fail already.
        let _lost = self.release();
    }
}
