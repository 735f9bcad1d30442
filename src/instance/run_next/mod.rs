//! The run-next executor, which decides what a worker does when its guest blocks or completes. It
//! is similar to Go's `runnext` and tokio's LIFO slot. tokio alone would wake another worker after
//! three consecutive tasks and after every sleep, which takes longer than a short call. The task
//! that runs a guest therefore continues by itself for a while:
//!
//! 1. It runs the call that its guest has just chained. If that call blocks or yields, it moves to
//!    its own actor.
//! 2. While no other guest is waiting for a worker, it busy-polls: it reads the network and accepts
//!    the next call, whichever thread starts it.
//!
//! | file | responsibility |
//! |---|---|
//! | `queue` | the guests that were started or woken on this thread |
//! | `waker` | whether a guest was woken, and how many are waiting for a worker |
//! | `poller` | the one worker that busy-polls |

mod poller;
mod queue;
#[cfg(test)]
mod tests;
mod waker;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;

use poller::IdlePoller;
pub use poller::ReceiveUntil;
pub use queue::{GuestFuture, QueuedGuests, has_waiting_guests, offer_woken, skip_busy_poll};
use queue::{GuestQueue, WorkerScope, poll_once};
use waker::GuestWaker;

/// How long a task may continue without returning to tokio, normally and while other guests are
/// waiting for a worker.
const SLICE: Duration = Duration::from_millis(20);
const CONTENDED_SLICE: Duration = Duration::from_micros(100);

/// The state shared by all tasks that run guests.
pub struct RunNextExecutor {
    queue: Arc<GuestQueue>,
    poller: IdlePoller,
}

impl RunNextExecutor {
    /// `assign` must make a task on `workers` [run](Self::run) the guests.
    pub fn new(workers: Handle, assign: Box<dyn Fn(QueuedGuests) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self { queue: GuestQueue::new(workers, assign), poller: IdlePoller::default() })
    }

    /// Sets the function with which an idle worker polls the network. Only the first call has an
    /// effect.
    pub fn set_network_poller(&self, receive: ReceiveUntil) {
        self.poller.set_network_poller(receive);
    }

    /// Schedules a guest without blocking: next on this worker, on the busy-polling worker, or else
    /// on any worker.
    pub fn start(&self, guest: GuestFuture) {
        if let Err(guest) =
            self.queue.try_run_next(guest).or_else(|guest| self.poller.hand_off(guest))
        {
            self.queue.assign(guest, None);
        }
    }

    /// Schedules a guest on another worker, so that it runs in parallel with the current one.
    pub fn start_parallel(&self, guest: GuestFuture) {
        if let Err(guest) = self.poller.hand_off(guest) {
            self.queue.assign(guest, None);
            offer_woken();
        }
    }

    /// Runs guests on the current task until the first one, and those that follow it here, have
    /// completed.
    pub async fn run(&self, guests: QueuedGuests) {
        let (guest, mut chained) = guests.into_parts();
        let mut task = RunNextTask::new(self, guest);
        // The executor has its own time slices. tokio's budget would withhold ready events from a
        // guest.
        unconstrained(poll_fn(|cx| task.poll(cx.waker(), chained.take()))).await;
    }
}

/// The state of one task that runs guests.
struct RunNextTask<'a> {
    executor: &'a RunNextExecutor,
    guest: Option<GuestFuture>,
    woken: Arc<GuestWaker>,
    waker: Waker,
}

impl<'a> RunNextTask<'a> {
    fn new(executor: &'a RunNextExecutor, guest: GuestFuture) -> Self {
        let woken = GuestWaker::new(executor.queue.clone());
        Self { executor, guest: Some(guest), waker: woken.clone().into(), woken }
    }

    fn poll(&mut self, task: &Waker, chained: Option<GuestFuture>) -> Poll<()> {
        let scope = WorkerScope::begin(&self.executor.queue, chained);
        let start = Instant::now();
        let has_time = || {
            let slice = if self.executor.queue.has_waiting() { CONTENDED_SLICE } else { SLICE };
            start.elapsed() < slice
        };
        loop {
            let should_continue = match self.poll_guest() {
                // The guest yielded. Poll it again unless others are waiting.
                true => !has_waiting_guests(),
                false => self.find_work(&scope, &has_time),
            };
            if !(should_continue && has_time()) {
                break;
            }
        }
        drop(scope);
        if self.guest.is_none() {
            return Poll::Ready(());
        }
        self.woken.suspend(task);
        Poll::Pending
    }

    /// Returns whether the guest was woken during the poll.
    fn poll_guest(&mut self) -> bool {
        self.woken.reset();
        let mut cx = Context::from_waker(&self.waker);
        self.guest.take_if(|guest| guest.as_mut().poll(&mut cx).is_ready());
        self.is_woken()
    }

    fn is_woken(&self) -> bool {
        self.guest.is_some() && self.woken.is_woken()
    }

    /// Returns whether there is a guest to poll.
    fn find_work(&mut self, scope: &WorkerScope, has_time: &impl Fn() -> bool) -> bool {
        while !self.is_woken() {
            if !has_time() {
                return false;
            }
            match scope.take_next() {
                Some(next) if self.guest.is_none() => {
                    self.guest = Some(next);
                    self.waker.wake_by_ref();
                }
                Some(next) => self.run_chained(next, scope),
                None if self.busy_poll(scope) => {}
                None => return false,
            }
        }
        offer_woken();
        true
    }

    fn run_chained(&self, mut guest: GuestFuture, scope: &WorkerScope) {
        if !poll_once(&mut guest) {
            self.executor.queue.assign(guest, scope.take_next());
        }
    }

    /// Returns whether work arrived for this task.
    fn busy_poll(&self, scope: &WorkerScope) -> bool {
        let has_work = || self.is_woken() || scope.has_next();
        let has_waiting = || self.executor.queue.has_waiting();
        if has_waiting() || scope.should_skip_busy_poll() {
            return false;
        }
        if let Some(guest) = self.executor.poller.busy_poll(has_work, has_waiting) {
            scope.set_next(guest);
        }
        has_work()
    }
}

impl Drop for RunNextTask<'_> {
    fn drop(&mut self) {
        self.woken.reset();
    }
}
