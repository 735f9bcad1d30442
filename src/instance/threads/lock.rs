//! The lock on a call's resources. A thread holds them during a host call, except while it is
//! blocked or in a callback. The resources move into the thread's store and back.

use std::collections::VecDeque;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

/// An unfair lock that moves its value to the holder. A running thread may take it ahead of a woken
/// waiter: with FIFO handoff, every host call of two busy threads would cost a context switch.
pub struct ResourceLock<T> {
    state: Mutex<ResourceState<T>>,
}

struct ResourceState<T> {
    free: Option<T>,
    /// At most one entry per thread. A thread abandons its wait only when the call terminates.
    waiters: VecDeque<(u32, Waker)>,
}

impl<T> ResourceLock<T> {
    /// With `None`, the lock starts out held, and its first holder supplies the value by releasing
    /// it.
    pub fn new(free: Option<T>) -> Self {
        Self { state: Mutex::new(ResourceState { free, waiters: VecDeque::new() }) }
    }

    /// Takes the value, or arranges for `thread` to be woken when it may be free.
    pub fn poll_take(&self, thread: u32, waker: &Waker) -> Poll<T> {
        let mut state = self.state.lock();
        state.waiters.retain(|(waiter, _)| *waiter != thread);
        match state.free.take() {
            Some(taken) => Poll::Ready(taken),
            None => {
                state.waiters.push_back((thread, waker.clone()));
                Poll::Pending
            }
        }
    }

    pub fn try_take(&self) -> Option<T> {
        self.state.lock().free.take()
    }

    /// Returns the value and wakes the first waiter.
    pub fn release(&self, held: T) {
        let mut state = self.state.lock();
        debug_assert!(state.free.is_none(), "released a lock that was not held");
        state.free = Some(held);
        let next = state.waiters.pop_front();
        drop(state);
        if let Some((_, waker)) = next {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polling_twice_does_not_steal_another_threads_wakeup() {
        let lock = ResourceLock::new(None);
        for thread in [1, 1, 2] {
            assert!(lock.poll_take(thread, Waker::noop()).is_pending());
        }
        let waiters = || lock.state.lock().waiters.iter().map(|it| it.0).collect::<Vec<_>>();
        assert_eq!(waiters(), [1, 2]);
        lock.release(7);
        assert_eq!(waiters(), [2]);
        assert_eq!(lock.poll_take(2, Waker::noop()), Poll::Ready(7));
        assert_eq!((waiters(), lock.try_take()), (vec![], None));
    }
}
