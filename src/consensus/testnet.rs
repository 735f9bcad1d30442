//! An in-process test cluster with real logs and drivers and an in-memory transport.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::{ClusterConfig, ConsensusOptions, NodeAddress};
use faasm_net::{RequestError, SendError};
use faasm_types::id::{FunctionKey, Incarnation, NodeId};
use faasm_wire::consensus::members::{JoinToken, KeyHash, MemberCommand, TokenHash};
use faasm_wire::consensus::{
    CommandResponse, ConsensusCommand, ConsensusMessage, ConsensusRequest, ConsensusResponse,
};
use faasm_wire::decode;
use faasm_wire::function::FunctionEntry;
use faasm_wire::state::shards::{ShardChange, ShardCommand, ShardEntry, ShardId, ShardStep};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::Consensus;
use super::membership::members::configured_members;
use super::raft::transport::{RaftRequestError, RaftTransport};
use super::service::ConsensusService;
use super::setup::{ConsensusSetup, FirstStart};

#[derive(Default)]
pub struct InMemoryRaftNetwork {
    services: Mutex<BTreeMap<NodeId, (u64, Arc<ConsensusService>)>>,
    partitioned: Mutex<BTreeSet<NodeId>>,
}

impl InMemoryRaftNetwork {
    fn service(&self, from: NodeId, to: NodeId) -> Option<(u64, Arc<ConsensusService>)> {
        let cut = self.partitioned.lock();
        if cut.contains(&from) || cut.contains(&to) {
            return None;
        }
        self.services.lock().get(&to).cloned()
    }
}

struct InMemoryRaftTransport {
    me: NodeId,
    network: Weak<InMemoryRaftNetwork>,
}

impl InMemoryRaftTransport {
    fn service(&self, to: NodeId) -> Option<(u64, Arc<ConsensusService>)> {
        self.network.upgrade()?.service(self.me, to)
    }
}

impl RaftTransport for InMemoryRaftTransport {
    fn send(&self, to: NodeId, message: &ConsensusMessage, body: Bytes) -> Result<(), SendError> {
        let (link, service) =
            self.service(to).ok_or_else(|| SendError::Down(to, "it is cut off".into()))?;
        let message = decode("consensus message", &faasm_wire::encode(message)).unwrap();
        service.receive(self.me, link, message, body).unwrap();
        Ok(())
    }

    fn request(
        &self,
        to: NodeId,
        request: ConsensusRequest,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<ConsensusResponse, RaftRequestError>> {
        let response = self.service(to).and_then(|(_, service)| service.respond(request));
        Box::pin(async move {
            match response {
                Some(response) => Ok(response.await),
                None => Err(RequestError::Failed(to, "it is cut off".to_owned()).into()),
            }
        })
    }

    fn unreachable_reason(&self, node: NodeId) -> Option<String> {
        self.service(node).is_none().then(|| "it is cut off".to_owned())
    }
}

pub struct TestCluster {
    network: Arc<InMemoryRaftNetwork>,
    config: ClusterConfig,
    options: ConsensusOptions,
    dir: tempfile::TempDir,
    nodes: BTreeMap<NodeId, Consensus>,
    incarnations: BTreeMap<NodeId, u64>,
}

impl TestCluster {
    /// Configures `count` nodes without starting them. A short tick keeps the tests fast.
    pub fn new(count: u64, snapshot_after: u64) -> Self {
        let address = |port| std::net::SocketAddr::from(([127, 0, 0, 1], port));
        let node =
            |id| NodeAddress { id, quic: address(0).into(), http: address(0).into(), zone: None };
        let config = ClusterConfig {
            name: "test".into(),
            id: None,
            admin_token_hash: None,
            founders: Vec::new(),
            nodes: (1..=count).map(node).collect(),
        };
        let options = ConsensusOptions {
            tick: Duration::from_millis(20),
            session: Duration::from_millis(800),
            snapshot_after,
            replace_after: Duration::from_secs(1),
        };
        Self {
            network: Arc::default(),
            config,
            options,
            dir: tempfile::tempdir().unwrap(),
            nodes: BTreeMap::new(),
            incarnations: BTreeMap::new(),
        }
    }

    /// Configures and starts `count` nodes.
    pub async fn start(count: u64, snapshot_after: u64) -> Self {
        let mut cluster = Self::new(count, snapshot_after);
        for id in 1..=count {
            cluster.start_node(NodeId(id)).await;
        }
        cluster
    }

    /// Starts a node from the contents of its directory.
    pub async fn start_node(&mut self, id: NodeId) {
        let incarnation = self.incarnations.entry(id).or_default();
        *incarnation += 1;
        let incarnation = *incarnation;
        let bootstrap_command = MemberCommand::Bootstrap {
            members: configured_members(&self.config),
            ca: None,
            admin: None,
            now_ms: 0,
        };
        let setup = ConsensusSetup {
            me: id,
            incarnation: Incarnation(incarnation),
            start: self.first_start(id),
            dir: self.node_dir(id),
            http: format!("http-of-{id}"),
            key: None,
            bootstrap_command: self.config.node(id).map(|_| bootstrap_command),
            options: self.options.clone(),
        };
        let transport = InMemoryRaftTransport { me: id, network: Arc::downgrade(&self.network) };
        let (consensus, service) = setup
            .start_with_transport(Arc::new(transport), &tokio::runtime::Handle::current())
            .await
            .unwrap();
        self.network.services.lock().insert(id, (incarnation, Arc::new(service)));
        self.nodes.insert(id, consensus);
    }

    fn first_start(&self, id: NodeId) -> FirstStart {
        match self.config.node(id) {
            Some(_) => FirstStart::Bootstrap(self.config.clone()),
            None => FirstStart::Join,
        }
    }

    /// Adds a new node through node `at`, and starts it.
    pub async fn join(&mut self, at: u64) -> NodeId {
        let token = TokenHash([7; 32]);
        let open = JoinToken { hash: token, expires_ms: 1000, uses: 1 };
        let number = self.incarnations.len();
        let key = KeyHash([u8::try_from(100 + number).unwrap(); 32]);
        let join = MemberCommand::Join {
            token,
            key,
            quic: format!("quic-{number}"),
            http: format!("http-{number}"),
            replaces: None,
            now_ms: 1,
        };
        self.change(at, MemberCommand::PutJoinToken(open)).await;
        let CommandResponse::Joined(id) = self.change(at, join).await else { panic!("not let in") };
        self.start_node(id).await;
        id
    }

    pub async fn change(&self, at: u64, command: MemberCommand) -> CommandResponse {
        self.node(at)
            .propose(ConsensusCommand::Member(command), test_deadline())
            .await
            .unwrap()
            .response
    }

    /// Stops a node gracefully.
    pub async fn stop(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.remove(&id) {
            node.stop(Duration::from_secs(10)).await;
        }
        self.network.services.lock().remove(&id);
    }

    /// The voters according to node `at`. Empty during a voter change.
    pub fn voters(&self, at: u64) -> Vec<u64> {
        let status = self.node(at).status();
        let settled = |_: &NodeId| !status.is_joint;
        status.voters.iter().filter(|id| settled(id)).map(|id| id.0).collect()
    }

    /// Resets the node's incarnation counter.
    pub fn reset_incarnation(&mut self, id: NodeId) {
        self.incarnations.remove(&id);
    }

    /// Where a node keeps its log.
    pub fn node_dir(&self, id: NodeId) -> std::path::PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Disconnects a node before stopping it, so that its peers see a crash.
    pub async fn kill(&mut self, id: NodeId) {
        self.network.services.lock().remove(&id);
        self.network.partitioned.lock().insert(id);
        if let Some(node) = self.nodes.remove(&id) {
            node.stop(Duration::from_secs(10)).await;
        }
        self.network.partitioned.lock().remove(&id);
    }

    /// Partitions a node from all others, or reconnects it.
    pub fn set_partitioned(&self, id: NodeId, cut: bool) {
        let mut all = self.network.partitioned.lock();
        if cut {
            all.insert(id)
        } else {
            all.remove(&id)
        };
    }

    pub fn node(&self, id: u64) -> &Consensus {
        &self.nodes[&NodeId(id)]
    }

    /// Waits until the condition holds. Panics with `what` on timeout.
    pub async fn wait_until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !holds(self) {
            assert!(Instant::now() < deadline, "timed out waiting until {what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Admits replicas on behalf of each shard's primary until all targets are in sync.
    pub async fn catch_up(&self) {
        loop {
            let mut missing = 0;
            for (id, node) in &self.nodes {
                let admit = |(shard, now): (ShardId, &Arc<ShardEntry>)| {
                    let node = now.targets.iter().find(|node| !now.in_sync.contains(node))?;
                    let step = ShardStep::Admit { node: *node };
                    Some(ShardChange { shard, expected_revision: now.revision, step })
                };
                let shards = node.shards();
                missing += shards.iter().filter_map(admit).count();
                let own = shards.iter().filter(|(_, shard)| shard.owner == *id);
                let changes: Vec<_> = own.filter_map(admit).collect();
                if !changes.is_empty() {
                    node.change_shards(ShardCommand { changes }, test_deadline()).await.unwrap();
                }
            }
            if missing == 0 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the sessions of all running nodes are live; returns the leader.
    pub async fn ready(&self) -> NodeId {
        self.wait_until(
            "all running nodes have live sessions and know a running leader",
            |cluster| {
                let leader = |node: &Consensus| node.status().leader;
                cluster.nodes.values().all(|node| {
                    node.session_is_live()
                        && leader(node).is_some_and(|leader| cluster.nodes.contains_key(&leader))
                })
            },
        )
        .await;
        self.nodes.values().find_map(|node| node.status().leader).unwrap()
    }
}

/// A deadline that a passing test never reaches.
pub fn test_deadline() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

/// A command that registers a function.
pub fn put(name: &str) -> ConsensusCommand {
    let entry = FunctionEntry {
        wasm: faasm_types::id::BlobHash::of(name.as_bytes()),
        size: 1,
        version: 0,
        uploaded_ms: 0,
        limits: Default::default(),
        options: Default::default(),
        settings: Default::default(),
        meta: Default::default(),
    };
    ConsensusCommand::PutFunction { user: "alice".into(), name: name.into(), entry }
}

/// The key of the function that [`put`] registers.
pub fn key(name: &str) -> FunctionKey {
    FunctionKey::new("alice", name).unwrap()
}
