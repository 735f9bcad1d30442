//! Runs MPI programs in the test process, on one or several nodes.

mod files;
mod restores;

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm::id::{CallId, NodeId};
use faasm::instance::{CallControl, CallDescription, TaskOutcome, TerminationReason};
use faasm::mpi::engine::{RankEndpoint, RankTraffic, RankWorld};
use faasm::mpi::new_rank_state;
use faasm::wire::mpi::RankAssignment;
use parking_lot::Mutex;

use crate::guests::guest_bytes;
use crate::instances::{InstancePool, main_call};
use crate::mpi_nodes::{MpiNode, connect_nodes};
use crate::reordering;
use files::FileCluster;
pub use restores::{RestoreSchedule, RestoredJob};

const JOB_TIMEOUT: Duration = Duration::from_secs(300);
/// Ranks of these programs continue after another has failed or finalized, which never happens in a
/// job with checkpoints.
const SURVIVE_FAILURES: [&str; 6] = [
    "mpi/coll_failure",
    "mpi/coll_interrupted",
    "mpi/env_failures",
    "mpi/env_pending",
    "mpi/p2p_finalized",
    "mpi/rma_failure",
];

/// A running rank, and the channel for its outcome.
type Started = (Arc<CallControl>, mpsc::Receiver<TaskOutcome>);

/// Creates the endpoint through which a rank reaches the others.
type EndpointFactory<'r> = Box<dyn Fn(u32, &Arc<CallControl>) -> Arc<RankEndpoint> + 'r>;

/// Where a job's ranks are.
enum Placement {
    /// On one node.
    SharedMemory,
    /// On one node, with collectives that use messages.
    MessagesOnly,
    /// The node number of each rank.
    Nodes(Vec<u64>),
}

/// One or several nodes whose ranks share an instance pool.
pub struct Ranks {
    placement: Placement,
    nodes: Vec<MpiNode>,
    files: Option<FileCluster>,
    /// Declared after the nodes, so that its runtime outlives them.
    pool: InstancePool,
    /// The input of each rank.
    pub input: Bytes,
    /// Where the ranks of a job that is restored can stop.
    pub polls: faasm::instance::PollScope,
    /// Set by `FAASM_MPI_RESTORES`.
    restores: Option<RestoreSchedule>,
    job: Mutex<CallId>,
}

impl Default for Ranks {
    fn default() -> Self {
        Self::new()
    }
}

impl Ranks {
    /// Starts one node whose collectives use messages.
    pub fn without_shared_memory() -> Self {
        Self { placement: Placement::MessagesOnly, ..Self::new() }
    }

    /// Starts connected nodes that delay and reorder some of their messages.
    pub fn linked(nodes: u64) -> Self {
        Self::with_delays(nodes, reordering::LIGHT)
    }

    /// Like [`linked`](Self::linked), with delays for up to this share of the time.
    pub fn with_delays(nodes: u64, percent: u32) -> Self {
        let node = Self::new();
        let nodes = node.pool.control.block_on(connect_nodes(nodes, reordering::settings(percent)));
        Self { nodes, ..node }
    }

    /// Like [`linked`](Self::linked), but the ranks of a job with restores share their files.
    pub fn with_shared_files(nodes: u64) -> Self {
        let linked = Self::linked(nodes);
        let files = FileCluster::start(nodes as usize, linked.pool.control.handle().clone());
        Self { files: Some(files), ..linked }
    }

    /// Sets the node of each rank for the following jobs.
    pub fn place(&mut self, on: &[u64]) {
        self.placement = Placement::Nodes(on.to_vec());
    }

    /// What all ranks of the last job sent.
    pub fn traffic(&self) -> Vec<RankTraffic> {
        let job = *self.job.lock();
        self.nodes.iter().flat_map(|node| node.worlds.traffic(job)).collect()
    }

    /// Starts one node with two workers.
    pub fn new() -> Self {
        let pool = InstancePool::with_setup(|setup| {
            setup.options.instances = 64;
            setup.imports = faasm::mpi::dispatch::link;
        });
        let (placement, nodes, job) = (Placement::SharedMemory, Vec::new(), Mutex::new(CallId(0)));
        let (input, restores) = (Bytes::new(), RestoreSchedule::from_environment());
        Self {
            placement,
            nodes,
            files: None,
            pool,
            job,
            input,
            polls: faasm::instance::PollScope::OuterLoops,
            restores,
        }
    }

    fn describe(&self, wasm: Bytes, args: &[&str]) -> CallDescription {
        let mut entry = self.pool.register(wasm);
        entry.limits.log = 1 << 20;
        CallDescription { input: self.input.clone(), ..main_call("tester", entry, args) }
    }

    /// Starts the ranks of a job.
    fn start(&self, wasm: Bytes, ranks: u32, args: &[&str]) -> Vec<Started> {
        let (call, endpoint) = (self.describe(wasm, args), self.job(ranks, 0));
        let start = |rank| {
            self.pool.start(CallDescription { call: CallId::random(), ..call.clone() }, |task| {
                task.rank = Some(new_rank_state(endpoint(rank, &task.control)));
            })
        };
        (0..ranks).map(start).collect()
    }

    /// Creates the world of a new job, with each rank `rotation` nodes after its own. Every
    /// third rotation puts all ranks on one node instead.
    fn job(&self, ranks: u32, rotation: u64) -> EndpointFactory<'_> {
        let world = match &self.placement {
            Placement::SharedMemory => RankWorld::local(ranks, self.pool.control.handle().clone()),
            Placement::MessagesOnly => {
                RankWorld::without_shared_memory(ranks, self.pool.control.handle().clone())
            }
            Placement::Nodes(on) => {
                assert_eq!(on.len(), ranks as usize, "each rank needs a node");
                let world = CallId::random();
                *self.job.lock() = world;
                let count = if rotation % 3 == 2 { 1 } else { self.nodes.len() as u64 };
                let rotate = |node| NodeId((node - 1 + rotation) % count + 1);
                let nodes: Vec<_> = on.iter().copied().map(rotate).collect();
                return Box::new(move |rank, control| {
                    let node = self.nodes.iter().find(|node| node.id == nodes[rank as usize]);
                    let assignment = RankAssignment::new(world, 1, rank, nodes.clone());
                    node.expect("the node should exist")
                        .worlds
                        .endpoint(&assignment, control)
                        .expect("an endpoint")
                });
            }
        };
        Box::new(move |rank, _| RankEndpoint::new(world.clone(), rank))
    }

    /// Runs a guest, and returns the outcome of each rank.
    pub fn run(&self, program: &str, ranks: u32, args: &[&str]) -> Vec<TaskOutcome> {
        let wasm = Bytes::from(guest_bytes(program));
        self.run_module(program, &wasm, ranks, args)
    }

    /// Like [`run`](Self::run), for a compiled module.
    pub fn run_module(
        &self,
        program: &str,
        wasm: &Bytes,
        ranks: u32,
        args: &[&str],
    ) -> Vec<TaskOutcome> {
        let Some(schedule) = self.restores.filter(|_| !SURVIVE_FAILURES.contains(&program)) else {
            return wait_for_ranks(program, &self.start(wasm.clone(), ranks, args));
        };
        let job = self.run_restoring((program, wasm), ranks, args, schedule);
        job.assert_follows(program, schedule);
        job.outcomes
    }

    /// Runs a module, and cancels the ranks that are still running after the timeout.
    pub fn run_for(
        &self,
        wasm: &Bytes,
        ranks: u32,
        args: &[&str],
        timeout: Duration,
    ) -> Vec<TaskOutcome> {
        let started = self.start(wasm.clone(), ranks, args);
        let deadline = Instant::now() + timeout;
        let outcomes = started.into_iter().map(|(control, outcome)| {
            let left = deadline.saturating_duration_since(Instant::now());
            outcome.recv_timeout(left).unwrap_or_else(|_| {
                control.terminate(TerminationReason::Cancelled);
                outcome
                    .recv_timeout(Duration::from_secs(10))
                    .expect("a cancelled rank should terminate")
            })
        });
        outcomes.collect()
    }

    /// Waits until no rank is left.
    #[track_caller]
    pub fn wait_until_idle(&self) {
        let deadline = Instant::now() + Duration::from_secs(300);
        while self.pool.functions.live() > 0 {
            assert!(Instant::now() < deadline, "{} instances are left", self.pool.functions.live());
            std::thread::yield_now();
        }
    }

    /// Runs a guest, and asserts that every rank returns 0.
    #[track_caller]
    pub fn passes(&self, program: &str, ranks: u32) {
        self.passes_with(program, ranks, &[]);
    }

    /// Like [`passes`](Self::passes), with arguments.
    #[track_caller]
    pub fn passes_with(&self, program: &str, ranks: u32, args: &[&str]) {
        let outcomes = self.run(program, ranks, args);
        let failed: Vec<_> = outcomes
            .iter()
            .enumerate()
            .filter(|(_, outcome)| outcome.result != Ok(0))
            .map(|(rank, outcome)| {
                let log = String::from_utf8_lossy(&outcome.log);
                format!("rank {rank}: {:?}\n{log}", outcome.result)
            })
            .collect();
        assert!(failed.is_empty(), "{program} on {ranks} ranks\n{}", failed.join("\n"));
    }
}

fn wait_for_ranks(program: &str, started: &[Started]) -> Vec<TaskOutcome> {
    let ranks = started.len();
    let deadline = Instant::now() + JOB_TIMEOUT;
    let mut outcomes: Vec<TaskOutcome> = Vec::new();
    for (rank, (_, outcome)) in started.iter().enumerate() {
        let left = deadline.saturating_duration_since(Instant::now());
        if let Ok(outcome) = outcome.recv_timeout(left) {
            outcomes.push(outcome);
            continue;
        }
        started.iter().for_each(|(control, _)| control.terminate(TerminationReason::Cancelled));
        let others = started[rank..].iter();
        let others = others.filter_map(|(_, o)| o.recv_timeout(Duration::from_secs(5)).ok());
        let logs: Vec<String> = (outcomes.into_iter().chain(others).enumerate())
            .map(|(rank, o)| {
                format!("rank {rank}: {:?}: {}", o.result, String::from_utf8_lossy(&o.log))
            })
            .collect();
        panic!("{program}: rank {rank} of {ranks} does not terminate\n{}", logs.join("\n"));
    }
    outcomes
}
