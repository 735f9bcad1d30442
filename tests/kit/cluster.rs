//! A cluster in the test process. Its nodes communicate over loopback and have separate
//! directories.

use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm::config::{ClusterConfig, NodeAddress, NodeConfig, NodeOptions};
use faasm::errno::CallError;
use faasm::id::{BlobHash, ClusterId, FunctionKey, NodeId};
use faasm::net::CertificateAuthority;
use faasm::node::{Node, TLS_DIR};
use faasm::records::{FinishedCall, InvokeRequest};
use faasm::wire::consensus::ConsensusCommand;
use faasm::wire::function::{FunctionEntry, FunctionLimits, UploadOptions as FunctionOptions};

/// The limit for every call, upload and wait on this cluster.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A running cluster.
pub struct Cluster {
    nodes: Vec<Option<Node>>,
    config: ClusterConfig,
    options: NodeOptions,
    dir: tempfile::TempDir,
}

/// The size and options of a cluster.
pub struct Builder {
    nodes: usize,
    options: NodeOptions,
}

impl Cluster {
    /// The default is one node.
    pub fn builder() -> Builder {
        let mut options = NodeOptions::default();
        // Several pools share this process's address space.
        options.function.instances = 600;
        options.function.workers = 2;
        Builder { nodes: 1, options }
    }

    /// The node with this index, counted from 0.
    pub fn node(&self, index: usize) -> &Node {
        self.nodes[index].as_ref().expect("the node was stopped")
    }

    /// The id of the node with this index.
    pub fn id(index: usize) -> NodeId {
        NodeId(index as u64 + 1)
    }

    /// Stops a node, as abruptly as one process allows.
    pub async fn stop(&mut self, index: usize) {
        if let Some(node) = self.nodes[index].take() {
            node.stop(Duration::ZERO).await;
        }
    }

    /// Restarts a stopped node on its data directory.
    pub async fn start(&mut self, index: usize) {
        let config = node_config(&self.config, &self.options, self.dir.path(), index);
        self.nodes[index] = Some(Node::start(config).await.expect("the node should restart"));
    }

    /// Uploads a module through a node.
    pub async fn upload(&self, index: usize, name: &str, wasm: &[u8], limits: FunctionLimits) {
        self.upload_with(index, name, wasm, limits, FunctionOptions::default()).await;
    }

    /// Uploads a module with placement options.
    pub async fn upload_with(
        &self,
        index: usize,
        name: &str,
        wasm: &[u8],
        limits: FunctionLimits,
        options: FunctionOptions,
    ) {
        let handles = self.node(index).handles();
        let deadline = Instant::now() + CALL_TIMEOUT;
        let bytes = Bytes::copy_from_slice(wasm);
        let hash = BlobHash::of(wasm);
        handles.functions.compile(hash, bytes.clone()).await.expect("the module should compile");
        handles.blobs.put(bytes, deadline).await.expect("the module should be stored");
        handles.functions.wait_for_artifact(&hash).await;
        let key = FunctionKey::new("alice", name).expect("a valid name");
        let size = wasm.len() as u64;
        let entry = FunctionEntry {
            wasm: hash,
            size,
            version: 0,
            uploaded_ms: 0,
            limits,
            options,
            settings: Default::default(),
            meta: Default::default(),
        };
        let command = ConsensusCommand::PutFunction {
            user: key.user.to_string(),
            name: key.name.to_string(),
            entry,
        };
        let applied = handles
            .consensus
            .propose(command, deadline)
            .await
            .expect("the function should be registered");
        let everywhere = handles.consensus.wait_applied_everywhere(applied.index, deadline);
        everywhere.await.expect("all nodes should apply the upload");
    }

    /// Invokes a function of alice through a node.
    pub async fn invoke(
        &self,
        index: usize,
        name: &str,
        input: &[u8],
        args: &[&str],
    ) -> Result<FinishedCall, CallError> {
        let request = request(name, input, args);
        let invoked = self.node(index).handles().invoker.invoke(request);
        let finished = tokio::time::timeout(CALL_TIMEOUT, invoked).await;
        finished.expect("the call should complete").map_err(|failure| failure.error)
    }
}

/// An invocation of alice's function.
pub fn request(name: &str, input: &[u8], args: &[&str]) -> InvokeRequest {
    InvokeRequest {
        key: FunctionKey::new("alice", name).expect("a valid name"),
        input: Bytes::copy_from_slice(input),
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        timeout: Some(CALL_TIMEOUT),
        policy: None,
        pin: Vec::new(),
        idempotency: None,
        trace: 0,
        caller_span: 0,
        job: None,
        actor: None,
        scheduling: Default::default(),
    }
}

impl Builder {
    /// Sets the number of nodes.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Changes settings.
    pub fn options(mut self, change: impl FnOnce(&mut NodeOptions)) -> Self {
        change(&mut self.options);
        self
    }

    /// Starts the nodes and waits until each has a session.
    pub async fn start(self) -> Cluster {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let id = ClusterId::random();
        // The kernel can pick a port again as soon as it is free, so each is held until its node
        // starts.
        let reservations: Vec<_> =
            (0..self.nodes).map(|_| UdpSocket::bind("127.0.0.1:0").expect("a port")).collect();
        let nodes = (1..).zip(&reservations).map(|(id, reservation)| NodeAddress {
            id,
            quic: reservation.local_addr().expect("the local address").into(),
            http: "127.0.0.1:0".parse().expect("an address"),
            zone: None,
        });
        let config = ClusterConfig {
            name: "test".to_owned(),
            id: Some(id.to_string()),
            admin_token_hash: None,
            founders: Vec::new(),
            nodes: nodes.collect(),
        };
        let ca = CertificateAuthority::create(id).expect("a CA");
        let mut started = Vec::new();
        for (index, reservation) in reservations.into_iter().enumerate() {
            let node = node_config(&config, &self.options, dir.path(), index);
            let identity = ca.issue(node.node, &["127.0.0.1".parse().expect("an address")]);
            identity.expect("a certificate").save(&node.data_dir.join(TLS_DIR)).expect("saved");
            drop(reservation);
            started.push(Some(Node::start(node).await.expect("the node should start")));
        }
        let cluster = Cluster { nodes: started, config, options: self.options, dir };
        for index in 0..self.nodes {
            let consensus = cluster.node(index).handles().consensus.clone();
            let all = self.nodes;
            wait_until("every node knows all sessions", || {
                let sessions = consensus.members().iter().filter(|m| m.session.is_some()).count();
                consensus.session_is_live() && sessions == all
            })
            .await;
        }
        cluster
    }
}

fn node_config(
    cluster: &ClusterConfig,
    options: &NodeOptions,
    dir: &Path,
    index: usize,
) -> NodeConfig {
    let node = Cluster::id(index);
    NodeConfig {
        cluster: cluster.clone(),
        node,
        data_dir: dir.join(node.to_string()),
        options: options.clone(),
    }
}

/// Polls a condition without blocking the runtime. Panics with `what` after [`CALL_TIMEOUT`].
pub async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + CALL_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out after {CALL_TIMEOUT:?} waiting until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
