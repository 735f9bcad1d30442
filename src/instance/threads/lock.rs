//! The lock of a call's resources. A thread has them while it is in a host call, and not while it waits there or is
//! called back: they move into its store and back.

use std::collections::VecDeque;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

/// Something that one thread at a time has. A thread that runs may take it before one that was woken for it: were it
/// handed over in order, every host call of two busy threads would cost a switch.
pub struct ResourceLock<T> {
    state: Mutex<ResourceState<T>>,
}

struct ResourceState<T> {
    free: Option<T>,
    /// By thread; each is here once at most. A thread stops waiting only when its call ends.
    waiters: VecDeque<(u32, Waker)>,
}

impl<T> ResourceLock<T> {
    /// One that nobody has yet, or whose first holder is still to give it.
    pub fn new(free: Option<T>) -> Self {
        Self { state: Mutex::new(ResourceState { free, waiters: VecDeque::new() }) }
    }

    /// Takes it; or has this thread woken when it may be free.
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

    /// Takes it if it is free.
    pub fn try_take(&self) -> Option<T> {
        self.state.lock().free.take()
    }

    /// Gives it back.
    pub fn give(&self, held: T) {
        let mut state = self.state.lock();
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
    fn a_thread_that_asks_twice_takes_no_other_threads_wake() {
        let lock = ResourceLock::new(None);
        for thread in [1, 1, 2] {
            assert!(lock.poll_take(thread, Waker::noop()).is_pending());
        }
        let waiters = || lock.state.lock().waiters.iter().map(|it| it.0).collect::<Vec<_>>();
        assert_eq!(waiters(), [1, 2]);
        lock.give(7);
        assert_eq!(waiters(), [2]);
        assert_eq!(lock.poll_take(2, Waker::noop()), Poll::Ready(7));
        assert_eq!((waiters(), lock.try_take()), (vec![], None));
    }
}
