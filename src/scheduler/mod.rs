//! Where calls run: what this node can take, what it believes of the others, and who waits.
//!
//! The hot path takes a place and a slot by two atomic operations. Beside it, the [`actor`]
//! exchanges load reports with the other nodes and sends waiting starts to nodes that have room.
//!
//! | child of the node | on failure | on shutdown |
//! |---|---|---|
//! | `scheduler` actor | restarted; the books live in [`Scheduler`] and survive | stops reporting |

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

/// What the component is started with.
pub struct SchedulerSetup {
    /// This node.
    pub me: NodeId,
    /// Its settings.
    pub options: SchedulerOptions,
    /// Guest workers of this node.
    pub workers: usize,
    /// Instances this node can hold.
    pub capacity: usize,
    /// Connections, for load reports.
    pub net: Net,
    /// The modules in memory here, for load reports.
    pub modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    /// Whether this node may start calls now.
    pub accepting: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// What a scheduler without an actor needs.
pub struct SchedulerParts {
    /// This node.
    pub me: NodeId,
    /// Starts under way at once.
    pub slots: usize,
    /// Instances at once.
    pub capacity: usize,
    /// Starts of one user that may wait.
    pub queue_per_user: usize,
    /// The modules in memory here.
    pub modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    /// Whether this node may start calls now.
    pub accepting: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// What a call needs of a node.
#[derive(Debug, Clone)]
pub struct CallNeeds {
    /// How to choose.
    pub policy: PlacementPolicy,
    /// The only nodes allowed; empty for all.
    pub pin: Vec<NodeId>,
    /// Its module.
    pub wasm: BlobHash,
}

/// What a node has room for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeRoom {
    /// Which.
    pub node: NodeId,
    /// Instances that it can still hold.
    pub free: u32,
    /// Guests that it runs in parallel, estimated from its slots.
    pub cores: u32,
}

/// A node has four slots for each thread that runs guests, unless its settings say otherwise.
fn cores(slots: u32) -> u32 {
    (slots / 4).max(1)
}

impl CallNeeds {
    fn allows(&self, node: NodeId) -> bool {
        self.pin.is_empty() || self.pin.contains(&node)
    }
}

/// The first 8 bytes of a module's hash: enough to guess where it is compiled.
pub fn module_tag(hash: &BlobHash) -> u64 {
    let mut tag = [0; 8];
    tag.copy_from_slice(&hash.0[..8]);
    u64::from_be_bytes(tag)
}

/// Where a start is to go.
pub enum StartPlace {
    /// Start it here, with this slot.
    Here(SlotPermit),
    /// Send it to another node.
    There(RemotePermit),
}

/// A start that waits.
pub struct WaitingStart {
    /// The call.
    pub call: CallId,
    /// Whose it is.
    pub user: Name,
    /// The slots that its user holds here.
    pub holding: Arc<UserSlots>,
    /// What it needs.
    pub needs: CallNeeds,
    /// Whether it may go to another node: not if another node sent it here.
    pub movable: bool,
    /// Whether a place was reserved for it: then it may wait whatever the length of the queue.
    pub reserved: bool,
    /// Its function's live instances here.
    pub function: Arc<FunctionBook>,
    /// Called once, with the place where it starts; must not block.
    pub go: Box<dyn FnOnce(StartPlace) + Send>,
}

impl WaitingStart {
    /// Its position in the queue: behind the starts of its user that need the same.
    fn line(&self) -> QueuePosition {
        let mut hasher = DefaultHasher::new();
        (self.needs.policy as u8, &self.needs.pin, self.movable, Arc::as_ptr(&self.function))
            .hash(&mut hasher);
        QueuePosition { user: self.user.clone(), kind: hasher.finish() }
    }
}

/// Handle of the component. Cheap to clone.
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

/// A user who holds a slot already leaves one in so many slots to the other users: a burst of one
/// user's calls must not delay the first call of another user.
const RESERVED_PART: usize = 4;

/// Most nodes with room that are compared for one call.
const CHOICES: usize = 64;

impl Scheduler {
    /// Starts the component on the current tokio runtime.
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
        // This is the first and only time.
        let _ = scheduler.inner.books.set(books);
        Ok(scheduler)
    }

    /// The component without its actor.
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

    /// Takes a place for an instance here.
    pub fn try_place(&self) -> Option<InstancePermit> {
        if self.inner.draining.load(Ordering::SeqCst) {
            return None;
        }
        self.inner.places.try_take().then(|| InstancePermit(self.inner.clone()))
    }

    /// Takes a slot here, after those that wait for one.
    pub fn try_slot(&self, holding: &Arc<UserSlots>) -> Option<SlotPermit> {
        // What still waits after this cannot start here, perhaps because it is pinned to a node
        // that is gone. It must not block others.
        SchedulerInner::pump(&self.inner);
        self.inner.take_slot(holding).map(|mut slot| {
            slot.pumps = true;
            slot
        })
    }

    /// Where a call starts now, on none of the nodes in `full`; `None` when it is to be queued.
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

    /// Chooses the node for a call by its policy, without those in `tried`. `None` when the call
    /// must wait.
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

    /// Other nodes that may have a place, even without a free slot, those with most places first:
    /// for a call that has no place here.
    pub fn with_places(&self, needs: &CallNeeds) -> Vec<NodeId> {
        let views = self.inner.views.lock();
        let mut nodes: Vec<_> = views
            .candidates(0, 0, clock::now())
            .filter(|c| c.room.free_places > 0 && needs.allows(c.node))
            .collect();
        nodes.sort_by_key(|c| std::cmp::Reverse(c.room.free_places));
        nodes.into_iter().map(|c| c.node).collect()
    }

    /// The room of each allowed node that takes calls, including this one.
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

    /// Queues a start; `instances` is its function's limit. Returns `false` and does nothing when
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

    /// Whether a user's queue is full here.
    pub fn is_queue_full(&self, user: &Name) -> bool {
        self.waiting() > 0 && self.inner.queue.lock().len_of(user) >= self.inner.queue_per_user
    }

    /// Starts of one user that may wait here.
    pub fn queue_per_user(&self) -> usize {
        self.inner.queue_per_user
    }

    /// The waiting starts that may run on none of the nodes that are `up`, nor here.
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

    /// Removes a start from the queue, if it still waits.
    pub fn take_queued(&self, call: CallId) -> Option<WaitingStart> {
        let mut queue = self.inner.queue.lock();
        let taken = queue.remove(call);
        self.inner.waiting.store(queue.len(), Ordering::SeqCst);
        taken.map(|(_, waiting)| waiting)
    }

    /// The permit for a start that is sent to a node.
    pub fn remote(&self, node: NodeId) -> RemotePermit {
        self.inner.views.lock().sent(node);
        RemotePermit(self.inner.clone(), node)
    }

    /// A start could not be sent to a node. The node counts as full until its next report;
    /// otherwise the starts that wait here would be sent to it over and over.
    pub fn unreached(&self, node: NodeId) {
        self.inner.views.lock().reply(node, RoomReport::default(), clock::now());
    }

    /// A node was lost.
    pub fn lost(&self, node: NodeId) {
        self.inner.views.lock().lost(node);
    }

    /// A node reported its room.
    pub fn note_room(&self, node: NodeId, room: RoomReport) {
        self.inner.views.lock().reply(node, room, clock::now());
    }

    /// What this node can take now.
    pub fn room(&self) -> RoomReport {
        let clip = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        RoomReport {
            free_slots: clip(self.inner.slots.free().saturating_sub(self.inner.reserved())),
            free_places: clip(self.inner.places.free()),
            running: clip(self.inner.running.load(Ordering::SeqCst)),
            live: clip(self.inner.live.load(Ordering::SeqCst)),
        }
    }

    /// Starts that wait here.
    pub fn waiting(&self) -> usize {
        self.inner.waiting.load(Ordering::SeqCst)
    }

    /// From now on this node tells the others to send nothing here.
    pub fn stop_accepting(&self) {
        self.inner.stopping.store(true, Ordering::SeqCst);
    }

    /// Turns drain mode on or off. While it is on, new calls run on other nodes, and accepted ones
    /// finish here.
    pub fn set_draining(&self, draining: bool) {
        self.inner.draining.store(draining, Ordering::SeqCst);
    }

    /// Whether calls may be sent here by other nodes.
    pub fn takes_calls(&self) -> bool {
        self.accepting() && !self.inner.draining.load(Ordering::SeqCst)
    }

    /// Ends the reports to other nodes.
    pub fn stop(&self) {
        self.inner.books.get().inspect(|books| books.stop());
    }

    /// Whether this node takes new calls.
    pub fn accepting(&self) -> bool {
        !self.inner.stopping.load(Ordering::SeqCst) && (self.inner.accepting)()
    }
}

thread_local! {
    /// Whether this thread is starting waiting calls. One that ends at once returns its slot, and
    /// a long queue of those would else be worked off by recursion.
    static PUMPING: Cell<bool> = const { Cell::new(false) };
}

struct PumpGuard;

impl Drop for PumpGuard {
    fn drop(&mut self) {
        PUMPING.set(false);
    }
}

impl SchedulerInner {
    /// The first of the other nodes to compare. Of many nodes only some are compared, from a random
    /// one on, so that nodes with the same reports do not all choose the same one.
    fn first(&self, views: &NodeViews) -> usize {
        match views.len() {
            0..=CHOICES => 0,
            many => self.gossip.lock().draw(many),
        }
    }

    /// Starts waiting calls while there are slots. Called by whoever frees something.
    fn pump(self: &Arc<Self>) {
        if self.waiting.load(Ordering::SeqCst) == 0 || PUMPING.replace(true) {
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
                            // Another thread took the slot first, so this start waits again.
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

    /// Slots that only users without a slot may take.
    fn reserved(&self) -> usize {
        self.slots.total() / RESERVED_PART
    }

    fn may_take(&self, holding: &UserSlots) -> bool {
        let free = self.slots.free();
        free > self.reserved() || (free > 0 && holding.0.load(Ordering::SeqCst) == 0)
    }

    /// Takes a slot for a user. Returning it starts what waits only once `pumps` is set.
    fn take_slot(self: &Arc<Self>, holding: &Arc<UserSlots>) -> Option<SlotPermit> {
        if !self.may_take(holding) || !self.slots.try_take() {
            return None;
        }
        holding.0.fetch_add(1, Ordering::SeqCst);
        Some(SlotPermit { inner: self.clone(), holding: holding.clone(), pumps: false })
    }
}
