//! The simulated cluster: its nodes, the virtual clock and the event queue.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use faasm_harness::{NetworkDelays, SimNetwork, Violation, violation};
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::members::{ClusterMember, MemberCommand};
use faasm_wire::consensus::{ConsensusCommand, ConsensusMessage};
use raft::eraftpb::Message as RaftMessage;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::disk::SimRaftDisk;
use super::invariants::ConsensusInvariants;
use super::lockers::SimLockers;
use super::setup::ConsensusSimSetup;
use crate::core::{ConsensusCore, CoreEffect, CoreSettings};
use crate::locks::request::LockRequest;
use crate::machine::MachineChange;
use crate::raft::fatal_error::FatalError;
use crate::raft::group_config::GroupConfig;
use crate::raft::node::RaftSettings;
use crate::testnet;

/// The length of a tick, in microseconds.
const TICK: u64 = 100_000;
/// Any packet can overtake another.
const DELAYS: NetworkDelays = NetworkDelays {
    normal: 100..3_000,
    late: 100..400_000,
    duplicate: None,
    loopback: None,
    is_ordered: false,
};
/// The default length of a session.
const SESSION: Duration = Duration::from_secs(3);
/// How long a voter is down before it is replaced.
const REPLACE_AFTER: Duration = Duration::from_secs(5);
/// Client deadlines lie beyond the end of the run, so that a missing response is detected.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Clients use few function names, so that they overwrite each other.
const NAMES: u32 = 6;

/// A node: its disk, and its process while it runs.
pub struct SimRaftNode {
    pub core: Option<ConsensusCore<SimRaftDisk>>,
    pub disk: SimRaftDisk,
    pub starts: u64,
    /// The time until which its process is paused.
    pub stalled_until: u64,
    /// The expiry of its session lease, by its own clock, before the current step.
    pub lease_expiry: Option<Instant>,
    /// How fast its clock runs, in percent of true time.
    clock_rate_percent: u64,
    settings: CoreSettings,
    /// The number of starts before its disk was last replaced.
    starts_before_wipe: u64,
    /// The last index of its log.
    pub last_index: u64,
    /// The error with which it stopped permanently, after its removal or the loss of its disk.
    pub fatal_error: Option<FatalError>,
    /// Whether its disk was replaced.
    pub wiped: bool,
    /// Whether a sync is in progress.
    syncing: bool,
    /// Whether it is shutting down. Proposals that complete then are not those of clients.
    closing: bool,
}

impl SimRaftNode {
    pub fn incarnation(&self) -> Incarnation {
        Incarnation(self.starts - self.starts_before_wipe)
    }
}

#[derive(Debug, Clone)]
pub enum RaftPacket {
    Raft(RaftMessage),
    Other(ConsensusMessage),
}

enum ConsensusSimEvent {
    Tick(NodeId, u64),
    Arrive(NodeId, NodeId, RaftPacket),
    End(NodeId, u64),
    Synced(NodeId, u64, u64),
}

pub struct ConsensusSimWorld {
    pub rng: StdRng,
    pub network: SimNetwork<NodeId>,
    pub nodes: BTreeMap<NodeId, SimRaftNode>,
    pub invariants: ConsensusInvariants,
    pub lockers: SimLockers,
    /// True time, in microseconds.
    pub now: u64,
    /// Nodes whose removal was requested.
    pub removed: BTreeSet<NodeId>,
    /// The number of joins requested.
    pub joins: u8,
    /// The number of packets that each node has sent.
    pub sent: BTreeMap<NodeId, u64>,
    pub setup: ConsensusSimSetup,
    snapshot_after: u64,
    start_time: Instant,
    queue: BTreeMap<(u64, u64), ConsensusSimEvent>,
    sequence: u64,
    digest: DefaultHasher,
}

impl ConsensusSimWorld {
    /// Three voters and a learner, running.
    pub fn new(seed: u64, setup: ConsensusSimSetup) -> Self {
        faasm_harness::announce_seed(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let snapshot_after = [8, 40, 100_000][rng.random_range(0..3)];
        let ids: Vec<NodeId> = (1..=4).map(NodeId).collect();
        let mut world = Self {
            rng,
            network: SimNetwork::new(DELAYS),
            nodes: BTreeMap::new(),
            invariants: ConsensusInvariants::default(),
            lockers: SimLockers::default(),
            now: 0,
            removed: BTreeSet::new(),
            joins: 0,
            sent: BTreeMap::new(),
            setup,
            snapshot_after,
            start_time: Instant::now(),
            queue: BTreeMap::new(),
            sequence: 0,
            digest: DefaultHasher::new(),
        };
        let initial_config = GroupConfig::new(ids[..3].to_vec(), ids[3..].to_vec());
        world.invariants.groups.begin(initial_config.clone());
        for id in ids {
            world.add(id, Some(initial_config.clone()));
            world.start(id).unwrap();
        }
        world
    }

    /// Adds a node with an empty disk; not started.
    pub(super) fn add(&mut self, me: NodeId, bootstrap_config: Option<GroupConfig>) {
        let member = |node: NodeId| ClusterMember {
            node,
            quic: format!("quic-{node}"),
            http: format!("http-{node}"),
            keys: vec![],
            draining: false,
        };
        let bootstrap = bootstrap_config.as_ref().map(|conf| MemberCommand::Bootstrap {
            members: conf.all().map(member).collect(),
            ca: None,
            admin: None,
            now_ms: 0,
        });
        let raft = RaftSettings {
            me,
            initial_config: bootstrap_config,
            snapshot_after: self.snapshot_after,
            seed: 0,
        };
        let settings = CoreSettings {
            raft,
            incarnation: Incarnation(0),
            session_ttl: SESSION,
            replace_after: REPLACE_AFTER,
            http: String::new(),
            key: None,
            bootstrap_command: bootstrap,
            last_proposal_number: Arc::default(),
            restarts: 0,
        };
        let drift = self.setup.clock_drift_percent;
        let clock = self.rng.random_range(100 - drift..=100 + drift);
        let disk = self.disk();
        let node = SimRaftNode {
            core: None,
            disk,
            starts: 0,
            stalled_until: 0,
            lease_expiry: None,
            clock_rate_percent: clock,
            settings,
            starts_before_wipe: 0,
            last_index: 0,
            fatal_error: None,
            wiped: false,
            syncing: false,
            closing: false,
        };
        self.nodes.insert(me, node);
    }

    fn disk(&mut self) -> SimRaftDisk {
        SimRaftDisk::new(&self.setup, self.rng.random())
    }

    /// Kills a node's process and gives it an empty disk.
    pub fn wipe(&mut self, id: NodeId) {
        self.kill(id);
        let disk = self.disk();
        let node = self.nodes.get_mut(&id).unwrap();
        (node.disk, node.starts_before_wipe, node.wiped) = (disk, node.starts, true);
    }

    /// Shuts a node down gracefully: it transfers leadership, and exits half a second later.
    pub fn close(&mut self, id: NodeId) -> Result<(), Violation> {
        let starts = self.nodes[&id].starts;
        self.schedule(self.now + 500_000, ConsensusSimEvent::End(id, starts));
        self.nodes.get_mut(&id).unwrap().closing = true;
        self.invariants.order.killed(id);
        self.step(id, |core, now, _| {
            core.close(now + Duration::from_millis(500), now);
            Ok(())
        })
    }

    /// Completes a node's shutdown immediately.
    pub fn end_if_closing(&mut self, id: NodeId) {
        if self.nodes[&id].closing {
            self.kill(id);
        }
    }

    /// A digest of the run so far.
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The node that leads in the highest term.
    pub fn leader(&self) -> Option<NodeId> {
        let cores = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.core.as_ref()?)));
        let leaders = cores.filter(|(_, core)| core.raft().is_leader());
        leaders.max_by_key(|(_, core)| core.raft().term()).map(|(id, _)| id)
    }

    /// A node's clock.
    pub fn clock(&self, id: NodeId) -> Instant {
        self.start_time + Duration::from_micros(self.now * self.nodes[&id].clock_rate_percent / 100)
    }

    /// Starts a node's process, if it does not run.
    pub fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.core.is_some() || node.fatal_error.is_some() {
            return Ok(());
        }
        node.starts += 1;
        (node.closing, node.syncing) = (false, false);
        node.stalled_until = 0;
        node.settings.incarnation = Incarnation(node.starts - node.starts_before_wipe);
        node.settings.last_proposal_number = Arc::new(AtomicU64::new(0));
        node.settings.raft.seed = self.rng.random();
        let core = ConsensusCore::open(&node.settings, node.disk.clone(), node.disk.load())
            .map_err(|error| violation!("{id} does not start again: {error}"))?;
        node.core = Some(core);
        let starts = node.starts;
        let first = self.now + self.rng.random_range(0..TICK);
        self.schedule(first, ConsensusSimEvent::Tick(id, starts));
        self.step(id, |_, _, _| Ok(()))
    }

    /// Kills a node's process.
    pub fn kill(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.core = None;
        node.lease_expiry = None;
        node.disk.crash(&mut self.rng);
        self.invariants.killed(id);
        self.lockers.killed(id);
    }

    /// A client at a random running node changes something.
    pub fn propose(&mut self) -> Result<(), Violation> {
        let Some(id) = self.running_node() else { return Ok(()) };
        let name = format!("f{}", self.rng.random_range(0..NAMES));
        let command = match self.rng.random_range(0..4) {
            0 => ConsensusCommand::DeleteFunction { user: "alice".into(), name },
            _ => testnet::put(&name),
        };
        self.propose_at(id, command)
    }

    /// A client at this node proposes.
    pub fn propose_at(&mut self, id: NodeId, command: ConsensusCommand) -> Result<(), Violation> {
        self.step(id, |core, now, invariants| {
            let deadline = now + CLIENT_TIMEOUT;
            if let Ok(number) = core.propose(command, 100, deadline, now) {
                invariants.order.proposed(id, number);
            }
            Ok(())
        })
    }

    /// Submits a lock request on this node.
    pub fn submit_lock_request(
        &mut self,
        id: NodeId,
        request: LockRequest,
    ) -> Result<(), Violation> {
        self.step(id, |core, _, _| {
            core.submit_lock_request(request);
            Ok(())
        })
    }

    /// A client at a random running node reads.
    pub fn read(&mut self) -> Result<(), Violation> {
        let Some(id) = self.running_node() else { return Ok(()) };
        self.step(id, |core, now, invariants| {
            if let Ok(number) = core.read(now + CLIENT_TIMEOUT) {
                invariants.order.read_began(id, number);
            }
            Ok(())
        })
    }

    /// A random node that is running and accepts requests.
    pub fn running_node(&mut self) -> Option<NodeId> {
        let is_available = |node: &SimRaftNode| {
            node.core.is_some() && node.stalled_until <= self.now && !node.closing
        };
        let running: Vec<NodeId> =
            self.nodes.iter().filter(|(_, node)| is_available(node)).map(|(id, _)| *id).collect();
        if running.is_empty() {
            return None;
        }
        Some(running[self.rng.random_range(0..running.len())])
    }

    /// Processes all events up to the time `until`.
    pub fn run_until(&mut self, until: u64) -> Result<(), Violation> {
        while let Some(((at, _), _)) = self.queue.first_key_value() {
            if *at > until {
                break;
            }
            if let Some(((at, _), event)) = self.queue.pop_first() {
                self.now = at;
                self.handle_event(event)?;
            }
        }
        self.now = until;
        Ok(())
    }

    fn schedule(&mut self, at: u64, event: ConsensusSimEvent) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), event);
    }

    fn handle_event(&mut self, event: ConsensusSimEvent) -> Result<(), Violation> {
        let (ConsensusSimEvent::Tick(id, _)
        | ConsensusSimEvent::Arrive(_, id, _)
        | ConsensusSimEvent::End(id, _)
        | ConsensusSimEvent::Synced(id, ..)) = &event;
        let id = *id;
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        if node.stalled_until > self.now {
            // The event waits in the socket until the process resumes.
            let at = node.stalled_until;
            self.schedule(at, event);
            return Ok(());
        }
        match event {
            ConsensusSimEvent::End(_, starts) if starts == node.starts && node.core.is_some() => {
                self.kill(id);
                Ok(())
            }
            ConsensusSimEvent::End(..) => Ok(()),
            ConsensusSimEvent::Synced(_, starts, mark) => {
                if starts != node.starts || node.core.is_none() {
                    return Ok(());
                }
                node.disk.sync(mark);
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.syncing = false;
                }
                self.step(id, |_, _, _| Ok(()))
            }
            ConsensusSimEvent::Tick(_, starts) if starts != node.starts || node.core.is_none() => {
                Ok(())
            }
            ConsensusSimEvent::Tick(_, starts) => {
                self.schedule(self.now + TICK, ConsensusSimEvent::Tick(id, starts));
                self.step_ticking(id)
            }
            ConsensusSimEvent::Arrive(_, _, RaftPacket::Raft(message)) => {
                self.step(id, |core, _, _| core.on_raft_message(message))
            }
            ConsensusSimEvent::Arrive(from, _, RaftPacket::Other(message)) => {
                self.step(id, |core, _, _| {
                    core.on_message(from, message);
                    Ok(())
                })
            }
        }
    }

    fn step_ticking(&mut self, id: NodeId) -> Result<(), Violation> {
        self.run_step(id, true, |_, _, _| Ok(()))
    }

    /// Gives a running node an event, performs its effects, and checks the invariants.
    fn step(
        &mut self,
        id: NodeId,
        event: impl FnOnce(
            &mut ConsensusCore<SimRaftDisk>,
            Instant,
            &mut ConsensusInvariants,
        ) -> Result<(), FatalError>,
    ) -> Result<(), Violation> {
        self.run_step(id, false, event)
    }

    fn run_step(
        &mut self,
        id: NodeId,
        tick: bool,
        event: impl FnOnce(
            &mut ConsensusCore<SimRaftDisk>,
            Instant,
            &mut ConsensusInvariants,
        ) -> Result<(), FatalError>,
    ) -> Result<(), Violation> {
        let now = self.clock(id);
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(mut core) = node.core.take() else { return Ok(()) };
        let taken = event(&mut core, now, &mut self.invariants);
        let mut effects = Vec::new();
        if tick {
            core.tick(now, &mut |effect| effects.push(effect));
        }
        node.lease_expiry = core.live_until();
        let flushed = taken.and_then(|()| core.flush(now, &mut |effect| effects.push(effect)));
        let died = flushed.is_err() && node.disk.take_dying();
        let sync = node.disk.pending_sync().filter(|_| !std::mem::replace(&mut node.syncing, true));
        let starts = node.starts;
        node.core = Some(core);
        if let Some(mark) = sync {
            let (min, max) = self.setup.sync;
            let duration = self.rng.random_range(min..=max);
            self.schedule(self.now + duration, ConsensusSimEvent::Synced(id, starts, mark));
        }
        effects.into_iter().try_for_each(|effect| self.perform_effect(id, effect))?;
        if let Some(node) = self.nodes.get_mut(&id) {
            // For a replaced disk, keep the last index of the one that was lost.
            let last = node.core.as_ref().map(|core| core.raft().log().last());
            node.last_index = last.filter(|_| !node.wiped).unwrap_or(node.last_index);
        }
        match flushed {
            Ok(()) => {}
            Err(_) if died => {
                self.kill(id);
                return Ok(());
            }
            Err(fatal) => return self.on_fatal_error(id, fatal),
        }
        self.invariants.after_step(id, &self.nodes[&id])
    }

    fn perform_effect(&mut self, id: NodeId, effect: CoreEffect) -> Result<(), Violation> {
        match effect {
            CoreEffect::Raft(message) => {
                self.send(id, NodeId(message.to), RaftPacket::Raft(message))
            }
            CoreEffect::Send(to, message) => self.send(id, to, RaftPacket::Other(message)),
            CoreEffect::Changed(changes) => {
                self.start_new_members(&changes)?;
                // The removal of a node ends its session immediately, whatever its lease says.
                let own = |change: &MachineChange| match change {
                    MachineChange::SessionEnded(id) => !self.removed.contains(&id.node),
                    _ => true,
                };
                let changes: Vec<MachineChange> = changes.into_iter().filter(own).collect();
                let clocks = self.ids().into_iter().map(|id| (id, self.clock(id))).collect();
                return self.invariants.sessions.changed(&changes, &self.nodes, &clocks);
            }
            CoreEffect::ProposalApplied(..) | CoreEffect::ReadReady(..)
                if self.nodes[&id].closing => {}
            CoreEffect::ProposalApplied(number, applied, _) => {
                (id.0, number, applied.index).hash(&mut self.digest);
                return self.invariants.order.settled(id, number, applied.index);
            }
            CoreEffect::ReadReady(number, index) => {
                return self.invariants.order.read_done(id, number, index);
            }
            CoreEffect::ConfigChanged(index, conf) => {
                return self.invariants.on_config_change(index, &conf, &self.nodes);
            }
            CoreEffect::Restored => {}
            CoreEffect::Lock(event) => {
                self.lockers.on_event(id, &event);
                let clocks = self.ids().into_iter().map(|id| (id, self.clock(id))).collect();
                self.invariants.exclusion.on_event(
                    id,
                    &event,
                    &self.nodes,
                    &clocks,
                    &self.removed,
                )?;
                return self.invariants.answered.on_event(id, &event);
            }
            CoreEffect::ProposalTimedOut(number) => self.invariants.order.timed_out(id, number),
            CoreEffect::ReadTimedOut(number) => self.invariants.order.read_timed_out(id, number),
        }
        Ok(())
    }

    fn send(&mut self, from: NodeId, to: NodeId, packet: RaftPacket) {
        let size = match &packet {
            RaftPacket::Raft(message) => message.index ^ message.term,
            RaftPacket::Other(ConsensusMessage::Renew(renewal)) => renewal.number,
            RaftPacket::Other(_) => 0,
        };
        *self.sent.entry(from).or_default() += 1;
        (self.now, from.0, to.0, size).hash(&mut self.digest);
        for at in self.network.arrivals(from, to, self.now, &mut self.rng) {
            self.schedule(at, ConsensusSimEvent::Arrive(from, to, packet.clone()));
        }
    }
}
