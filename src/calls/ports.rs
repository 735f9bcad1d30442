//! The interfaces that calls need from the rest of the node. They are traits, so that the
//! simulation can run a whole cluster in one process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::watch;

use super::spill::SpillDirectory;
use crate::backoff::Backoff;
use crate::clock;
use crate::config::CallOptions;
use crate::errno::{CallError, Errno};
use crate::files::FileTrees;
use crate::id::{CallId, FunctionKey, Incarnation, Name, NodeId};
use crate::instance::FunctionJob;
use crate::instance::network::NetworkPolicy;
use crate::monitor::SpanLog;
use crate::net::{Peer, PeerTable, RequestError, SendError};
use crate::scheduler::Scheduler;
use crate::state::access::StateSpace;
use crate::wire::calls::{CallBulk, CallMessage, CallReply, CallRequest};
use crate::wire::function::FunctionEntry;

/// How long another node may take to respond to a request about a call.
pub const ASK_TIME: Duration = Duration::from_secs(3);
/// The initial and maximum pause after a `NotYet` reply.
const ASK_AGAIN: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

/// Messaging between nodes.
pub trait CallTransport: Send + Sync {
    /// Subscribes to the connection status of all peers.
    fn peers(&self) -> watch::Receiver<Arc<PeerTable>>;
    /// Queues a message without blocking.
    fn send(&self, to: NodeId, message: &CallMessage, body: Bytes) -> Result<(), SendError>;
    /// Sends a request and waits for the reply.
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
    ) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// This node's view of the replicated cluster state, which may lag behind the leader's.
pub trait FunctionRegistry: Send + Sync {
    fn function(&self, key: &FunctionKey) -> Option<Arc<FunctionEntry>>;
    /// Whether this node may start calls.
    fn session_is_live(&self) -> bool;
    /// The nodes with a live session.
    fn sessions(&self) -> BTreeMap<NodeId, Incarnation>;
    /// The nodes that may store records: those with a live session, except draining ones unless all
    /// are draining.
    fn keepers(&self) -> BTreeSet<NodeId>;
    /// The log index that opened this node's session, if the session is live.
    fn own_session(&self) -> Option<u64>;
    /// The log index that opened a node's current session.
    fn session_of(&self, node: NodeId) -> Option<u64>;
    /// Whether the session that log index `opened` opened is known to have ended.
    fn session_is_over(&self, node: NodeId, opened: u64) -> bool;
    /// The maximum number of a user's live calls per node; 0 means no quota.
    fn running_quota(&self, user: &Name) -> u32;
    /// Reports that a call is waiting for one of `children`, for deadlock detection.
    fn awaits(&self, call: CallId, children: Vec<CallId>);
    /// Reports that the wait has ended.
    fn resumes(&self, call: CallId);
    /// Releases the global locks of a finished call. Returns `None` if it never requested any.
    fn end_locks(&self, call: CallId) -> Option<BoxFuture<'static, ()>>;
    /// The addresses that a user's calls may connect to.
    fn network(&self, user: &Name) -> NetworkPolicy;
    /// When a user was created, in milliseconds since 1970; 0 for an unknown user.
    fn user_since(&self, user: &Name) -> u64;
}

/// Runs instances.
pub trait InstanceHost: Send + Sync {
    /// The maximum number of concurrent instances.
    fn capacity(&self) -> usize;
    /// Runs a task, and calls its completion callback exactly once.
    fn run(&self, job: FunctionJob);
}

/// Everything that calls use from their node.
pub struct CallPorts {
    pub me: NodeId,
    pub incarnation: Incarnation,
    pub options: CallOptions,
    pub scheduler: Scheduler,
    pub net: Arc<dyn CallTransport>,
    pub registry: Arc<dyn FunctionRegistry>,
    pub instances: Arc<dyn InstanceHost>,
    /// `None` in simulations, as are `files`, `spans` and `spill`.
    pub state: Option<Arc<dyn StateSpace>>,
    pub files: Option<Arc<dyn FileTrees>>,
    /// Receives the span of each call that finishes here.
    pub spans: Option<Arc<SpanLog>>,
    /// Holds the outputs that do not fit in memory.
    pub spill: Option<SpillDirectory>,
    pub spawner: Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>,
    pub random: Box<dyn Fn() -> u128 + Send + Sync>,
}

impl CallPorts {
    /// Runs a task on the control runtime.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.spawner)(Box::pin(task));
    }

    pub fn draw(&self) -> u128 {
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
    pub fn tell(&self, node: NodeId, message: &CallMessage) {
        let _ = self.net.send(node, message, Bytes::new());
    }

    /// Sends a message to all connected nodes.
    pub fn tell_all(&self, message: &CallMessage) {
        self.connected().into_keys().for_each(|node| self.tell(node, message));
    }

    /// Sends a request. Returns `None` if it fails or takes longer than [`ASK_TIME`].
    pub async fn ask(&self, node: NodeId, request: CallRequest) -> Option<(CallReply, Bytes)> {
        self.net.request(node, request, Bytes::new(), clock::now() + ASK_TIME).await.ok()
    }

    /// Sends a request to all connected nodes, and returns the replies that arrive.
    pub async fn ask_all(&self, request: &CallRequest) -> Vec<(NodeId, CallReply, Bytes)> {
        let asks = self.connected().into_keys().map(|node| async move {
            let (reply, body) = self.ask(node, request.clone()).await?;
            Some((node, reply, body))
        });
        join_all(asks).await.into_iter().flatten().collect()
    }

    /// Repeats a request while the node replies `NotYet`. Returns whether it replied `Done` before
    /// the deadline.
    pub async fn insist(
        &self,
        node: NodeId,
        request: impl Fn() -> CallRequest,
        until: Instant,
    ) -> bool {
        let mut backoff = Backoff::new(ASK_AGAIN.0, ASK_AGAIN.1);
        while clock::now() < until {
            match self.net.request(node, request(), Bytes::new(), until).await {
                Ok((CallReply::NotYet, _)) => tokio::time::sleep(backoff.pause()).await,
                answer => return matches!(answer, Ok((CallReply::Done, _))),
            }
        }
        false
    }
}

pub fn no_session() -> CallError {
    CallError::new(
        Errno::Unavailable,
        "this node has no session with a majority of the cluster and cannot start calls; try \
         again, or use another node",
    )
}
