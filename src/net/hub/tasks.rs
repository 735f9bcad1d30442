//! The tasks of the hub, and who runs them.
//!
//! A thread that *attends* will look at the ready tasks before it leaves, so nobody is woken for
//! them. When the last one leaves and tasks are ready, the hub's thread is woken. Of those that
//! attend, one at a time has the *turn* and polls.

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::poller::HubPoller;

/// Polls that a sender does. One sends a short message; what is left is for the hub's thread.
const SENDER_POLLS: usize = 2;

/// What a task may do while it is polled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HubTaskKind {
    /// Drives QUIC, and calls no other component: a sender may poll it, whatever it has locked.
    Transport,
    /// Anything that does not block.
    Service,
}

/// All tasks of a hub.
pub(super) struct HubTasks {
    poller: Arc<HubPoller>,
    ready: Mutex<ReadyTasks>,
    turn: Mutex<()>,
    /// Tasks and their wakers hold each other, so the end of the hub must find them.
    all: Mutex<HashMap<u64, Arc<HubTask>>>,
    spawned: AtomicU64,
}

#[derive(Default)]
struct ReadyTasks {
    queue: VecDeque<Arc<HubTask>>,
    attendants: usize,
    /// The hub's thread was woken, and nobody has attended since.
    rung: bool,
    stopped: bool,
}

struct HubTask {
    id: u64,
    kind: HubTaskKind,
    queued: AtomicBool,
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    tasks: Arc<HubTasks>,
}

/// A thread that attends, until this is dropped.
pub(super) struct HubAttendant<'a>(&'a HubTasks);

/// A sender that has the turn. When this is dropped, what it has written is sent.
pub struct SendTurn<'a> {
    _turn: MutexGuard<'a, ()>,
    attendant: HubAttendant<'a>,
}

impl HubTasks {
    /// None yet; `poller` wakes the hub's thread.
    pub fn new(poller: Arc<HubPoller>) -> Arc<Self> {
        Arc::new(Self {
            poller,
            ready: Mutex::default(),
            turn: Mutex::default(),
            all: Mutex::default(),
            spawned: AtomicU64::new(0),
        })
    }

    /// Adds a task; after the end it is dropped.
    pub fn spawn(self: &Arc<Self>, kind: HubTaskKind, future: BoxFuture<'static, ()>) {
        // Otherwise it would use up the budget of whichever task of tokio runs it, and be woken
        // only when that one's worker is idle.
        let future = Box::pin(tokio::task::coop::unconstrained(future));
        let task = Arc::new(HubTask {
            id: self.spawned.fetch_add(1, Ordering::Relaxed),
            kind,
            queued: AtomicBool::new(false),
            future: Mutex::new(Some(future)),
            tasks: self.clone(),
        });
        let mut all = self.all.lock();
        if !self.are_stopped() {
            all.insert(task.id, task.clone());
        }
        drop(all);
        task.wake();
    }

    /// This thread attends.
    pub fn attend(&self) -> HubAttendant<'_> {
        let mut ready = self.ready.lock();
        ready.attendants += 1;
        ready.rung = false;
        HubAttendant(self)
    }

    /// The turn, if no task is ready and nobody attends. Otherwise a message leaves with others.
    pub fn send_turn(&self) -> Option<SendTurn<'_>> {
        let mut ready = self.ready.lock();
        if ready.attendants > 0 || !ready.queue.is_empty() {
            return None;
        }
        let turn = self.turn.try_lock()?;
        ready.attendants += 1;
        Some(SendTurn { _turn: turn, attendant: HubAttendant(self) })
    }

    /// No task is polled any more, and the hub's thread ends.
    pub fn stop(&self) {
        let mut ready = self.ready.lock();
        ready.stopped = true;
        let _queue = std::mem::take(&mut ready.queue);
        drop(ready);
        self.poller.ring();
    }

    /// Whether they were stopped.
    pub fn are_stopped(&self) -> bool {
        self.ready.lock().stopped
    }

    /// Drops the tasks that were stopped.
    pub fn drop_all(&self) {
        let _turn = self.turn.lock();
        let all = std::mem::take(&mut *self.all.lock());
        all.values().for_each(|task| drop(task.future.lock().take()));
    }

    fn change(&self, change: impl FnOnce(&mut ReadyTasks)) {
        let mut ready = self.ready.lock();
        change(&mut ready);
        let rings = ready.attendants == 0 && !ready.queue.is_empty() && !ready.rung;
        ready.rung |= rings;
        drop(ready);
        if rings {
            self.poller.ring();
        }
    }

    /// Polls the first ready task that is wanted; returns whether there was one.
    fn poll_next(&self, wanted: impl Fn(&HubTask) -> bool) -> bool {
        let mut ready = self.ready.lock();
        let first = ready.queue.iter().position(|task| wanted(task));
        let Some(task) = first.and_then(|at| ready.queue.remove(at)) else { return false };
        drop(ready);
        // A swap, so that this poll sees what those did who found the task queued.
        task.queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(task.clone());
        let mut future = task.future.lock();
        let Some(running) = future.as_mut() else { return true };
        let poll = || running.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        // The hook has logged a panic.
        if catch_unwind(AssertUnwindSafe(poll)).unwrap_or(true) {
            *future = None;
            self.all.lock().remove(&task.id);
        }
        true
    }

    fn poll_for(&self, _turn: MutexGuard<'_, ()>, slice: Duration) -> bool {
        let begun = Instant::now();
        while self.poll_next(|_| true) {
            if begun.elapsed() >= slice {
                return true;
            }
        }
        false
    }
}

impl Wake for HubTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.tasks.change(|ready| ready.queue.extend((!ready.stopped).then(|| self.clone())));
        }
    }
}

impl HubAttendant<'_> {
    /// Waits for the turn, and polls for about so long at most. Returns whether the time was used up.
    pub fn run(&self, slice: Duration) -> bool {
        self.0.poll_for(self.0.turn.lock(), slice)
    }

    /// The same, unless another thread has the turn.
    pub fn try_run(&self, slice: Duration) {
        if let Some(turn) = self.0.turn.try_lock() {
            self.0.poll_for(turn, slice);
        }
    }
}

impl Drop for HubAttendant<'_> {
    fn drop(&mut self) {
        self.0.change(|ready| ready.attendants -= 1);
    }
}

impl Drop for SendTurn<'_> {
    fn drop(&mut self) {
        let sends = |task: &HubTask| task.kind == HubTaskKind::Transport;
        (0..SENDER_POLLS).all(|_| self.attendant.0.poll_next(sends));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// Tasks without a thread, and how to add one that tells its kind when it is polled.
    fn tasks() -> (Arc<HubTasks>, impl Fn(HubTaskKind), mpsc::Receiver<HubTaskKind>) {
        let tasks = HubTasks::new(Arc::new(HubPoller::new().unwrap()));
        let (tell, polled) = mpsc::channel();
        let all = tasks.clone();
        let spawn = move |kind| {
            let tell = tell.clone();
            all.spawn(kind, Box::pin(async move { tell.send(kind).unwrap() }));
        };
        (tasks, spawn, polled)
    }

    #[test]
    fn a_sender_runs_only_the_transport_and_wakes_the_thread_for_the_rest() {
        let (tasks, spawn, polled) = tasks();
        let turn = tasks.send_turn().unwrap();
        assert!(tasks.send_turn().is_none());
        spawn(HubTaskKind::Service);
        spawn(HubTaskKind::Transport);
        assert!(!tasks.ready.lock().rung);
        drop(turn);
        assert_eq!(polled.try_iter().collect::<Vec<_>>(), [HubTaskKind::Transport]);
        assert!(tasks.ready.lock().rung && tasks.send_turn().is_none());
        tasks.attend().run(LONG);
        assert_eq!(polled.try_iter().collect::<Vec<_>>(), [HubTaskKind::Service]);
        assert!(!tasks.ready.lock().rung && tasks.all.lock().is_empty());
    }

    #[test]
    fn a_task_that_panics_ends_alone() {
        let (tasks, spawn, polled) = tasks();
        tasks.spawn(HubTaskKind::Service, Box::pin(async { panic!("as a bug would") }));
        spawn(HubTaskKind::Service);
        tasks.attend().run(LONG);
        assert_eq!(polled.try_iter().count(), 1);
    }

    #[test]
    fn the_end_drops_tasks_that_wait_and_those_that_come_later() {
        let (tasks, ..) = tasks();
        let held = Arc::new(());
        let wait = || {
            let held = held.clone();
            let waits = async move {
                let _held = held;
                std::future::pending::<()>().await;
            };
            tasks.spawn(HubTaskKind::Service, Box::pin(waits));
        };
        wait();
        tasks.attend().run(LONG);
        tasks.stop();
        tasks.drop_all();
        wait();
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
