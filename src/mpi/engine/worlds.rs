//! The table of worlds that have ranks on this node.
//!
//! A world is created when its first local rank starts, and removed when its last one exits. The
//! ranks of a job start at slightly different times, so messages that arrive before their world
//! exists are buffered. The announcement of spawned ranks creates a world too, also on a node that
//! had removed it.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_instance::CallControl;
use faasm_net::{BulkStream, Inbound, Net, Peer, PeerTable, ServiceId};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::jobs::stop::{DelayKind, StopOrder, StopReport};
use faasm_wire::mpi::processes::JobExpansion;
use faasm_wire::mpi::{MAX_RANKS, MpiMessage, MpiMessageKind, MpiPull, RankAssignment, WorldId};
use faasm_wire::{MalformedMessage, decode};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::RankEndpoint;
use super::incoming::malformed;
use super::remote_ranks::{RemoteRanks, WorldRegistry};
use super::world::{RankTraffic, RankWorld};
use crate::metrics as names;

/// How long early messages wait for their world's first local rank. A world of this age is also
/// removed if it has no running local rank.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a new world waits for a connection to each of its nodes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often those timeouts are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Limits on early messages: the number of worlds, and their total size.
const MAX_EARLY_WORLDS: usize = 256;
const MAX_EARLY_BYTES: usize = 64 << 20;
/// The bytes that an early message is charged in addition to its payload.
const EARLY_MESSAGE_OVERHEAD: usize = 256;
/// The number of finished worlds that are remembered.
const MAX_FINISHED_WORLDS: usize = 256;

/// The handle to this node's MPI engine. Cheap to clone.
#[derive(Clone)]
pub struct Worlds(Arc<WorldsInner>);

struct WorldsInner {
    me: NodeId,
    workers: usize,
    net: Net,
    control: Handle,
    weak_self: Weak<WorldsInner>,
    table: Mutex<WorldTable>,
    tasks: Mutex<Vec<AbortHandle>>,
}

#[derive(Default)]
struct WorldTable {
    live: HashMap<WorldId, LiveWorld>,
    early: HashMap<WorldId, EarlyMessages>,
    early_bytes: usize,
    finished: VecDeque<FinishedWorld>,
}

struct LiveWorld {
    world: Arc<RankWorld>,
    /// When it was created, or last expanded.
    created_at: Instant,
}

/// The messages for a world that has not started on this node.
struct EarlyMessages {
    deadline: Instant,
    bytes: usize,
    messages: Vec<(Peer, MpiMessageKind, Bytes)>,
}

/// What is remembered of a finished world.
struct FinishedWorld {
    id: WorldId,
    traffic: Vec<RankTraffic>,
    aborted: Option<(i32, String)>,
}

/// A world and its ranks that are running on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalWorld {
    pub world: WorldId,
    pub ranks: Vec<u32>,
}

impl Worlds {
    /// Starts the engine and registers it for messages from other nodes. Call this before
    /// [`Net::open`]. `workers` is the number of ranks that can run on this node at once.
    pub fn start(me: NodeId, net: &Net, workers: usize) -> Self {
        let control = net.runtime().clone();
        let inner = Arc::new_cyclic(|weak_self| WorldsInner {
            me,
            workers,
            net: net.clone(),
            control: control.clone(),
            weak_self: weak_self.clone(),
            table: Mutex::default(),
            tasks: Mutex::default(),
        });
        net.register(ServiceId::Mpi, Arc::new(Self(inner.clone())));
        let watching = control.spawn(watch(Arc::downgrade(&inner), net.clone()));
        inner.tasks.lock().push(watching.abort_handle());
        Self(inner)
    }

    /// Stops watching for lost nodes and timeouts.
    pub fn stop(&self) {
        self.0.tasks.lock().drain(..).for_each(|task| task.abort());
    }

    /// Returns the traffic from this node's ranks in the latest attempt at a job, which may have
    /// finished recently.
    pub fn traffic(&self, world: CallId) -> Vec<RankTraffic> {
        let latest = {
            let table = self.0.table.lock();
            let finished = table.finished.iter().map(|finished| finished.id);
            let all = table.live.keys().copied().chain(finished);
            all.filter(|id| id.world == world).max_by_key(|id| id.attempt)
        };
        latest.map_or_else(Vec::new, |id| self.traffic_of(id, 0..MAX_RANKS))
    }

    fn traffic_of(&self, id: WorldId, senders: Range<u32>) -> Vec<RankTraffic> {
        let live = {
            let table = self.0.table.lock();
            match table.live.get(&id) {
                Some(live) => live.world.clone(),
                None => {
                    let finished = table.finished.iter().find(|finished| finished.id == id);
                    let pairs = finished.map_or(&[][..], |finished| &finished.traffic);
                    let first_of = |rank| pairs.partition_point(|pair| pair.from < rank);
                    return pairs[first_of(senders.start)..first_of(senders.end)].to_vec();
                }
            }
        };
        live.traffic(senders)
    }

    pub fn running_ranks(&self) -> Vec<LocalWorld> {
        let live: Vec<_> = {
            let table = self.0.table.lock();
            table.live.iter().map(|(id, live)| (*id, live.world.clone())).collect()
        };
        let running = |(world, live): (WorldId, Arc<RankWorld>)| LocalWorld {
            world,
            ranks: live.running_ranks(),
        };
        live.into_iter().map(running).collect()
    }

    /// Returns the exit code and the reason, if this node knows that the job was aborted.
    pub fn aborted(&self, world: WorldId) -> Option<(i32, String)> {
        let table = self.0.table.lock();
        if let Some(live) = table.live.get(&world) {
            return live.world.failures.lock().aborted.clone();
        }
        table.finished.iter().find(|finished| finished.id == world)?.aborted.clone()
    }

    /// Registers a rank that is starting on this node, and returns its endpoint.
    pub fn endpoint(
        &self,
        assignment: &RankAssignment,
        control: &Arc<CallControl>,
    ) -> Result<Arc<RankEndpoint>, CallError> {
        let invalid = |reason: &str| CallError::new(Errno::Inval, reason);
        let ranks = u32::try_from(assignment.nodes.len()).unwrap_or(u32::MAX);
        if ranks > MAX_RANKS {
            return Err(invalid("an MPI job can have at most 4096 ranks"));
        }
        if assignment.nodes.get(assignment.rank as usize) != Some(&self.0.me) {
            return Err(invalid("the MPI rank is not assigned to this node"));
        }
        let (world, rank) = (self.get_or_create_world(assignment)?, assignment.job_rank());
        let first = rank - assignment.rank;
        let matches = match assignment.spawned {
            None => world.nodes == assignment.nodes,
            Some(_) => {
                let nodes = (first..first.saturating_add(ranks)).map(|rank| world.find_node(rank));
                world.is_spawned(first) && nodes.eq(assignment.nodes.iter().copied().map(Some))
            }
        };
        if !matches {
            return Err(invalid("the ranks of the MPI job were given different node lists"));
        }
        let Some(local) = world.local_rank(rank).map(std::borrow::Cow::into_owned) else {
            return Err(invalid("the MPI rank is not assigned to this node"));
        };
        if local.has_started.swap(true, Ordering::AcqRel) {
            return Err(CallError::new(Errno::Exist, "the MPI rank is already running"));
        }
        local.control.get_or_init(|| control.clone());
        world.on_rank_start(rank, control);
        Ok(RankEndpoint::attach(world, rank, local))
    }

    /// Returns a rank's world, which the first local rank creates unless it was spawned.
    fn get_or_create_world(
        &self,
        assignment: &RankAssignment,
    ) -> Result<Arc<RankWorld>, CallError> {
        let id = WorldId { world: assignment.world, attempt: assignment.attempt };
        let mut table = self.0.table.lock();
        if let Some(live) = table.live.get(&id) {
            return Ok(live.world.clone());
        }
        if table.is_finished(id) || assignment.spawned.is_some() {
            return Err(finished_error());
        }
        let world = self.create_world(id, &assignment.nodes);
        table.insert(world.clone());
        Ok(world)
    }

    fn create_world(&self, id: WorldId, nodes: &[NodeId]) -> Arc<RankWorld> {
        let WorldsInner { me, workers, net, control, weak_self, .. } = &*self.0;
        let registry: Weak<dyn WorldRegistry> = weak_self.clone();
        let remote = RemoteRanks::new(net.clone(), registry, nodes);
        Arc::new(RankWorld::new(id, *me, nodes.to_vec(), Some(remote), (control.clone(), *workers)))
    }

    /// Adds spawned ranks to a world, which it creates if necessary.
    pub(crate) fn expand(&self, job: CallId, expansion: &JobExpansion) -> Result<(), CallError> {
        let invalid = || CallError::new(Errno::Inval, "invalid announcement of spawned MPI ranks");
        if !expansion.is_valid() {
            return Err(invalid());
        }
        let id = WorldId { world: job, attempt: expansion.attempt };
        let mut table = self.0.table.lock();
        if let Some(live) = table.live.get_mut(&id) {
            if live.world.nodes != expansion.initial {
                return Err(invalid());
            }
            live.created_at = Instant::now();
            live.world.expand(expansion, false, false);
            return Ok(());
        }
        let has_finished = table.is_finished(id);
        if has_finished && !expansion.added.contains(&self.0.me) {
            return Ok(());
        }
        table.finished.retain(|finished| finished.id != id || finished.aborted.is_some());
        if table.is_finished(id) {
            return Err(finished_error());
        }
        let world = self.create_world(id, &expansion.initial);
        world.expand(expansion, true, has_finished);
        table.insert(world);
        Ok(())
    }

    pub(crate) fn stop_ranks(&self, world: WorldId, order: &StopOrder) -> StopReport {
        if let Some(world) = self.find(world) {
            return world.stop_ranks(order);
        }
        let (kind, state) = match self.0.table.lock().is_finished(world) {
            true => (DelayKind::Unsupported, "exited"),
            false => (DelayKind::Running, "not started"),
        };
        let mut report = StopReport::default();
        report.add_delay(kind, || format!("the ranks on node {} have {state}", self.0.me));
        report
    }

    pub(crate) fn release_ranks(&self, world: WorldId, stop: u64) {
        if let Some(world) = self.find(world) {
            world.release_ranks(stop);
        }
    }

    fn find(&self, world: WorldId) -> Option<Arc<RankWorld>> {
        self.0.table.lock().live.get(&world).map(|live| live.world.clone())
    }

    /// Stops waiting for ranks that will not start.
    pub(crate) fn withdraw(&self, world: WorldId, ranks: Range<u32>) {
        if ranks.start == 0 {
            return self.0.end_attempt(world);
        }
        if let Some(world) = self.find(world) {
            world.withdraw(ranks);
            world.remove_if_finished();
        }
    }
}

fn finished_error() -> CallError {
    CallError::new(Errno::Stale, "this attempt at the MPI job has already finished")
}

impl RankWorld {
    /// Removes the world from the table if it has no ranks left on this node.
    pub(super) fn remove_if_finished(&self) {
        let Some(registry) = self.remote.as_ref().and_then(|remote| remote.registry.upgrade())
        else {
            return;
        };
        if self.is_finished_here() {
            registry.remove_world(self.id);
        }
    }

    fn is_finished_here(&self) -> bool {
        let failures = self.failures.lock();
        self.local_ranks().all(|(rank, local)| {
            // After an abort, do not wait for ranks that have not started.
            let is_abandoned =
                failures.aborted.is_some() && !local.has_started.load(Ordering::Acquire);
            failures.exited.contains(rank) || is_abandoned
        })
    }
}

impl WorldRegistry for WorldsInner {
    fn remove_world(&self, id: WorldId) {
        // Check again under the lock, because a spawn may have added ranks.
        self.remove_world_if(id, |live| live.world.is_finished_here());
    }
}

impl WorldsInner {
    /// Stops waiting for the ranks of an attempt that have not started.
    fn end_attempt(&self, id: WorldId) {
        let mut table = self.table.lock();
        let Some(world) = table.live.get(&id).map(|live| live.world.clone()) else {
            table.early_bytes -= table.early.remove(&id).map_or(0, |early| early.bytes);
            if !table.is_finished(id) {
                table.remember(FinishedWorld { id, traffic: Vec::new(), aborted: None });
            }
            return;
        };
        drop(table);
        for (rank, local) in world.local_ranks() {
            if !local.has_started.swap(true, Ordering::AcqRel) {
                world.on_rank_exit(rank, true, "");
            }
        }
        world.remove_if_finished();
    }

    fn remove_world_if(&self, id: WorldId, condition: impl Fn(&LiveWorld) -> bool) {
        let mut table = self.table.lock();
        if !table.live.get(&id).is_some_and(condition) {
            return;
        }
        let Some(live) = table.live.remove(&id) else { return };
        let aborted = live.world.failures.lock().aborted.clone();
        table.remember(FinishedWorld {
            id,
            traffic: live.world.traffic(0..live.world.size()),
            aborted,
        });
    }
}

impl WorldTable {
    /// Adds a world and replays its early messages. The table is locked meanwhile, so that no later
    /// message can overtake these.
    fn insert(&mut self, world: Arc<RankWorld>) {
        if let Some(early) = self.early.remove(&world.id) {
            self.early_bytes -= early.bytes;
            for (peer, header, body) in early.messages {
                if let Err(error) = world.handle_message(peer, header, body) {
                    tracing::warn!(peer = %peer.node, %error, "ignoring a malformed MPI message");
                }
            }
        }
        self.live.insert(world.id, LiveWorld { world, created_at: Instant::now() });
    }

    fn remember(&mut self, world: FinishedWorld) {
        if self.finished.len() >= MAX_FINISHED_WORLDS {
            self.finished.pop_front();
        }
        self.finished.push_back(world);
    }

    /// Whether this attempt at a job has finished or been superseded.
    fn is_finished(&self, id: WorldId) -> bool {
        let newer = |known: &WorldId| known.world == id.world && known.attempt > id.attempt;
        self.finished.iter().any(|finished| finished.id == id || newer(&finished.id))
            || self.live.keys().any(newer)
    }

    /// Buffers a message for a world that has not started on this node.
    fn buffer_early(&mut self, peer: Peer, message: MpiMessage, body: Bytes) {
        let cost = body.len() + EARLY_MESSAGE_OVERHEAD;
        let known = self.early.contains_key(&message.world);
        if self.early_bytes + cost > MAX_EARLY_BYTES
            || (!known && self.early.len() >= MAX_EARLY_WORLDS)
        {
            tracing::warn!(
                peer = %peer.node,
                "dropping a message for an MPI job that has not started here: the buffer is full"
            );
            return;
        }
        let deadline = Instant::now() + START_TIMEOUT;
        let early = self.early.entry(message.world);
        let early =
            early.or_insert_with(|| EarlyMessages { deadline, bytes: 0, messages: Vec::new() });
        early.bytes += cost;
        early.messages.push((peer, message.kind, body));
        self.early_bytes += cost;
    }

    /// Removes the early messages of worlds that did not start in time, and returns the nodes that
    /// sent them.
    fn expire_early(&mut self, now: Instant) -> Vec<(WorldId, Vec<NodeId>)> {
        let expired: Vec<_> = self.early.extract_if(|_, early| early.deadline <= now).collect();
        self.early_bytes -= expired.iter().map(|(_, early)| early.bytes).sum::<usize>();
        debug_assert_eq!(self.early.is_empty(), self.early_bytes == 0, "early bytes were leaked");
        expired
            .into_iter()
            .map(|(id, early)| {
                let mut nodes: Vec<_> = early.messages.iter().map(|(peer, ..)| peer.node).collect();
                nodes.sort_unstable();
                nodes.dedup();
                (id, nodes)
            })
            .collect()
    }
}

impl Inbound for Worlds {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        let message: MpiMessage = decode("MPI message", head)?;
        // One-sided messages have limits of their own.
        if body.len() > faasm_wire::mpi::MAX_EAGER
            && !matches!(message.kind, MpiMessageKind::Rma(..))
        {
            return Err(malformed("the payload exceeds the eager limit"));
        }
        let world = {
            let mut table = self.0.table.lock();
            match table.live.get(&message.world) {
                Some(live) => live.world.clone(),
                None => {
                    // Messages for a finished world are dropped.
                    if !table.is_finished(message.world) {
                        table.buffer_early(from, message, body);
                    }
                    return Ok(());
                }
            }
        };
        world.handle_message(from, message.kind, body)
    }

    fn bulk(&self, from: Peer, head: &[u8], stream: BulkStream) -> Result<(), MalformedMessage> {
        let pull: MpiPull = decode("MPI stream", head)?;
        let world = self.0.table.lock().live.get(&pull.world).map(|live| live.world.clone());
        match world {
            Some(world) => world.serve_rendezvous(from, &pull, stream),
            None => Ok(()),
        }
    }
}

/// Checks for lost nodes and timeouts, periodically and whenever a peer's status changes.
async fn watch(inner: Weak<WorldsInner>, net: Net) {
    let mut peers = net.peers();
    drop(net);
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    loop {
        let is_closed = tokio::select! {
            changed = peers.changed() => changed.is_err(),
            _ = ticks.tick() => false,
        };
        let Some(inner) = inner.upgrade().filter(|_| !is_closed) else { return };
        let table = peers.borrow_and_update().clone();
        inner.check_worlds(&table, Instant::now());
    }
}

impl WorldsInner {
    fn check_worlds(&self, peers: &PeerTable, now: Instant) {
        let (expired, live): (Vec<_>, Vec<_>) = {
            let mut table = self.table.lock();
            let live: Vec<_> =
                table.live.values().map(|live| (live.world.clone(), live.created_at)).collect();
            let expired = table.expire_early(now);
            metrics::gauge!(names::WORLDS).set(live.len() as f64);
            metrics::gauge!(names::EARLY_BYTES).set(table.early_bytes as f64);
            (expired, live)
        };
        for (world, nodes) in expired {
            for node in nodes {
                let message = MpiMessage { world, kind: MpiMessageKind::NoLocalRanks };
                // If this fails, the node is unreachable and detects that by itself.
                let _ = self.net.send(node, ServiceId::Mpi, &message, Bytes::new());
            }
        }
        for (world, created_at) in live {
            let Some(remote) = &world.remote else { continue };
            let nodes = world.occupied_nodes();
            let mut lost = remote.lost_nodes(&nodes, peers);
            let age = now.saturating_duration_since(created_at);
            if age > CONNECT_TIMEOUT {
                lost.extend(remote.unconnected_nodes(&nodes));
            }
            lost.into_iter().for_each(|node| world.on_node_lost(node));
            self.remove_world_if(world.id, |live| {
                now.saturating_duration_since(live.created_at) > START_TIMEOUT
                    && live.world.running_ranks().is_empty()
            });
        }
    }
}
