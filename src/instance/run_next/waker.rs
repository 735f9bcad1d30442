//! The waker of a guest. While the guest's task is running on a worker, waking only sets a flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Wake, Waker};

use futures_util::task::AtomicWaker;

use super::queue::GuestQueue;

/// The task is not on a worker, and must be woken.
const SUSPENDED: u8 = 1;
/// The guest was woken since its last poll started. Together with [`SUSPENDED`], it is waiting for
/// a worker.
const WOKEN: u8 = 2;

pub struct GuestWaker {
    state: AtomicU8,
    task: AtomicWaker,
    queue: Arc<GuestQueue>,
}

impl GuestWaker {
    /// Creates the waker for a task that is running on a worker.
    pub fn new(queue: Arc<GuestQueue>) -> Arc<Self> {
        Arc::new(Self { state: AtomicU8::new(0), task: AtomicWaker::new(), queue })
    }

    /// Clears the state before the guest is polled, or when it is dropped.
    pub fn reset(&self) {
        if self.state.swap(0, Ordering::AcqRel) == SUSPENDED | WOKEN {
            self.queue.decrement_waiting();
        }
    }

    /// Whether the guest was woken since the last `reset`.
    pub fn is_woken(&self) -> bool {
        self.state.load(Ordering::Acquire) & WOKEN != 0
    }

    /// Called when the task returns `Pending`. From now on, waking the guest wakes `task`.
    pub fn suspend(&self, task: &Waker) {
        self.task.register(task);
        if self.state.fetch_or(SUSPENDED, Ordering::AcqRel) == WOKEN {
            self.wake_task();
        }
    }

    fn wake_task(&self) {
        self.queue.increment_waiting();
        self.task.wake();
    }
}

impl Wake for GuestWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) == SUSPENDED {
            self.wake_task();
        }
    }
}
