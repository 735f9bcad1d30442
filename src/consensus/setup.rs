//! Starts the component from its configuration.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use faasm_config::{ClusterConfig, ConsensusOptions};
use faasm_net::{Net, ServiceId};
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::members::{KeyHash, MemberCommand};
use ractor::Actor;
use tokio::runtime::Handle;

use super::actor::ConsensusSupervisor;
use super::core::CoreSettings;
use super::driver::RaftDriverParts;
use super::error::ConsensusStartError;
use super::handle::{Consensus, ConsensusInner};
use super::inbox::RaftDriverInbox;
use super::machine::MAX_HTTP_ADDRESS_BYTES;
use super::membership::members::configured_members;
use super::raft::group_config::GroupConfig;
use super::raft::node::RaftSettings;
use super::raft::transport::{NetTransport, RaftTransport};
use super::service::ConsensusService;
use super::shared::LocalReplica;

/// With a shorter tick, a busy machine would hold elections constantly.
const MIN_TICK: Duration = Duration::from_millis(5);
/// A session must span several ticks, because the leader checks for expiry once per tick.
const MIN_SESSION_TICKS: u32 = 10;

/// How a node enters the cluster. It matters only while the log is empty; afterwards the log
/// determines the voters.
#[derive(Debug, Clone)]
pub enum FirstStart {
    /// The node bootstraps the cluster together with the other nodes in this configuration.
    Bootstrap(ClusterConfig),
    /// The cluster has accepted the node and assigned its id. The node waits for the leader to add
    /// it as a learner and send it a snapshot.
    Join,
}

pub struct ConsensusSetup {
    pub me: NodeId,
    /// From [`crate::membership::identity::next_incarnation`].
    pub incarnation: Incarnation,
    pub start: FirstStart,
    /// The directory for the log and snapshots. Created if it does not exist.
    pub dir: PathBuf,
    /// The HTTP address to announce, at most 256 bytes.
    pub http: String,
    /// The public key that this node presents.
    pub key: Option<KeyHash>,
    /// The command that bootstraps the cluster, if this node is an initial member.
    pub bootstrap_command: Option<MemberCommand>,
    pub options: ConsensusOptions,
}

impl ConsensusSetup {
    fn validate(&self) -> Result<(), ConsensusStartError> {
        if let FirstStart::Bootstrap(cluster) = &self.start
            && cluster.node(self.me).is_none()
        {
            return Err(ConsensusStartError::NotConfigured(self.me));
        }
        let reason = if self.options.tick < MIN_TICK {
            format!("the tick interval must be at least {MIN_TICK:?}")
        } else if self.options.session < self.options.tick * MIN_SESSION_TICKS {
            format!("a session must last at least {MIN_SESSION_TICKS} ticks")
        } else if self.http.len() > MAX_HTTP_ADDRESS_BYTES {
            format!("HTTP address {} is longer than {MAX_HTTP_ADDRESS_BYTES} bytes", self.http)
        } else {
            return Ok(());
        };
        Err(ConsensusStartError::Options(reason))
    }

    fn core_settings(&self) -> CoreSettings {
        let initial_config = match &self.start {
            FirstStart::Bootstrap(cluster) => Some(GroupConfig::from_cluster(cluster)),
            FirstStart::Join => None,
        };
        CoreSettings {
            raft: RaftSettings {
                me: self.me,
                initial_config,
                snapshot_after: self.options.snapshot_after,
                seed: rand::random(),
            },
            incarnation: self.incarnation,
            session_ttl: self.options.session,
            replace_after: self.options.replace_after,
            http: self.http.clone(),
            key: self.key,
            bootstrap_command: self.bootstrap_command.clone(),
            last_proposal_number: Arc::default(),
            restarts: 0,
        }
    }

    /// Starts consensus and registers its service with the network.
    pub(super) async fn start(self, net: &Net) -> Result<Consensus, ConsensusStartError> {
        let (consensus, service) =
            self.start_with_transport(Arc::new(NetTransport(net.clone())), net.runtime()).await?;
        net.register(ServiceId::Consensus, Arc::new(service));
        Ok(consensus)
    }

    /// Starts consensus on `transport`. The caller delivers incoming messages to the returned
    /// service.
    pub(super) async fn start_with_transport(
        self,
        transport: Arc<dyn RaftTransport>,
        runtime: &Handle,
    ) -> Result<(Consensus, ConsensusService), ConsensusStartError> {
        self.validate()?;
        super::metrics::describe();
        let (inbox, shared) = (RaftDriverInbox::new(), Arc::new(LocalReplica::new()));
        let parts = RaftDriverParts {
            settings: self.core_settings(),
            dir: self.dir.clone(),
            tick: self.options.tick,
            inbox: inbox.clone(),
            shared: shared.clone(),
            transport: transport.clone(),
        };
        let opening = parts.clone();
        let core = runtime.spawn_blocking(move || opening.open()).await.map_err(|error| {
            ConsensusStartError::Failed(format!("panicked while loading the Raft log: {error}"))
        })??;
        let (actor, supervisor_task) =
            ConsensusSupervisor::spawn(None, ConsensusSupervisor, (parts, core))
                .await
                .map_err(|error| ConsensusStartError::Failed(error.to_string()))?;
        let me = self.me;
        let service = ConsensusService::new(me, inbox.clone(), shared.clone(), runtime.clone());
        let supervisor_task = parking_lot::Mutex::new(Some(supervisor_task));
        let configured = match &self.start {
            FirstStart::Bootstrap(cluster) => configured_members(cluster),
            FirstStart::Join => Vec::new(),
        };
        let runtime = runtime.clone();
        let inner = ConsensusInner {
            me,
            configured,
            resolved: parking_lot::Mutex::default(),
            shared,
            inbox,
            transport,
            runtime,
            actor,
            supervisor_task,
        };
        Ok((Consensus { inner: Arc::new(inner) }, service))
    }
}
