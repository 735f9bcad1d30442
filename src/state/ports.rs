//! What the driver and the client need from the rest of their node: consensus, the network and a
//! runtime. The simulation implements the same traits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use faasm_consensus::Consensus;
use faasm_consensus::shards::table::ShardTable;
use faasm_net::{Net, Replier, ReplyBody, RequestError, ServiceId};
use faasm_types::id::NodeId;
use faasm_util::clock::ExpiryTime;
use faasm_wire::consensus::{CommandResponse, SessionId};
use faasm_wire::protocol::ClusterVersion;
use faasm_wire::state::replicas::ReplicaBatch;
use faasm_wire::state::shards::{ShardChange, ShardCommand, ShardEntry, ShardId, StateKey};
use faasm_wire::state::{StateNodeRequest, StateNodeResponse};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::replica::ProposalOutcome;

/// This node's view of the Raft state. Most methods are those of [`Consensus`] with the same names.
pub trait ShardConsensus: Send + Sync {
    fn shards(&self) -> Arc<ShardTable>;
    fn shard(&self, shard: ShardId) -> Option<Arc<ShardEntry>>;
    fn watch_shards(&self) -> watch::Receiver<Arc<ShardTable>>;
    fn is_primary(&self, shard: ShardId, epoch: u64) -> bool;
    fn member_ids(&self) -> Vec<NodeId>;
    fn session_is_live(&self) -> bool;
    fn own_session(&self) -> Option<SessionId>;
    fn session_of(&self, node: NodeId) -> Option<u64>;
    fn has_session_ended(&self, node: NodeId, opened: u64) -> bool;
    fn applied_index(&self) -> u64;
    fn watch_applied(&self) -> watch::Receiver<u64>;
    fn write_lock_token(&self, key: &StateKey) -> Option<u64>;
    fn cluster_version(&self) -> &ClusterVersion;
    fn failure(&self) -> Option<String>;
    /// Returns whether the barrier completed before the deadline.
    fn read_barrier(&self, deadline: Instant) -> BoxFuture<'_, bool>;
    fn change_shard(
        &self,
        change: ShardChange,
        deadline: Instant,
    ) -> BoxFuture<'_, ProposalOutcome>;
}

/// The result of a request to a peer. The body may still be arriving.
pub type PeerResult = Result<(StateNodeResponse, ReplyBody), RequestError>;

/// The connections to the state services of the other nodes.
pub trait StateNetwork: Send + Sync {
    /// Sends replication messages, which may be lost.
    fn send(&self, to: NodeId, batch: &ReplicaBatch, body: Bytes);
    fn request<'a>(
        &'a self,
        to: NodeId,
        request: &'a StateNodeRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'a, PeerResult>;
    /// Yields the number of the connection to each connected peer, now and after every change.
    fn connections(&self) -> BoxStream<'static, BTreeMap<NodeId, u64>>;
    /// The time on which the cluster agrees; see [`faasm_net::NodeClock`].
    fn expiry_time(&self) -> ExpiryTime;
}

/// The way back to a peer that has sent a request. Dropping it fails the request.
pub trait PeerReply: Send + Sync {
    fn send(self: Box<Self>, response: &StateNodeResponse, body: Bytes);
    fn fail(self: Box<Self>, reason: &str);
}

pub trait TaskRunner: Send + Sync {
    fn spawn_task(&self, task: BoxFuture<'static, ()>);
    /// Runs work that blocks on the disk.
    fn spawn_job(&self, job: Box<dyn FnOnce() + Send>);
}

/// The ports of one node. Cheap to clone.
#[derive(Clone)]
pub struct NodePorts {
    pub me: NodeId,
    pub consensus: Arc<dyn ShardConsensus>,
    pub network: Arc<dyn StateNetwork>,
    pub tasks: Arc<dyn TaskRunner>,
}

impl NodePorts {
    pub fn new(me: NodeId, net: &Net, consensus: &Consensus) -> Self {
        Self {
            me,
            consensus: Arc::new(consensus.clone()),
            network: Arc::new(net.clone()),
            tasks: Arc::new(net.runtime().clone()),
        }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_task(Box::pin(task));
    }

    pub fn spawn_blocking(&self, job: impl FnOnce() + Send + 'static) {
        self.tasks.spawn_job(Box::new(job));
    }

    /// Runs blocking work, and returns its result. Returns `None` if it panics.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        // Sending fails only if the caller has gone.
        self.spawn_blocking(move || drop(reply.send(job())));
        result.await.ok()
    }
}

impl ShardConsensus for Consensus {
    fn shards(&self) -> Arc<ShardTable> {
        Consensus::shards(self)
    }

    fn shard(&self, shard: ShardId) -> Option<Arc<ShardEntry>> {
        Consensus::shard(self, shard)
    }

    fn watch_shards(&self) -> watch::Receiver<Arc<ShardTable>> {
        Consensus::watch_shards(self)
    }

    fn is_primary(&self, shard: ShardId, epoch: u64) -> bool {
        Consensus::is_primary(self, shard, epoch)
    }

    fn member_ids(&self) -> Vec<NodeId> {
        self.membership().storage_nodes().map(|member| member.node).collect()
    }

    fn session_is_live(&self) -> bool {
        Consensus::session_is_live(self)
    }

    fn own_session(&self) -> Option<SessionId> {
        Consensus::own_session(self)
    }

    fn session_of(&self, node: NodeId) -> Option<u64> {
        Consensus::session_of(self, node)
    }

    fn has_session_ended(&self, node: NodeId, opened: u64) -> bool {
        Consensus::has_session_ended(self, node, opened)
    }

    fn applied_index(&self) -> u64 {
        Consensus::applied_index(self)
    }

    fn watch_applied(&self) -> watch::Receiver<u64> {
        Consensus::watch_applied(self)
    }

    fn write_lock_token(&self, key: &StateKey) -> Option<u64> {
        Consensus::write_lock_token(self, key)
    }

    fn cluster_version(&self) -> &ClusterVersion {
        Consensus::cluster_version(self)
    }

    fn failure(&self) -> Option<String> {
        Consensus::failure(self)
    }

    fn read_barrier(&self, deadline: Instant) -> BoxFuture<'_, bool> {
        Box::pin(async move { Consensus::read_barrier(self, deadline).await.is_ok() })
    }

    fn change_shard(
        &self,
        change: ShardChange,
        deadline: Instant,
    ) -> BoxFuture<'_, ProposalOutcome> {
        Box::pin(async move {
            let result = self.change_shards(ShardCommand { changes: vec![change] }, deadline).await;
            match result.map(|applied| applied.response) {
                Ok(CommandResponse::Done) => ProposalOutcome::Done,
                Ok(_) => ProposalOutcome::Rejected,
                Err(_) => ProposalOutcome::Unknown,
            }
        })
    }
}

impl StateNetwork for Net {
    fn send(&self, to: NodeId, batch: &ReplicaBatch, body: Bytes) {
        // The replicas retransmit lost messages.
        let _ = Net::send(self, to, ServiceId::Shards, batch, body);
    }

    fn request<'a>(
        &'a self,
        to: NodeId,
        request: &'a StateNodeRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'a, PeerResult> {
        Box::pin(async move {
            let reply = self.request_head(to, ServiceId::State, request, body, deadline).await?;
            match faasm_wire::decode("state reply", &reply.head) {
                Ok(response) => Ok((response, reply.body)),
                Err(error) => Err(RequestError::Failed(to, error.to_string())),
            }
        })
    }

    fn connections(&self) -> BoxStream<'static, BTreeMap<NodeId, u64>> {
        let mut peers = self.peers();
        peers.mark_changed();
        let changes = stream::unfold(peers, async |mut peers| {
            peers.changed().await.ok()?;
            let table = peers.borrow_and_update().clone();
            let up = table.iter().filter_map(|(node, status)| Some((*node, status.up?.link)));
            Some((up.collect(), peers))
        });
        changes.boxed()
    }

    fn expiry_time(&self) -> ExpiryTime {
        self.clock().expiry_time()
    }
}

impl PeerReply for Replier {
    fn send(self: Box<Self>, response: &StateNodeResponse, body: Bytes) {
        Replier::send(*self, response, body);
    }

    fn fail(self: Box<Self>, reason: &str) {
        Replier::fail(*self, reason);
    }
}

impl TaskRunner for Handle {
    fn spawn_task(&self, task: BoxFuture<'static, ()>) {
        self.spawn(task);
    }

    fn spawn_job(&self, job: Box<dyn FnOnce() + Send>) {
        self.spawn_blocking(job);
    }
}
