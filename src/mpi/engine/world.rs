//! A world is the set of ranks of one attempt at a job. This is its state on one node, and the
//! delivery of messages to its local ranks.

use std::borrow::Cow;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use faasm_instance::CallControl;
use faasm_instance::ranks::RankProbe;
use faasm_types::id::{CallId, NodeId};
use faasm_util::actor::{catch_panic, panic_text};
use faasm_util::busy_poll::PollBackoff;
use faasm_wire::jobs::SentTraffic;
use faasm_wire::mpi::WorldId;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::failure::FailureState;
use super::inbox::{MessageBody, PostedReceive, UnexpectedMessage};
use super::mailbox::{LockedInbox, RankMailbox};
use super::remote_ranks::RemoteRanks;
use super::sent::SentCounters;
use super::shared_memory::SharedCollectives;
use super::spawned::SpawnedRanks;
use super::stop::WorldStop;
use super::{ReceiveTarget, RequestStatus, copy};
use crate::constants as c;
use crate::stop::StopGate;

/// A copy of more bytes than this runs on the blocking pool.
const MAX_INLINE_COPY: u64 = 8 << 20;

/// One node's view of the ranks of a job.
#[derive(Debug)]
pub struct RankWorld {
    pub(super) id: WorldId,
    pub(super) me: NodeId,
    /// The node of each initial rank.
    pub(super) nodes: Vec<NodeId>,
    /// The same when the job first started, if this attempt was restored from a checkpoint.
    pub(super) homes: OnceLock<Vec<NodeId>>,
    /// One entry for each initial rank. Only those of local ranks are used.
    pub(super) ranks: Vec<Arc<LocalRank>>,
    /// Lock order: after `failures`. The paths between initial ranks never lock it.
    pub(super) spawned: RwLock<SpawnedRanks>,
    /// Set once `spawned` is in use.
    pub(super) is_expanded: AtomicBool,
    /// The number of ranks that can run on this node at once.
    pub(super) workers: usize,
    /// Whether all local ranks can run at once, which busy-polling requires.
    pub(super) fits_workers: AtomicBool,
    /// Whether any rank is on another node.
    pub(super) is_distributed: AtomicBool,
    /// Suspends busy-polling after misses.
    pub(super) poll_backoff: PollBackoff,
    /// `None` for a world that was created without a network.
    pub(super) remote: Option<RemoteRanks>,
    pub(super) collectives: SharedCollectives,
    pub(super) windows: super::window_table::WindowTable,
    /// Set at the first exit, revocation, abort or abandoned collective. Until then, the send and
    /// receive paths need not lock `failures`.
    pub(super) has_failures: AtomicBool,
    /// Lock order: after an inbox.
    pub(super) failures: Mutex<FailureState>,
    pub(super) stop: WorldStop,
    /// Runs background tasks.
    pub(super) runtime: Handle,
}

/// The state of a rank on this node.
#[derive(Debug, Default)]
pub(super) struct LocalRank {
    pub mailbox: RankMailbox,
    /// The core on which the rank is busy-polling, plus one; 0 if it is not in a long poll.
    pub polling_core: AtomicUsize,
    /// Terminates the rank when the job is aborted.
    pub control: OnceLock<Arc<CallControl>>,
    /// The MPI function in which the rank is blocked.
    pub blocked_call: Mutex<Option<&'static str>>,
    /// Whether the rank has started. It stays set after the rank exits.
    pub has_started: AtomicBool,
    /// Whether the rank handles errors, so that another rank's failure need not abort the job.
    pub is_fault_tolerant: AtomicBool,
    /// Has a receiver for each payload that the rank has sent and that may still be in flight.
    pub payloads_in_flight: watch::Sender<()>,
    pub sent: SentCounters,
    pub gate: Arc<StopGate>,
    /// The number of its background operations, for which a checkpoint waits.
    pub operations: AtomicUsize,
}

/// The traffic from one rank to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RankTraffic {
    pub from: u32,
    pub to: u32,
    pub messages: u64,
    pub bytes: u64,
}

impl RankProbe for LocalRank {
    fn sent_traffic(&self) -> Vec<SentTraffic> {
        self.sent.totals()
    }

    fn blocked_in(&self) -> Option<&'static str> {
        *self.blocked_call.lock()
    }
}

impl RankWorld {
    /// Creates a world whose ranks are all on this node.
    pub fn local(size: u32, runtime: Handle) -> Arc<Self> {
        let me = NodeId(0);
        let id = WorldId { world: CallId(0), attempt: 0 };
        let workers = std::thread::available_parallelism().map_or(1, usize::from);
        Arc::new(Self::new(id, me, vec![me; size as usize], None, (runtime, workers)))
    }

    /// Like [`Self::local`], but all collectives use messages, as they do between nodes.
    pub fn without_shared_memory(size: u32, runtime: Handle) -> Arc<Self> {
        let world = Self::local(size, runtime);
        world.collectives.disable();
        world
    }

    /// `workers` is the number of ranks that can run on this node at once.
    pub(super) fn new(
        id: WorldId,
        me: NodeId,
        nodes: Vec<NodeId>,
        remote: Option<RemoteRanks>,
        (runtime, workers): (Handle, usize),
    ) -> Self {
        let fits_workers = nodes.iter().filter(|node| **node == me).count() <= workers;
        let is_distributed = nodes.iter().any(|node| *node != me);
        let ranks = nodes.iter().map(|_| Arc::default()).collect();
        let (has_failures, failures) = (AtomicBool::new(false), Mutex::default());
        let collectives = SharedCollectives::default();
        Self {
            id,
            me,
            nodes,
            homes: OnceLock::new(),
            ranks,
            spawned: RwLock::default(),
            is_expanded: AtomicBool::new(false),
            workers,
            fits_workers: AtomicBool::new(fits_workers),
            is_distributed: AtomicBool::new(is_distributed),
            poll_backoff: PollBackoff::default(),
            remote,
            collectives,
            windows: Default::default(),
            has_failures,
            failures,
            stop: WorldStop::default(),
            runtime,
        }
    }

    /// Wraps a background task so that its panic aborts the job. Ranks would otherwise wait until
    /// their deadline for the request that the task was to complete.
    pub(super) fn abort_on_panic<F: Future<Output = ()>>(
        self: &Arc<Self>,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        let world = Arc::clone(self);
        async move {
            if let Err(panic) = catch_panic(task).await {
                world.abort_after_panic(&panic.message);
            }
        }
    }

    fn abort_after_panic(self: &Arc<Self>, panic: &str) {
        self.abort(c::MPI_ERR_INTERN, &format!("internal runtime error: {panic}"), None);
    }

    /// Whether a local rank should busy-poll before it sleeps.
    pub(super) fn can_busy_poll(&self) -> bool {
        self.fits_workers.load(Ordering::Relaxed) && self.poll_backoff.should_poll()
    }

    /// Records this rank's core, and returns whether another local rank is busy-polling on the same
    /// one. If so, each keeps the other from running.
    pub(super) fn shares_core(&self, local: &Arc<LocalRank>) -> bool {
        let core = rustix::thread::sched_getcpu() + 1;
        local.polling_core.store(core, Ordering::Relaxed);
        self.local_ranks().any(|(_, other)| {
            !Arc::ptr_eq(local, &other) && other.polling_core.load(Ordering::Relaxed) == core
        })
    }

    /// Drains the rings of all local ranks. Call this before announcing that a rank will send no
    /// more, so that receivers find everything that it has sent.
    pub(super) fn drain_rings(&self) {
        self.local_ranks().for_each(|(_, local)| drop(local.mailbox.lock()));
    }

    /// Returns the number of initial ranks.
    pub(super) fn size(&self) -> u32 {
        u32::try_from(self.nodes.len()).unwrap_or(u32::MAX)
    }

    /// Returns the state of a rank, if it is on this node. A spawned rank has none after its exit.
    #[inline]
    pub(super) fn local_rank(&self, rank: u32) -> Option<Cow<'_, Arc<LocalRank>>> {
        match self.nodes.get(rank as usize) {
            Some(node) => (*node == self.me).then(|| Cow::Borrowed(&self.ranks[rank as usize])),
            None => self.local_spawned_rank(rank).map(Cow::Owned),
        }
    }

    #[inline(never)]
    fn local_spawned_rank(&self, rank: u32) -> Option<Arc<LocalRank>> {
        self.spawned.read().local.get(&rank).cloned()
    }

    pub(super) fn local_ranks(&self) -> impl Iterator<Item = (u32, Cow<'_, Arc<LocalRank>>)> {
        let initial = (0..).zip(self.nodes.iter().zip(&self.ranks));
        let initial = initial.filter(|(_, (node, _))| **node == self.me);
        let spawned = self.is_expanded().then(|| self.spawned.read().local.clone());
        let spawned = spawned.into_iter().flatten().map(|(rank, local)| (rank, Cow::Owned(local)));
        initial.map(|(rank, (_, local))| (rank, Cow::Borrowed(local))).chain(spawned)
    }

    /// Returns the node of a rank, or `None` if this node has never heard of it.
    pub(super) fn find_node(&self, rank: u32) -> Option<NodeId> {
        let initial = self.nodes.get(rank as usize).copied();
        initial.or_else(|| self.spawned.read().nodes.get(&rank).copied())
    }

    /// Returns the nodes that receive this node's broadcasts.
    pub(super) fn other_nodes(&self) -> Vec<NodeId> {
        let mut nodes = match self.is_expanded() {
            true => self.spawned.read().announced.iter().copied().collect(),
            false => self.nodes.clone(),
        };
        nodes.sort_unstable();
        nodes.dedup();
        nodes.retain(|node| *node != self.me);
        nodes
    }

    /// Counts one message from a local rank.
    pub(super) fn record_send(&self, from: &LocalRank, to: u32, bytes: u64) {
        if !self.is_spawned(to) {
            from.sent.record(to, self.nodes.len(), bytes);
        } else if let Some(node) = self.find_node(to) {
            from.sent.record_spawned(to, node, bytes);
        }
    }

    /// Returns the traffic from these local ranks, sorted by sender and receiver. Pairs without
    /// messages are omitted.
    pub(super) fn traffic(&self, senders: Range<u32>) -> Vec<RankTraffic> {
        let rows = senders.filter_map(|from| Some((from, self.local_rank(from)?.sent.totals())));
        let pairs = rows.flat_map(|(from, row)| {
            row.into_iter().map(move |SentTraffic { to, messages, bytes }| RankTraffic {
                from,
                to,
                messages,
                bytes,
            })
        });
        pairs.collect()
    }

    /// Returns the local ranks that have started and not exited.
    pub(super) fn running_ranks(&self) -> Vec<u32> {
        let failures = self.failures.lock();
        let running = self.local_ranks().filter(|(rank, local)| {
            local.has_started.load(Ordering::Acquire) && !failures.exited.contains(*rank)
        });
        running.map(|(rank, _)| rank).collect()
    }

    /// Delivers a message to a matching posted receive, or else enqueues it as unexpected. `inbox`
    /// is that of the receiver. Gives the message back if the inbox is full.
    pub(super) fn match_or_enqueue(
        self: &Arc<Self>,
        to: u32,
        local: &LocalRank,
        mut inbox: LockedInbox<'_>,
        message: UnexpectedMessage,
    ) -> Result<(), UnexpectedMessage> {
        if let Some(posted) = inbox.match_posted(&message.envelope) {
            drop(inbox);
            self.deliver(to, posted, message);
            return Ok(());
        }
        let request = message.request.clone();
        let slot = inbox.enqueue(message)?;
        if let Some(request) = request {
            request.set_location(super::request::QueueLocation::Unexpected(to, slot));
        }
        drop(inbox);
        local.mailbox.wake_probes();
        Ok(())
    }

    /// Transfers the payload of a matched message to its receive, and completes both sides.
    pub(super) fn deliver(
        self: &Arc<Self>,
        to: u32,
        posted: PostedReceive,
        message: UnexpectedMessage,
    ) {
        debug_assert!(posted.pattern.matches(&message.envelope), "delivered to the wrong receive");
        match message.body {
            MessageBody::Host(_) => self.copy(to, &posted, &message),
            MessageBody::Guest(_) => self.receive_local_rendezvous(to, posted, message),
            MessageBody::Remote(_, send_id) => {
                self.receive_remote_rendezvous(to, posted, &message, send_id)
            }
        }
    }

    /// Copies the payload directly from the sender's memory. A large copy runs on the blocking
    /// pool.
    fn receive_local_rendezvous(
        self: &Arc<Self>,
        to: u32,
        posted: PostedReceive,
        message: UnexpectedMessage,
    ) {
        let bytes = message.bytes().min(posted.target.capacity());
        if bytes > MAX_INLINE_COPY && matches!(posted.target, ReceiveTarget::Guest(_)) {
            let world = Arc::clone(self);
            self.stop.begin_work();
            self.runtime.spawn_blocking(move || {
                let copy = AssertUnwindSafe(|| world.copy(to, &posted, &message));
                if let Err(panic) = catch_unwind(copy) {
                    world.abort_after_panic(&panic_text(&*panic));
                }
                world.stop.end_work();
            });
            return;
        }
        self.copy(to, &posted, &message);
    }

    /// Copies a payload that is on this node, completes the receive and notifies the sender.
    fn copy(self: &Arc<Self>, to: u32, posted: &PostedReceive, message: &UnexpectedMessage) {
        // The receiver may exit as soon as its receive is complete.
        self.acknowledge_message(to, message);
        let status = complete_receive(posted, message);
        if let Some(sender) = &message.request {
            sender.complete(status, None);
        }
    }
}

/// Copies a payload to its target and completes the receive. Returns the status for the sender.
pub(super) fn complete_receive(
    posted: &PostedReceive,
    message: &UnexpectedMessage,
) -> RequestStatus {
    let copied = copy::copy(&posted.target, &message.body);
    let (mut error, mut bytes, mut host) = (c::MPI_SUCCESS, 0, None);
    let mut sender = RequestStatus::EMPTY;
    match copied {
        Ok(copied) => (bytes, host) = copied,
        Err(copy::CopyFault::Target(class)) => error = class,
        Err(copy::CopyFault::Source(class)) => {
            sender = RequestStatus::failed(class);
            error = c::MPIX_ERR_PROC_FAILED;
        }
    }
    debug_assert!(bytes <= posted.target.capacity(), "the copy overran the receive buffer");
    if error == c::MPI_SUCCESS && bytes < message.bytes() {
        error = c::MPI_ERR_TRUNCATE;
    }
    posted.request.complete(RequestStatus::received(&message.envelope, bytes, error), host);
    sender
}

/// Fails these receives, and the local sends that wait for these messages.
pub(super) fn fail_all(posted: Vec<PostedReceive>, unexpected: Vec<UnexpectedMessage>, class: i32) {
    let receives = posted.into_iter().map(|posted| posted.request);
    let sends = unexpected.into_iter().filter_map(|message| message.request);
    receives.chain(sends).for_each(|request| request.fail(class));
}
