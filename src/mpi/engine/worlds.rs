//! The table of worlds that have ranks on this node.
//!
//! A world is created when its first local rank starts, and removed when its last one exits. The
//! ranks of a job start at slightly different times, so messages that arrive before their world
//! exists are buffered.

use std::any::Any;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::RankEndpoint;
use super::incoming::wrong;
use super::remote_ranks::{RemoteRanks, WorldHome};
use super::world::{RankTraffic, RankWorld};
use crate::errno::{CallError, Errno};
use crate::id::{CallId, NodeId};
use crate::instance::CallControl;
use crate::instance::ranks::RankSpace;
use crate::mpi::constants as c;
use crate::mpi::{context, metrics as names};
use crate::net::{BulkStream, Inbound, Net, Peer, PeerTable, ServiceId};
use crate::wire::jobs::{JobAbort, SentTraffic};
use crate::wire::mpi::{MAX_RANKS, MpiMessage, MpiPull, MpiTold, RankSeat, WorldId};
use crate::wire::{MalformedMessage, decode};

/// How long early messages wait for their world's first local rank. A world of this age is also
/// removed if it has no running local rank.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a new world waits for a connection to each of its nodes.
const UNSEEN: Duration = Duration::from_secs(10);
/// How often those timeouts are checked.
const LOOK: Duration = Duration::from_millis(500);
/// Limits on early messages: the number of worlds, and their total size.
const MOST_EARLY_WORLDS: usize = 256;
const MOST_EARLY_BYTES: usize = 64 << 20;
/// The bytes that an early message is charged in addition to its payload.
const EARLY_COST: usize = 256;
/// The number of finished worlds that are remembered.
const MOST_OVER: usize = 256;

/// The handle to this node's MPI engine. Cheap to clone.
#[derive(Clone)]
pub struct Worlds(Arc<WorldsInner>);

struct WorldsInner {
    me: NodeId,
    workers: usize,
    net: Net,
    control: Handle,
    itself: Weak<WorldsInner>,
    table: Mutex<WorldTable>,
    tasks: Mutex<Vec<AbortHandle>>,
}

#[derive(Default)]
struct WorldTable {
    live: HashMap<WorldId, LiveWorld>,
    early: HashMap<WorldId, EarlyMessages>,
    early_bytes: usize,
    over: VecDeque<EndedWorld>,
}

struct LiveWorld {
    world: Arc<RankWorld>,
    since: Instant,
}

/// The messages for a world that has not started on this node.
struct EarlyMessages {
    until: Instant,
    bytes: usize,
    messages: Vec<(Peer, MpiTold, Bytes)>,
}

/// What is remembered of a finished world.
struct EndedWorld {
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
        let inner = Arc::new_cyclic(|itself| WorldsInner {
            me,
            workers,
            net: net.clone(),
            control: control.clone(),
            itself: itself.clone(),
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
            let over = table.over.iter().map(|over| over.id);
            let all = table.live.keys().copied().chain(over);
            all.filter(|id| id.world == world).max_by_key(|id| id.epoch)
        };
        latest.map_or_else(Vec::new, |id| self.traffic_of(id, 0..MAX_RANKS))
    }

    fn traffic_of(&self, id: WorldId, senders: Range<u32>) -> Vec<RankTraffic> {
        let live = {
            let table = self.0.table.lock();
            match table.live.get(&id) {
                Some(live) => live.world.clone(),
                None => {
                    let over = table.over.iter().find(|over| over.id == id);
                    let pairs = over.map_or(&[][..], |over| &over.traffic);
                    let first_of = |rank| pairs.partition_point(|pair| pair.from < rank);
                    return pairs[first_of(senders.start)..first_of(senders.end)].to_vec();
                }
            }
        };
        live.traffic(senders)
    }

    pub fn ranks(&self) -> Vec<LocalWorld> {
        let live: Vec<_> = {
            let table = self.0.table.lock();
            table.live.iter().map(|(id, live)| (*id, live.world.clone())).collect()
        };
        let running =
            |(world, live): (WorldId, Arc<RankWorld>)| LocalWorld { world, ranks: live.running() };
        live.into_iter().map(running).collect()
    }

    /// Returns the exit code and the reason, if this node knows that the job was aborted.
    pub fn aborted(&self, world: WorldId) -> Option<(i32, String)> {
        let table = self.0.table.lock();
        if let Some(live) = table.live.get(&world) {
            return live.world.fate.lock().aborted.clone();
        }
        table.over.iter().find(|over| over.id == world)?.aborted.clone()
    }

    /// Registers a rank that is starting on this node, and returns its endpoint.
    pub fn endpoint(
        &self,
        seat: &RankSeat,
        control: &Arc<CallControl>,
    ) -> Result<Arc<RankEndpoint>, CallError> {
        let bad = |why: &str| CallError::new(Errno::Inval, why);
        let ranks = u32::try_from(seat.nodes.len()).unwrap_or(u32::MAX);
        if ranks > MAX_RANKS {
            return Err(bad("an MPI job can have at most 4096 ranks"));
        }
        if seat.nodes.get(seat.rank as usize) != Some(&self.0.me) {
            return Err(bad("the MPI rank is not assigned to this node"));
        }
        let world = self.world_of(seat)?;
        if world.nodes != seat.nodes {
            return Err(bad("the ranks of the MPI job were given different node lists"));
        }
        let Some(place) = world.here(seat.rank) else {
            return Err(bad("the MPI rank is not assigned to this node"));
        };
        if place.taken.swap(true, std::sync::atomic::Ordering::AcqRel) {
            return Err(CallError::new(Errno::Exist, "the MPI rank is already running"));
        }
        place.control.get_or_init(|| control.clone());
        world.seated(control);
        Ok(RankEndpoint::new(world, seat.rank))
    }

    /// Returns a rank's world. For the first local rank, creates it and replays its early messages.
    fn world_of(&self, seat: &RankSeat) -> Result<Arc<RankWorld>, CallError> {
        let id = WorldId { world: seat.world, epoch: seat.epoch };
        let mut table = self.0.table.lock();
        if let Some(live) = table.live.get(&id) {
            return Ok(live.world.clone());
        }
        if table.is_over(id) {
            return Err(CallError::new(
                Errno::Stale,
                "this attempt at the MPI job has already finished",
            ));
        }
        let home: Weak<dyn WorldHome> = self.0.itself.clone();
        let (net, control) = (self.0.net.clone(), self.0.control.clone());
        let remote = RemoteRanks::new(net, home, &seat.nodes);
        let (me, nodes) = (self.0.me, seat.nodes.clone());
        let world =
            Arc::new(RankWorld::new(id, me, nodes, Some(remote), (control, self.0.workers)));
        // The table stays locked during the replay, so that no later message can overtake these.
        if let Some(early) = table.early.remove(&id) {
            table.early_bytes -= early.bytes;
            for (peer, what, body) in early.messages {
                if let Err(error) = world.told(peer, what, body) {
                    tracing::warn!(peer = %peer.node, %error, "ignoring a malformed MPI message");
                }
            }
        }
        table.live.insert(id, LiveWorld { world: world.clone(), since: Instant::now() });
        Ok(world)
    }
}

impl RankSpace for Worlds {
    fn seat(
        &self,
        seat: &RankSeat,
        control: &Arc<CallControl>,
    ) -> Result<Box<dyn Any + Send + Sync>, CallError> {
        Ok(context::seat(self.endpoint(seat, control)?))
    }

    fn sent(&self, world: CallId, epoch: u32, rank: u32) -> Vec<SentTraffic> {
        let traffic = self.traffic_of(WorldId { world, epoch }, rank..rank.saturating_add(1));
        let sent = |pair: RankTraffic| SentTraffic {
            to: pair.to,
            messages: pair.messages,
            bytes: pair.bytes,
        };
        traffic.into_iter().map(sent).collect()
    }

    fn waits_in(&self, world: CallId, epoch: u32, rank: u32) -> Option<&'static str> {
        let id = WorldId { world, epoch };
        let world = self.0.table.lock().live.get(&id).map(|live| live.world.clone())?;
        *world.here(rank)?.waits_in.lock()
    }

    fn aborted(&self, world: CallId, epoch: u32) -> Option<JobAbort> {
        let (code, why) = Self::aborted(self, WorldId { world, epoch })?;
        // The engine uses this code when it aborts after a rank failure. It is not an exit code of
        // the program.
        let code = Some(code).filter(|code| *code != c::MPIX_ERR_PROC_FAILED);
        Some(JobAbort { code, why })
    }
}

impl RankWorld {
    /// Removes the world from the table if it has no ranks left on this node.
    pub(super) fn forget_if_over(&self) {
        let Some(home) = self.remote.as_ref().and_then(|remote| remote.home.upgrade()) else {
            return;
        };
        let over = {
            let fate = self.fate.lock();
            let sits = |rank: &u32| {
                let place = self.here(*rank);
                place.is_some_and(|place| place.taken.load(std::sync::atomic::Ordering::Acquire))
            };
            let mut here = self.ranks_of(self.me);
            match fate.aborted {
                // After an abort, do not wait for ranks that have not started.
                Some(_) => here.all(|rank| fate.gone.contains_key(&rank) || !sits(&rank)),
                None => here.all(|rank| fate.gone.contains_key(&rank)),
            }
        };
        if over {
            home.forget(self.id);
        }
    }
}

impl WorldHome for WorldsInner {
    fn forget(&self, id: WorldId) {
        let mut table = self.table.lock();
        let Some(live) = table.live.remove(&id) else { return };
        if table.over.len() >= MOST_OVER {
            table.over.pop_front();
        }
        let aborted = live.world.fate.lock().aborted.clone();
        table.over.push_back(EndedWorld {
            id,
            traffic: live.world.traffic(0..live.world.size()),
            aborted,
        });
    }
}

impl WorldTable {
    /// Whether this attempt at a job has finished or been superseded.
    fn is_over(&self, id: WorldId) -> bool {
        let newer = |known: &WorldId| known.world == id.world && known.epoch > id.epoch;
        self.over.iter().any(|over| over.id == id || newer(&over.id)) || self.live.keys().any(newer)
    }

    /// Buffers a message for a world that has not started on this node.
    fn keep(&mut self, peer: Peer, message: MpiMessage, body: Bytes) {
        let cost = body.len() + EARLY_COST;
        let known = self.early.contains_key(&message.world);
        if self.early_bytes + cost > MOST_EARLY_BYTES
            || (!known && self.early.len() >= MOST_EARLY_WORLDS)
        {
            tracing::warn!(
                peer = %peer.node,
                "dropping a message for an MPI job that has not started here: the buffer is full"
            );
            return;
        }
        let until = Instant::now() + PATIENCE;
        let early = self.early.entry(message.world);
        let early =
            early.or_insert_with(|| EarlyMessages { until, bytes: 0, messages: Vec::new() });
        early.bytes += cost;
        early.messages.push((peer, message.what, body));
        self.early_bytes += cost;
    }

    /// Removes the early messages of worlds that did not start in time, and returns the nodes that
    /// sent them.
    fn late(&mut self, now: Instant) -> Vec<(WorldId, Vec<NodeId>)> {
        let late: Vec<_> = self.early.extract_if(|_, early| early.until <= now).collect();
        self.early_bytes -= late.iter().map(|(_, early)| early.bytes).sum::<usize>();
        debug_assert_eq!(self.early.is_empty(), self.early_bytes == 0, "early bytes were leaked");
        late.into_iter()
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
        if body.len() > crate::wire::mpi::MAX_EAGER {
            return Err(wrong("the payload exceeds the eager limit"));
        }
        let world = {
            let mut table = self.0.table.lock();
            match table.live.get(&message.world) {
                Some(live) => live.world.clone(),
                None => {
                    // Messages for a finished world are dropped.
                    if !table.is_over(message.world) {
                        table.keep(from, message, body);
                    }
                    return Ok(());
                }
            }
        };
        world.told(from, message.what, body)
    }

    fn bulk(&self, from: Peer, head: &[u8], stream: BulkStream) -> Result<(), MalformedMessage> {
        let ask: MpiPull = decode("MPI stream", head)?;
        let world = self.0.table.lock().live.get(&ask.world).map(|live| live.world.clone());
        match world {
            Some(world) => world.serve_rendezvous(from, &ask, stream),
            None => Ok(()),
        }
    }
}

/// Checks for lost nodes and timeouts, periodically and whenever a peer's status changes.
async fn watch(inner: Weak<WorldsInner>, net: Net) {
    let mut peers = net.peers();
    drop(net);
    let mut looks = tokio::time::interval(LOOK);
    loop {
        let ended = tokio::select! {
            changed = peers.changed() => changed.is_err(),
            _ = looks.tick() => false,
        };
        let Some(inner) = inner.upgrade().filter(|_| !ended) else { return };
        let table = peers.borrow_and_update().clone();
        inner.look(&table, Instant::now());
    }
}

impl WorldsInner {
    fn look(&self, peers: &PeerTable, now: Instant) {
        let (late, live): (Vec<_>, Vec<_>) = {
            let mut table = self.table.lock();
            let live: Vec<_> =
                table.live.values().map(|live| (live.world.clone(), live.since)).collect();
            let late = table.late(now);
            metrics::gauge!(names::WORLDS).set(live.len() as f64);
            metrics::gauge!(names::EARLY_BYTES).set(table.early_bytes as f64);
            (late, live)
        };
        for (world, nodes) in late {
            for node in nodes {
                let message = MpiMessage { world, what: MpiTold::Absent };
                // If this fails, the node is unreachable and detects that by itself.
                let _ = self.net.send(node, ServiceId::Mpi, &message, Bytes::new());
            }
        }
        for (world, since) in live {
            let Some(remote) = &world.remote else { continue };
            let nodes = world.other_nodes();
            let mut lost = remote.lost(&nodes, peers);
            let age = now.saturating_duration_since(since);
            if age > UNSEEN {
                lost.extend(remote.unseen(&nodes));
            }
            lost.into_iter().for_each(|node| world.node_lost(node));
            if age > PATIENCE && world.running().is_empty() {
                self.forget(world.id);
            }
        }
    }
}
