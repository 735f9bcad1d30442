//! The simulated cluster: its nodes, virtual clock and event queue.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_harness::{NetworkDelays, SimNetwork, Violation};
use faasm_types::id::NodeId;
use faasm_wire::state::replicas::ReplicaMessage;
use faasm_wire::state::shards::{ShardChange, ShardId};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::clients::{SimClient, SimReply, SimRequest};
use super::disk::SimStore;
use super::invariants::StateInvariants;
use super::table::SimShardTable;
use crate::replica::{ReplicaEvent, ShardReplica};

/// Messages arrive in order, except that some are delayed as if an older connection delivered them.
const DELAYS: NetworkDelays = NetworkDelays {
    normal: 100..2_000,
    late: 3_000..2_000_000,
    duplicate: Some(100..800_000),
    loopback: Some(10),
    is_ordered: true,
};

/// A deliberate bug that the simulation must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedStateBug {
    /// Nodes respond without checking their session.
    NoLease,
    /// A sync is reported before the data is durable.
    AckBeforeSync,
    /// Retried appends are not deduplicated.
    NoDedup,
    /// A read barrier does not wait for the entries that have been committed.
    NoBarrier,
}

pub struct SimProcess {
    pub incarnation: u64,
    pub replicas: BTreeMap<ShardId, ShardReplica>,
    /// The number of Raft entries applied.
    pub raft_applied: usize,
    /// The pending read barriers: the number of entries to apply, and the shard and its revision.
    pub barriers: Vec<(usize, ShardId, u64)>,
    /// The latest lease: its session, and its expiry on this node's clock. It counts only once the
    /// node has applied the entry that opened the session, and thus all earlier promotions.
    pub lease: Option<(usize, u64)>,
    /// The entry that opened its session, according to the entries applied.
    pub session: Option<usize>,
    /// The requests of the pending writes.
    pub tickets: BTreeMap<u64, SimRequest>,
}

/// A node: its disks, and its process while it runs.
pub struct SimStateNode {
    pub process: Option<SimProcess>,
    pub stores: BTreeMap<ShardId, SimStore>,
    pub starts: u64,
    /// The process is paused until this time.
    pub paused_until: u64,
    /// The process applies no Raft entries until this time, but still exchanges messages.
    pub lags_until: u64,
    /// The speed of its clock, as a percentage of true time.
    pub clock_rate: u64,
    /// The maximum disk latency, in microseconds.
    pub disk_latency: u64,
}

pub enum StateSimEvent {
    Tick(NodeId, u64),
    Renew(NodeId, u64),
    /// A renewal reaches Raft. Carries the node's clock at the time of sending.
    Renewed(NodeId, u64, u64),
    /// The response to a renewal: the session and its expiry.
    Lease(NodeId, u64, (usize, u64)),
    /// A node applies committed Raft entries.
    ApplyRaftLog(NodeId, u64),
    LeaderTick,
    Message(NodeId, NodeId, ReplicaMessage, Bytes),
    Synced(NodeId, u64, ShardId, u64),
    /// A failed disk recovers.
    Reopen(NodeId, u64, ShardId),
    /// The store or Raft delivers a result to a replica.
    Deliver(NodeId, u64, ShardId, ReplicaEvent),
    /// A proposal reaches Raft. The flag is whether the response is lost.
    Propose(NodeId, u64, ShardChange, bool),
    Request(NodeId, SimRequest),
    /// A read is ready for its response.
    Read(NodeId, u64, SimRequest, u64, Vec<super::disk::SimAppend>),
    Reply(usize, SimReply),
    /// A client's timer fires.
    Client(usize),
}

pub struct StateSimWorld {
    pub rng: StdRng,
    pub bug: Option<InjectedStateBug>,
    pub network: SimNetwork<NodeId>,
    pub table: SimShardTable,
    pub nodes: BTreeMap<NodeId, SimStateNode>,
    pub clients: Vec<SimClient>,
    pub checks: StateInvariants,
    /// True time, in microseconds.
    pub now: u64,
    /// Proposals that fail, per thousand.
    pub raft_fails: u32,
    /// Whether nodes work in batches, like the real driver: they deliver only the last of a shard's
    /// new table entries, and may handle several events before they perform the effects.
    pub batches_events: bool,
    pub tickets: u64,
    began: Instant,
    queue: BTreeMap<(u64, u64), StateSimEvent>,
    sequence: u64,
    digest: DefaultHasher,
}

impl StateSimWorld {
    /// Creates a running cluster of three to five nodes.
    pub fn new(seed: u64, bug: Option<InjectedStateBug>) -> Self {
        faasm_harness::announce_seed(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes: Vec<NodeId> = (1..=rng.random_range(3..=5)).map(NodeId).collect();
        let founders = nodes.iter().copied().take(rng.random_range(1..=nodes.len()).max(2));
        let mut table = SimShardTable::bootstrap(founders.collect(), rng.random_range(1..=3));
        table.restores_quorums = seed.is_multiple_of(4);
        let mut world = Self {
            bug,
            network: SimNetwork::new(DELAYS),
            checks: StateInvariants::default(),
            table,
            nodes: BTreeMap::new(),
            clients: Vec::new(),
            now: 0,
            raft_fails: 0,
            batches_events: false,
            tickets: 0,
            began: Instant::now(),
            queue: BTreeMap::new(),
            sequence: 0,
            digest: DefaultHasher::new(),
            rng,
        };
        for id in &nodes {
            let node = SimStateNode {
                process: None,
                stores: BTreeMap::new(),
                starts: 0,
                paused_until: 0,
                lags_until: 0,
                clock_rate: world.rng.random_range(92..=109),
                disk_latency: [1_000, 5_000, 60_000][world.rng.random_range(0..3)],
            };
            world.nodes.insert(*id, node);
            world.start(*id);
        }
        for number in 0..world.rng.random_range(2..=5) {
            let client_node = nodes[world.rng.random_range(0..nodes.len())];
            world.clients.push(SimClient::new(client_node));
            world.schedule(world.now + 50_000, StateSimEvent::Client(number));
        }
        world.schedule(0, StateSimEvent::LeaderTick);
        world
    }

    /// A digest of all recorded events.
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    /// Adds an event to the digest.
    pub fn record(&mut self, what: impl Hash) {
        (self.now, what).hash(&mut self.digest);
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The nodes that are running and not paused.
    pub fn running(&self) -> Vec<NodeId> {
        let runs = |node: &SimStateNode| node.process.is_some() && node.paused_until <= self.now;
        self.nodes.iter().filter(|(_, node)| runs(node)).map(|(id, _)| *id).collect()
    }

    /// A node's clock, in microseconds.
    pub fn micros(&self, id: NodeId) -> u64 {
        self.now * self.nodes[&id].clock_rate / 100
    }

    /// A node's clock.
    pub fn clock(&self, id: NodeId) -> Instant {
        self.began + Duration::from_micros(self.micros(id))
    }

    /// Whether a node reaches Raft now, which requires two-way links with a majority.
    pub fn reaches_raft(&self, id: NodeId) -> bool {
        let running = self.running();
        let reachable = running.iter().filter(|other| self.network.is_connected(id, **other));
        running.contains(&id) && reachable.count() > self.nodes.len() / 2
    }

    pub fn schedule(&mut self, at: u64, what: StateSimEvent) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), what);
    }

    /// Schedules an event after a random delay.
    pub fn schedule_soon(&mut self, max_delay: u64, what: StateSimEvent) {
        let at = self.now + self.rng.random_range(50..max_delay.max(51));
        self.schedule(at, what);
    }

    /// Starts a node's process, unless it is running.
    pub fn start(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.process.is_none()) else {
            return;
        };
        node.starts += 1;
        node.paused_until = 0;
        let incarnation = node.starts;
        let (replicas, tickets) = (BTreeMap::new(), BTreeMap::new());
        let process = SimProcess {
            incarnation,
            replicas,
            raft_applied: 0,
            barriers: Vec::new(),
            lease: None,
            session: None,
            tickets,
        };
        node.process = Some(process);
        self.schedule_soon(100_000, StateSimEvent::Tick(id, incarnation));
        self.schedule_soon(2_000, StateSimEvent::Renew(id, incarnation));
        self.schedule_soon(2_000, StateSimEvent::ApplyRaftLog(id, incarnation));
    }

    pub fn kill(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.process.take().is_some() {
            for store in node.stores.values_mut() {
                store.crash(&mut self.rng);
            }
        }
    }

    /// Processes events until the virtual time `until`.
    pub fn run_until(&mut self, until: u64) -> Result<(), Violation> {
        while let Some(((at, _), _)) = self.queue.first_key_value() {
            if *at > until {
                break;
            }
            if let Some(((at, _), what)) = self.queue.pop_first() {
                self.now = self.now.max(at);
                self.dispatch(what)?;
            }
        }
        self.now = until;
        Ok(())
    }

    /// Whether this incarnation of the node is running.
    fn is_running(&self, id: NodeId, incarnation: u64) -> bool {
        self.nodes[&id].process.as_ref().is_some_and(|process| process.incarnation == incarnation)
    }

    fn dispatch(&mut self, what: StateSimEvent) -> Result<(), Violation> {
        let (at, incarnation) = match &what {
            StateSimEvent::Tick(id, incarnation)
            | StateSimEvent::Renew(id, incarnation)
            | StateSimEvent::Lease(id, incarnation, _)
            | StateSimEvent::ApplyRaftLog(id, incarnation)
            | StateSimEvent::Synced(id, incarnation, ..)
            | StateSimEvent::Deliver(id, incarnation, ..)
            | StateSimEvent::Reopen(id, incarnation, _)
            | StateSimEvent::Read(id, incarnation, ..) => (Some(*id), Some(*incarnation)),
            StateSimEvent::Message(_, id, ..) | StateSimEvent::Request(id, _) => (Some(*id), None),
            _ => (None, None),
        };
        if let Some(id) = at {
            if self.nodes[&id].process.is_none()
                || incarnation.is_some_and(|incarnation| !self.is_running(id, incarnation))
            {
                return Ok(());
            }
            let paused_until = self.nodes[&id].paused_until;
            if paused_until > self.now {
                self.schedule(paused_until, what);
                return Ok(());
            }
        }
        self.handle_event(what)
    }

    fn handle_event(&mut self, what: StateSimEvent) -> Result<(), Violation> {
        match what {
            StateSimEvent::Tick(id, incarnation) => {
                self.schedule(self.now + 100_000, StateSimEvent::Tick(id, incarnation));
                for shard in self.shards_of(id) {
                    self.deliver(id, shard, ReplicaEvent::Tick)?;
                    if self.rng.random_bool(0.02)
                        && let Some(store) = self.store(id, shard)
                    {
                        store.checkpoint();
                    }
                }
            }
            StateSimEvent::ApplyRaftLog(id, incarnation) => {
                self.schedule_soon(20_000, StateSimEvent::ApplyRaftLog(id, incarnation));
                if self.reaches_raft(id) && self.nodes[&id].lags_until <= self.now {
                    let applied = self.nodes[&id].process.as_ref().map_or(0, |p| p.raft_applied);
                    let newest = self.table.log.len();
                    // A new process first reads everything that was committed before it started.
                    let to = match applied {
                        0 => newest,
                        _ => self.rng.random_range(applied..=newest),
                    };
                    self.apply_raft_log(id, to);
                }
            }
            StateSimEvent::Message(from, id, message, body) => {
                let shard = message.shard;
                self.deliver(id, shard, ReplicaEvent::Message { from, message, body })?;
            }
            StateSimEvent::Synced(id, _, shard, op) => {
                if let Some(store) = self.store(id, shard) {
                    store.sync(op);
                }
                self.deliver(id, shard, ReplicaEvent::Synced { op })?;
            }
            StateSimEvent::Reopen(id, _, shard) => self.reopen(id, shard)?,
            StateSimEvent::Deliver(id, _, shard, event) => self.deliver(id, shard, event)?,
            StateSimEvent::LeaderTick => self.leader_tick(),
            StateSimEvent::Renew(id, incarnation) => {
                self.schedule_soon(800_000, StateSimEvent::Renew(id, incarnation));
                let sent = self.micros(id);
                self.schedule_soon(20_000, StateSimEvent::Renewed(id, incarnation, sent));
            }
            StateSimEvent::Renewed(id, incarnation, sent) => {
                if self.is_running(id, incarnation)
                    && self.reaches_raft(id)
                    && let Some(session) = self.table.renew_session(id, incarnation, self.now)
                {
                    let until = sent + super::table::LEASE;
                    self.schedule_soon(
                        20_000,
                        StateSimEvent::Lease(id, incarnation, (session, until)),
                    );
                }
            }
            StateSimEvent::Lease(id, _, lease) => {
                if let Some(process) = self.nodes.get_mut(&id).and_then(|n| n.process.as_mut()) {
                    process.lease = process.lease.max(Some(lease));
                }
            }
            StateSimEvent::Propose(id, incarnation, change, lost) => {
                self.propose(id, incarnation, change, lost)
            }
            StateSimEvent::Request(id, request) => self.on_request(id, request)?,
            StateSimEvent::Read(id, _, request, epoch, list) => {
                self.complete_read(id, request, epoch, list)?
            }
            StateSimEvent::Reply(client, reply) => self.on_reply(client, reply)?,
            StateSimEvent::Client(client) => self.on_client_timer(client),
        }
        self.checks.first_violation()
    }

    /// The Raft leader expires sessions and plans shard changes.
    fn leader_tick(&mut self) {
        self.schedule_soon(200_000, StateSimEvent::LeaderTick);
        if self.running().len() <= self.nodes.len() / 2 {
            return;
        }
        self.table.expire(self.now);
        let shards: Vec<ShardId> = self.table.shards.keys().copied().collect();
        for shard in shards {
            if let Some(change) = self.table.plan(shard).filter(|_| self.rng.random_bool(0.7)) {
                self.table.apply_change(&change, None);
            }
        }
        let table = self.table.shards.clone();
        self.record(format!("{table:?}"));
    }
}
