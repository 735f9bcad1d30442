//! Runs all tasks of all nodes on one thread, in an order that the seed determines.
//!
//! The executor is the only task of a tokio runtime whose clock is paused. Tokio provides the timers,
//! and advances the time whenever no task is ready.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_util::clock;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};
use xxhash_rust::xxh3::Xxh3;

use super::engine_cache;

/// More polls than this without any time passing are a busy loop.
const MAX_POLLS_PER_INSTANT: u64 = 200_000;

/// The tasks of one incarnation of a node.
#[derive(Debug)]
pub struct SimProcess {
    pub node: NodeId,
    is_dead: AtomicBool,
    is_paused: AtomicBool,
}

impl SimProcess {
    pub fn new(node: NodeId) -> Arc<Self> {
        Arc::new(Self { node, is_dead: AtomicBool::new(false), is_paused: AtomicBool::new(false) })
    }

    /// The current poll continues, but nothing that it does has an effect any more.
    pub fn kill(&self) {
        self.is_dead.store(true, Ordering::Relaxed);
    }

    pub fn is_dead(&self) -> bool {
        self.is_dead.load(Ordering::Relaxed)
    }

    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }
}

struct SimTask {
    /// `None` for a task of the simulation itself.
    process: Option<Arc<SimProcess>>,
    /// `None` while it is polled.
    future: Option<BoxFuture<'static, ()>>,
    waker: Waker,
}

#[derive(Default)]
struct TaskTable {
    tasks: BTreeMap<u64, SimTask>,
    ready: BTreeSet<u64>,
    last_id: u64,
    runtime: Option<Waker>,
}

pub struct SimExecutor {
    table: Mutex<TaskTable>,
    rng: Mutex<StdRng>,
    /// Covers the time and the task of every poll.
    trace: Mutex<Xxh3>,
    started: Instant,
}

struct TaskWaker(Weak<SimExecutor>, u64);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if let Some(executor) = self.0.upgrade() {
            let mut table = executor.table.lock();
            table.ready.insert(self.1);
            table.runtime.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl SimExecutor {
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            table: Mutex::default(),
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            trace: Mutex::default(),
            started: clock::now(),
        })
    }

    /// A generator of its own for one part of the simulation.
    pub fn fork_rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.rng().random())
    }

    pub fn rng(&self) -> MutexGuard<'_, StdRng> {
        self.rng.lock()
    }

    pub fn elapsed(&self) -> Duration {
        clock::now() - self.started
    }

    pub fn trace_digest(&self) -> u64 {
        self.trace.lock().digest()
    }

    /// Sleeps for up to `max_ms`.
    pub async fn delay(&self, max_ms: u64) {
        let ms = self.rng().random_range(0..=max_ms);
        if ms > 0 {
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
    }

    pub fn spawn(
        self: &Arc<Self>,
        process: Option<&Arc<SimProcess>>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let mut table = self.table.lock();
        table.last_id += 1;
        let id = table.last_id;
        let waker = Waker::from(Arc::new(TaskWaker(Arc::downgrade(self), id)));
        let future: BoxFuture<'static, ()> = Box::pin(future);
        table.tasks.insert(id, SimTask { process: process.cloned(), future: Some(future), waker });
        table.ready.insert(id);
    }

    /// Drops the tasks of processes that have died. Dropping one can spawn others.
    pub fn reap(&self) {
        self.drop_tasks(|task| task.process.as_ref().is_some_and(|process| process.is_dead()));
    }

    /// Drops all tasks, which refer to the executor.
    pub fn clear(&self) {
        self.drop_tasks(|_| true);
    }

    fn drop_tasks(&self, select: impl Fn(&SimTask) -> bool) {
        loop {
            let dropped: Vec<_> =
                self.table.lock().tasks.extract_if(.., |_, it| select(it)).collect();
            if dropped.is_empty() {
                return;
            }
        }
    }

    /// Runs tasks until `is_done` returns true.
    pub async fn run(&self, is_done: impl Fn() -> bool) {
        let run = poll_fn(|context| {
            for _ in 0..MAX_POLLS_PER_INSTANT {
                if is_done() {
                    return Poll::Ready(());
                }
                if !self.poll_one(context) {
                    return Poll::Pending;
                }
            }
            panic!("tasks are ready without end, and no time passes");
        });
        // Tokio's budget would make the tasks yield at arbitrary points.
        tokio::task::unconstrained(run).await;
    }

    /// Returns false if no task is ready.
    fn poll_one(&self, runtime: &Context<'_>) -> bool {
        let mut table = self.table.lock();
        let TaskTable { tasks, ready, .. } = &mut *table;
        ready.retain(|id| tasks.contains_key(id));
        let can_run = |id: &u64| {
            let process = tasks[id].process.as_ref();
            process.is_none_or(|it| !it.is_dead() && !it.is_paused.load(Ordering::Relaxed))
        };
        let Some(id) = ready.iter().copied().filter(can_run).choose(&mut *self.rng()) else {
            table.runtime = Some(runtime.waker().clone());
            return false;
        };
        ready.remove(&id);
        let task = tasks.get_mut(&id).expect("a ready task exists");
        let mut future = task.future.take().expect("only one task is polled at a time");
        let waker = task.waker.clone();
        let node = task.process.as_ref().map_or(0, |process| process.node.0);
        drop(table);

        let ms = self.elapsed().as_millis() as u64;
        self.trace.lock().update([ms, id].map(u64::to_le_bytes).as_flattened());
        let _span = tracing::error_span!("sim", ms, node).entered();
        let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
        engine_cache::clear_if_used();
        let mut table = self.table.lock();
        match table.tasks.get_mut(&id) {
            Some(task) if poll.is_pending() => task.future = Some(future),
            _ => {
                table.tasks.remove(&id);
                drop(table);
            }
        }
        true
    }
}
