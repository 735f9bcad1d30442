//! Builds a cluster from a seed, and runs a scenario on it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use faasm_config::StateOptions;
use faasm_harness::{Violation, catch_violation};
use faasm_types::id::NodeId;
use faasm_wire::protocol::{PROTOCOL_0_4, PROTOCOL_0_5};
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::ShardId;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::consensus::SimRaft;
use super::disk::{DiskFaults, SimDisk};
use super::executor::SimExecutor;
use super::network::SimNet;
use super::node::{SimCluster, SimNode};
use super::workload::Workload;
use crate::store::{LogFileSizes, StoreOptions};

/// How often dead processes are cleaned up and restarted.
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(100);
const CLIENTS_PER_NODE: usize = 2;

/// The shape of a run. The limits are small, or files would never be rotated and rewritten.
#[derive(Debug, Clone)]
pub struct SimConfig {
    pub nodes: u64,
    pub shards: u16,
    pub values: usize,
    pub version: u16,
    pub log_file_bytes: u64,
    pub checkpoint_bytes: u64,
    pub apply_bytes: usize,
    pub open_files: usize,
    pub scrub_period: Duration,
    pub think_ms: u64,
    /// The share of the operations that take a lock.
    pub lock_share: f64,
}

impl SimConfig {
    pub fn random(seed: u64) -> Self {
        fn pick<T: Copy>(options: &[T], rng: &mut StdRng) -> T {
            *options.choose(rng).expect("there are options")
        }
        let rng = &mut StdRng::seed_from_u64(!seed);
        let nodes = pick(&[1, 2, 3, 3, 3, 3, 4, 5], rng);
        Self {
            nodes,
            shards: rng.random_range(2..=4),
            values: pick(&[3, 6, 12], rng),
            version: pick(&[PROTOCOL_0_4, PROTOCOL_0_5, PROTOCOL_0_5, PROTOCOL_0_5], rng),
            log_file_bytes: pick(&[16 << 10, 64 << 10, 256 << 10], rng),
            checkpoint_bytes: pick(&[1, 128 << 10, 1 << 20], rng),
            open_files: pick(&[2, 8, 128], rng),
            scrub_period: Duration::from_secs(pick(&[0, 0, 20], rng)),
            think_ms: nodes * pick(&[100, 300], rng),
            apply_bytes: pick(&[1, 1, 16 << 10, 1 << 20], rng),
            lock_share: pick(&[0.02, 0.02, 0.3], rng),
        }
    }
}

pub struct SimWorld {
    pub config: SimConfig,
    pub cluster: SimCluster,
    pub nodes: Vec<Arc<SimNode>>,
    pub workload: Arc<Workload>,
    /// The generator of the scenario.
    pub rng: StdRng,
    /// The items that have been damaged on all replicas.
    pub may_be_lost: BTreeSet<StoredItem>,
}

impl SimWorld {
    fn start(executor: &Arc<SimExecutor>, config: SimConfig, root: &Path) -> Self {
        let ids: Vec<NodeId> = (1..=config.nodes).map(NodeId).collect();
        let net = SimNet::start(executor);
        let raft = SimRaft::start(executor, &net, &ids, config.shards, config.version);
        let store = StoreOptions {
            reserve: 256 << 10,
            log_bytes: config.checkpoint_bytes,
            log_files: LogFileSizes {
                file: config.log_file_bytes,
                purge: 2 * config.log_file_bytes,
            },
            apply_bytes: config.apply_bytes,
            has_peers: config.nodes > 1,
            open_files: config.open_files,
            ..StoreOptions::new(root.to_owned())
        };
        let options = StateOptions { scrub_period: config.scrub_period, ..StateOptions::default() };
        let cluster = SimCluster { executor: executor.clone(), net, raft, options, store };
        let node = |id: &NodeId| {
            let disk = SimDisk::new(root.join(id.to_string()), executor.fork_rng());
            SimNode::new(*id, disk, cluster.clone())
        };
        let nodes: Vec<_> = ids.iter().map(node).collect();
        let workload = Workload::new(executor, config.shards, config.values);
        for node in &nodes {
            let supervisor =
                supervise(executor.clone(), node.clone(), workload.clone(), config.clone());
            executor.spawn(None, supervisor);
        }
        Self {
            config,
            cluster,
            nodes,
            workload,
            rng: executor.fork_rng(),
            may_be_lost: BTreeSet::new(),
        }
    }

    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.config.shards).map(ShardId)
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub fn node(&self, id: NodeId) -> &Arc<SimNode> {
        self.nodes.iter().find(|node| node.id == id).expect("the node should exist")
    }

    pub fn random_node(&mut self) -> Arc<SimNode> {
        self.nodes.choose(&mut self.rng).expect("a cluster has a node").clone()
    }

    pub fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        *options.choose(&mut self.rng).expect("there are options")
    }

    /// Whether the cluster version allows repairs.
    pub fn repairs(&self) -> bool {
        self.cluster.raft.state().version >= PROTOCOL_0_5
    }

    pub fn start_all(&self) {
        self.nodes.iter().for_each(|node| node.status.lock().should_run = true);
    }

    /// Lets up to `max_ms` pass.
    pub async fn run_for(&self, max_ms: u64) {
        self.cluster.executor.delay(max_ms).await;
    }
}

async fn supervise(
    executor: Arc<SimExecutor>,
    node: Arc<SimNode>,
    workload: Arc<Workload>,
    config: SimConfig,
) {
    loop {
        if let Some(running) = node.start_if_due() {
            for _ in 0..CLIENTS_PER_NODE {
                executor.spawn(
                    Some(&running.process),
                    workload.clone().run_client(
                        running.clone(),
                        config.think_ms,
                        config.lock_share,
                    ),
                );
            }
        }
        tokio::time::sleep(SUPERVISION_INTERVAL).await;
    }
}

/// Drops the tasks and the handles that refer to each other, even after a panic.
struct Teardown(SimCluster, Vec<Arc<SimNode>>);

impl Drop for Teardown {
    fn drop(&mut self) {
        // The engine panics if it cannot sync its files when it is dropped.
        self.1.iter().for_each(|node| node.disk.lock().faults = DiskFaults::default());
        self.0.executor.clear();
        for node in &self.1 {
            let status = std::mem::take(&mut *node.status.lock());
            drop(status);
        }
        self.0.net.clear();
        self.0.executor.clear();
        self.0.net.clear();
    }
}

/// Runs a scenario, and returns a digest of everything that has happened.
pub fn simulate<Run>(
    seed: u64,
    config: SimConfig,
    scenario: impl FnOnce(SimWorld) -> Run,
) -> Result<u64, Violation>
where
    Run: Future<Output = Result<(), Violation>> + Send + 'static,
{
    let _log = super::log_if_replaying();
    tracing::info!(?config, "starting");
    let root = super::temporary_directory();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime should start");
    let run = async {
        let executor = SimExecutor::new(seed);
        let world = SimWorld::start(&executor, config, root.path());
        let _teardown = Teardown(world.cluster.clone(), world.nodes.clone());
        let workload = world.workload.clone();
        let result = Arc::new(Mutex::new(None));
        let (run, slot) = (scenario(world), result.clone());
        executor.spawn(None, async move {
            let finished = run.await;
            *slot.lock() = Some(finished);
        });
        executor.run(|| result.lock().is_some() || workload.state.lock().violation.is_some()).await;
        let violation = workload.state.lock().violation.take();
        violation.map_or_else(|| result.lock().take().expect("the scenario has ended"), Err)?;
        Ok(executor.trace_digest())
    };
    catch_violation(|| runtime.block_on(run))
}
