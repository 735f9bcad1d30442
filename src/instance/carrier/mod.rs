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

mod lingering;
#[cfg(test)]
mod tests;
mod turn;
mod waker;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;

use lingering::IdleLookout;
pub use lingering::ReceiveUntil;
pub use turn::{CarriedGuests, GuestRun, do_not_linger, offer_woken, others_wait};
use turn::{GuestQueue, WorkerTurn, runs_to_end};
use waker::GuestWaker;

/// How long a task may continue without returning to tokio, normally and while other guests are
/// waiting for a worker.
const SLICE: Duration = Duration::from_millis(20);
const SLICE_AMONG_OTHERS: Duration = Duration::from_micros(100);

/// The state shared by all tasks that run guests.
pub struct GuestCarriers {
    queue: Arc<GuestQueue>,
    lookout: IdleLookout,
}

impl GuestCarriers {
    /// `assign` must make a task on `workers` [run](Self::run) the guests.
    pub fn new(workers: Handle, assign: Box<dyn Fn(CarriedGuests) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self { queue: GuestQueue::new(workers, assign), lookout: IdleLookout::default() })
    }

    /// Sets the function with which an idle worker polls the network. Only the first call has an
    /// effect.
    pub fn receive_by(&self, receive: ReceiveUntil) {
        self.lookout.receive_by(receive);
    }

    /// Schedules a guest without blocking: next on this worker, on the busy-polling worker, or else
    /// on any worker.
    pub fn start(&self, guest: GuestRun) {
        if let Err(guest) = self.queue.keep_here(guest).or_else(|guest| self.lookout.give(guest)) {
            self.queue.assign(guest, None);
        }
    }

    /// Schedules a guest on another worker, so that it runs in parallel with the current one.
    pub fn start_beside(&self, guest: GuestRun) {
        if let Err(guest) = self.lookout.give(guest) {
            self.queue.assign(guest, None);
            offer_woken();
        }
    }

    /// Runs guests on the current task until the first one, and those that follow it here, have
    /// completed.
    pub async fn carry(&self, guests: CarriedGuests) {
        let (guest, mut chained) = guests.into_parts();
        let mut carrier = GuestCarrier::new(self, guest);
        // The executor has its own time slices. tokio's budget would withhold ready events from a
        // guest.
        unconstrained(poll_fn(|cx| carrier.poll(cx.waker(), chained.take()))).await;
    }
}

/// The state of one task that runs guests.
struct GuestCarrier<'a> {
    all: &'a GuestCarriers,
    guest: Option<GuestRun>,
    woken: Arc<GuestWaker>,
    waker: Waker,
}

impl<'a> GuestCarrier<'a> {
    fn new(all: &'a GuestCarriers, guest: GuestRun) -> Self {
        let woken = GuestWaker::new(all.queue.clone());
        Self { all, guest: Some(guest), waker: woken.clone().into(), woken }
    }

    fn poll(&mut self, task: &Waker, chained: Option<GuestRun>) -> Poll<()> {
        let turn = WorkerTurn::begin(&self.all.queue, chained);
        let begun = Instant::now();
        let has_time = || {
            let slice = if self.all.queue.has_waiting() { SLICE_AMONG_OTHERS } else { SLICE };
            begun.elapsed() < slice
        };
        loop {
            let goes_on = match self.poll_guest() {
                // The guest yielded. Poll it again unless others are waiting.
                true => !others_wait(),
                false => self.find_work(&turn, &has_time),
            };
            if !(goes_on && has_time()) {
                break;
            }
        }
        drop(turn);
        if self.guest.is_none() {
            return Poll::Ready(());
        }
        self.woken.leave(task);
        Poll::Pending
    }

    /// Returns whether the guest was woken during the poll.
    fn poll_guest(&mut self) -> bool {
        self.woken.arrive();
        let mut cx = Context::from_waker(&self.waker);
        self.guest.take_if(|guest| guest.as_mut().poll(&mut cx).is_ready());
        self.is_woken()
    }

    fn is_woken(&self) -> bool {
        self.guest.is_some() && self.woken.is_woken()
    }

    /// Returns whether there is a guest to poll.
    fn find_work(&mut self, turn: &WorkerTurn, has_time: &impl Fn() -> bool) -> bool {
        while !self.is_woken() {
            if !has_time() {
                return false;
            }
            match turn.take_next() {
                Some(next) if self.guest.is_none() => {
                    self.guest = Some(next);
                    self.waker.wake_by_ref();
                }
                Some(next) => self.run_chained(next, turn),
                None if self.linger(turn) => {}
                None => return false,
            }
        }
        offer_woken();
        true
    }

    fn run_chained(&self, mut guest: GuestRun, turn: &WorkerTurn) {
        if !runs_to_end(&mut guest) {
            self.all.queue.assign(guest, turn.take_next());
        }
    }

    /// Returns whether work arrived for this task.
    fn linger(&self, turn: &WorkerTurn) -> bool {
        let has_work = || self.is_woken() || turn.has_next();
        let queue_waits = || self.all.queue.has_waiting();
        if queue_waits() || turn.sleeps_at_once() {
            return false;
        }
        if let Some(guest) = self.all.lookout.linger(has_work, queue_waits) {
            turn.set_next(guest);
        }
        has_work()
    }
}

impl Drop for GuestCarrier<'_> {
    fn drop(&mut self) {
        self.woken.arrive();
    }
}
