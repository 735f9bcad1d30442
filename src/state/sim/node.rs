//! A simulated node: the real store, driver, services and client, and a supervisor that restarts them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use faasm_config::StateOptions;
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::budget::ByteBudget;
use faasm_util::clock;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

use super::consensus::{NodeConsensus, RaftState, SimRaft};
use super::disk::{CrashKind, SimDisk};
use super::executor::{SimExecutor, SimProcess};
use super::network::{NodeNetwork, SimEndpoint, SimNet};
use crate::client::StateClient;
use crate::driver::watchers::watch_cluster;
use crate::driver::{ShardDriver, ShardDriverSetup};
use crate::ports::{NodePorts, ShardConsensus, TaskRunner};
use crate::repair::service::RepairService;
use crate::serve::{ReplicaService, ShardService};
use crate::store::disk::DiskPath;
use crate::store::{ShardStore, StoreOptions};

/// The directory of the store on a node's disk.
pub const STORE_DIR: &str = "state";
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// What all nodes share.
#[derive(Clone)]
pub struct SimCluster {
    pub executor: Arc<SimExecutor>,
    pub net: Arc<SimNet>,
    pub raft: Arc<SimRaft>,
    pub options: StateOptions,
    /// Each node replaces the directory and what it knows about its past.
    pub store: StoreOptions,
}

/// The handles of a process whose store is open.
pub struct RunningNode {
    pub process: Arc<SimProcess>,
    pub consensus: Arc<NodeConsensus>,
    pub client: StateClient,
    pub repair: RepairService,
}

#[derive(Default)]
pub struct NodeStatus {
    /// Whether the supervisor starts the node when it is down.
    pub should_run: bool,
    /// The most milliseconds that a sync or a blocking job takes.
    pub disk_latency: u64,
    /// The most milliseconds that a turn of the driver takes.
    pub turn_latency: u64,
    pub running: Option<Arc<RunningNode>>,
    /// Why the last process has exited by itself.
    pub last_error: Option<String>,
    process: Option<(Arc<SimProcess>, Arc<NodeConsensus>)>,
    incarnation: u64,
    has_existed: bool,
    applied: Option<Arc<RaftState>>,
    restart_at: Duration,
}

pub struct SimNode {
    pub id: NodeId,
    pub disk: Arc<SimDisk>,
    pub status: Mutex<NodeStatus>,
    cluster: SimCluster,
}

struct NodeTasks(Arc<SimNode>, Arc<SimProcess>);

impl TaskRunner for NodeTasks {
    fn spawn_task(&self, task: BoxFuture<'static, ()>) {
        self.0.cluster.executor.spawn(Some(&self.1), task);
    }

    fn spawn_job(&self, job: Box<dyn FnOnce() + Send>) {
        let executor = self.0.cluster.executor.clone();
        let latency = self.0.status.lock().disk_latency;
        self.spawn_task(Box::pin(async move {
            executor.delay(latency).await;
            job();
        }));
    }
}

impl SimNode {
    pub fn new(id: NodeId, disk: Arc<SimDisk>, cluster: SimCluster) -> Arc<Self> {
        let status = NodeStatus { should_run: true, ..NodeStatus::default() };
        Arc::new(Self { id, disk, status: Mutex::new(status), cluster })
    }

    pub fn running(&self) -> Option<Arc<RunningNode>> {
        self.status.lock().running.clone().filter(|running| !running.process.is_dead())
    }

    pub fn store_dir(&self) -> DiskPath {
        DiskPath::new(self.disk.clone(), self.disk.root().join(STORE_DIR))
    }

    /// Crashes the node, which then stays down.
    pub fn crash(&self, kind: CrashKind) {
        self.status.lock().should_run = false;
        self.disk.lock().crash(kind);
        self.clean_up();
    }

    /// Stops the node as `SIGTERM` does.
    pub async fn stop(&self) {
        self.status.lock().should_run = false;
        if let Some(running) = self.running() {
            running.process.set_paused(false);
            running.repair.driver.stop();
        }
        while self.running().is_some() {
            sleep(Duration::from_millis(10)).await;
        }
        self.crash(CrashKind::Kill);
    }

    /// Removes what is left of a dead process.
    pub fn clean_up(&self) {
        let mut status = self.status.lock();
        let Some((_, consensus)) = status.process.take_if(|(process, _)| process.is_dead()) else {
            return;
        };
        status.applied = Some(consensus.applied());
        status.restart_at = self.cluster.executor.elapsed() + RESTART_DELAY;
        let running = status.running.take();
        drop(status);
        drop(running);
        tracing::info!(node = %self.id, "the process has exited");
        self.cluster.raft.running.lock().remove(&self.id);
        self.cluster.net.set_endpoint(self.id, None);
        self.cluster.executor.reap();
        self.disk.detach();
    }

    /// Starts a process if one is due, and returns its handles unless it fails.
    pub fn start_if_due(self: &Arc<Self>) -> Option<Arc<RunningNode>> {
        self.clean_up();
        let SimCluster { executor, net, raft, options, .. } = &self.cluster;
        let mut status = self.status.lock();
        if !status.should_run || status.process.is_some() || executor.elapsed() < status.restart_at
        {
            return None;
        }
        status.incarnation += 1;
        let incarnation = Incarnation(status.incarnation);
        let process = SimProcess::new(self.id);
        let applied = status.applied.clone().unwrap_or_else(|| raft.state());
        let consensus = NodeConsensus::start(raft, &process, incarnation, applied);
        status.process = Some((process.clone(), consensus.clone()));
        let store_options = StoreOptions {
            dir: self.store_dir(),
            version: consensus.cluster_version().clone(),
            has_existed: status.has_existed,
            new_log_id: Some(xxh3_64(format!("{} {incarnation}", self.id).as_bytes())),
            ..self.cluster.store.clone()
        };
        drop(status);
        tracing::info!(node = %self.id, "starting a process");
        self.disk.attach(&process);
        let opened = ShardStore::open(store_options.clone(), 0);
        super::engine_cache::clear_if_used();
        self.assert_log_is_kept();
        let store = match opened {
            Ok(store) if !process.is_dead() => Arc::new(store),
            Ok(_) => return None,
            Err(error) => {
                self.exit(Some(error.to_string()));
                return None;
            }
        };
        let ports = NodePorts {
            me: self.id,
            consensus: consensus.clone(),
            network: Arc::new(NodeNetwork { net: net.clone(), process: process.clone() }),
            tasks: Arc::new(NodeTasks(self.clone(), process.clone())),
        };
        let queue = ByteBudget::new(64 << 20);
        let setup =
            ShardDriverSetup::new(ports.clone(), incarnation, store_options, options, queue);
        let driver = setup.handle();
        ports.spawn(watch_cluster(&setup));
        ports.spawn(self.clone().drive(setup, store));
        let shards = ShardService::new(driver.clone(), ports.clone());
        let endpoint = SimEndpoint {
            process: process.clone(),
            replicas: ReplicaService(driver.clone()),
            shards,
        };
        net.set_endpoint(self.id, Some(endpoint));
        raft.running.lock().insert(self.id);
        let client =
            StateClient::new(ports.clone(), tokio::runtime::Handle::current(), driver.clone());
        let repair = RepairService { ports, driver };
        let running = Arc::new(RunningNode { process, consensus, client, repair });
        let mut status = self.status.lock();
        status.has_existed = true;
        Some(status.running.insert(running).clone())
    }

    /// Neither a crash nor a full disk may look like damage.
    fn assert_log_is_kept(&self) {
        let disk = self.disk.lock();
        let quarantined = disk.tree.walk(&Path::new(STORE_DIR).join("quarantine"));
        let has_log =
            quarantined.iter().any(|file| file.parent().is_some_and(|it| it.ends_with("log")));
        assert!(disk.has_failed || !has_log, "node {} has replaced an intact log", self.id);
    }

    fn exit(&self, error: Option<String>) {
        tracing::info!(node = %self.id, error, "the process exits");
        self.status.lock().last_error = error;
        self.disk.lock().crash(CrashKind::Kill);
    }

    /// Takes the place of the driver's thread.
    async fn drive(self: Arc<Self>, setup: ShardDriverSetup, store: Arc<ShardStore>) {
        let (shared, inbox) = (setup.shared.clone(), setup.inbox.clone());
        let executor = &self.cluster.executor;
        let mut driver = ShardDriver::new(setup, store);
        while !shared.stopped() {
            let commit = driver.pending_commit();
            let input = if commit.is_some() { None } else { inbox.lock().try_recv().ok() };
            if let Some(commit) = commit {
                self.perform_commit(&mut driver, || drop(commit.perform())).await;
            } else if input.is_none() && clock::now() < driver.next_turn() {
                let _elapsed =
                    timeout_at(clock::at(driver.next_turn()), shared.input_queued.notified()).await;
                continue;
            }
            let syncs = self.disk.lock().syncs;
            driver.turn(input);
            if let Some(reason) = shared.failure() {
                let has_cause = self.disk.lock().has_failed;
                assert!(has_cause, "node {} stops although its disk works: {reason}", self.id);
                return self.exit(Some(reason));
            }
            let has_synced = self.disk.lock().syncs > syncs;
            let latency = {
                let status = self.status.lock();
                status.turn_latency + if has_synced { status.disk_latency } else { 0 }
            };
            executor.delay(latency).await;
            yield_now().await;
        }
        driver.shut_down();
        self.exit(None);
    }

    /// Reads arrive both before and after the writes have reached the disk.
    async fn perform_commit(&self, driver: &mut ShardDriver, perform: impl FnOnce()) {
        let latency = self.status.lock().disk_latency;
        self.cluster.executor.delay(latency / 2).await;
        driver.serve_reads();
        perform();
        self.cluster.executor.delay(latency.div_ceil(2)).await;
        yield_now().await;
        driver.serve_reads();
    }
}

/// Lets other tasks run. Tokio's function would defer the wake-up to its own scheduler.
async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        context.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}
