//! Placement and admission control: this node's cores and memory, its view of the other nodes'
//! load, and the queue of calls that wait to start.
//!
//! [`PlacementState`] makes all decisions. The [`Scheduler`] handle runs it under a lock, on the
//! thread that creates, blocks or completes a call. The [`actor`] supplies its timers.
//!
//! | File | Responsibility |
//! |---|---|
//! | `requirements`, `claim` | What a call needs, and whether a node has it |
//! | `state` | The state machine |
//! | `views`, `policy` | The load of the other nodes, and the choice among them |
//! | `permits`, `pool`, `function_usage` | What calls hold |
//! | `setup`, `effects`, `actor` | The shell around the state machine |
//! | `gossip`, `reports`, `legacy` | The exchange of load reports |
//! | `demand`, `metrics` | Wait reasons and unmet demand |
//!
//! | child of the node | on failure | on shutdown |
//! |---|---|---|
//! | `SchedulerActor` | restarted; the state is in [`Scheduler`] and survives | stops reporting |

mod actor;
mod claim;
mod demand;
mod effects;
mod function_usage;
mod gossip;
mod legacy;
pub mod metrics;
mod permits;
mod policy;
mod pool;
mod reports;
mod requirements;
mod setup;
mod state;
#[cfg(test)]
mod tests;
pub mod views;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use faasm_types::errno::CallError;
use faasm_types::id::{CallId, Name, NodeId};
use faasm_util::actor::Supervised;
use faasm_util::clock;
use parking_lot::Mutex;

use actor::QueueTimer;
use claim::saturate;
pub use demand::{NodeDemand, UnmetDemand, WaitReason, WaitStatus};
pub use function_usage::{FunctionPermit, FunctionUsage};
pub use permits::{InstancePermit, RemotePermit, RunPermit, StartTarget};
use pool::PermitPool;
pub use reports::NodeCapacity;
pub use requirements::{
    BatchId, BlockedOn, CallRequirements, CallSignal, MemoryStatus, PlacementConstraints,
    PreferredNodes, RemoteStart, Ticket, module_tag,
};
pub use setup::{SchedulerParts, SchedulerSetup, SendDatagram};
pub use state::{
    CallPlacement, NodeConditions, NotPlaced, PlacementState, TIMER_PERIOD, WaitingCall,
};

/// Called once, when a call leaves the queue. It must not block.
pub type OnPlaced = Box<dyn FnOnce(Result<StartTarget, NotPlaced>) + Send>;

/// A call that is queued until it can start.
pub struct QueuedStart {
    pub call: CallId,
    pub requirements: CallRequirements,
    pub remote: Option<RemoteStart>,
    /// Whether the call may start on another node. It may not if another node sent it here.
    pub movable: bool,
    /// Whether the call has passed admission control, which exempts it from the queue limit.
    pub reserved: bool,
    /// Whether another node has rejected the call. It then returns to the front of the queue, even
    /// if that has filled up meanwhile.
    pub was_rejected: bool,
    pub on_placed: OnPlaced,
}

/// The handle to the scheduler. Cheap to clone.
#[derive(Clone)]
pub struct Scheduler {
    inner: Arc<SchedulerInner>,
}

struct SchedulerInner {
    parts: SchedulerParts,
    /// Neither a permit nor a queued call may be dropped under this lock.
    state: Mutex<PlacementState<OnPlaced>>,
    instance_permits: PermitPool,
    /// The length of the queue, which can be read without the lock.
    queued: AtomicUsize,
    /// What the MPI jobs in this launcher's queue need.
    job_demand: Mutex<Vec<UnmetDemand>>,
    stopping: AtomicBool,
    draining: AtomicBool,
    timer: QueueTimer,
    actor: OnceLock<Supervised>,
}

impl Scheduler {
    /// Starts the scheduler and its actor on the current tokio runtime.
    pub async fn start(setup: SchedulerSetup) -> anyhow::Result<Self> {
        let (net, report_period) = (setup.net.clone(), setup.options.report);
        let scheduler = Self::new(setup.into());
        let actor = actor::spawn(scheduler.clone(), net, report_period).await?;
        // The cell is empty, because the scheduler was just created.
        let _ = scheduler.inner.actor.set(actor);
        Ok(scheduler)
    }

    /// Creates a scheduler without an actor. The caller runs [`Self::tick`] and [`Self::on_timer`].
    pub fn new(parts: SchedulerParts) -> Self {
        let (workers, run_permits) = (saturate(parts.workers), saturate(parts.run_permits));
        let conditions = NodeConditions::unlimited(clock::now());
        let inner = SchedulerInner {
            state: Mutex::new(PlacementState::new(parts.me, workers, run_permits, conditions)),
            instance_permits: PermitPool::new(parts.capacity),
            queued: AtomicUsize::new(0),
            job_demand: Mutex::default(),
            stopping: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            timer: QueueTimer::default(),
            actor: OnceLock::new(),
            parts,
        };
        Self { inner: Arc::new(inner) }
    }

    /// Takes an instance permit, unless none is free or the node is draining.
    pub fn try_instance_permit(&self) -> Option<InstancePermit> {
        if self.inner.draining.load(Ordering::SeqCst) {
            return None;
        }
        self.inner.instance_permits.try_acquire().then(|| InstancePermit(self.clone()))
    }

    /// Fails with both sizes if no allowed node could ever hold the call's reservations.
    pub fn check_feasible(&self, call: &CallRequirements) -> Result<(), CallError> {
        if call.has_reservation() { self.lock().check_feasible(call) } else { Ok(()) }
    }

    /// Places a call that originates here. Returns `None` if it must be queued.
    pub fn place(&self, call: &CallRequirements, rejected_by: &[NodeId]) -> Option<StartTarget> {
        let placement = self.lock().place(call, rejected_by)?;
        Some(StartTarget::new(self, placement))
    }

    /// Places a call that cannot wait here on another node, where it may be queued.
    pub fn remote_permit(&self, node: NodeId, call: &CallRequirements) -> RemotePermit {
        RemotePermit(self.clone(), self.lock().place_on(node, call))
    }

    /// Admits a call for which this node has been chosen, if it can start now. Without `remote`,
    /// it needs no free core.
    pub fn admit(&self, call: &CallRequirements, remote: Option<RemoteStart>) -> Option<RunPermit> {
        let ticket = self.lock().admit(call, remote)?;
        Some(RunPermit(self.clone(), ticket))
    }

    /// Records a change in a running call. It may start queued calls on this thread.
    pub fn signal(&self, ticket: Ticket, signal: CallSignal) {
        self.apply(|state| state.signal(ticket, signal));
    }

    /// Lets a queued call start without a free core, because its parent has waited for exactly this
    /// call. Reservations still apply. Does nothing if the call is not queued here.
    pub fn expedite(&self, call: CallId) {
        self.apply(|state| state.expedite(call));
    }

    /// Starts the queued calls that can start, here or on other nodes.
    pub fn dispatch(&self) {
        self.apply(|_| {});
    }

    /// Runs the timers of the queued calls. It is due every [`TIMER_PERIOD`] while there are any.
    pub fn on_timer(&self) {
        let mut state = self.lock_for_report();
        state.on_timer();
        self.perform_effects(state);
    }

    /// Queues a call. Returns `false` and does nothing if the user's queue is full.
    pub fn enqueue(&self, start: QueuedStart) -> bool {
        let QueuedStart {
            call,
            requirements,
            remote,
            movable,
            reserved,
            was_rejected,
            on_placed: payload,
        } = start;
        let mut state = self.lock();
        let is_exempt = reserved || was_rejected;
        if !is_exempt && state.queued_by(&requirements.user) >= self.queue_per_user() {
            return false;
        }
        state.enqueue(WaitingCall { call, requirements, remote, movable, was_rejected, payload });
        self.perform_effects(state);
        true
    }

    pub fn is_queue_full(&self, user: &Name) -> bool {
        let limit = self.queue_per_user();
        self.queue_len() >= limit.max(1) && self.queued_by(user) >= limit
    }

    pub fn queued_by(&self, user: &Name) -> usize {
        self.inner.state.lock().queued_by(user)
    }

    /// The maximum number of queued calls per user.
    pub fn queue_per_user(&self) -> usize {
        self.inner.parts.queue_per_user
    }

    pub fn queue_len(&self) -> usize {
        self.inner.queued.load(Ordering::Acquire)
    }

    /// The queued calls that can run neither on this node nor on any node that is `up`.
    pub fn stranded(&self, up: &dyn Fn(NodeId) -> bool) -> Vec<CallId> {
        self.inner.state.lock().stranded(up)
    }

    /// Removes a call from the queue. Returns `false` if it has left the queue already.
    pub fn take_queued(&self, call: CallId) -> bool {
        let mut state = self.inner.state.lock();
        let taken = state.take_queued(call);
        self.inner.queued.store(state.queue_len(), Ordering::Release);
        drop(state);
        taken.is_some()
    }

    /// Why a call is queued on this node; `None` if it is not.
    pub fn wait_reason(&self, call: CallId) -> Option<WaitStatus> {
        self.lock().wait_reason(call)
    }

    /// The cores that are neither reserved nor in use, in thousandths.
    pub fn free_cpus(&self) -> u32 {
        let here = self.lock().resources();
        claim::total_cpus(&here).saturating_sub(here.demand)
    }

    /// What this node's calls need. The cost grows with the number of queued batches.
    pub fn demand(&self) -> NodeDemand {
        let mut demand = self.lock().demand();
        for jobs in &*self.inner.job_demand.lock() {
            let sum = &mut demand.waiting[jobs.reason as usize];
            sum.calls += jobs.calls;
            sum.cpus = sum.cpus.saturating_add(jobs.cpus);
            sum.memory = sum.memory.saturating_add(jobs.memory);
        }
        demand
    }

    /// Replaces what the jobs in this launcher's queue add to [`Self::demand`].
    pub fn set_job_demand(&self, demand: impl Into<Vec<UnmetDemand>>) {
        *self.inner.job_demand.lock() = demand.into();
    }

    /// The memory for calls of the largest allowed node, unless the size of one is unknown.
    pub fn largest_memory(&self, constraints: &PlacementConstraints) -> Option<u64> {
        self.lock().largest_memory(constraints)
    }

    /// The permits and counters that are still held, for leak checks.
    pub fn outstanding(&self) -> Vec<(&'static str, usize)> {
        let instances = ("instance permits", self.inner.instance_permits.taken());
        self.inner.state.lock().outstanding().into_iter().chain([instances]).collect()
    }

    /// Makes all further load reports tell the other nodes not to send calls here.
    pub fn stop_accepting(&self) {
        self.inner.stopping.store(true, Ordering::SeqCst);
    }

    /// Turns drain mode on or off. While it is on, new calls run on other nodes, and those already
    /// admitted complete here.
    pub fn set_draining(&self, draining: bool) {
        self.inner.draining.store(draining, Ordering::SeqCst);
    }

    pub fn is_stopping(&self) -> bool {
        self.inner.stopping.load(Ordering::SeqCst)
    }

    pub fn is_draining(&self) -> bool {
        self.inner.draining.load(Ordering::SeqCst)
    }

    /// Whether other nodes may send calls here: this node accepts calls and is not draining.
    pub fn accepts_remote_calls(&self) -> bool {
        self.is_accepting() && !self.inner.draining.load(Ordering::SeqCst)
    }

    /// Stops the actor.
    pub fn stop(&self) {
        self.inner.actor.get().inspect(|actor| actor.stop());
    }

    /// Whether this node accepts new calls.
    pub fn is_accepting(&self) -> bool {
        !self.inner.stopping.load(Ordering::SeqCst) && (self.inner.parts.accepting)()
    }
}
