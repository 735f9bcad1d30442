//! Placement and admission control: this node's capacity, its view of the other nodes' load, and
//! the queue of calls that wait to start.
//!
//! A call needs an *instance permit*, which bounds the instances on a node, and a *run permit*,
//! which bounds the calls that run at once. The fast path takes each with one atomic operation. In
//! the background, the [`actor`] exchanges load reports with the other nodes and offloads queued
//! calls to nodes with free capacity.
//!
//! | File | Responsibility |
//! |---|---|
//! | `pool`, `permits`, `queue` | Permits, and the calls that wait for them |
//! | `views`, `policy` | The load of the other nodes, and the choice among them |
//! | `gossip`, `reports`, `actor` | The exchange of load reports, and offloading |
//!
//! | child of the node | on failure | on shutdown |
//! |---|---|---|
//! | `scheduler` actor | restarted; the state is in [`Scheduler`] and survives | stops reporting |

mod actor;
mod gossip;
pub mod metrics;
mod permits;
mod policy;
mod pool;
mod queue;
mod reports;
#[cfg(test)]
mod tests;
pub mod views;

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use faasm_config::SchedulerOptions;
use faasm_net::Net;
use faasm_types::id::{BlobHash, CallId, Name, NodeId};
use faasm_util::actor::Supervised;
use faasm_util::clock;
use faasm_wire::calls::CapacityReport;
use faasm_wire::function::PlacementPolicy;
use parking_lot::Mutex;

use gossip::LoadGossip;
pub use permits::{
    CallLoadGuard, FunctionPermit, FunctionUsage, InstancePermit, RemotePermit, RunPermit,
    UserRunPermits,
};
pub use policy::NodeCandidate;
use pool::PermitPool;
use queue::{StartQueue, SubqueueKey};
use views::NodeViews;

/// The arguments of [`Scheduler::start`].
pub struct SchedulerSetup {
    pub me: NodeId,
    pub options: SchedulerOptions,
    /// The number of guest workers on this node.
    pub workers: usize,
    /// The maximum number of instances on this node.
    pub capacity: usize,
    pub net: Net,
    /// Returns the tags of the modules in this node's memory, for load reports.
    pub modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    /// Returns whether this node may currently start calls.
    pub accepting: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The arguments of [`Scheduler::new`].
pub struct SchedulerParts {
    pub me: NodeId,
    pub run_permits: usize,
    /// The number of instance permits.
    pub capacity: usize,
    /// The maximum number of queued calls per user.
    pub queue_per_user: usize,
    /// Returns the tags of the modules in this node's memory.
    pub modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    /// Returns whether this node may currently start calls.
    pub accepting: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The placement constraints of a call.
#[derive(Debug, Clone)]
pub struct PlacementConstraints {
    pub policy: PlacementPolicy,
    /// The nodes on which the call may run; empty means any node.
    pub pin: Vec<NodeId>,
    /// The call's module.
    pub wasm: BlobHash,
}

/// A node's capacity for the ranks of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeCapacity {
    pub node: NodeId,
    /// The number of free instance permits.
    pub free: u32,
    /// The number of guests that the node runs in parallel, estimated from its run permits.
    pub cores: u32,
}

fn saturate(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Estimates a node's guest workers, assuming the default of four run permits per worker.
fn cores(run_permits: u32) -> u32 {
    (run_permits / 4).max(1)
}

impl PlacementConstraints {
    fn allows(&self, node: NodeId) -> bool {
        self.pin.is_empty() || self.pin.contains(&node)
    }
}

/// The first 8 bytes of a module's hash, which suffice to guess which nodes have compiled it.
pub fn module_tag(hash: &BlobHash) -> u64 {
    let mut tag = [0; 8];
    tag.copy_from_slice(&hash.0[..8]);
    u64::from_be_bytes(tag)
}

/// Where a call starts.
pub enum StartTarget {
    /// On this node, with this run permit.
    Local(RunPermit),
    /// On another node.
    Remote(RemotePermit),
}

/// A call that is queued until it can start.
pub struct QueuedStart {
    pub call: CallId,
    pub user: Name,
    /// The run permits that the user holds on this node.
    pub user_permits: Arc<UserRunPermits>,
    pub constraints: PlacementConstraints,
    /// Whether the call may be offloaded. It may not if another node sent it here.
    pub movable: bool,
    /// Whether an instance permit was reserved for the call, which exempts it from the queue limit.
    pub reserved: bool,
    /// The instance count of the call's function.
    pub function: Arc<FunctionUsage>,
    /// Called once, when the call has been placed. It must not block.
    pub on_placed: Box<dyn FnOnce(StartTarget) + Send>,
}

impl QueuedStart {
    /// The key of the call's FIFO queue, shared by the user's calls with the same constraints.
    fn queue_key(&self) -> SubqueueKey {
        let mut hasher = DefaultHasher::new();
        let PlacementConstraints { policy, pin, .. } = &self.constraints;
        (*policy as u8, pin, self.movable, Arc::as_ptr(&self.function)).hash(&mut hasher);
        SubqueueKey { user: self.user.clone(), kind: hasher.finish() }
    }
}

/// The handle to the scheduler. Cheap to clone.
#[derive(Clone)]
pub struct Scheduler {
    inner: Arc<SchedulerInner>,
}

struct SchedulerInner {
    me: NodeId,
    run_permits: PermitPool,
    instance_permits: PermitPool,
    running: AtomicUsize,
    live: AtomicUsize,
    queued: AtomicUsize,
    queue: Mutex<StartQueue<(u32, QueuedStart)>>,
    queue_per_user: usize,
    views: Mutex<NodeViews>,
    gossip: Mutex<LoadGossip>,
    modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    accepting: Arc<dyn Fn() -> bool + Send + Sync>,
    stopping: AtomicBool,
    draining: AtomicBool,
    seq: AtomicU64,
    reporter: OnceLock<Supervised>,
}

/// One in this many run permits is reserved for users who hold none, so that a burst of one user's
/// calls cannot delay another user's first call.
const RESERVED_PERMIT_DIVISOR: usize = 4;

/// The maximum number of nodes with free capacity that are compared for one call.
const MAX_CANDIDATES: usize = 64;

impl Scheduler {
    /// Starts the scheduler and its actor on the current tokio runtime.
    pub async fn start(setup: SchedulerSetup) -> anyhow::Result<Self> {
        let net = setup.net;
        let scheduler = Self::new(SchedulerParts {
            me: setup.me,
            run_permits: setup.workers.max(1) * setup.options.slots_per_worker.max(1),
            capacity: setup.capacity,
            queue_per_user: setup.options.queue_per_user,
            modules: setup.modules,
            accepting: setup.accepting,
        });
        let reporter = actor::spawn(scheduler.clone(), net, setup.options).await?;
        // The cell is empty, because the scheduler was just created.
        let _ = scheduler.inner.reporter.set(reporter);
        Ok(scheduler)
    }

    /// Creates a scheduler without an actor.
    pub fn new(parts: SchedulerParts) -> Self {
        let inner = SchedulerInner {
            me: parts.me,
            run_permits: PermitPool::new(parts.run_permits),
            instance_permits: PermitPool::new(parts.capacity),
            running: AtomicUsize::new(0),
            live: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
            queue: Mutex::default(),
            queue_per_user: parts.queue_per_user,
            views: Mutex::default(),
            gossip: Mutex::new(LoadGossip::new(parts.me)),
            modules: parts.modules,
            accepting: parts.accepting,
            stopping: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            seq: AtomicU64::new(0),
            reporter: OnceLock::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Takes an instance permit, unless none is free or the node is draining.
    pub fn try_instance_permit(&self) -> Option<InstancePermit> {
        if self.inner.draining.load(Ordering::SeqCst) {
            return None;
        }
        self.inner.instance_permits.try_acquire().then(|| InstancePermit(self.inner.clone()))
    }

    /// Takes a run permit, giving priority to queued calls.
    pub fn try_run_permit(&self, user_permits: &Arc<UserRunPermits>) -> Option<RunPermit> {
        // Any call that is still queued after this cannot start here, perhaps because it is pinned
        // to a failed node, and must not block others.
        self.inner.dispatch_queued();
        let mut permit = self.inner.take_run_permit(user_permits)?;
        permit.dispatch_on_drop = true;
        Some(permit)
    }

    /// Places a call on a node that is not in `full`. Returns `None` if the call must be queued.
    pub fn place(
        &self,
        constraints: &PlacementConstraints,
        user_permits: &Arc<UserRunPermits>,
        full: &[NodeId],
    ) -> Option<StartTarget> {
        match self.choose(constraints, full)? {
            node if node == self.inner.me => {
                self.try_run_permit(user_permits).map(StartTarget::Local)
            }
            node => Some(StartTarget::Remote(self.remote_permit(node))),
        }
    }

    /// Chooses a node that is not in `tried`, by the call's policy; `None` if the call must wait.
    pub fn choose(&self, constraints: &PlacementConstraints, tried: &[NodeId]) -> Option<NodeId> {
        let inner = &self.inner;
        let here = NodeCandidate { node: inner.me, capacity: self.capacity(), has_module: true };
        let draining = inner.draining.load(Ordering::SeqCst);
        let is_eligible = !draining && constraints.allows(inner.me) && !tried.contains(&inner.me);
        let here = Some(here).filter(|_| is_eligible);
        if constraints.policy == PlacementPolicy::BinPack
            && here.is_some_and(|h| h.capacity.free_run_permits > 0)
        {
            return Some(inner.me);
        }
        let views = inner.views.lock();
        let first = inner.first_candidate(&views);
        let others = views
            .candidates(module_tag(&constraints.wasm), first, clock::now())
            .filter(|c| c.has_capacity() && constraints.allows(c.node) && !tried.contains(&c.node));
        policy::choose(constraints.policy, here, others.take(MAX_CANDIDATES))
    }

    /// The other nodes that reported free instance permits, in descending order of their number and
    /// regardless of run permits. Used for a call that gets no instance permit on this node.
    pub fn nodes_with_instance_permits(&self, constraints: &PlacementConstraints) -> Vec<NodeId> {
        let views = self.inner.views.lock();
        let mut nodes: Vec<_> = views
            .candidates(0, 0, clock::now())
            .filter(|c| c.capacity.free_instance_permits > 0 && constraints.allows(c.node))
            .collect();
        nodes.sort_by_key(|c| std::cmp::Reverse(c.capacity.free_instance_permits));
        nodes.into_iter().map(|c| c.node).collect()
    }

    /// The capacity of each allowed node that accepts calls, including this one.
    pub fn node_capacities(&self, constraints: &PlacementConstraints) -> Vec<NodeCapacity> {
        let here = self.accepts_remote_calls().then(|| NodeCapacity {
            node: self.inner.me,
            free: self.capacity().free_instance_permits,
            cores: cores(saturate(self.inner.run_permits.total())),
        });
        let own_cores = here.map_or(1, |here| here.cores);
        let views = self.inner.views.lock();
        let others = views.candidates(0, 0, clock::now()).map(|c| NodeCapacity {
            node: c.node,
            free: c.capacity.free_instance_permits,
            cores: views.run_permits(c.node).map_or(own_cores, cores),
        });
        here.into_iter().chain(others).filter(|c| constraints.allows(c.node)).collect()
    }

    /// Queues a call; `max_instances` is its function's limit. Returns `false` and does nothing if
    /// the user's queue is full.
    pub fn enqueue(&self, start: QueuedStart, max_instances: u32) -> bool {
        {
            let mut queue = self.inner.queue.lock();
            if !start.reserved && queue.len_of(&start.user) >= self.inner.queue_per_user {
                return false;
            }
            queue.push(&start.queue_key(), start.call, (max_instances, start));
            self.inner.queued.store(queue.len(), Ordering::SeqCst);
        }
        self.inner.dispatch_queued();
        true
    }

    pub fn is_queue_full(&self, user: &Name) -> bool {
        self.queue_len() > 0 && self.inner.queue.lock().len_of(user) >= self.inner.queue_per_user
    }

    /// The maximum number of queued calls per user.
    pub fn queue_per_user(&self) -> usize {
        self.inner.queue_per_user
    }

    /// The queued calls that can run neither on this node nor on any node that is `up`.
    pub fn stranded(&self, up: &dyn Fn(NodeId) -> bool) -> Vec<CallId> {
        if self.queue_len() == 0 {
            return Vec::new();
        }
        let may_run = |constraints: &PlacementConstraints| {
            constraints.allows(self.inner.me) || constraints.pin.iter().any(|node| up(*node))
        };
        let queue = self.inner.queue.lock();
        let stranded = queue.iter().filter(|(_, (_, start))| !may_run(&start.constraints));
        let mut calls: Vec<_> = stranded.map(|(call, _)| call).collect();
        calls.sort_unstable();
        calls
    }

    /// Removes a call from the queue, if it is still queued.
    pub fn take_queued(&self, call: CallId) -> Option<QueuedStart> {
        let mut queue = self.inner.queue.lock();
        let taken = queue.remove(call);
        self.inner.queued.store(queue.len(), Ordering::SeqCst);
        taken.map(|(_, start)| start)
    }

    /// Counts a call that is being sent to `node` against that node's capacity.
    pub fn remote_permit(&self, node: NodeId) -> RemotePermit {
        self.inner.views.lock().record_sent(node);
        RemotePermit(self.inner.clone(), node)
    }

    /// Records that a call could not be sent to a node. The node counts as full until its next
    /// report; otherwise queued calls would be sent to it repeatedly.
    pub fn mark_unreachable(&self, node: NodeId) {
        self.inner.views.lock().record_reply(node, CapacityReport::default(), clock::now());
    }

    /// Forgets the load of a node that was lost.
    pub fn forget_node(&self, node: NodeId) {
        self.inner.views.lock().remove(node);
    }

    /// Records the capacity that a node reported in a reply.
    pub fn record_capacity(&self, node: NodeId, capacity: CapacityReport) {
        self.inner.views.lock().record_reply(node, capacity, clock::now());
    }

    /// This node's free capacity, excluding the reserved run permits.
    pub fn capacity(&self) -> CapacityReport {
        let unreserved =
            self.inner.run_permits.free().saturating_sub(self.inner.reserved_permits());
        CapacityReport {
            free_run_permits: saturate(unreserved),
            free_instance_permits: saturate(self.inner.instance_permits.free()),
            running: saturate(self.inner.running.load(Ordering::SeqCst)),
            live: saturate(self.inner.live.load(Ordering::SeqCst)),
        }
    }

    pub fn queue_len(&self) -> usize {
        self.inner.queued.load(Ordering::SeqCst)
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

    /// Whether other nodes may send calls here: this node accepts calls and is not draining.
    pub fn accepts_remote_calls(&self) -> bool {
        self.is_accepting() && !self.inner.draining.load(Ordering::SeqCst)
    }

    /// Stops sending load reports.
    pub fn stop(&self) {
        self.inner.reporter.get().inspect(|reporter| reporter.stop());
    }

    /// Whether this node accepts new calls.
    pub fn is_accepting(&self) -> bool {
        !self.inner.stopping.load(Ordering::SeqCst) && (self.inner.accepting)()
    }
}

thread_local! {
    /// Whether this thread is dispatching queued calls. It prevents recursion through a long queue
    /// of calls that complete, and so release their run permits, immediately.
    static DISPATCHING: Cell<bool> = const { Cell::new(false) };
}

struct DispatchGuard;

impl Drop for DispatchGuard {
    fn drop(&mut self) {
        DISPATCHING.set(false);
    }
}

impl SchedulerInner {
    /// The index of the first node to compare. A large cluster compares only some nodes, from a
    /// random one on, so that nodes with the same reports do not all make the same choice.
    fn first_candidate(&self, views: &NodeViews) -> usize {
        match views.len() {
            0..=MAX_CANDIDATES => 0,
            many => self.gossip.lock().random_below(many),
        }
    }

    /// Starts queued calls while run permits are free. Called whenever capacity is released.
    fn dispatch_queued(self: &Arc<Self>) {
        if self.queued.load(Ordering::SeqCst) == 0 || DISPATCHING.replace(true) {
            return;
        }
        let _dispatching = DispatchGuard;
        while self.queued.load(Ordering::SeqCst) > 0 && self.run_permits.free() > 0 {
            let mut queue = self.queue.lock();
            let popped = queue.pop(|(limit, start)| {
                start.constraints.allows(self.me)
                    && start.function.live() < *limit as usize
                    && self.can_take_run_permit(&start.user_permits)
            });
            let Some((limit, start)) = popped else { return };
            let Some(mut permit) = self.take_run_permit(&start.user_permits) else {
                // Another thread took the permit first, so requeue the call.
                queue.push(&start.queue_key(), start.call, (limit, start));
                return;
            };
            self.queued.store(queue.len(), Ordering::SeqCst);
            drop(queue);
            permit.dispatch_on_drop = true;
            (start.on_placed)(StartTarget::Local(permit));
        }
    }

    /// The number of run permits reserved for users who hold none.
    fn reserved_permits(&self) -> usize {
        self.run_permits.total() / RESERVED_PERMIT_DIVISOR
    }

    fn can_take_run_permit(&self, user_permits: &UserRunPermits) -> bool {
        let free = self.run_permits.free();
        free > self.reserved_permits() || (free > 0 && user_permits.0.load(Ordering::SeqCst) == 0)
    }

    /// Takes a run permit for a user. Releasing it dispatches queued calls only if the caller sets
    /// `dispatch_on_drop`.
    fn take_run_permit(self: &Arc<Self>, user_permits: &Arc<UserRunPermits>) -> Option<RunPermit> {
        if !self.can_take_run_permit(user_permits) || !self.run_permits.try_acquire() {
            return None;
        }
        user_permits.0.fetch_add(1, Ordering::SeqCst);
        Some(RunPermit {
            inner: self.clone(),
            user_permits: user_permits.clone(),
            dispatch_on_drop: false,
        })
    }
}
