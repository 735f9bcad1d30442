//! Reader-writer locks for the instances on one node. They are granted in FIFO order, so neither
//! readers nor writers starve, and they are not re-entrant.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::errno::Errno;
use crate::wire::locks::LockMode;

/// The maximum number of waiters for one lock.
const MAX_WAITERS: usize = 100_000;

/// Identifies one call's view of the state as a holder of local locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LockHolder(u64);

impl LockHolder {
    /// Returns a new unique id.
    pub fn next() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// The local lock of one key.
#[derive(Debug, Default)]
pub struct LocalLock {
    state: Mutex<LocalLockState>,
}

#[derive(Debug, Default)]
struct LocalLockState {
    writer: Option<LockHolder>,
    readers: Vec<LockHolder>,
    /// The waiters by ticket, which is their order of arrival.
    line: BTreeMap<u64, LocalWaiter>,
}

#[derive(Debug)]
struct LocalWaiter {
    who: LockHolder,
    mode: LockMode,
    told: oneshot::Sender<Result<(), Errno>>,
}

impl LocalLockState {
    fn holds(&self, who: LockHolder) -> bool {
        self.writer == Some(who) || self.readers.contains(&who)
    }

    fn is_free(&self, mode: LockMode) -> bool {
        self.writer.is_none() && (mode == LockMode::Read || self.readers.is_empty())
    }

    fn give(&mut self, who: LockHolder, mode: LockMode) {
        debug_assert!(self.is_free(mode), "granted a lock that conflicts with its holders");
        match mode {
            LockMode::Read => self.readers.push(who),
            LockMode::Write => self.writer = Some(who),
        }
    }

    fn take_back(&mut self, who: LockHolder, mode: LockMode) -> bool {
        match mode {
            LockMode::Write if self.writer == Some(who) => {
                self.writer = None;
                true
            }
            LockMode::Write => false,
            LockMode::Read => match self.readers.iter().position(|reader| *reader == who) {
                Some(at) => {
                    self.readers.swap_remove(at);
                    true
                }
                None => false,
            },
        }
    }

    /// Grants the lock to the waiters at the front of the queue that can have it now.
    fn grant(&mut self) {
        while let Some((_, first)) = self.line.first_key_value()
            && self.is_free(first.mode)
        {
            let Some((_, next)) = self.line.pop_first() else { return };
            // Sending fails if the waiter was cancelled.
            if next.told.send(Ok(())).is_ok() {
                self.give(next.who, next.mode);
            }
        }
    }
}

pub enum LockAttempt {
    Given,
    /// The call waits in the queue, and receives the result on this channel.
    InLine(oneshot::Receiver<Result<(), Errno>>),
}

impl LocalLock {
    /// Acquires the lock, or returns `None` if that requires waiting. Fails with `FAASM_EDEADLK` if
    /// the call already holds it.
    pub fn try_take(&self, who: LockHolder, mode: LockMode) -> Option<Result<(), Errno>> {
        let mut state = self.state.lock();
        if state.holds(who) {
            return Some(Err(Errno::DeadLk));
        }
        if !state.is_free(mode) || !state.line.is_empty() {
            return None;
        }
        state.give(who, mode);
        Some(Ok(()))
    }

    /// Like [`Self::try_acquire`], but queues the call if it must wait. `ticket` must be greater
    /// than all earlier tickets.
    pub fn ask(&self, who: LockHolder, mode: LockMode, number: u64) -> Result<LockAttempt, Errno> {
        let mut state = self.state.lock();
        if state.holds(who) {
            return Err(Errno::DeadLk);
        }
        if state.line.is_empty() && state.is_free(mode) {
            state.give(who, mode);
            return Ok(LockAttempt::Given);
        }
        if state.line.len() >= MAX_WAITERS {
            return Err(Errno::Full);
        }
        let (told, hears) = oneshot::channel();
        state.line.insert(number, LocalWaiter { who, mode, told });
        Ok(LockAttempt::InLine(hears))
    }

    /// Fails with `FAASM_EPERM` if the call does not hold the lock in this mode.
    pub fn release(&self, who: LockHolder, mode: LockMode) -> Result<(), Errno> {
        let mut state = self.state.lock();
        if !state.take_back(who, mode) {
            return Err(Errno::Perm);
        }
        state.grant();
        Ok(())
    }

    /// Whether the lock has no holders and no waiters.
    pub fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.writer.is_none() && state.readers.is_empty() && state.line.is_empty()
    }

    /// The calls that block a waiter: its predecessor in the queue, or else the holders.
    pub fn blockers(&self, number: u64) -> Vec<LockHolder> {
        let state = self.state.lock();
        if !state.line.contains_key(&number) {
            return Vec::new();
        }
        match state.line.range(..number).next_back() {
            Some((_, before)) => vec![before.who],
            None => state.writer.iter().chain(&state.readers).copied().collect(),
        }
    }

    /// Removes a waiter. If the lock was granted before the waiter noticed, it is released.
    pub fn leave(&self, who: LockHolder, mode: LockMode, number: u64, granted: bool) {
        let mut state = self.state.lock();
        state.line.remove(&number);
        if granted {
            state.take_back(who, mode);
        }
        state.grant();
    }

    /// Fails a waiter with `FAASM_EDEADLK`.
    pub fn fail(&self, number: u64) {
        let mut state = self.state.lock();
        if let Some(waiter) = state.line.remove(&number) {
            // Sending fails if the waiter was cancelled.
            let _ = waiter.told.send(Err(Errno::DeadLk));
            state.grant();
        }
    }
}
