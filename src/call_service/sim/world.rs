//! A simulated cluster: nodes with the production call service and scheduler, in virtual time.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_calls::pinned_outputs::StoredPayload;
use faasm_net::{PeerStatus, PeerTable};
use faasm_scheduler::{Scheduler, SchedulerParts};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Name, NodeId};
use faasm_util::clock::skew::ClockSkew;
use faasm_wire::calls::{CallMessage, CallReply};
use faasm_wire::protocol::ClusterVersion;
use faasm_wire::state::shards::ShardId;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::{Notify, oneshot, watch};

use super::call_store::{SimCallStore, SimRows};
use super::invariants::CallInvariants;
use super::locks::SimLocks;
use super::network::{CallNetwork, CallPacket, CallPacketBody};
use super::process::SimNodeProcess;
use super::sessions::SimSessions;
use super::upgrade::{self, NodeVersions};
use super::{now, ports};
use crate::CallService;
use crate::actor::CallMaintenance;

/// The maximum clock drift that sessions tolerate, in percent.
const DRIFT: u32 = 10;

/// How a run is set up.
#[derive(Debug, Clone, Copy)]
pub struct CallSimSetup {
    pub faults: bool,
    /// Whether clients cancel, disconnect, and set short deadlines.
    pub impatient_clients: bool,
    /// Set if the cluster starts with the previous protocol version.
    pub finalize_after: Option<Duration>,
    /// A bug that the simulation must detect.
    pub injected_bug: Option<CallFault>,
}

/// A bug that can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallFault {
    /// A node trusts its session after it has ended.
    SessionNeverExpires,
    /// Cancellations are not forwarded to other nodes.
    CancelsDropped,
    /// Some instances terminate without reporting their outcome.
    OutcomesDropped,
    /// Other nodes are not notified that a call waits for a lock.
    WaitsNotReported,
    /// A finished call does not release its locks.
    LocksNotReleased,
    /// A node returns a call without retries to its origin, although it has run it.
    StartedCallsReturned,
    /// A call that is sent to another node reserves nothing there.
    ReservationsDropped,
}

#[derive(Clone)]
pub struct SimCallNode {
    pub process: Arc<SimNodeProcess>,
    pub service: CallService,
    pub scheduler: Scheduler,
    pub maintenance: Arc<Mutex<CallMaintenance>>,
    pub table: watch::Sender<Arc<PeerTable>>,
}

type SimResponse = Option<(CallReply, Bytes)>;

/// The mutable state of a simulation.
pub struct CallSimState {
    pub rng: StdRng,
    pub network: CallNetwork,
    pub processes: BTreeMap<NodeId, Arc<SimNodeProcess>>,
    pub nodes: BTreeMap<NodeId, SimCallNode>,
    pub sessions: SimSessions,
    pub rows: SimRows,
    pub locks: SimLocks,
    pub checks: CallInvariants,
    pub digest: DefaultHasher,
    pending: BTreeMap<u64, (NodeId, u64, oneshot::Sender<SimResponse>)>,
    numbers: u64,
}

pub struct CallSimWorld {
    pub setup: CallSimSetup,
    pub zero: Instant,
    pub arrivals: Notify,
    /// The run permits and instance permits of each node.
    pub size: (usize, usize),
    /// The cores of each node.
    pub workers: usize,
    versions: NodeVersions,
    state: Mutex<CallSimState>,
}

impl CallSimWorld {
    /// A cluster whose nodes have just started. To be called on a runtime whose time is paused.
    pub fn new(seed: u64, setup: CallSimSetup) -> Arc<Self> {
        faasm_harness::announce_seed(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = rng.random_range(1..=5);
        let size = match setup.impatient_clients {
            true => (rng.random_range(2..=8), rng.random_range(6..=60)),
            false => (rng.random_range(2..=8), 4_000),
        };
        let (zero, workers) = (now(), size.0 / 2);
        let versions = upgrade::schedule(nodes, setup.finalize_after);
        let state = CallSimState {
            rng,
            network: CallNetwork::new(),
            processes: BTreeMap::new(),
            nodes: BTreeMap::new(),
            sessions: SimSessions::new(nodes as usize),
            rows: SimRows::default(),
            locks: SimLocks::default(),
            checks: CallInvariants::new(setup.impatient_clients, workers),
            digest: DefaultHasher::new(),
            pending: BTreeMap::new(),
            numbers: 0,
        };
        let arrivals = Notify::new();
        let world = Arc::new(Self {
            setup,
            zero,
            arrivals,
            size,
            workers,
            versions,
            state: Mutex::new(state),
        });
        (1..=nodes).for_each(|node| world.start(NodeId(node)));
        tokio::spawn(world.clone().deliver_packets());
        tokio::spawn(world.clone().run_ticks());
        world
    }

    pub fn state(&self) -> MutexGuard<'_, CallSimState> {
        self.state.lock()
    }

    pub fn version_of(&self, node: NodeId) -> &ClusterVersion {
        &self.versions[node.0 as usize - 1]
    }

    /// The node near which the values of a shard are, even while it is down.
    pub fn primary_of(&self, shard: ShardId) -> NodeId {
        NodeId(u64::from(shard.0) % self.versions.len() as u64 + 1)
    }

    /// A digest of all that happened.
    pub fn digest(&self) -> u64 {
        self.state().digest.finish()
    }

    /// Adds an event to the digest.
    pub fn note(&self, what: impl Hash) {
        let at = now().saturating_duration_since(self.zero).as_micros();
        (at, what).hash(&mut self.state().digest);
    }

    /// Picks a running node at random.
    pub fn any_node(&self) -> Option<SimCallNode> {
        let mut state = self.state();
        let running: Vec<_> =
            state.nodes.values().filter(|n| n.process.is_running()).cloned().collect();
        if running.is_empty() {
            return None;
        }
        let at = state.rng.random_range(0..running.len());
        running.get(at).cloned()
    }

    /// Starts a node, unless it is alive.
    pub fn start(self: &Arc<Self>, id: NodeId) {
        let (incarnation, rate) = {
            let mut state = self.state();
            let rate = state.rng.random_range(100 - DRIFT..=100 + DRIFT);
            let incarnation = match state.processes.get(&id) {
                Some(process) if process.is_alive() => return,
                Some(process) => process.incarnation.0 + 1,
                None => state.rng.random_range(1..3),
            };
            (incarnation, rate)
        };
        let process = SimNodeProcess::new(id, incarnation, ClockSkew(self.zero, rate));
        let accepting = (self.clone(), process.clone());
        let (sender, measured) = (accepting.clone(), process.clone());
        let scheduler = Scheduler::new(SchedulerParts {
            me: id,
            workers: self.workers,
            version: self.version_of(id).clone(),
            memory: Arc::new(move || measured.memory_status()),
            send: Arc::new(move |to, service, bytes| {
                let datagram = CallPacketBody::Datagram(service, Bytes::copy_from_slice(bytes));
                sender.0.send(&sender.1, to, datagram);
            }),
            run_permits: self.size.0,
            capacity: self.size.1,
            queue_per_user: if self.setup.impatient_clients { 20 } else { 10_000 },
            modules: Arc::new(Vec::new),
            accepting: Arc::new(move || accepting.0.state().sessions.is_live(&accepting.1)),
        });
        let table = watch::Sender::new(Arc::new(PeerTable::new()));
        let ports = ports::create(self, &process, &table, scheduler.clone());
        let store = Arc::new(SimCallStore { world: self.clone(), process: process.clone() });
        let worlds = Arc::new(super::spawns::SimWorlds::default());
        let service = process.with_clock(|| CallService::new(ports, Some(worlds), store, None));
        let watch =
            Arc::new(Mutex::new(process.with_clock(|| CallMaintenance::new(service.clone()))));
        let node =
            SimCallNode { process: process.clone(), service, scheduler, maintenance: watch, table };
        let mut state = self.state();
        state.processes.insert(id, process.clone());
        state.nodes.insert(id, node.clone());
        drop(state);
        process.spawn(Box::pin(run_maintenance(node.clone())));
        process.spawn(Box::pin(send_load_reports(node)));
    }

    /// Kills a node: all that it had in memory is gone.
    pub fn kill(&self, id: NodeId) {
        let node = {
            let mut state = self.state();
            let Some(node) = state.nodes.remove(&id) else { return };
            node.process.kill();
            state.network.on_killed(id);
            state.pending.retain(|_, (of, _, _)| *of != id);
            state.checks.on_killed(id, now());
            node
        };
        clear_queue(&node);
    }

    /// Ends the run, so that nothing of it stays in memory.
    pub fn close(&self) {
        let nodes = std::mem::take(&mut self.state().nodes);
        for node in nodes.values() {
            node.process.kill();
            clear_queue(node);
        }
    }

    /// Returns a fresh number, for a request or an id.
    pub fn number(&self) -> u64 {
        let mut state = self.state();
        state.numbers += 1;
        state.numbers
    }

    /// Whether to break the transfer of a large input.
    pub fn breaks_stream(&self) -> bool {
        self.setup.faults && self.state().rng.random_range(0..8) == 0
    }

    /// How many calls of a user may live on a node; 0 for any number.
    pub fn quota(&self, user: &Name) -> u32 {
        if self.setup.impatient_clients && user.as_str() == "bob" { 7 } else { 0 }
    }

    /// Registers a request, and returns the receiver of its response.
    pub fn register_request(
        &self,
        process: &SimNodeProcess,
        number: u64,
        link: u64,
    ) -> oneshot::Receiver<SimResponse> {
        let (send, receive) = oneshot::channel();
        self.state().pending.insert(number, (process.node, link, send));
        receive
    }

    /// Sends for a process; the connection's number, if there is one.
    pub fn send(&self, process: &SimNodeProcess, to: NodeId, what: CallPacketBody) -> Option<u64> {
        if !process.is_alive() {
            return None;
        }
        let mut state = self.state();
        let CallSimState { network, rng, .. } = &mut *state;
        let link = network.send(process, to, what, now(), rng);
        drop(state);
        self.arrivals.notify_one();
        link
    }

    async fn deliver_packets(self: Arc<Self>) {
        loop {
            loop {
                let mut state = self.state();
                let CallSimState { network, processes, .. } = &mut *state;
                let Some(packet) = network.pop_arrived(now(), processes) else { break };
                drop(state);
                self.deliver(packet);
            }
            let next = self.state().network.next_arrival();
            let next = next.unwrap_or_else(|| now() + Duration::from_secs(1));
            let _ = tokio::time::timeout_at(next.into(), self.arrivals.notified()).await;
        }
    }

    fn deliver(&self, packet: CallPacket) {
        let CallPacket { from, to, what } = packet;
        let Some(node) = self.state().nodes.get(&to).cloned() else { return };
        self.note((from.node.0, to.0, kind(&what)));
        if upgrade::is_premature(&self.versions, &what) {
            self.state().checks.fail(format!("{to} received {what:?} before the finalization"));
        }
        let process = node.process.clone();
        let malformed = process.with_clock(|| match what {
            CallPacketBody::Message(message, body) => {
                node.service.on_message(from, self.apply_bug(message)?, body).err()
            }
            CallPacketBody::Datagram(service, bytes) => {
                node.scheduler.handle_datagram(from, service, &bytes).err()
            }
            CallPacketBody::Request(number, request, body) => {
                match node.service.on_request(from, request, body) {
                    Ok((reply, body)) => {
                        self.send(
                            &node.process,
                            from.node,
                            CallPacketBody::Response(number, reply, body),
                        );
                        None
                    }
                    Err(error) => Some(error),
                }
            }
            CallPacketBody::Fetch(number, head) => {
                let bytes = node.service.calls.bulk_payload(head).map(|stored| match stored {
                    StoredPayload::Memory(bytes) => bytes,
                    StoredPayload::Disk(_) => unreachable!("simulated nodes do not spill"),
                });
                self.send(&node.process, from.node, CallPacketBody::Fetched(number, bytes));
                None
            }
            CallPacketBody::Response(number, reply, body) => {
                self.on_response(number, Some((reply, body)));
                None
            }
            CallPacketBody::Fetched(number, bytes) => {
                self.on_response(number, bytes.map(|bytes| (CallReply::Done, bytes)));
                None
            }
        });
        if let Some(error) = malformed {
            self.state().checks.fail(format!("{to} received a malformed message: {error}"));
        }
    }

    /// Returns a message as the injected bug has changed it, or `None` if the bug drops it.
    fn apply_bug(&self, message: CallMessage) -> Option<CallMessage> {
        match (self.setup.injected_bug, message) {
            (
                Some(CallFault::CancelsDropped),
                CallMessage::Cancel(..)
                | CallMessage::CancelTree(..)
                | CallMessage::CancelDescendants(_),
            )
            | (Some(CallFault::WaitsNotReported), CallMessage::WaitsForLock(_)) => None,
            (Some(CallFault::StartedCallsReturned), CallMessage::ScheduledDone(done, load, _))
                if done.work.iter().all(|work| work.function == "once") =>
            {
                let error = CallError::new(Errno::Full, "returned");
                Some(CallMessage::ScheduledResponse(done.call, done.attempt, Some(error), load))
            }
            (
                Some(CallFault::ReservationsDropped),
                CallMessage::ScheduledStart(start, mut it, http),
            ) => {
                (it.cpus, it.reserve_memory) = (None, None);
                Some(CallMessage::ScheduledStart(start, it, http))
            }
            (_, message) => Some(message),
        }
    }

    fn on_response(&self, number: u64, response: SimResponse) {
        let waiting = self.state().pending.remove(&number);
        if let Some((_, _, send)) = waiting {
            let _ = send.send(response);
        }
    }

    async fn run_ticks(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            self.tick();
        }
    }

    /// Advances connections and sessions.
    pub fn tick(&self) {
        let now = now();
        let (changed, nodes, delays) = {
            let mut state = self.state();
            let CallSimState { network, processes, rng, sessions, pending, locks, .. } =
                &mut *state;
            let changed = network.tick(now, processes, rng);
            network.release(now, processes, rng);
            sessions.tick(now, processes, &network.paths.cut, rng);
            locks.end(|party| sessions.opened(party.session.node) != party.session.opened);
            // A request on a closed connection gets no response.
            let lasts = |of: NodeId, link: u64| {
                processes.keys().any(|peer| network.end(of, *peer).is_some_and(|p| p.link == link))
            };
            pending.retain(|_, (of, link, _)| lasts(*of, *link));
            // A busy node notices the change late.
            let mut delay = || match rng.random_range(0..5) {
                0 => rng.random_range(0..400_000),
                _ => rng.random_range(0..5_000),
            };
            let delays: Vec<u64> = changed.iter().map(|_| delay()).collect();
            (changed, state.nodes.clone(), delays)
        };
        self.arrivals.notify_one();
        for (id, delay) in changed.into_iter().zip(delays) {
            let Some(node) = nodes.get(&id) else { continue };
            node.table.send_replace(self.table(id));
            let watch = node.maintenance.clone();
            node.process.spawn(Box::pin(async move {
                tokio::time::sleep(Duration::from_micros(delay)).await;
                watch.lock().peers_changed();
            }));
        }
    }

    fn table(&self, at: NodeId) -> Arc<PeerTable> {
        let state = self.state();
        let others = state.processes.keys().filter(|of| **of != at);
        let status = |of: &NodeId| {
            let up = state.network.end(at, *of);
            (*of, PeerStatus { up, since: self.zero, rtt: None, last_error: None })
        };
        Arc::new(others.map(status).collect())
    }
}

/// Breaks the reference cycle between the queue and its calls.
fn clear_queue(node: &SimCallNode) {
    let hosted: Vec<_> = node.service.calls.read(|tree| tree.hosted().cloned().collect());
    for live in hosted {
        node.scheduler.take_queued(live.spec.call);
    }
}

async fn run_maintenance(node: SimCallNode) {
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        node.maintenance.lock().tick();
        node.scheduler.on_timer();
    }
}

async fn send_load_reports(node: SimCallNode) {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let peers = node.table.borrow().clone();
        let up = peers.values().filter_map(|status| status.up);
        let up = up.map(|peer| (peer.node, peer.incarnation)).collect();
        node.scheduler.tick(up);
    }
}

fn kind(what: &CallPacketBody) -> u8 {
    match what {
        CallPacketBody::Message(..) => 0,
        CallPacketBody::Request(..) => 1,
        CallPacketBody::Response(..) => 2,
        CallPacketBody::Fetch(..) => 4,
        CallPacketBody::Fetched(..) => 5,
        CallPacketBody::Datagram(..) => 6,
    }
}
