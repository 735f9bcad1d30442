//! What calls need of the rest of the node, as traits: whole clusters of calls also run in one
//! process, on a network and instances that the tests make up.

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

/// How long another node may take to answer about a call.
pub const ASK_TIME: Duration = Duration::from_secs(3);
/// Pause before a node that was not done is asked again: the first, and the longest.
const ASK_AGAIN: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

/// The way to other nodes.
pub trait CallTransport: Send + Sync {
    /// Who is up.
    fn peers(&self) -> watch::Receiver<Arc<PeerTable>>;
    /// Queues a message; never waits.
    fn send(&self, to: NodeId, message: &CallMessage, body: Bytes) -> Result<(), SendError>;
    /// Asks, and waits for the answer.
    fn request(
        &self,
        to: NodeId,
        request: CallRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(CallReply, Bytes), RequestError>>;
    /// Fetches `len` bytes, on a stream of their own.
    fn fetch(
        &self,
        from: NodeId,
        head: CallBulk,
        len: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// What the cluster has agreed on.
pub trait FunctionRegistry: Send + Sync {
    /// A function.
    fn function(&self, key: &FunctionKey) -> Option<Arc<FunctionEntry>>;
    /// Whether this node may start calls.
    fn session_is_live(&self) -> bool;
    /// The nodes with a live session, as far as this node has heard.
    fn sessions(&self) -> BTreeMap<NodeId, Incarnation>;
    /// The nodes that may keep records: those with a live session, but not those that drain, unless
    /// all do.
    fn keepers(&self) -> BTreeSet<NodeId>;
    /// The log index that opened this node's session, while that is live.
    fn own_session(&self) -> Option<u64>;
    /// The log index that opened a node's session, as far as this node has heard.
    fn session_of(&self, node: NodeId) -> Option<u64>;
    /// Whether a node's session that this log index opened is over, as far as this node has heard.
    fn session_is_over(&self, node: NodeId, opened: u64) -> bool;
    /// Calls of a user that may live on a node at once; 0 means no limit of its own.
    fn running_quota(&self, user: &Name) -> u32;
    /// A call waits for the end of one of these.
    fn awaits(&self, call: CallId, children: Vec<CallId>);
    /// It does not any more.
    fn resumes(&self, call: CallId);
    /// Releases the locks of a call that has ended; `None` when it never asked for any.
    fn end_locks(&self, call: CallId) -> Option<BoxFuture<'static, ()>>;
    /// Where the calls of a user may connect to.
    fn network(&self, user: &Name) -> NetworkPolicy;
    /// When a user was made, in milliseconds since 1970; 0 for one that nobody made.
    fn user_since(&self, user: &Name) -> u64;
}

/// Where calls run.
pub trait InstanceHost: Send + Sync {
    /// How many there can be at once.
    fn capacity(&self) -> usize;
    /// Runs one; `job.done` is called exactly once.
    fn run(&self, job: FunctionJob);
}

/// The node around the calls.
pub struct CallPorts {
    /// This node.
    pub me: NodeId,
    /// Which of its lives.
    pub incarnation: Incarnation,
    /// Its settings.
    pub options: CallOptions,
    /// Placement.
    pub scheduler: Scheduler,
    /// The way to other nodes.
    pub net: Arc<dyn CallTransport>,
    /// What the cluster has agreed on.
    pub registry: Arc<dyn FunctionRegistry>,
    /// Where calls run.
    pub instances: Arc<dyn InstanceHost>,
    /// The state for those that run here, if there is any.
    pub state: Option<Arc<dyn StateSpace>>,
    /// The files for those that run here, if there are any.
    pub files: Option<Arc<dyn FileTrees>>,
    /// Where calls that end here leave their spans, if anywhere.
    pub spans: Option<Arc<SpanLog>>,
    /// Where outputs go that do not fit into memory, if anywhere.
    pub spill: Option<SpillDirectory>,
    /// Runs tasks.
    pub spawner: Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>,
    /// Draws random numbers.
    pub random: Box<dyn Fn() -> u128 + Send + Sync>,
}

impl CallPorts {
    /// Runs a task on the control runtime.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.spawner)(Box::pin(task));
    }

    /// A random number.
    pub fn draw(&self) -> u128 {
        (self.random)()
    }

    /// The other nodes.
    pub fn peers(&self) -> Arc<PeerTable> {
        self.net.peers().borrow().clone()
    }

    /// Those that are connected.
    pub fn connected(&self) -> BTreeMap<NodeId, Peer> {
        self.peers().iter().filter_map(|(node, status)| Some((*node, status.up?))).collect()
    }

    /// Sends a message without a body. If it is lost, so is the connection, and both nodes react to
    /// that; or the deadline of the call does.
    pub fn tell(&self, node: NodeId, message: &CallMessage) {
        let _ = self.net.send(node, message, Bytes::new());
    }

    /// Sends it to all connected nodes.
    pub fn tell_all(&self, message: &CallMessage) {
        self.connected().into_keys().for_each(|node| self.tell(node, message));
    }

    /// Asks a node; `None` when it does not answer within [`ASK_TIME`].
    pub async fn ask(&self, node: NodeId, request: CallRequest) -> Option<(CallReply, Bytes)> {
        self.net.request(node, request, Bytes::new(), clock::now() + ASK_TIME).await.ok()
    }

    /// Asks all connected nodes; returns the answers that came.
    pub async fn ask_all(&self, request: &CallRequest) -> Vec<(NodeId, CallReply, Bytes)> {
        let asks = self.connected().into_keys().map(|node| async move {
            let (reply, body) = self.ask(node, request.clone()).await?;
            Some((node, reply, body))
        });
        join_all(asks).await.into_iter().flatten().collect()
    }

    /// Asks a node as long as it answers `NotYet`. Returns whether it said `Done` in time.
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

/// The error of a node that has no session with the cluster.
pub fn no_session() -> CallError {
    CallError::new(
        Errno::Unavailable,
        "this node has no session with a majority of the cluster and starts no calls until it has",
    )
}
