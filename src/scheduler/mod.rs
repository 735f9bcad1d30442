//! Placement and admission control: this node's capacity, its view of the other nodes' load, and
//! the queue of calls that wait to start.
//!
//! A call needs an *instance permit*, which bounds the instances on a node, and a *run permit*,
//! which bounds the calls that run at once. The fast path takes each with one atomic operation. In
//! the background, the [`actor`] exchanges load reports with the other nodes and offloads queued
//! calls to nodes with free capacity.
//!
//! | child of the node | on failure | on shutdown |
//! |---|---|---|
//! | `scheduler` actor | restarted; the state is in [`Scheduler`] and survives | stops reporting |

mod actor;
pub mod gossip;
pub mod metrics;
mod permits;
pub mod policy;
pub mod pool;
pub mod queue;
mod reports;
#[cfg(test)]
mod tests;
pub mod views;

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::actor::Supervised;
use crate::clock;
use crate::config::SchedulerOptions;
use crate::id::{BlobHash, CallId, Name, NodeId};
use crate::net::Net;
use crate::wire::calls::RoomReport;
use crate::wire::function::PlacementPolicy;

use gossip::LoadGossip;
pub use permits::{
    FunctionBook, FunctionPermit, InstancePermit, RemotePermit, RunPermit, SlotPermit, UserSlots,
};
pub use policy::NodeCandidate;
use pool::PermitPool;
use queue::{QueuePosition, StartQueue};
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
    pub slots: usize,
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
pub struct CallNeeds {
    pub policy: PlacementPolicy,
    /// The nodes on which the call may run; empty means any node.
    pub pin: Vec<NodeId>,
    /// The call's module.
    pub wasm: BlobHash,
}

/// A node's capacity for the ranks of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeRoom {
    pub node: NodeId,
    /// The number of free instance permits.
    pub free: u32,
    /// The number of guests that the node runs in parallel, estimated from its run permits.
    pub cores: u32,
}

/// Estimates a node's guest workers, assuming the default of four run permits per worker.
fn cores(slots: u32) -> u32 {
    (slots / 4).max(1)
}

impl CallNeeds {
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
pub enum StartPlace {
    /// On this node, with this run permit.
    Here(SlotPermit),
    /// On another node.
    There(RemotePermit),
}

/// A call that is queued until it can start.
pub struct WaitingStart {
    pub call: CallId,
    pub user: Name,
    /// The run permits that the user holds on this node.
    pub holding: Arc<UserSlots>,
    pub needs: CallNeeds,
    /// Whether the call may be offloaded. It may not if another node sent it here.
    pub movable: bool,
    /// Whether an instance permit was reserved for the call, which exempts it from the queue limit.
    pub reserved: bool,
    /// The instance count of the call's function.
    pub function: Arc<FunctionBook>,
    /// Called once, when the call has been placed. It must not block.
    pub go: Box<dyn FnOnce(StartPlace) + Send>,
}

impl WaitingStart {
    /// The key of the call's FIFO queue, shared by the user's calls with the same constraints.
    fn line(&self) -> QueuePosition {
        let mut hasher = DefaultHasher::new();
        (self.needs.policy as u8, &self.needs.pin, self.movable, Arc::as_ptr(&self.function))
            .hash(&mut hasher);
        QueuePosition { user: self.user.clone(), kind: hasher.finish() }
    }
}

/// The handle to the scheduler. Cheap to clone.
#[derive(Clone)]
pub struct Scheduler {
    inner: Arc<SchedulerInner>,
}

struct SchedulerInner {
    me: NodeId,
    slots: PermitPool,
    places: PermitPool,
    running: AtomicUsize,
    live: AtomicUsize,
    waiting: AtomicUsize,
    queue: Mutex<StartQueue<(u32, WaitingStart)>>,
    queue_per_user: usize,
    views: Mutex<NodeViews>,
    gossip: Mutex<LoadGossip>,
    modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    accepting: Arc<dyn Fn() -> bool + Send + Sync>,
    stopping: AtomicBool,
    draining: AtomicBool,
    seq: AtomicU64,
    books: OnceLock<Supervised>,
}

/// One in this many run permits is reserved for users who hold none, so that a burst of one user's
/// calls cannot delay another user's first call.
const RESERVED_PART: usize = 4;

/// The maximum number of nodes with free capacity that are compared for one call.
const CHOICES: usize = 64;

impl Scheduler {
    /// Starts the scheduler and its actor on the current tokio runtime.
    pub async fn start(setup: SchedulerSetup) -> anyhow::Result<Self> {
        let net = setup.net;
        let scheduler = Self::new(SchedulerParts {
            me: setup.me,
            slots: setup.workers.max(1) * setup.options.slots_per_worker.max(1),
            capacity: setup.capacity,
            queue_per_user: setup.options.queue_per_user,
            modules: setup.modules,
            accepting: setup.accepting,
        });
        let books = actor::spawn(scheduler.clone(), net, setup.options).await?;
        // The cell is empty, because the scheduler was just created.
        let _ = scheduler.inner.books.set(books);
        Ok(scheduler)
    }

    /// Creates a scheduler without an actor.
    pub fn new(parts: SchedulerParts) -> Self {
        let inner = SchedulerInner {
            me: parts.me,
            slots: PermitPool::new(parts.slots),
            places: PermitPool::new(parts.capacity),
            running: AtomicUsize::new(0),
            live: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            queue: Mutex::default(),
            queue_per_user: parts.queue_per_user,
            views: Mutex::default(),
            gossip: Mutex::new(LoadGossip::new(parts.me)),
            modules: parts.modules,
            accepting: parts.accepting,
            stopping: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            seq: AtomicU64::new(0),
            books: OnceLock::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Takes an instance permit, unless none is free or the node is draining.
    pub fn try_place(&self) -> Option<InstancePermit> {
        if self.inner.draining.load(Ordering::SeqCst) {
            return None;
        }
        self.inner.places.try_take().then(|| InstancePermit(self.inner.clone()))
    }

    /// Takes a run permit, giving priority to queued calls.
    pub fn try_slot(&self, holding: &Arc<UserSlots>) -> Option<SlotPermit> {
        // Any call that is still queued after this cannot start here, perhaps because it is pinned
        // to a failed node, and must not block others.
        SchedulerInner::pump(&self.inner);
        self.inner.take_slot(holding).map(|mut slot| {
            slot.pumps = true;
            slot
        })
    }

    /// Places a call on a node that is not in `full`. Returns `None` if the call must be queued.
    pub fn place(
        &self,
        needs: &CallNeeds,
        holding: &Arc<UserSlots>,
        full: &[NodeId],
    ) -> Option<StartPlace> {
        match self.choose(needs, full)? {
            node if node == self.inner.me => self.try_slot(holding).map(StartPlace::Here),
            node => Some(StartPlace::There(self.remote(node))),
        }
    }

    /// Chooses a node that is not in `tried`, by the call's policy. Returns `None` if the call must
    /// wait.
    pub fn choose(&self, needs: &CallNeeds, tried: &[NodeId]) -> Option<NodeId> {
        let inner = &self.inner;
        let here = NodeCandidate { node: inner.me, room: self.room(), has_module: true };
        let draining = inner.draining.load(Ordering::SeqCst);
        let may = !draining && needs.allows(inner.me) && !tried.contains(&inner.me);
        let here = Some(here).filter(|_| may);
        if needs.policy == PlacementPolicy::BinPack && here.is_some_and(|h| h.room.free_slots > 0) {
            return Some(inner.me);
        }
        let views = inner.views.lock();
        let first = inner.first(&views);
        let others = views
            .candidates(module_tag(&needs.wasm), first, clock::now())
            .filter(|c| c.has_room() && needs.allows(c.node) && !tried.contains(&c.node));
        policy::choose(needs.policy, here, others.take(CHOICES))
    }

    /// The other nodes that reported free instance permits, in descending order of their number and
    /// regardless of run permits. Used for a call that gets no instance permit on this node.
    pub fn with_places(&self, needs: &CallNeeds) -> Vec<NodeId> {
        let views = self.inner.views.lock();
        let mut nodes: Vec<_> = views
            .candidates(0, 0, clock::now())
            .filter(|c| c.room.free_places > 0 && needs.allows(c.node))
            .collect();
        nodes.sort_by_key(|c| std::cmp::Reverse(c.room.free_places));
        nodes.into_iter().map(|c| c.node).collect()
    }

    /// The capacity of each allowed node that accepts calls, including this one.
    pub fn rooms(&self, needs: &CallNeeds) -> Vec<NodeRoom> {
        let here = self.takes_calls().then(|| NodeRoom {
            node: self.inner.me,
            free: self.room().free_places,
            cores: cores(u32::try_from(self.inner.slots.total()).unwrap_or(u32::MAX)),
        });
        let own = here.map_or(1, |here| here.cores);
        let views = self.inner.views.lock();
        let others = views.candidates(0, 0, clock::now()).map(|c| NodeRoom {
            node: c.node,
            free: c.room.free_places,
            cores: views.slots(c.node).map_or(own, cores),
        });
        here.into_iter().chain(others).filter(|room| needs.allows(room.node)).collect()
    }

    /// Queues a call; `max_instances` is its function's limit. Returns `false` and does nothing if
    /// the user's queue is full.
    pub fn enqueue(&self, waiting: WaitingStart, instances: u32) -> bool {
        {
            let mut queue = self.inner.queue.lock();
            if !waiting.reserved && queue.len_of(&waiting.user) >= self.inner.queue_per_user {
                return false;
            }
            queue.push(&waiting.line(), waiting.call, (instances, waiting));
            self.inner.waiting.store(queue.len(), Ordering::SeqCst);
        }
        SchedulerInner::pump(&self.inner);
        true
    }

    pub fn is_queue_full(&self, user: &Name) -> bool {
        self.waiting() > 0 && self.inner.queue.lock().len_of(user) >= self.inner.queue_per_user
    }

    /// The maximum number of queued calls per user.
    pub fn queue_per_user(&self) -> usize {
        self.inner.queue_per_user
    }

    /// The queued calls that can run neither on this node nor on any node that is `up`.
    pub fn stranded(&self, up: &dyn Fn(NodeId) -> bool) -> Vec<CallId> {
        if self.waiting() == 0 {
            return Vec::new();
        }
        let may_run = |needs: &CallNeeds| {
            needs.allows(self.inner.me) || needs.pin.iter().any(|node| up(*node))
        };
        let queue = self.inner.queue.lock();
        let stranded = queue.iter().filter(|(_, (_, waiting))| !may_run(&waiting.needs));
        let mut calls: Vec<_> = stranded.map(|(call, _)| call).collect();
        calls.sort_unstable();
        calls
    }

    /// Removes a call from the queue, if it is still queued.
    pub fn take_queued(&self, call: CallId) -> Option<WaitingStart> {
        let mut queue = self.inner.queue.lock();
        let taken = queue.remove(call);
        self.inner.waiting.store(queue.len(), Ordering::SeqCst);
        taken.map(|(_, waiting)| waiting)
    }

    /// Counts a call that is being sent to `node` against that node's capacity.
    pub fn remote(&self, node: NodeId) -> RemotePermit {
        self.inner.views.lock().sent(node);
        RemotePermit(self.inner.clone(), node)
    }

    /// Records that a call could not be sent to a node. The node counts as full until its next
    /// report; otherwise queued calls would be sent to it repeatedly.
    pub fn unreached(&self, node: NodeId) {
        self.inner.views.lock().reply(node, RoomReport::default(), clock::now());
    }

    /// Forgets the load of a node that was lost.
    pub fn lost(&self, node: NodeId) {
        self.inner.views.lock().lost(node);
    }

    /// Records the capacity that a node reported in a reply.
    pub fn note_room(&self, node: NodeId, room: RoomReport) {
        self.inner.views.lock().reply(node, room, clock::now());
    }

    /// This node's free capacity, excluding the reserved run permits.
    pub fn room(&self) -> RoomReport {
        let clip = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        RoomReport {
            free_slots: clip(self.inner.slots.free().saturating_sub(self.inner.reserved())),
            free_places: clip(self.inner.places.free()),
            running: clip(self.inner.running.load(Ordering::SeqCst)),
            live: clip(self.inner.live.load(Ordering::SeqCst)),
        }
    }

    /// The number of queued calls.
    pub fn waiting(&self) -> usize {
        self.inner.waiting.load(Ordering::SeqCst)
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
    pub fn takes_calls(&self) -> bool {
        self.accepting() && !self.inner.draining.load(Ordering::SeqCst)
    }

    /// Stops sending load reports.
    pub fn stop(&self) {
        self.inner.books.get().inspect(|books| books.stop());
    }

    /// Whether this node accepts new calls.
    pub fn accepting(&self) -> bool {
        !self.inner.stopping.load(Ordering::SeqCst) && (self.inner.accepting)()
    }
}

thread_local! {
    /// Whether this thread is dispatching queued calls. A call that completes immediately releases
    /// its run permit, so without this flag a long queue of such calls would be dispatched
    /// recursively.
    static DISPATCHING: Cell<bool> = const { Cell::new(false) };
}

struct PumpGuard;

impl Drop for PumpGuard {
    fn drop(&mut self) {
        DISPATCHING.set(false);
    }
}

impl SchedulerInner {
    /// The index of the first node to compare. In a large cluster only some nodes are compared,
    /// starting at a random one, so that nodes with the same reports do not all make the same
    /// choice.
    fn first(&self, views: &NodeViews) -> usize {
        match views.len() {
            0..=CHOICES => 0,
            many => self.gossip.lock().draw(many),
        }
    }

    /// Starts queued calls while run permits are free. Called whenever capacity is released.
    fn pump(self: &Arc<Self>) {
        if self.waiting.load(Ordering::SeqCst) == 0 || DISPATCHING.replace(true) {
            return;
        }
        let _pumping = PumpGuard;
        while self.waiting.load(Ordering::SeqCst) > 0 && self.slots.free() > 0 {
            let mut taken = None;
            let popped = {
                let mut queue = self.queue.lock();
                let popped = queue.pop(|(limit, waiting)| {
                    waiting.needs.allows(self.me)
                        && waiting.function.live() < *limit as usize
                        && self.may_take(&waiting.holding)
                });
                if let Some((limit, waiting)) = popped {
                    taken = self.take_slot(&waiting.holding);
                    match taken {
                        Some(_) => Some(waiting),
                        None => {
                            // Another thread took the permit first, so requeue the call.
                            queue.push(&waiting.line(), waiting.call, (limit, waiting));
                            None
                        }
                    }
                } else {
                    None
                }
            };
            match (popped, taken) {
                (Some(waiting), Some(mut slot)) => {
                    self.waiting.store(self.queue.lock().len(), Ordering::SeqCst);
                    slot.pumps = true;
                    (waiting.go)(StartPlace::Here(slot));
                }
                _ => return,
            }
        }
    }

    /// The number of run permits reserved for users who hold none.
    fn reserved(&self) -> usize {
        self.slots.total() / RESERVED_PART
    }

    fn may_take(&self, holding: &UserSlots) -> bool {
        let free = self.slots.free();
        free > self.reserved() || (free > 0 && holding.0.load(Ordering::SeqCst) == 0)
    }

    /// Takes a run permit for a user. Releasing it dispatches queued calls only if the caller sets
    /// `dispatch_on_drop`.
    fn take_slot(self: &Arc<Self>, holding: &Arc<UserSlots>) -> Option<SlotPermit> {
        if !self.may_take(holding) || !self.slots.try_take() {
            return None;
        }
        holding.0.fetch_add(1, Ordering::SeqCst);
        Some(SlotPermit { inner: self.clone(), holding: holding.clone(), pumps: false })
    }
}
