//! A future that is polled by the guest that waits for it, and otherwise in the background.
//!
//! A guest usually waits for its request at once, and then polls the future on its own thread,
//! which saves the wake-up of another. While no guest waits, each wake-up spawns a task that polls
//! the future once, so that the request proceeds while the guest does something else. That task
//! runs on a guest worker, because TLS and decompression must not delay the control runtime.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::Handle;

/// How often a future that wakes itself is polled again before the worker's other tasks run.
const MAX_CONSECUTIVE_POLLS: usize = 8;

#[derive(Clone)]
pub struct TaskRuntimes {
    /// Runs background polls.
    pub workers: Handle,
    /// Provides timers, socket readiness and blocking threads.
    pub control: Handle,
}

pub struct SharedTask {
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    schedule: Mutex<TaskSchedule>,
    runtimes: TaskRuntimes,
}

#[derive(Default)]
struct TaskSchedule {
    /// The future was woken after its last poll began.
    is_woken: bool,
    is_running: bool,
    /// A background poll is queued.
    is_spawned: bool,
    is_done: bool,
    waiters: Vec<Arc<AtomicWaker>>,
}

impl SharedTask {
    /// The future is first polled by [`Self::poll_now`].
    pub fn new(future: BoxFuture<'static, ()>, runtimes: TaskRuntimes) -> Arc<Self> {
        Arc::new(Self { future: Mutex::new(Some(future)), schedule: Mutex::default(), runtimes })
    }

    /// Polls the future, because something that it waits for has changed.
    pub fn poll_now(self: &Arc<Self>) {
        self.schedule.lock().is_woken = true;
        self.run(None);
    }

    /// Drops the future and wakes the waiters. An unfinished task must be aborted, because its
    /// wakers refer to it.
    pub fn abort(&self) {
        self.schedule.lock().is_done = true;
        let future = self.future.lock().take();
        drop(future);
        self.wake_waiters(None);
    }

    /// Polls the future if it was woken, and then wakes all waiters but `current`.
    fn run(self: &Arc<Self>, current: Option<&Arc<AtomicWaker>>) {
        {
            let mut schedule = self.schedule.lock();
            if schedule.is_running || schedule.is_done || !schedule.is_woken {
                return;
            }
            (schedule.is_running, schedule.is_woken) = (true, false);
        }
        let is_done = self.poll_future();
        {
            let mut schedule = self.schedule.lock();
            schedule.is_running = false;
            schedule.is_done |= is_done;
        }
        self.wake_waiters(current);
        self.dispatch();
    }

    /// Returns whether the future has completed.
    fn poll_future(self: &Arc<Self>) -> bool {
        let _control = self.runtimes.control.enter();
        let waker = Waker::from(self.clone());
        let mut slot = self.future.lock();
        for polls in 1.. {
            let Some(future) = slot.as_mut() else { break };
            if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                *slot = None;
            } else if polls == MAX_CONSECUTIVE_POLLS
                || !std::mem::take(&mut self.schedule.lock().is_woken)
            {
                break;
            }
        }
        slot.is_none()
    }

    /// Ensures that a woken future will be polled.
    fn dispatch(self: &Arc<Self>) {
        let mut schedule = self.schedule.lock();
        if schedule.is_running || schedule.is_done || !schedule.is_woken {
            return;
        }
        if let Some(waiter) = schedule.waiters.first().cloned() {
            drop(schedule);
            waiter.wake();
        } else if !std::mem::replace(&mut schedule.is_spawned, true) {
            drop(schedule);
            let task = self.clone();
            self.runtimes.workers.spawn(async move {
                task.schedule.lock().is_spawned = false;
                task.run(None);
            });
        }
    }

    fn wake_waiters(&self, except: Option<&Arc<AtomicWaker>>) {
        let is_other = |waiter: &&Arc<_>| except.is_none_or(|except| !Arc::ptr_eq(waiter, except));
        let others: Vec<_> =
            self.schedule.lock().waiters.iter().filter(is_other).cloned().collect();
        for waiter in others {
            waiter.wake();
        }
    }
}

impl Wake for SharedTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.schedule.lock().is_woken = true;
        self.dispatch();
    }
}

/// Takes over the polling of a task until it is dropped.
pub struct TaskWaiter<'a> {
    task: &'a Arc<SharedTask>,
    waker: Arc<AtomicWaker>,
}

impl<'a> TaskWaiter<'a> {
    pub fn new(task: &'a Arc<SharedTask>) -> Self {
        let waker = Arc::new(AtomicWaker::new());
        task.schedule.lock().waiters.push(waker.clone());
        Self { task, waker }
    }

    /// Polls the future if it was woken. `context` is woken when the future needs another poll, or
    /// when somebody else has polled it.
    pub fn poll(&self, context: &Context<'_>) {
        self.waker.register(context.waker());
        self.task.run(Some(&self.waker));
    }
}

impl Drop for TaskWaiter<'_> {
    fn drop(&mut self) {
        self.task.schedule.lock().waiters.retain(|waiter| !Arc::ptr_eq(waiter, &self.waker));
        // This waiter may have been woken for a poll that it will no longer make.
        self.task.dispatch();
    }
}
