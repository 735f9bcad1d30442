//! Reader-writer locks for the instances on one node. They are granted in FIFO order, so neither
//! readers nor writers starve, and they are not re-entrant.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use faasm_types::errno::Errno;
use faasm_wire::consensus::locks::LockMode;
use parking_lot::Mutex;
use tokio::sync::oneshot;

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
    queue: BTreeMap<u64, LocalWaiter>,
}

#[derive(Debug)]
struct LocalWaiter {
    holder: LockHolder,
    mode: LockMode,
    reply: oneshot::Sender<Result<(), Errno>>,
}

impl LocalLockState {
    fn is_held_by(&self, holder: LockHolder) -> bool {
        self.writer == Some(holder) || self.readers.contains(&holder)
    }

    fn is_free(&self, mode: LockMode) -> bool {
        self.writer.is_none() && (mode == LockMode::Read || self.readers.is_empty())
    }

    fn add_holder(&mut self, holder: LockHolder, mode: LockMode) {
        debug_assert!(self.is_free(mode), "granted a lock that conflicts with its holders");
        match mode {
            LockMode::Read => self.readers.push(holder),
            LockMode::Write => self.writer = Some(holder),
        }
    }

    fn remove_holder(&mut self, holder: LockHolder, mode: LockMode) -> bool {
        match mode {
            LockMode::Write => self.writer.take_if(|writer| *writer == holder).is_some(),
            LockMode::Read => {
                let at = self.readers.iter().position(|reader| *reader == holder);
                at.map(|at| self.readers.swap_remove(at)).is_some()
            }
        }
    }

    /// Grants the lock to the waiters at the front of the queue that can have it now.
    fn grant_waiters(&mut self) {
        while let Some((_, first)) = self.queue.first_key_value()
            && self.is_free(first.mode)
        {
            let Some((_, next)) = self.queue.pop_first() else { return };
            // Sending fails if the waiter was cancelled.
            if next.reply.send(Ok(())).is_ok() {
                self.add_holder(next.holder, next.mode);
            }
        }
    }
}

pub enum LocalLockAttempt {
    Granted,
    /// The call waits in the queue, and receives the result on this channel.
    Queued(oneshot::Receiver<Result<(), Errno>>),
}

impl LocalLock {
    /// Acquires the lock, or returns `None` if that requires waiting. Fails with `FAASM_EDEADLK` if
    /// the call already holds it.
    pub fn try_acquire(&self, holder: LockHolder, mode: LockMode) -> Option<Result<(), Errno>> {
        let mut state = self.state.lock();
        if state.is_held_by(holder) {
            return Some(Err(Errno::DeadLk));
        }
        if !state.is_free(mode) || !state.queue.is_empty() {
            return None;
        }
        state.add_holder(holder, mode);
        Some(Ok(()))
    }

    /// Like [`Self::try_acquire`], but queues the call if it must wait. `ticket` must be greater
    /// than all earlier tickets.
    pub fn acquire_or_enqueue(
        &self,
        holder: LockHolder,
        mode: LockMode,
        ticket: u64,
    ) -> Result<LocalLockAttempt, Errno> {
        let mut state = self.state.lock();
        if state.is_held_by(holder) {
            return Err(Errno::DeadLk);
        }
        if state.queue.is_empty() && state.is_free(mode) {
            state.add_holder(holder, mode);
            return Ok(LocalLockAttempt::Granted);
        }
        if state.queue.len() >= MAX_WAITERS {
            return Err(Errno::Full);
        }
        let (reply, receiver) = oneshot::channel();
        state.queue.insert(ticket, LocalWaiter { holder, mode, reply });
        Ok(LocalLockAttempt::Queued(receiver))
    }

    /// Fails with `FAASM_EPERM` if the call does not hold the lock in this mode.
    pub fn release(&self, holder: LockHolder, mode: LockMode) -> Result<(), Errno> {
        let mut state = self.state.lock();
        if !state.remove_holder(holder, mode) {
            return Err(Errno::Perm);
        }
        state.grant_waiters();
        Ok(())
    }

    /// Whether the lock has no holders and no waiters.
    pub fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.writer.is_none() && state.readers.is_empty() && state.queue.is_empty()
    }

    /// The calls that block a waiter: its predecessor in the queue, or else the holders.
    pub fn blockers(&self, ticket: u64) -> Vec<LockHolder> {
        let state = self.state.lock();
        if !state.queue.contains_key(&ticket) {
            return Vec::new();
        }
        match state.queue.range(..ticket).next_back() {
            Some((_, previous)) => vec![previous.holder],
            None => state.writer.iter().chain(&state.readers).copied().collect(),
        }
    }

    /// Removes a waiter. If the lock was granted before the waiter noticed, it is released.
    pub fn cancel_wait(&self, holder: LockHolder, mode: LockMode, ticket: u64, granted: bool) {
        let mut state = self.state.lock();
        state.queue.remove(&ticket);
        if granted {
            state.remove_holder(holder, mode);
        }
        state.grant_waiters();
    }

    /// Fails a waiter with `FAASM_EDEADLK`.
    pub fn fail_waiter(&self, ticket: u64) {
        let mut state = self.state.lock();
        if let Some(waiter) = state.queue.remove(&ticket) {
            // Sending fails if the waiter was cancelled.
            let _ = waiter.reply.send(Err(Errno::DeadLk));
            state.grant_waiters();
        }
    }
}
