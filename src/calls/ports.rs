//! The interfaces that calls need from the rest of the node. They are traits, so that the
//! simulation can run a whole cluster in one process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::CallOptions;
use faasm_files::FileTrees;
use faasm_instance::CallTask;
use faasm_instance::network::NetworkPolicy;
use faasm_memory::NodeMemory;
use faasm_monitor::SpanLog;
use faasm_net::{Peer, PeerTable, RequestError, SendError};
use faasm_objects::Objects;
use faasm_scheduler::Scheduler;
use faasm_spill::SpillDirectory;
use faasm_state::access::StateProvider;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey, Incarnation, Name, NodeId};
use faasm_util::actor::CaughtPanic;
use faasm_util::backoff::Backoff;
use faasm_util::clock;
use faasm_wire::calls::{CallBulk, CallMessage, CallReply, CallRequest};
use faasm_wire::function::FunctionEntry;
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_4};
use faasm_wire::state::shards::ShardId;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::watch;

/// How long another node may take to respond to a request about a call.
pub const CALL_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The initial and maximum pause after a `Pending` reply.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

#[derive(Debug, thiserror::Error)]
pub enum PayloadFetchError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Read(#[from] quinn::ReadToEndError),
    #[error(transparent)]
    Panicked(#[from] CaughtPanic),
    #[error("the node no longer has the data")]
    Gone,
    #[error("the node's data for this call has a different length")]
    WrongLength,
    #[error("the transfer was incomplete")]
    Incomplete,
    #[error("the transfer timed out")]
    TimedOut,
}

/// Messaging between nodes.
pub trait CallTransport: Send + Sync {
    /// Subscribes to the connection status of all peers.
    fn peers(&self) -> watch::Receiver<Arc<PeerTable>>;
    /// Queues a message without blocking.
    fn send(&self, to: NodeId, message: &CallMessage, body: Bytes) -> Result<(), SendError>;
    fn request(
        &self,
        to: NodeId,
        request: CallRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(CallReply, Bytes), RequestError>>;
    /// Fetches `len` bytes on a separate stream.
    fn fetch(
        &self,
        from: NodeId,
        head: CallBulk,
        len: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Bytes, PayloadFetchError>>;
}

/// This node's view of the replicated cluster state, which may lag behind the leader's.
pub trait ConsensusView: Send + Sync {
    fn function(&self, key: &FunctionKey) -> Option<Arc<FunctionEntry>>;
    /// The entry with its secrets decrypted, or `None` if this node lacks a key or a secret.
    fn resolve_secrets(
        &self,
        key: &FunctionKey,
        entry: &Arc<FunctionEntry>,
    ) -> Option<Arc<FunctionEntry>>;
    /// Like `resolve_secrets`, but first obtains what is lacking from other nodes.
    fn fetch_and_resolve_secrets<'a>(
        &'a self,
        key: &'a FunctionKey,
        entry: &'a Arc<FunctionEntry>,
    ) -> BoxFuture<'a, Result<Arc<FunctionEntry>, CallError>>;
    fn cluster_version(&self) -> &ClusterVersion;
    /// `None` until the shard has been created.
    fn primary_of(&self, shard: ShardId) -> Option<NodeId>;
    /// Whether this node may start calls.
    fn session_is_live(&self) -> bool;
    /// The nodes with a live session.
    fn sessions(&self) -> BTreeMap<NodeId, Incarnation>;
    /// The nodes that may store records: those with a live session, except worker nodes and draining
    /// ones unless there are no others.
    fn record_holders(&self) -> BTreeSet<NodeId>;
    /// Whether a node runs calls although it holds no records.
    fn is_active_worker(&self, _node: NodeId) -> bool {
        false
    }
    /// The log index that opened this node's session, if the session is live.
    fn own_session(&self) -> Option<u64>;
    /// The log index that opened a node's current session.
    fn session_of(&self, node: NodeId) -> Option<u64>;
    /// Whether the session that log index `opened` opened is known to have ended.
    fn session_is_over(&self, node: NodeId, opened: u64) -> bool;
    /// The maximum number of a user's live calls per node; 0 means no quota.
    fn running_quota(&self, user: &Name) -> u32;
    /// Reports that a call is waiting for one of `children`, for deadlock detection.
    fn report_wait(&self, call: CallId, children: Vec<CallId>);
    /// Reports that the wait has ended.
    fn report_resume(&self, call: CallId);
    /// Releases the global locks of a finished call. Returns `None` if it never requested any.
    fn release_locks(&self, call: CallId) -> Option<BoxFuture<'static, ()>>;
    /// The addresses that a user's calls may connect to.
    fn network_policy(&self, user: &Name) -> NetworkPolicy;
    /// When a user was created, in milliseconds since 1970; 0 for an unknown user.
    fn user_created_ms(&self, user: &Name) -> u64;
}

pub trait InstanceHost: Send + Sync {
    /// The maximum number of concurrent instances.
    fn capacity(&self) -> usize;
    /// Runs a task, and calls its completion callback exactly once.
    fn run(&self, task: CallTask);
}

/// Everything that calls use from their node.
pub struct CallPorts {
    pub me: NodeId,
    pub incarnation: Incarnation,
    pub options: CallOptions,
    pub memory: Arc<NodeMemory>,
    pub scheduler: Scheduler,
    pub net: Arc<dyn CallTransport>,
    pub consensus: Arc<dyn ConsensusView>,
    pub instances: Arc<dyn InstanceHost>,
    /// `None` in simulations, as are `files`, `objects`, `spans` and `spill`.
    pub state: Option<Arc<dyn StateProvider>>,
    pub files: Option<Arc<dyn FileTrees>>,
    pub objects: Option<Objects>,
    /// Receives the span of each call that finishes here.
    pub spans: Option<Arc<SpanLog>>,
    /// Holds the outputs that do not fit in memory.
    pub spill: Option<Arc<SpillDirectory>>,
    pub spawner: Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>,
    pub random: Box<dyn Fn() -> u128 + Send + Sync>,
}

impl CallPorts {
    /// Runs a task on the control runtime.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.spawner)(Box::pin(task));
    }

    /// Whether all nodes understand reservations, and the start message that carries them.
    pub(super) fn allows_reservations(&self) -> bool {
        self.consensus.cluster_version().allows(PROTOCOL_0_4)
    }

    pub fn check_actors_allowed(&self) -> Result<(), CallError> {
        if self.consensus.cluster_version().allows(PROTOCOL_0_4) {
            return Ok(());
        }
        let detail = "actors are unavailable during an upgrade; run `faasm upgrade finalize`";
        Err(CallError::new(Errno::NoSys, detail))
    }

    pub fn random_u128(&self) -> u128 {
        (self.random)()
    }

    pub fn peers(&self) -> Arc<PeerTable> {
        self.net.peers().borrow().clone()
    }

    /// The peers that are currently connected.
    pub fn connected(&self) -> BTreeMap<NodeId, Peer> {
        self.peers().iter().filter_map(|(node, status)| Some((*node, status.up?))).collect()
    }

    /// Sends a message without a body. Errors are ignored: a message is lost only with its
    /// connection, which both nodes react to, and the call's deadline covers any other case.
    pub fn notify(&self, node: NodeId, message: &CallMessage) {
        let _ = self.net.send(node, message, Bytes::new());
    }

    /// Sends a message to all connected nodes.
    pub fn broadcast(&self, message: &CallMessage) {
        self.connected().into_keys().for_each(|node| self.notify(node, message));
    }

    /// Sends a request. Returns `None` if it fails or takes longer than [`CALL_REQUEST_TIMEOUT`].
    pub async fn request(&self, node: NodeId, request: CallRequest) -> Option<(CallReply, Bytes)> {
        let deadline = clock::now() + CALL_REQUEST_TIMEOUT;
        self.net.request(node, request, Bytes::new(), deadline).await.ok()
    }

    /// Sends a request to all connected nodes, and returns the replies that arrive.
    pub async fn request_all(&self, request: &CallRequest) -> Vec<(NodeId, CallReply, Bytes)> {
        let requests = self.connected().into_keys().map(|node| async move {
            let (reply, body) = self.request(node, request.clone()).await?;
            Some((node, reply, body))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Repeats a request while the node replies `Pending`. Returns whether it replied `Done` before
    /// the deadline.
    pub async fn poll_until_done(
        &self,
        node: NodeId,
        request: impl Fn() -> CallRequest,
        deadline: Instant,
    ) -> bool {
        let mut backoff = Backoff::new(POLL_BACKOFF.0, POLL_BACKOFF.1);
        while clock::now() < deadline {
            match self.net.request(node, request(), Bytes::new(), deadline).await {
                Ok((CallReply::Pending, _)) => tokio::time::sleep(backoff.next_delay()).await,
                response => return matches!(response, Ok((CallReply::Done, _))),
            }
        }
        false
    }
}

pub fn no_session_error() -> CallError {
    let detail = "this node has no session with a majority of the cluster and cannot start calls; \
                  try again, or use another node";
    CallError::new(Errno::Unavailable, detail)
}
