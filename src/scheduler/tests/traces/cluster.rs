//! The real state machine on every node, connected by a network with latency and loss.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::{BlobHash, CallId, Incarnation, Name, NodeId};
use faasm_wire::calls::load::{ResourceReport, SchedulerMessage, StartMode, StartTerms};
use faasm_wire::function::PlacementPolicy;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::trace::{MS, NODE_MEMORY, VALUE_BYTES};
use super::world::{TraceScheduler, TraceWorld};
use crate::{
    BatchId, CallPlacement, CallRequirements, CallSignal, MemoryStatus, NodeConditions,
    PlacementConstraints, PlacementState, PreferredNodes, RemoteStart, TIMER_PERIOD, Ticket,
    WaitingCall,
};

/// One way, in microseconds, including the wake-up of the receiver.
const LATENCY: u64 = 200;
/// An origin sends one call in this many microseconds.
const SEND_TIME: u64 = 57;
const DATAGRAM_LOSS: f64 = 0.01;
const REPORT_PERIOD: u64 = 100 * MS;

pub enum SchedulerInput {
    ReportDue,
    TimerDue,
    Datagram(usize, SchedulerMessage),
    Start(usize, StartTerms),
    /// A call, its node, and its run time unless it was rejected.
    Reply(usize, usize, ResourceReport, Option<u64>),
}

struct SchedulerHost {
    state: PlacementState<usize>,
    has_timer: bool,
    sending_until: u64,
}

pub struct SchedulerCluster {
    hosts: Vec<SchedulerHost>,
    /// Each call's ticket on the node that runs it, and on its origin if it was sent.
    tickets: Vec<(Option<Ticket>, Option<Ticket>)>,
    users: [CallRequirements; 2],
    epoch: Instant,
    rng: StdRng,
}

type ClusterWorld = TraceWorld<SchedulerCluster>;

fn id(node: usize) -> NodeId {
    NodeId(node as u64)
}

impl SchedulerCluster {
    fn state(&mut self, world: &ClusterWorld, node: usize) -> &mut PlacementState<usize> {
        let (state, used) = (&mut self.hosts[node].state, world.memory[node]);
        let available = NODE_MEMORY.saturating_sub(used);
        state.conditions.now = self.epoch + Duration::from_micros(world.now);
        state.conditions.memory = MemoryStatus { limit: NODE_MEMORY, available, used, waiters: 0 };
        state
    }

    fn waiting(
        &self,
        world: &ClusterWorld,
        call: usize,
        remote: Option<RemoteStart>,
    ) -> WaitingCall<usize> {
        let (progress, movable) = (world.calls[call], remote.is_none());
        let near = |(_, node)| {
            Arc::new(PreferredNodes { nodes: vec![id(node)], bytes: Some(VALUE_BYTES) })
        };
        let requirements = CallRequirements {
            batch: progress.parent.map(|parent| BatchId(parent as u64)),
            parent: progress.parent.filter(|_| movable).and_then(|parent| self.tickets[parent].0),
            depth: progress.depth,
            cpus: world.trace.calls[call].cpus,
            memory_estimate: remote.map_or(0, |remote| remote.terms.memory_estimate),
            near: world.trace.calls[call].data.filter(|_| movable).map(near),
            ..self.users[progress.root.user].clone()
        };
        WaitingCall {
            call: CallId(call as u128),
            requirements,
            remote,
            movable,
            was_rejected: false,
            payload: call,
        }
    }

    fn place(&mut self, world: &mut ClusterWorld, call: usize, rejected_by: &[NodeId]) {
        let (waiting, node) = (self.waiting(world, call, None), world.calls[call].origin);
        let state = self.state(world, node);
        match state.place(&waiting.requirements, rejected_by) {
            Some(placement) => self.start(world, node, call, placement),
            None => state.enqueue(WaitingCall { was_rejected: !rejected_by.is_empty(), ..waiting }),
        }
    }

    fn start(
        &mut self,
        world: &mut ClusterWorld,
        node: usize,
        call: usize,
        placement: CallPlacement,
    ) {
        if placement.node == id(node) {
            self.tickets[call].0 = Some(placement.ticket());
            return world.start(call, node);
        }
        self.tickets[call].1 = Some(placement.ticket());
        let sent = &mut self.hosts[node].sending_until;
        *sent = world.now.max(*sent) + SEND_TIME;
        world.schedule(
            *sent + LATENCY,
            (placement.node.0 as usize, SchedulerInput::Start(call, placement.terms)),
        );
    }

    fn admit(&mut self, world: &mut ClusterWorld, node: usize, call: usize, terms: StartTerms) {
        let remote = Some(RemoteStart { from: id(world.calls[call].origin), terms });
        let waiting = self.waiting(world, call, remote);
        self.tickets[call].0 = self.state(world, node).admit(&waiting.requirements, remote);
        match self.tickets[call].0 {
            Some(_) => world.start(call, node),
            None if terms.mode == StartMode::Prefetch => self.state(world, node).enqueue(waiting),
            None => self.reply(world, node, call),
        }
    }

    fn reply(&mut self, world: &mut ClusterWorld, node: usize, call: usize) {
        let origin = world.calls[call].origin;
        let report = self.state(world, node).report_for(id(origin));
        let run_time = world.calls[call].started_at.map(|at| world.now - at);
        world.schedule(
            world.now + LATENCY,
            (origin, SchedulerInput::Reply(call, node, report, run_time)),
        );
    }

    fn perform_effects(&mut self, world: &mut ClusterWorld, node: usize) {
        while let Some((call, placement)) = self.state(world, node).next_start() {
            match placement {
                Ok(placement) => self.start(world, node, call, placement),
                Err(_) => self.reply(world, node, call),
            }
        }
        let host = &mut self.hosts[node];
        for (to, message) in host.state.take_messages() {
            if !self.rng.random_bool(DATAGRAM_LOSS) {
                world.schedule(
                    world.now + LATENCY,
                    (to.0 as usize, SchedulerInput::Datagram(node, message)),
                );
            }
        }
        if host.state.needs_timer() && !std::mem::replace(&mut host.has_timer, true) {
            world.schedule(
                world.now + TIMER_PERIOD.as_micros() as u64,
                (node, SchedulerInput::TimerDue),
            );
        }
    }
}

impl TraceScheduler for SchedulerCluster {
    /// An input, with the node that receives it.
    type Event = (usize, SchedulerInput);

    fn new(world: &mut ClusterWorld) -> Self {
        let (nodes, workers) = (world.trace.nodes, world.trace.workers as u32);
        let (epoch, mut rng) = (Instant::now(), StdRng::seed_from_u64(1));
        let hosts = (0..nodes).map(|node| {
            let mut state = PlacementState::new(
                id(node),
                workers,
                4 * workers,
                NodeConditions::unlimited(epoch),
            );
            let peers = (0..nodes).filter(|peer| *peer != node);
            state.set_connected(&peers.map(|peer| (id(peer), Incarnation(1))).collect::<Vec<_>>());
            world.schedule(rng.random_range(0..REPORT_PERIOD), (node, SchedulerInput::ReportDue));
            SchedulerHost { state, has_timer: false, sending_until: 0 }
        });
        let users = ["alice", "bob"].map(|user| {
            let (policy, wasm) = (PlacementPolicy::default(), BlobHash::of(b"module"));
            let constraints = PlacementConstraints { policy, pin: Vec::new(), wasm };
            CallRequirements::new(Name::new(user).unwrap(), constraints, Arc::default())
        });
        Self {
            hosts: hosts.collect(),
            tickets: vec![(None, None); world.calls.len()],
            users,
            epoch,
            rng,
        }
    }

    fn on_created(&mut self, world: &mut ClusterWorld, call: usize) {
        self.place(world, call, &[]);
        self.perform_effects(world, world.calls[call].origin);
    }

    fn on_signal(&mut self, world: &mut ClusterWorld, call: usize, signal: CallSignal) {
        let (node, ticket) = (world.calls[call].node, self.tickets[call].0.unwrap());
        self.state(world, node).signal(ticket, signal);
        self.perform_effects(world, node);
    }

    fn on_finished(&mut self, world: &mut ClusterWorld, call: usize) {
        let (node, ticket) = (world.calls[call].node, self.tickets[call].0.unwrap());
        self.state(world, node).release(ticket);
        self.perform_effects(world, node);
        match self.tickets[call].1 {
            Some(_) => self.reply(world, node, call),
            None => world.complete(call),
        }
    }

    fn on_event(&mut self, world: &mut ClusterWorld, (node, input): Self::Event) {
        match input {
            SchedulerInput::ReportDue => {
                self.state(world, node).on_report_period(Vec::new());
                world.schedule(world.now + REPORT_PERIOD, (node, SchedulerInput::ReportDue));
            }
            SchedulerInput::TimerDue => {
                self.hosts[node].has_timer = false;
                self.state(world, node).on_timer();
            }
            SchedulerInput::Datagram(from, message) => {
                self.state(world, node).on_message(id(from), Incarnation(1), message)
            }
            SchedulerInput::Start(call, terms) => self.admit(world, node, call, terms),
            SchedulerInput::Reply(call, from, report, run_time) => {
                let ticket = self.tickets[call].1.take().unwrap();
                let state = self.state(world, node);
                state.record_reply(id(from), report);
                if let Some(run_time) = run_time.map(Duration::from_micros) {
                    state.record_completion(ticket, run_time, world.calls[call].memory);
                    state.release(ticket);
                    world.complete(call);
                } else {
                    state.release(ticket);
                    world.result.rejections += 1;
                    self.place(world, call, &[id(from)]);
                }
            }
        }
        self.perform_effects(world, node);
    }
}
