//! A simulated cluster: nodes with the production call service and scheduler, in virtual time.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::{Notify, oneshot, watch};

use super::invariants::CallInvariants;
use super::ledger::{SimLedger, SimRows};
use super::life::NodeLife;
use super::locks::SimLocks;
use super::network::{CallNetwork, CallPacket, CallPacketBody};
use super::now;
use super::ports;
use super::sessions::SimSessions;
use crate::call_service::CallService;
use crate::call_service::actor::CallUpkeep;
use crate::calls::pinned_outputs::StoredPayload;
use crate::clock::skew::ClockSkew;
use crate::id::{Name, NodeId};
use crate::net::{PeerStatus, PeerTable};
use crate::scheduler::{Scheduler, SchedulerParts};
use crate::wire::calls::{CallMessage, CallReply};

/// The maximum clock drift that sessions tolerate, in percent.
const DRIFT: u32 = 10;

/// How a run is set up.
#[derive(Debug, Clone, Copy)]
pub struct CallSimSetup {
    pub faults: bool,
    /// Whether clients cancel, disconnect, and set short deadlines.
    pub fickle: bool,
    /// A bug that the simulation must detect.
    pub plant: Option<CallFault>,
}

/// A bug that can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallFault {
    /// A node trusts its session after it has ended.
    SessionsLast,
    /// Cancellations are not forwarded to other nodes.
    CancelsVanish,
    /// Some instances terminate without reporting their outcome.
    EndsUntold,
    /// Other nodes are not notified that a call waits for a lock.
    WaitsUntold,
    /// A finished call does not release its locks.
    LocksStay,
}

#[derive(Clone)]
pub struct SimCallNode {
    pub life: Arc<NodeLife>,
    pub service: CallService,
    pub scheduler: Scheduler,
    pub watch: Arc<Mutex<CallUpkeep>>,
    pub table: watch::Sender<Arc<PeerTable>>,
}

type PendingAnswer = Option<(CallReply, Bytes)>;

/// The mutable state of a simulation.
pub struct CallSimState {
    pub rng: StdRng,
    pub network: CallNetwork,
    pub lives: BTreeMap<NodeId, Arc<NodeLife>>,
    pub nodes: BTreeMap<NodeId, SimCallNode>,
    pub sessions: SimSessions,
    pub rows: SimRows,
    pub locks: SimLocks,
    pub checks: CallInvariants,
    pub digest: DefaultHasher,
    asked: BTreeMap<u64, (NodeId, u64, oneshot::Sender<PendingAnswer>)>,
    numbers: u64,
}

pub struct CallSimWorld {
    pub setup: CallSimSetup,
    pub zero: Instant,
    pub arrivals: Notify,
    /// The run permits and instance permits of each node.
    pub size: (usize, usize),
    state: Mutex<CallSimState>,
}

impl CallSimWorld {
    /// A cluster whose nodes have just started. To be called on a runtime whose time is paused.
    pub fn new(seed: u64, setup: CallSimSetup) -> Arc<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = rng.random_range(1..=5);
        let size = match setup.fickle {
            true => (rng.random_range(2..=8), rng.random_range(6..=60)),
            false => (rng.random_range(2..=8), 4_000),
        };
        let zero = now();
        let state = CallSimState {
            rng,
            network: CallNetwork::default(),
            lives: BTreeMap::new(),
            nodes: BTreeMap::new(),
            sessions: SimSessions::new(nodes as usize),
            rows: SimRows::default(),
            locks: SimLocks::default(),
            checks: CallInvariants::new(setup.fickle),
            digest: DefaultHasher::new(),
            asked: BTreeMap::new(),
            numbers: 0,
        };
        let arrivals = Notify::new();
        let world = Arc::new(Self { setup, zero, arrivals, size, state: Mutex::new(state) });
        (1..=nodes).for_each(|node| world.start(NodeId(node)));
        tokio::spawn(world.clone().carry());
        tokio::spawn(world.clone().pulses());
        world
    }

    pub fn state(&self) -> MutexGuard<'_, CallSimState> {
        self.state.lock()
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
        let running: Vec<_> = state.nodes.values().filter(|n| n.life.runs()).cloned().collect();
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
            let incarnation = match state.lives.get(&id) {
                Some(life) if life.is_alive() => return,
                Some(life) => life.incarnation.0 + 1,
                None => state.rng.random_range(1..3),
            };
            (incarnation, rate)
        };
        let life = NodeLife::new(id, incarnation, ClockSkew(self.zero, rate));
        let accepting = (self.clone(), life.clone());
        let scheduler = Scheduler::new(SchedulerParts {
            me: id,
            slots: self.size.0,
            capacity: self.size.1,
            queue_per_user: if self.setup.fickle { 20 } else { 10_000 },
            modules: Arc::new(Vec::new),
            accepting: Arc::new(move || accepting.0.state().sessions.is_live(&accepting.1)),
        });
        let table = watch::Sender::new(Arc::new(PeerTable::new()));
        let ports = ports::of(self, &life, &table, scheduler.clone());
        let ledger = Arc::new(SimLedger { world: self.clone(), life: life.clone() });
        let service = life.act(|| CallService::new(ports, None, ledger));
        let watch = Arc::new(Mutex::new(life.act(|| CallUpkeep::new(service.clone()))));
        let node = SimCallNode { life: life.clone(), service, scheduler, watch, table };
        let mut state = self.state();
        state.lives.insert(id, life.clone());
        state.nodes.insert(id, node.clone());
        drop(state);
        life.spawn(Box::pin(ticks(node.clone())));
        life.spawn(Box::pin(reports(self.clone(), node)));
    }

    /// Kills a node: all that it had in memory is gone.
    pub fn kill(&self, id: NodeId) {
        let node = {
            let mut state = self.state();
            let Some(node) = state.nodes.remove(&id) else { return };
            node.life.kill();
            state.network.killed(id);
            state.asked.retain(|_, (of, _, _)| *of != id);
            state.checks.killed(id, now());
            node
        };
        forget(&node);
    }

    /// Ends the run, so that nothing of it stays in memory.
    pub fn close(&self) {
        let nodes = std::mem::take(&mut self.state().nodes);
        for node in nodes.values() {
            node.life.kill();
            forget(node);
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
        if self.setup.fickle && user.as_str() == "bob" { 7 } else { 0 }
    }

    /// Registers a request, and returns the receiver of its response.
    pub fn ask(&self, life: &NodeLife, number: u64, link: u64) -> oneshot::Receiver<PendingAnswer> {
        let (send, receive) = oneshot::channel();
        self.state().asked.insert(number, (life.node, link, send));
        receive
    }

    /// Sends for a process; the connection's number, if there is one.
    pub fn send(&self, life: &NodeLife, to: NodeId, what: CallPacketBody) -> Option<u64> {
        if !life.is_alive() {
            return None;
        }
        let mut state = self.state();
        let CallSimState { network, rng, .. } = &mut *state;
        let link = network.send(life, to, what, now(), rng);
        drop(state);
        self.arrivals.notify_one();
        link
    }

    async fn carry(self: Arc<Self>) {
        loop {
            loop {
                let mut state = self.state();
                let CallSimState { network, lives, .. } = &mut *state;
                let Some(packet) = network.arrived(now(), lives) else { break };
                drop(state);
                self.deliver(packet);
            }
            let next = self.state().network.next();
            let next = next.unwrap_or_else(|| now() + Duration::from_secs(1));
            let _ = tokio::time::timeout_at(next.into(), self.arrivals.notified()).await;
        }
    }

    fn deliver(&self, packet: CallPacket) {
        let CallPacket { from, to, what } = packet;
        let Some(node) = self.state().nodes.get(&to).cloned() else { return };
        self.note((from.node.0, to.0, kind(&what)));
        let cancels = matches!(
            what,
            CallPacketBody::Message(
                CallMessage::Cancel(..) | CallMessage::CancelTree(..) | CallMessage::CancelBelow(_),
                _
            )
        );
        let involves = matches!(what, CallPacketBody::Message(CallMessage::Involved(_), _));
        let plant = self.setup.plant;
        if (cancels && plant == Some(CallFault::CancelsVanish))
            || (involves && plant == Some(CallFault::WaitsUntold))
        {
            return;
        }
        let life = node.life.clone();
        let refused = life.act(|| match what {
            CallPacketBody::Message(message, body) => node.service.told(from, message, body).err(),
            CallPacketBody::Datagram(bytes) => node.scheduler.heard(from, &bytes).err(),
            CallPacketBody::Ask(number, request, body) => match node
                .service
                .answer(from, request, body)
            {
                Ok((reply, body)) => {
                    self.send(&node.life, from.node, CallPacketBody::Answer(number, reply, body));
                    None
                }
                Err(error) => Some(error),
            },
            CallPacketBody::Fetch(number, head) => {
                let bytes = node.service.calls.bytes_for(head).map(|stored| match stored {
                    StoredPayload::Memory(bytes) => bytes,
                    StoredPayload::Disk(_) => unreachable!("simulated nodes do not spill"),
                });
                self.send(&node.life, from.node, CallPacketBody::Fetched(number, bytes));
                None
            }
            CallPacketBody::Answer(number, reply, body) => {
                self.answered(number, Some((reply, body)));
                None
            }
            CallPacketBody::Fetched(number, bytes) => {
                self.answered(number, bytes.map(|bytes| (CallReply::Done, bytes)));
                None
            }
        });
        if let Some(error) = refused {
            self.state().checks.fail(format!("{to} received a malformed message: {error}"));
        }
    }

    fn answered(&self, number: u64, answer: PendingAnswer) {
        let waiting = self.state().asked.remove(&number);
        if let Some((_, _, send)) = waiting {
            let _ = send.send(answer);
        }
    }

    async fn pulses(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            self.pulse();
        }
    }

    /// Advances connections and sessions.
    pub fn pulse(&self) {
        let now = now();
        let (changed, nodes, delays) = {
            let mut state = self.state();
            let CallSimState { network, lives, rng, sessions, asked, locks, .. } = &mut *state;
            let changed = network.pulse(now, lives, rng);
            network.release(now, lives, rng);
            sessions.pulse(now, lives, &network.cut, rng);
            locks.end(|party| sessions.opened(party.session.node) != party.session.opened);
            // A request on a closed connection gets no response.
            let lasts = |of: NodeId, link: u64| {
                lives.keys().any(|peer| network.end(of, *peer).is_some_and(|p| p.link == link))
            };
            asked.retain(|_, (of, link, _)| lasts(*of, *link));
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
            let watch = node.watch.clone();
            node.life.spawn(Box::pin(async move {
                tokio::time::sleep(Duration::from_micros(delay)).await;
                watch.lock().peers_changed();
            }));
        }
    }

    fn table(&self, at: NodeId) -> Arc<PeerTable> {
        let state = self.state();
        let others = state.lives.keys().filter(|of| **of != at);
        let status = |of: &NodeId| {
            let up = state.network.end(at, *of);
            (*of, PeerStatus { up, since: self.zero, rtt: None, last_error: None })
        };
        Arc::new(others.map(status).collect())
    }
}

/// Breaks the reference cycle between the queue and its calls.
fn forget(node: &SimCallNode) {
    let hosted: Vec<_> = node.service.calls.read(|tree| tree.hosted().cloned().collect());
    for live in hosted {
        node.scheduler.take_queued(live.spec.call);
    }
}

async fn ticks(node: SimCallNode) {
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        node.watch.lock().tick();
    }
}

async fn reports(world: Arc<CallSimWorld>, node: SimCallNode) {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let peers = node.table.borrow().clone();
        let up = peers.values().filter_map(|status| status.up);
        let up = up.map(|peer| (peer.node, peer.incarnation)).collect();
        for (to, datagram) in node.scheduler.round(node.scheduler.load(), up) {
            world.send(&node.life, to, CallPacketBody::Datagram(datagram));
        }
    }
}

fn kind(what: &CallPacketBody) -> u8 {
    match what {
        CallPacketBody::Message(..) => 0,
        CallPacketBody::Ask(..) => 1,
        CallPacketBody::Answer(..) => 2,
        CallPacketBody::Fetch(..) => 4,
        CallPacketBody::Fetched(..) => 5,
        CallPacketBody::Datagram(..) => 6,
    }
}
