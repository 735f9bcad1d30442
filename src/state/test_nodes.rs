//! A cluster for tests, with only the network, consensus and the state.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use faasm_config::{
    ClusterConfig, ConsensusOptions, NetOptions, NodeAddress, NodeOptions, StateOptions,
};
use faasm_consensus::membership::members::configured_members;
use faasm_consensus::{Consensus, ConsensusSetup, FirstStart};
use faasm_memory::NodeMemory;
use faasm_net::{CertificateAuthority, Net, NetSetup, PeerSpec};
use faasm_types::id::{ClusterId, Incarnation, NodeId};
use faasm_wire::consensus::members::MemberCommand;

use crate::{State, StateSetup};

/// Longer than any successful wait.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A node with neither functions nor a gateway.
pub struct TestNode {
    pub net: Net,
    pub consensus: Consensus,
    pub state: State,
    pub memory: Arc<NodeMemory>,
}

/// Nodes that know each other, on real disks and connections.
pub struct TestNodes {
    pub all: Vec<TestNode>,
    _dir: tempfile::TempDir,
}

fn loopback() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

impl TestNodes {
    pub async fn start(count: u64) -> Self {
        Self::start_with(count, |_, _| {}).await
    }

    /// `configure` may change the settings of each node.
    pub async fn start_with(count: u64, configure: impl Fn(NodeId, &mut StateOptions)) -> Self {
        let authority = CertificateAuthority::create(ClusterId::random()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let net = |me| {
            let setup = NetSetup {
                me,
                incarnation: Incarnation(1),
                cluster: authority.cluster(),
                listen: loopback(),
                peers: Vec::new(),
                identity: authority.issue(me, &[]).unwrap(),
                options: NetOptions::default(),
            };
            Net::start(setup).unwrap()
        };
        let nets: Vec<(NodeId, Net)> =
            (1..=count).map(|id| (NodeId(id), net(NodeId(id)))).collect();
        for (me, net) in &nets {
            let others = nets.iter().filter(|(id, _)| id != me);
            net.set_peers(others.map(|(id, at)| PeerSpec::new(*id, at.local_addr())).collect());
        }
        let address = |id: u64| NodeAddress {
            id,
            quic: loopback().into(),
            http: loopback().into(),
            zone: None,
        };
        let config = ClusterConfig {
            name: "test".into(),
            id: None,
            admin_token_hash: None,
            founders: Vec::new(),
            nodes: (1..=count).map(address).collect(),
        };
        let mut all = Vec::new();
        for (me, net) in nets {
            let mut options = StateOptions { reserve_bytes: 0, ..StateOptions::default() };
            configure(me, &mut options);
            let dir = dir.path().join(me.to_string());
            all.push(TestNode::start(me, net, &config, &dir, options).await);
        }
        Self { all, _dir: dir }
    }

    pub async fn stop(self) {
        for node in self.all {
            node.consensus.stop(TIMEOUT).await;
            node.state.stop(TIMEOUT).await;
            node.net.close(Duration::from_secs(1)).await;
        }
    }
}

impl TestNode {
    async fn start(
        me: NodeId,
        net: Net,
        config: &ClusterConfig,
        dir: &std::path::Path,
        options: StateOptions,
    ) -> Self {
        let founding = MemberCommand::Bootstrap {
            members: configured_members(config),
            ca: None,
            admin: None,
            now_ms: 0,
        };
        let setup = ConsensusSetup {
            me,
            incarnation: Incarnation(1),
            start: FirstStart::Bootstrap(config.clone()),
            dir: dir.join("raft"),
            http: String::new(),
            key: None,
            bootstrap_command: Some(founding),
            options: ConsensusOptions {
                tick: Duration::from_millis(50),
                ..ConsensusOptions::default()
            },
        };
        let consensus = Consensus::start(setup, &net).await.unwrap();
        let settings = NodeOptions { state: options.clone(), ..NodeOptions::default() };
        let memory = NodeMemory::new(4 << 30, &settings);
        let state = State::start(StateSetup {
            is_temporary: false,
            history: Default::default(),
            me,
            incarnation: Incarnation(1),
            dir: dir.join("state"),
            options,
            memory: memory.clone(),
            net: net.clone(),
            consensus: consensus.clone(),
        });
        let state = state.await.unwrap();
        net.open();
        Self { net, consensus, state, memory }
    }
}
