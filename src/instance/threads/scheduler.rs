//! Runs the threads of one call in *lanes*: guests of the node's workers that take the call's ready threads in turn.
//!
//! The node sees lanes only, and a call has no more of them than its share of the workers, however many threads it
//! has. A lane takes its turns as a call without threads does. It ends when no thread is ready.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tracing::Instrument;

use super::run_queue::RunQueue;
use crate::busy_poll::BusyPoll;
use crate::coop::yield_now;
use crate::instance::carrier::{GuestCarriers, others_wait};
use crate::instance::count::TICK;
use crate::instance::job::{CallControl, CallHost, ticks};
use crate::instance::runner::InstanceRunner;
use crate::instance::turns::{
    ComputePace, LongCallPermit, LongCallTurns, SliceVerdict, WorkerClaim,
};

/// A lane that has run this long has had its slice: a thread that computes stops at the next tick, at any moment.
const SLICE: Duration = TICK.checked_div(2).unwrap();
/// Numbers of threads are below this, as wasi-threads says. The first thread has 0.
const MAX_ID: u32 = 1 << 29;

/// How a call ends: with an exit code, or with what stopped one of its threads.
pub type CallEnding = wasmtime::Result<i32>;
/// A thread, to its end; with that of the call, if it is that too.
pub type ThreadFuture = BoxFuture<'static, Option<CallEnding>>;

/// How long a thread ran.
#[derive(Debug, Default)]
pub struct ThreadClock {
    before_ns: AtomicU64,
    polled_at: AtomicU64,
}

impl ThreadClock {
    /// Since a lane took it; asked by the thread itself.
    pub fn this_turn(&self) -> Duration {
        Duration::from_nanos(ticks().saturating_sub(self.polled_at.load(Ordering::Relaxed)))
    }

    /// In all; asked by the thread itself.
    pub fn ran(&self) -> Duration {
        Duration::from_nanos(self.before_ns.load(Ordering::Relaxed)) + self.this_turn()
    }
}

/// What a lane takes to run a thread.
pub struct ThreadTask {
    future: ThreadFuture,
    waker: Waker,
    clock: Arc<ThreadClock>,
}

/// The scheduler of one call.
pub struct ThreadScheduler {
    state: Mutex<SchedulerState>,
    /// Whether a thread is ready, for lanes that search without the lock.
    has_ready: AtomicBool,
    /// Told when the call has its ending, and then when no thread runs any more.
    changed: Notify,
    /// Most lanes.
    width: usize,
    /// The node, until the call ends; and whether it was told that the call waits.
    host: Mutex<Option<(Arc<dyn CallHost>, bool)>>,
    control: Arc<CallControl>,
    gate: Arc<LongCallTurns>,
    carriers: Arc<GuestCarriers>,
    timers: Handle,
    span: tracing::Span,
}

#[derive(Default)]
struct SchedulerState {
    queue: RunQueue<ThreadTask>,
    next_id: u32,
    pace: ComputePace,
    /// What lanes that have ended used of a slice.
    used: Duration,
    /// The workers that it wants, once it runs long.
    claim: Option<WorkerClaim>,
    /// No thread is run any more.
    stopped: bool,
    ending: Option<CallEnding>,
}

struct ThreadWaker {
    scheduler: Weak<ThreadScheduler>,
    id: u32,
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let Some(scheduler) = self.scheduler.upgrade() else { return };
        let mut state = scheduler.state.lock();
        state.queue.wake(self.id);
        scheduler.staff(state);
    }
}

impl ThreadScheduler {
    /// For a call that may run so many threads at once.
    pub fn new(
        runner: &InstanceRunner,
        (host, control): (Arc<dyn CallHost>, Arc<CallControl>),
        threads: u32,
    ) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            has_ready: AtomicBool::new(false),
            changed: Notify::new(),
            width: runner.gate.workers().min(threads as usize),
            host: Mutex::new(Some((host, false))),
            control,
            gate: runner.gate.clone(),
            carriers: runner.carriers.clone(),
            timers: runner.control.clone(),
            span: tracing::Span::current(),
        })
    }

    /// A number for a new thread that no other has.
    pub fn draw_id(&self) -> u32 {
        let mut state = self.state.lock();
        loop {
            state.next_id = state.next_id % (MAX_ID - 1) + 1;
            if !state.queue.has(state.next_id) {
                return state.next_id;
            }
        }
    }

    /// Starts a thread.
    pub fn spawn(self: &Arc<Self>, id: u32, clock: Arc<ThreadClock>, future: ThreadFuture) {
        let waker = Waker::from(Arc::new(ThreadWaker { scheduler: Arc::downgrade(self), id }));
        let mut state = self.state.lock();
        if !state.stopped {
            state.queue.add(id, ThreadTask { future, waker, clock });
            self.staff(state);
        }
    }

    /// Threads that have not ended.
    pub fn live(&self) -> usize {
        self.state.lock().queue.live()
    }

    /// Whether a thread waits for a lane.
    pub fn has_ready(&self) -> bool {
        self.has_ready.load(Ordering::Relaxed)
    }

    /// Waits for how the call ends.
    pub async fn ending(&self) -> CallEnding {
        loop {
            if let Some(ending) = self.state.lock().ending.take() {
                return ending;
            }
            self.changed.notified().await;
        }
    }

    /// Runs no thread any more, and returns once none runs: those that compute stop at the next tick.
    pub async fn stop(&self) {
        loop {
            {
                let mut state = self.state.lock();
                state.stopped = true;
                if state.queue.running() == 0 {
                    return;
                }
            }
            self.changed.notified().await;
        }
    }

    /// Stops, and takes out the threads that do not run. A lane drops the one that it has.
    pub fn drain(&self) -> Vec<ThreadTask> {
        self.host.lock().take();
        let mut state = self.state.lock();
        (state.stopped, state.claim) = (true, None);
        state.queue.drain()
    }

    /// Adds a lane if a thread needs one and the call may have it.
    fn staff(self: &Arc<Self>, mut state: MutexGuard<'_, SchedulerState>) {
        self.has_ready.store(state.queue.ready() > 0, Ordering::Relaxed);
        let lanes = state.queue.lanes + 1;
        if state.stopped || !state.queue.wants_lane() || !self.may_have(&state, lanes) {
            return;
        }
        state.set_lanes(lanes);
        state.queue.searching += 1;
        let used = std::mem::take(&mut state.used);
        drop(state);
        let lane = Box::pin(self.clone().lane(used).instrument(self.span.clone()));
        match lanes {
            1 => self.carriers.start(lane),
            _ => self.carriers.start_beside(lane),
        }
    }

    fn may_have(&self, state: &SchedulerState, lanes: usize) -> bool {
        lanes <= self.width && self.gate.allows(state.claim.as_ref(), lanes)
    }

    /// Begins as one that searches, with so much of its slice used.
    async fn lane(self: Arc<Self>, mut used: Duration) {
        self.tell_host();
        let permit = Arc::new(LongCallPermit::default());
        let mut last = None;
        while let Some((id, task)) = self.search(last, &mut used) {
            last = Some(id);
            let goes_on = self.run(id, task, &mut used);
            if used >= SLICE {
                used = Duration::ZERO;
                if !self.slice_ended(&permit).await {
                    break;
                }
            } else if goes_on && others_wait() {
                // It may wait for another call on this worker.
                yield_now().await;
            }
        }
        permit.release();
        self.tell_host();
    }

    /// The next thread for a lane; `None` when the lane has ended.
    fn search(
        self: &Arc<Self>,
        last: Option<u32>,
        used: &mut Duration,
    ) -> Option<(u32, ThreadTask)> {
        let (mut begun, limit) = (None, BusyPoll::current().local());
        loop {
            let mut state = self.state.lock();
            let found = if state.stopped { None } else { state.queue.take(last) };
            let searched = begun.as_ref().map_or(Duration::ZERO, Instant::elapsed);
            if found.is_some() {
                *used += searched;
                state.queue.searching -= 1;
                self.staff(state);
                return found;
            }
            if state.stopped || state.queue.running() == 0 || searched >= limit {
                state.end_lane(*used + searched);
                return None;
            }
            drop(state);
            let begun = begun.get_or_insert_with(Instant::now);
            while !self.has_ready() && begun.elapsed() < limit {
                std::hint::spin_loop();
            }
        }
    }

    /// Runs a thread until it waits, yields or ends; whether it yielded. The lane searches after that.
    fn run(&self, id: u32, mut task: ThreadTask, used: &mut Duration) -> bool {
        let _timers = self.timers.enter();
        task.clock.polled_at.store(ticks(), Ordering::Relaxed);
        let mut context = Context::from_waker(&task.waker);
        let polled = catch_unwind(AssertUnwindSafe(|| task.future.as_mut().poll(&mut context)));
        let ran = task.clock.this_turn();
        let ran_ns = u64::try_from(ran.as_nanos()).unwrap_or(u64::MAX);
        task.clock.before_ns.fetch_add(ran_ns, Ordering::Relaxed);
        self.control.add_ran(ran_ns);
        *used += ran;
        let (mut task, mut ending) = match polled {
            Ok(Poll::Pending) => (Some(task), None),
            Ok(Poll::Ready(ending)) => (None, ending),
            Err(_) => (None, Some(Err(wasmtime::Error::msg("the host failed in a thread")))),
        };
        let mut state = self.state.lock();
        if state.stopped && task.is_some() {
            // It counts as running until it is gone; what it holds may wake others.
            MutexGuard::unlocked(&mut state, || drop(task.take()));
        }
        let goes_on = state.queue.put_back(id, task);
        state.queue.searching += 1;
        if state.queue.live() == 0 {
            ending = ending.or(Some(Ok(0)));
        }
        if !state.stopped && ending.is_some() {
            (state.stopped, state.ending) = (true, ending);
        }
        if goes_on {
            self.has_ready.store(true, Ordering::Relaxed);
        }
        if state.stopped {
            drop(state);
            self.changed.notify_one();
        }
        goes_on
    }

    /// Lets others have their turn; `false` when the lane has ended, since the call has more than its share.
    async fn slice_ended(&self, permit: &Arc<LongCallPermit>) -> bool {
        let verdict = {
            let mut state = self.state.lock();
            if state.stopped || !self.may_have(&state, state.queue.lanes) {
                state.end_lane(Duration::ZERO);
                return false;
            }
            let verdict = state.pace.slice_ended();
            if verdict == SliceVerdict::BecomesLong {
                state.claim = Some(WorkerClaim::new(self.gate.clone(), state.queue.lanes));
            }
            verdict
        };
        if verdict == SliceVerdict::BecomesLong
            && let Some((host, _)) = &*self.host.lock()
        {
            host.long_running();
        }
        match verdict {
            SliceVerdict::Yield => yield_now().await,
            _ => permit.clone().next(self.gate.clone()).await,
        }
        true
    }

    /// The call waits while it has no lane. Never told under the scheduler's lock: the node may wake a thread.
    fn tell_host(&self) {
        let mut told = self.host.lock();
        let Some((host, waited)) = &mut *told else { return };
        let waits = {
            let state = self.state.lock();
            state.queue.lanes == 0 && !state.stopped
        };
        match (std::mem::replace(waited, waits), waits) {
            (false, true) => host.waiting(),
            (true, false) => host.resumed(),
            _ => {}
        }
    }
}

impl SchedulerState {
    fn set_lanes(&mut self, lanes: usize) {
        self.queue.lanes = lanes;
        if let Some(claim) = &mut self.claim {
            claim.set(lanes);
        }
    }

    /// A lane that searched ends, with so much of its slice used.
    fn end_lane(&mut self, used: Duration) {
        self.queue.searching -= 1;
        self.set_lanes(self.queue.lanes - 1);
        self.used += used;
        if self.queue.lanes == 0 {
            self.pace.waited();
            self.used = Duration::ZERO;
        }
    }
}
