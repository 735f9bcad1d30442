//! State locks belong to calls, not threads. This module queues the threads of a call for each
//! lock, so that it excludes threads just as it excludes calls. The first thread acquires the lock
//! for the call, readers share it, and the last one releases it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use faasm_state::access::{LockMode, StateHost, StateLockScope};
use faasm_types::errno::Errno;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The delay before a thread retries a lock that was denied to its call as a deadlock.
const DEADLOCK_RETRY_DELAY: Duration = Duration::from_millis(2);

/// The locks that a call holds or is acquiring.
#[derive(Default)]
pub struct ThreadStateLocks {
    locks: Mutex<HashMap<(Box<str>, StateLockScope), ThreadStateLock>>,
    changed: Notify,
}

struct ThreadStateLock {
    mode: LockMode,
    /// Empty while a thread is acquiring or releasing the lock for the call.
    holders: Vec<u32>,
}

/// What a thread must do after joining or leaving a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StateLockStep {
    /// Nothing, because other threads of the call also hold the lock.
    Done,
    /// Acquire or release the lock for the call, then call [`ThreadStateLocks::settle`].
    ForCall,
}

/// Identifies a lock by its key and scope.
pub type StateLockName<'a> = (&'a str, StateLockScope);

fn owned((key, scope): StateLockName<'_>) -> (Box<str>, StateLockScope) {
    (key.into(), scope)
}

impl ThreadStateLocks {
    /// Acquires a lock for a thread.
    pub async fn lock(
        &self,
        host: &dyn StateHost,
        name: StateLockName<'_>,
        (mode, thread): (LockMode, u32),
        timeout: Option<Duration>,
    ) -> Result<(), Errno> {
        let start = Instant::now();
        let remaining = || timeout.map(|timeout| timeout.saturating_sub(start.elapsed()));
        let entered = self.enter(name, mode, thread);
        let step = match timeout {
            Some(timeout) => {
                tokio::time::timeout(timeout, entered).await.or(Err(Errno::TimedOut))??
            }
            None => entered.await?,
        };
        if step == StateLockStep::Done {
            return Ok(());
        }
        let acquired = loop {
            match host.lock(name.0, name.1, mode, remaining()).await {
                // The cycle passes through a lock that another thread of this call holds and can
                // still release.
                Err(Errno::DeadLk) if self.is_held_only_by_others(thread) => {}
                acquired => break acquired,
            }
            if remaining().is_some_and(|remaining| remaining.is_zero()) {
                break Err(Errno::TimedOut);
            }
            tokio::time::sleep(DEADLOCK_RETRY_DELAY).await;
        };
        self.settle(name, acquired.is_ok().then_some(thread));
        acquired
    }

    pub async fn unlock(
        &self,
        host: &dyn StateHost,
        name: StateLockName<'_>,
        (mode, thread): (LockMode, u32),
    ) -> Result<(), Errno> {
        if self.leave(name, mode, thread)? == StateLockStep::Done {
            return Ok(());
        }
        let released = match name {
            (key, StateLockScope::Node) => host.unlock_local(key, mode),
            (key, StateLockScope::Cluster) => host.unlock_global(key, mode).await,
        };
        self.settle(name, None);
        released
    }

    /// Waits until no other thread conflicts. Fails with `FAASM_EDEADLK` if this thread already
    /// holds the lock.
    async fn enter(
        &self,
        name: StateLockName<'_>,
        mode: LockMode,
        thread: u32,
    ) -> Result<StateLockStep, Errno> {
        loop {
            let changed = self.changed.notified();
            {
                let mut locks = self.locks.lock();
                let Some(lock) = locks.get_mut(&owned(name)) else {
                    locks.insert(owned(name), ThreadStateLock { mode, holders: Vec::new() });
                    return Ok(StateLockStep::ForCall);
                };
                if lock.holders.contains(&thread) {
                    return Err(Errno::DeadLk);
                }
                if (lock.mode, mode) == (LockMode::Read, LockMode::Read) && !lock.holders.is_empty()
                {
                    lock.holders.push(thread);
                    return Ok(StateLockStep::Done);
                }
            }
            changed.await;
        }
    }

    /// Removes a holder. A thread that does not hold the lock releases it on behalf of one that
    /// does. Fails with `FAASM_EPERM` if no thread holds it in this mode.
    fn leave(
        &self,
        name: StateLockName<'_>,
        mode: LockMode,
        thread: u32,
    ) -> Result<StateLockStep, Errno> {
        let mut locks = self.locks.lock();
        let held = |lock: &&mut ThreadStateLock| lock.mode == mode && !lock.holders.is_empty();
        let holders = &mut locks.get_mut(&owned(name)).filter(held).ok_or(Errno::Perm)?.holders;
        holders.swap_remove(holders.iter().position(|holder| *holder == thread).unwrap_or(0));
        Ok(if holders.is_empty() { StateLockStep::ForCall } else { StateLockStep::Done })
    }

    /// Records that the call now holds the lock for `holder`, or does not hold it, and wakes the
    /// waiting threads.
    fn settle(&self, name: StateLockName<'_>, holder: Option<u32>) {
        let mut locks = self.locks.lock();
        match (locks.get_mut(&owned(name)), holder) {
            (Some(lock), Some(holder)) => lock.holders.push(holder),
            _ => drop(locks.remove(&owned(name))),
        }
        drop(locks);
        self.changed.notify_waiters();
    }

    /// Whether the call holds locks, but `thread` holds none of them.
    fn is_held_only_by_others(&self, thread: u32) -> bool {
        let locks = self.locks.lock();
        let mut holders = locks.values().flat_map(|lock| &lock.holders).peekable();
        holders.peek().is_some() && holders.all(|holder| *holder != thread)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::StateLockStep::{Done, ForCall};
    use super::*;

    #[test]
    fn readers_share_the_calls_lock_and_a_writer_waits_for_the_last_of_them() {
        let (locks, name) = (ThreadStateLocks::default(), ("key", StateLockScope::Node));
        let enter = |mode, thread| locks.enter(name, mode, thread).now_or_never();
        assert_eq!(enter(LockMode::Read, 1), Some(Ok(ForCall)));
        assert_eq!(enter(LockMode::Read, 2), None, "the call does not have it yet");
        locks.settle(name, Some(1));
        assert_eq!(enter(LockMode::Read, 2), Some(Ok(Done)));
        assert_eq!(enter(LockMode::Read, 2), Some(Err(Errno::DeadLk)));
        assert_eq!(locks.leave(name, LockMode::Write, 1), Err(Errno::Perm));
        assert_eq!(locks.leave(name, LockMode::Read, 1), Ok(Done));
        assert!(locks.is_held_only_by_others(1) && !locks.is_held_only_by_others(2));
        assert_eq!(enter(LockMode::Write, 3), None);
        assert_eq!(locks.leave(name, LockMode::Read, 2), Ok(ForCall));
        locks.settle(name, None);
        assert_eq!(enter(LockMode::Write, 3), Some(Ok(ForCall)));
    }
}
