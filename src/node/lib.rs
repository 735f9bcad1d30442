//! The life cycle of one node: how it becomes a member, and how its components start and stop.
//!
//! | File | Responsibility |
//! |---|---|
//! | [`setup`], `bootstrap`, [`recovery`], [`shard_report`] | Creating, joining and rebuilding a cluster |
//! | [`process`], `temporary` | Running a node in the foreground or the background |
//! | `components` | Starting the components |
//! | `addresses`, `peers`, `draining` | Following the membership |
//! | `placement_report` | Reporting the node's zone and a nearly full disk |
//! | `data_dir`, `scheme`, `blob_location`, `disk_usage` | The data directory |
//! | [`access`], [`stores`] | Checks of that directory before a start |
//! | `modules`, `precompile`, `artifact_cache` | Modules and their compiled code |
//! | `shard_health` | Reporting incomplete shards, and repairing file trees after a loss |
//! | `memory`, `process_limits` | The budgets of memory and descriptors |
//!
//! A [`Node`] runs on the *control* runtime. ARCHITECTURE.md lists all threads of a node.
//!
//! The node is the root of the supervision tree. The table lists its children in start order; each
//! child documents its own subtree.
//!
//! | child | on failure | on shutdown |
//! |---|---|---|
//! | [`Net`] | peers are supervised; a failed connection is redialed | 9th: flushes, notifies peers, closes |
//! | [`Consensus`] | restarts from disk a few times; a disk failure [stops the node](Node::wait_for_exit) | 6th: closes its session, syncs its log |
//! | [`Blobs`] | a failed repair round is retried | 8th: stops repair |
//! | [`Objects`] | a failed transfer is retried | after the gateway: replaces its replicas |
//! | [`Functions`] | a failed actor is replaced, and its call fails with `FAASM_EFAILED` | last, with any remaining guests |
//! | [`Scheduler`] | restarts; its accounting survives | 5th: stops load reports |
//! | [`State`] | a damaged replica is rebuilt; the thread restarts a few times, then [the node stops](Node::wait_for_exit) | 7th: stops its thread |
//! | [`Worlds`] | has only a task that watches peers | 7th: stops that task |
//! | [`CallService`] | restarts; its tables survive | 1st: rejects new calls, waits for running ones; 4th: stops its timer |
//! | [`Actors`] | a failed activation ends; the next message starts another | 1st: hibernates each actor after its turn |
//! | [`Collector`] | a failed collection is repeated | 1st: stops collecting |
//! | [`Monitor`] | spans that the collector does not accept are dropped | 3rd: exports queued spans |
//! | gateway | a failed request gets status 500 | 1st: disables keep-alive; 2nd: stops accepting, closes connections |
//!
//! [`Blobs`]: faasm_blobs::Blobs
//! [`Objects`]: faasm_objects::Objects
//! [`Functions`]: faasm_instance::Functions
//! [`Scheduler`]: faasm_scheduler::Scheduler
//! [`State`]: faasm_state::State
//! [`CallService`]: faasm_call_service::CallService
//! [`Actors`]: faasm_actors::runtime::Actors
//! [`Collector`]: faasm_gc::Collector
//! [`Monitor`]: faasm_monitor::Monitor

pub mod access;
mod addresses;
mod artifact_cache;
mod blob_location;
mod bootstrap;
mod components;
mod data_dir;
mod disk_usage;
mod draining;
pub mod limit_signals;
mod memory;
mod modules;
mod peers;
mod placement_report;
mod precompile;
pub mod process;
mod process_limits;
pub mod recovery;
mod scheme;
pub mod setup;
mod shard_health;
pub mod shard_report;
pub mod stores;
mod temporary;
pub mod thread_limit;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use faasm_config::NodeConfig;
use faasm_consensus::Consensus;
use faasm_consensus::protocol::marker;
use faasm_gateway::{ClientTls, GatewayServer, GatewaySetup};
use faasm_handles::NodeHandles;
use faasm_mpi::engine::Worlds;
use faasm_net::{Net, NetSetup, NodeIdentity};
use faasm_redundancy::Store;
use faasm_state::trees::sweep::TreeSweep;
use faasm_timekeeper::Timekeeper;
use faasm_util::actor::Supervised;
use faasm_wire::protocol::ProtocolRange;
use futures_util::future::BoxFuture;
use tokio::task::AbortHandle;

pub use self::data_dir::{ExposedDirectory, make_private};
use self::draining::DrainMode;
pub use self::peers::known_cluster;
pub use self::scheme::serves_https;
pub use self::temporary::TemporaryNode;

/// The subdirectory of the data directory that holds the node's certificate.
pub const TLS_DIR: &str = "certs";

const RAFT_DIR: &str = Store::Raft.name();
const KEYS_DIR: &str = Store::Keys.name();
const BLOBS_DIR: &str = Store::Blobs.name();
const COMPILED_DIR: &str = "compiled";
const STATE_DIR: &str = Store::Shards.name();
const SPILL_DIR: &str = "spill";

/// How often the node checks whether it was removed or a component has failed permanently.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval of garbage collection for file trees.
const TREE_SWEEP_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// A running node.
pub struct Node {
    handles: NodeHandles,
    worlds: Worlds,
    calls: Supervised,
    gateway: GatewayServer,
    /// Tasks that track membership and certificates, compile modules and collect garbage.
    background_tasks: Vec<AbortHandle>,
    /// Outlives the gateway, whose last requests it records.
    audit_writer: AbortHandle,
}

/// Why a node stops without being asked to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeExitReason {
    /// Consensus or the state store has failed permanently.
    Failed(String),
    /// An admin has removed it.
    Removed,
    /// It was removed while it was down or cut off, as happens to a worker node.
    RemovedWhileAbsent,
}

impl Node {
    /// Starts a node and returns once it is listening. It may not have a quorum yet; `/readyz`
    /// reports that.
    pub async fn start(config: NodeConfig) -> anyhow::Result<Self> {
        describe_metrics();
        let me = config.node;
        let address = config.cluster.node(me).with_context(|| {
            format!("node {me} is not in the configuration of cluster `{}`", config.cluster.name)
        })?;
        let cluster = config.cluster.cluster_id().context(
            "the cluster configuration has no valid `id`; `faasm cluster up` generates one",
        )?;
        let local = &config.options.addresses;
        let quic = addresses::bind_address(local.quic, &address.quic).await?;
        let http = addresses::bind_address(local.http, &address.http).await?;
        let dir = &config.data_dir;
        marker::check(dir, ProtocolRange::supported())?;
        let findings = stores::check(dir, me, cluster)?;
        // Check this before bootstrapping, to avoid creating a cluster that nobody can log in to.
        let is_bootstrap = config.cluster.founders().contains(&me) && !findings.has_raft_log;
        faasm_gateway::check_address(
            http,
            &config.options.gateway,
            config.cluster.admin_token_hash.is_some() || !is_bootstrap,
        )?;
        std::fs::create_dir_all(dir)
            .with_context(|| format!("failed to create {}", dir.display()))?;
        if let Some(warning) = access::root_warning(dir) {
            tracing::warn!("{warning}");
        }
        data_dir::make_private_or_warn(dir);
        let version = marker::open(dir, ProtocolRange::supported())?;
        let incarnation =
            faasm_consensus::membership::identity::next_incarnation(dir, me, cluster)?;
        let identity = NodeIdentity::load(&dir.join(TLS_DIR))?;
        let (key, gateway_identity) = (identity.key()?, identity.clone());
        let peers = peers::initial_peers(me, dir, &config.cluster);
        let net = Net::start(NetSetup {
            me,
            incarnation,
            cluster,
            listen: quic,
            peers: peers.clone(),
            identity,
            options: config.options.net.clone(),
        })?;
        let timekeeper = Timekeeper::start(net.clone(), dir.clone(), &dir.join(RAFT_DIR));
        let (handles, worlds) =
            components::start(&config, net, incarnation, &address.http, key, findings.state)
                .await?;
        let labeler = stores::StoreLabeler { dir: dir.clone(), me, cluster, incarnation };
        if !config.options.blobs.is_temporary && !findings.is_state_in_doubt {
            labeler.label();
        }
        // These protect the data where the directory itself is shared, or is opened up later.
        for part in [RAFT_DIR, TLS_DIR, BLOBS_DIR, COMPILED_DIR, STATE_DIR, SPILL_DIR] {
            data_dir::make_private_or_warn(&dir.join(part));
        }
        let calls = handles.call_service().start(&handles.net, &handles.consensus).await?;
        let mut options = config.options.gateway.clone();
        // Clients choose the scheme by the advertised address, wherever that leads.
        options.tls |= http.ip().is_loopback() && !address.http.is_loopback();
        scheme::record(&config.data_dir, faasm_gateway::requires_tls(http, &options));
        let gateway = faasm_gateway::serve(GatewaySetup {
            address: http,
            handles: handles.clone(),
            options,
            web: config.options.web.clone(),
            identity: gateway_identity,
        })
        .await?;
        handles.net.open();
        let (net, consensus) = (handles.net.clone(), handles.consensus.clone());
        let control = handles.net.runtime();
        let version =
            consensus.follow_cluster_version(dir.clone(), version, is_bootstrap, control.clone());
        let hosts = addresses::certificate_hosts(&config, address);
        let certs =
            faasm_certs::run_renewal(me, config.certs_dir(), net.clone(), consensus.clone(), hosts);
        let addresses = addresses::maintain(&config, address, &net, &consensus);
        let drain =
            DrainMode::new(handles.scheduler.clone(), handles.blobs.clone(), control.clone());
        let members =
            peers::track_membership(me, dir.clone(), net.clone(), consensus, drain, peers);
        let gateway_identity = sync_gateway_certificate(net, gateway.tls());
        let precompiler = precompile::run(handles.consensus.clone(), handles.functions.clone());
        let placement = config.options.placement.clone();
        let placement = placement_report::run(handles.clone(), placement, dir.join(STATE_DIR));
        let state = handles.state.clone();
        let label_runtime = control.clone();
        let labels = async move {
            if findings.is_state_in_doubt {
                labeler.label_when_used(&state).await;
            }
            labeler.renew_periodically(label_runtime).await;
        };
        let background_tasks = vec![
            control.spawn(labels).abort_handle(),
            control.spawn(keep_time(timekeeper, handles.consensus.clone())).abort_handle(),
            control.spawn(version).abort_handle(),
            control.spawn(placement).abort_handle(),
            control.spawn(certs).abort_handle(),
            control.spawn(handles.consensus.clone().replicate_keys()).abort_handle(),
            control.spawn(handles.consensus.clone().encrypt_plaintext_secrets()).abort_handle(),
            control.spawn(members).abort_handle(),
            control.spawn(addresses).abort_handle(),
            control.spawn(gateway_identity).abort_handle(),
            control.spawn(sweep_trees(&handles)).abort_handle(),
            control.spawn(handles.records.clone().free_completed_jobs()).abort_handle(),
            control
                .spawn(shard_health::repair_after_losses(dir.clone(), handles.clone()))
                .abort_handle(),
            control.spawn(memory::maintain(handles.clone())).abort_handle(),
            control.spawn(handles.blobs.clone().run()).abort_handle(),
            control.spawn(handles.objects.clone().run()).abort_handle(),
            control.spawn(handles.redundancy.clone().track_catch_up()).abort_handle(),
            control.spawn(precompiler).abort_handle(),
            control.spawn(handles.collector.clone().run()).abort_handle(),
        ];
        tracing::info!(node = %me, %incarnation, %quic, %http, "node started");
        let audit_writer =
            control.spawn(handles.consensus.clone().write_audit_log()).abort_handle();
        Ok(Self { handles, worlds, calls, gateway, background_tasks, audit_writer })
    }

    pub fn handles(&self) -> &NodeHandles {
        &self.handles
    }

    /// The address of the HTTP API.
    pub fn http(&self) -> SocketAddr {
        self.gateway.local_addr()
    }

    /// The address at which the node serves endpoints, if it does.
    pub fn web(&self) -> Option<SocketAddr> {
        self.gateway.web_addr()
    }

    /// Waits until the node must stop, because it was removed or a component failed permanently. By
    /// then it no longer accepts calls.
    pub async fn wait_for_exit(&self) -> NodeExitReason {
        let mut ticks = tokio::time::interval(HEALTH_CHECK_INTERVAL);
        let mut was_present = false;
        loop {
            ticks.tick().await;
            if self.was_removed() {
                return if was_present {
                    NodeExitReason::Removed
                } else {
                    NodeExitReason::RemovedWhileAbsent
                };
            }
            was_present = self.handles.consensus.session_is_live();
            let failure = self.handles.consensus.failure();
            if let Some(reason) = failure.or_else(|| self.handles.state.failure()) {
                return NodeExitReason::Failed(reason);
            }
        }
    }

    /// Checks the membership table or, for a node without a session, what its peers report.
    fn was_removed(&self) -> bool {
        let NodeHandles { node, consensus, net, .. } = &self.handles;
        consensus.membership().was_removed(*node)
            || (!consensus.session_is_live() && net.was_removed())
    }

    /// Rejects new calls, gives running calls `grace` to finish, and then stops all components.
    pub async fn stop(self, grace: Duration) {
        let close = Duration::from_secs(1);
        self.background_tasks.iter().for_each(AbortHandle::abort);
        self.gateway.begin_shutdown();
        self.handles.actors.begin_shutdown();
        let hibernated_by = faasm_util::clock::now() + grace + 3 * close;
        self.handles.call_service().drain(grace).await;
        self.handles.actors.stop(3 * close).await;
        self.handles.actors.wait_for_stopping_peers(hibernated_by).await;
        self.gateway.stop(close).await;
        self.handles.objects.hand_over().await;
        self.handles.consensus.flush_audit_log(close).await;
        self.audit_writer.abort();
        self.handles.monitor.stop(close).await;
        self.calls.stop();
        self.handles.scheduler.stop();
        self.handles.consensus.stop(close).await;
        self.worlds.stop();
        self.handles.state.stop(3 * close).await;
        self.handles.blobs.stop(close).await;
        self.handles.net.close(close).await;
    }
}

/// Whether a node has been started with this data directory.
pub fn has_started(dir: &std::path::Path) -> bool {
    faasm_consensus::membership::identity::has_identity(dir)
}

/// Worker nodes have no say, because many of them may come from one image or host with a wrong clock.
async fn keep_time(timekeeper: Timekeeper, consensus: Consensus) {
    let may_vote = |node| !consensus.membership().is_worker(node);
    timekeeper.run(|| consensus.session_is_live(), may_vote).await;
}

/// Periodically deletes the values that no file tree refers to.
fn sweep_trees(handles: &NodeHandles) -> impl Future<Output = ()> + use<> {
    let records = handles.records.clone();
    let job_exists = move |user: String, job| -> BoxFuture<'static, bool> {
        let records = records.clone();
        Box::pin(async move { records.may_have_files(&user, job).await })
    };
    let mut sweep = TreeSweep::new(handles.files.clone(), Box::new(job_exists));
    async move {
        loop {
            tokio::time::sleep(TREE_SWEEP_INTERVAL).await;
            let removed = sweep.run_pass().await;
            tracing::debug!(removed, "collected garbage from file trees");
        }
    }
}

/// Keeps the gateway's TLS certificate the same as the one that the node presents to peers.
async fn sync_gateway_certificate(net: Net, tls: Option<ClientTls>) {
    let Some(tls) = tls else { return };
    let mut identity = net.identity();
    // The certificate may have been reissued since the gateway started.
    identity.mark_changed();
    while identity.changed().await.is_ok() {
        let current = identity.borrow_and_update().clone();
        if let Err(error) = tls.set_identity(&current) {
            tracing::warn!(%error, "failed to update the gateway's certificate; still using the previous one");
        }
    }
}

/// Installs the recorder before any component takes a handle from it, and describes the metrics.
fn describe_metrics() {
    let _ = faasm_telemetry::init_metrics();
    faasm_net::metrics::describe();
    faasm_blobs::metrics::describe();
    faasm_objects::metrics::describe();
    faasm_gc::metrics::describe();
    faasm_scheduler::metrics::describe();
    faasm_calls::metrics::describe();
    faasm_actors::runtime::metrics::describe();
    faasm_mpi::metrics::describe();
    faasm_monitor::metrics::describe();
    faasm_timekeeper::metrics::describe();
}
