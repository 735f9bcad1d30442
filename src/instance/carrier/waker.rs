//! The waker of a guest. While the guest's task is on a worker it only leaves a note.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Wake, Waker};

use futures_util::task::AtomicWaker;

use super::turn::GuestQueue;

/// The task is not on a worker, and must be woken.
const AWAY: u8 = 1;
/// The guest was woken since its last poll began. With [`AWAY`] it waits for a worker.
const WOKEN: u8 = 2;

/// Whether a guest was woken.
pub struct GuestWaker {
    state: AtomicU8,
    task: AtomicWaker,
    queue: Arc<GuestQueue>,
}

impl GuestWaker {
    /// Of a task that is on a worker.
    pub fn new(queue: Arc<GuestQueue>) -> Arc<Self> {
        Arc::new(Self { state: AtomicU8::new(0), task: AtomicWaker::new(), queue })
    }

    /// The guest is polled now, or never again.
    pub fn arrive(&self) {
        if self.state.swap(0, Ordering::AcqRel) == AWAY | WOKEN {
            self.queue.count_out();
        }
    }

    /// Whether it was woken since.
    pub fn is_woken(&self) -> bool {
        self.state.load(Ordering::Acquire) & WOKEN != 0
    }

    /// The task leaves its worker.
    pub fn leave(&self, task: &Waker) {
        self.task.register(task);
        if self.state.fetch_or(AWAY, Ordering::AcqRel) == WOKEN {
            self.wake_task();
        }
    }

    fn wake_task(&self) {
        self.queue.count_in();
        self.task.wake();
    }
}

impl Wake for GuestWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) == AWAY {
            self.wake_task();
        }
    }
}
