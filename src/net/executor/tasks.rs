//! The executor's run queue, and which thread polls it.
//!
//! A *driver* is a thread that has committed to checking the run queue before it leaves, so no
//! wake-up is needed while there is one. If the last driver leaves while tasks are ready, it wakes
//! the executor's thread. Only the driver that holds the poll lock polls tasks.

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::poller::ExecutorPoller;

/// The number of polls that a sender performs. One transmits a small message; the remaining work is
/// left to the executor's thread.
const MAX_SENDER_POLLS: usize = 2;

/// What a task may do while it is polled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExecutorTaskKind {
    /// Drives QUIC and calls no other component, so a sender may poll it while holding any lock.
    Transport,
    /// May run any code that does not block.
    Service,
}

pub(super) struct ExecutorTasks {
    poller: Arc<ExecutorPoller>,
    ready: Mutex<ReadyTasks>,
    poll_lock: Mutex<()>,
    /// All tasks. Tasks and their wakers form reference cycles, which shutdown must break.
    all: Mutex<HashMap<u64, Arc<ExecutorTask>>>,
    spawned: AtomicU64,
}

#[derive(Default)]
struct ReadyTasks {
    queue: VecDeque<Arc<ExecutorTask>>,
    drivers: usize,
    /// Whether the executor's thread was woken and no driver has entered since.
    wake_pending: bool,
    stopped: bool,
}

struct ExecutorTask {
    id: u64,
    kind: ExecutorTaskKind,
    queued: AtomicBool,
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    tasks: Arc<ExecutorTasks>,
}

/// Registers its thread as a driver until it is dropped.
pub(super) struct ExecutorDriver<'a>(&'a ExecutorTasks);

/// Holds the poll lock for a sender. Dropping it transmits what the sender has written.
pub struct DirectSendGuard<'a> {
    _poll_guard: MutexGuard<'a, ()>,
    driver: ExecutorDriver<'a>,
}

impl ExecutorTasks {
    /// `poller` is used to wake the executor's thread.
    pub fn new(poller: Arc<ExecutorPoller>) -> Arc<Self> {
        let (ready, poll_lock, all, spawned) = Default::default();
        Arc::new(Self { poller, ready, poll_lock, all, spawned })
    }

    /// Spawns a task. After shutdown, the task is dropped instead.
    pub fn spawn(self: &Arc<Self>, kind: ExecutorTaskKind, future: BoxFuture<'static, ()>) {
        // Opt out of tokio's cooperative budget. Otherwise the task would exhaust the budget of the
        // tokio task that drives it, and be woken only when that task's worker is idle.
        let future = Box::pin(tokio::task::coop::unconstrained(future));
        let task = Arc::new(ExecutorTask {
            id: self.spawned.fetch_add(1, Ordering::Relaxed),
            kind,
            queued: AtomicBool::new(false),
            future: Mutex::new(Some(future)),
            tasks: self.clone(),
        });
        let mut all = self.all.lock();
        if !self.is_stopped() {
            all.insert(task.id, task.clone());
        }
        drop(all);
        task.wake();
    }

    /// Registers this thread as a driver.
    pub fn enter(&self) -> ExecutorDriver<'_> {
        let mut ready = self.ready.lock();
        ready.drivers += 1;
        ready.wake_pending = false;
        ExecutorDriver(self)
    }

    /// Takes the poll lock if the executor is idle. Otherwise the caller's message is batched with
    /// the other work.
    pub fn try_direct_send(&self) -> Option<DirectSendGuard<'_>> {
        let mut ready = self.ready.lock();
        if ready.drivers > 0 || !ready.queue.is_empty() {
            return None;
        }
        let guard = self.poll_lock.try_lock()?;
        ready.drivers += 1;
        Some(DirectSendGuard { _poll_guard: guard, driver: ExecutorDriver(self) })
    }

    /// Stops polling tasks, and makes the executor's thread exit.
    pub fn stop(&self) {
        let mut ready = self.ready.lock();
        ready.stopped = true;
        let _queue = std::mem::take(&mut ready.queue);
        drop(ready);
        self.poller.wake();
    }

    pub fn is_stopped(&self) -> bool {
        self.ready.lock().stopped
    }

    /// Drops all tasks. Called after [`Self::stop`].
    pub fn drop_all(&self) {
        let _guard = self.poll_lock.lock();
        let all = std::mem::take(&mut *self.all.lock());
        all.values().for_each(|task| drop(task.future.lock().take()));
    }

    /// Updates the run queue, and wakes the executor's thread if tasks are ready without a driver.
    fn update_ready(&self, change: impl FnOnce(&mut ReadyTasks)) {
        let mut ready = self.ready.lock();
        change(&mut ready);
        let must_wake = ready.drivers == 0 && !ready.queue.is_empty() && !ready.wake_pending;
        ready.wake_pending |= must_wake;
        drop(ready);
        if must_wake {
            self.poller.wake();
        }
    }

    /// Polls the first ready task that matches `filter`. Returns whether there was one.
    fn poll_next(&self, filter: impl Fn(&ExecutorTask) -> bool) -> bool {
        let mut ready = self.ready.lock();
        let first = ready.queue.iter().position(|task| filter(task));
        let Some(task) = first.and_then(|at| ready.queue.remove(at)) else { return false };
        drop(ready);
        // A swap rather than a store, so that this poll sees the writes of wakers that found the
        // task already queued.
        task.queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(task.clone());
        let mut future = task.future.lock();
        let Some(running) = future.as_mut() else { return true };
        let poll = || running.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        // The panic hook has already logged any panic.
        if catch_unwind(AssertUnwindSafe(poll)).unwrap_or(true) {
            *future = None;
            self.all.lock().remove(&task.id);
        }
        true
    }

    fn poll_for(&self, _guard: MutexGuard<'_, ()>, slice: Duration) -> bool {
        let start = Instant::now();
        while self.poll_next(|_| true) {
            if start.elapsed() >= slice {
                return true;
            }
        }
        false
    }
}

impl Wake for ExecutorTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.tasks
                .update_ready(|ready| ready.queue.extend((!ready.stopped).then(|| self.clone())));
        }
    }
}

impl ExecutorDriver<'_> {
    /// Waits for the poll lock, and polls tasks for up to about `slice`. Returns whether the slice
    /// was used up.
    pub fn run(&self, slice: Duration) -> bool {
        self.0.poll_for(self.0.poll_lock.lock(), slice)
    }

    /// Like [`Self::run`], but does nothing if another thread holds the poll lock.
    pub fn try_run(&self, slice: Duration) -> bool {
        self.0.poll_lock.try_lock().is_some_and(|guard| self.0.poll_for(guard, slice))
    }
}

impl Drop for ExecutorDriver<'_> {
    fn drop(&mut self) {
        self.0.update_ready(|ready| ready.drivers -= 1);
    }
}

impl Drop for DirectSendGuard<'_> {
    fn drop(&mut self) {
        let is_transport = |task: &ExecutorTask| task.kind == ExecutorTaskKind::Transport;
        (0..MAX_SENDER_POLLS).all(|_| self.driver.0.poll_next(is_transport));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// A run queue without a thread, and a function that spawns a task which reports its kind when
    /// polled.
    fn tasks() -> (Arc<ExecutorTasks>, impl Fn(ExecutorTaskKind), mpsc::Receiver<ExecutorTaskKind>)
    {
        let tasks = ExecutorTasks::new(Arc::new(ExecutorPoller::new().unwrap()));
        let (sender, polled) = mpsc::channel();
        let all = tasks.clone();
        let spawn = move |kind| {
            let sender = sender.clone();
            all.spawn(kind, Box::pin(async move { sender.send(kind).unwrap() }));
        };
        (tasks, spawn, polled)
    }

    #[test]
    fn a_sender_runs_only_the_transport_and_wakes_the_thread_for_the_rest() {
        let (tasks, spawn, polled) = tasks();
        let guard = tasks.try_direct_send().unwrap();
        assert!(tasks.try_direct_send().is_none());
        spawn(ExecutorTaskKind::Service);
        spawn(ExecutorTaskKind::Transport);
        assert!(!tasks.ready.lock().wake_pending);
        drop(guard);
        assert_eq!(polled.try_iter().collect::<Vec<_>>(), [ExecutorTaskKind::Transport]);
        assert!(tasks.ready.lock().wake_pending && tasks.try_direct_send().is_none());
        tasks.enter().run(LONG);
        assert_eq!(polled.try_iter().collect::<Vec<_>>(), [ExecutorTaskKind::Service]);
        assert!(!tasks.ready.lock().wake_pending && tasks.all.lock().is_empty());
    }

    #[test]
    fn a_task_that_panics_ends_alone() {
        let (tasks, spawn, polled) = tasks();
        tasks.spawn(ExecutorTaskKind::Service, Box::pin(async { panic!("as a bug would") }));
        spawn(ExecutorTaskKind::Service);
        tasks.enter().run(LONG);
        assert_eq!(polled.try_iter().count(), 1);
    }

    #[test]
    fn shutdown_drops_pending_and_later_tasks() {
        let (tasks, ..) = tasks();
        let held = Arc::new(());
        let wait = || {
            let held = held.clone();
            let waits = async move {
                let _held = held;
                std::future::pending::<()>().await;
            };
            tasks.spawn(ExecutorTaskKind::Service, Box::pin(waits));
        };
        wait();
        tasks.enter().run(LONG);
        tasks.stop();
        tasks.drop_all();
        wait();
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
