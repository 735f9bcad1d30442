//! The events and effects of the call tree.

use std::sync::Arc;

use faasm_instance::{InterruptScope, TerminationReason};
use faasm_scheduler::RemotePermit;
use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, CallId, Name, NodeId};
use faasm_wire::calls::CallMessage;
use faasm_wire::calls::load::StartTerms;
use tokio::sync::oneshot;

use crate::accounts::CallPermit;
use crate::completion::{AttemptId, CallOutcome, Completion};
use crate::live::LiveCall;
use crate::spec::CallSpec;

/// A call that needs a node to run on.
pub struct UnplacedCall {
    pub spec: Arc<CallSpec>,
    pub attempt: Attempt,
    /// Its permit on this node, if there was capacity.
    pub permit: Option<CallPermit>,
    pub rejected_by: Vec<NodeId>,
}

/// An attempt that is sent to another node.
pub struct OutgoingStart {
    pub node: NodeId,
    pub spec: Arc<CallSpec>,
    pub attempt: Attempt,
    /// Whether it may be queued there indefinitely.
    pub may_queue: bool,
    pub terms: StartTerms,
}

/// The caller that waits for a call.
pub struct CallOrigin {
    /// The call that chained it; `None` for a client.
    pub parent: Option<Arc<LiveCall>>,
    pub completion: Arc<Completion>,
    /// Receives the error if no node has capacity. Dropped as soon as some node may have admitted
    /// the call.
    pub rejection: Option<oneshot::Sender<CallError>>,
}

/// Where a call was sent. The call is lost when this connection or session ends.
#[derive(Debug, Clone, Copy)]
pub struct CallRoute {
    pub node: NodeId,
    /// The id of the connection.
    pub link: Option<u64>,
    /// The node's session, as far as this node knows.
    pub session: Option<u64>,
}

/// Selects the calls to cancel.
#[derive(Debug, Clone)]
pub enum CancelScope {
    /// This attempt of a call, and all earlier ones.
    Attempts(AttemptId),
    /// The calls that this attempt has chained.
    Children(AttemptId),
    /// All descendants of a chained call, including those of completed children.
    Descendants(CallId),
    /// The tree of this root, up to and including this fencing token.
    Tree(CallId, u32),
    User(Name),
    /// The calls that other nodes sent here.
    FromPeers,
    All,
}

/// An input of the call tree. Events and effects are kept small, because a guest that chains a call
/// has several on its stack, whose pages stay resident while it waits.
pub enum TreeEvent {
    /// A client or a function created a call on this node.
    Created(UnplacedCall, CallOrigin),
    /// The call could not be placed on any node.
    PlacementFailed(AttemptId, CallError),
    /// The scheduler chose another node for the call, either at once or while it was queued here.
    Routed(UnplacedCall, CallRoute, RemotePermit),
    /// A local or remote call has its permit here. The flag requests an immediate confirmation.
    Admitted(Arc<LiveCall>, bool),
    /// The scheduler has removed another node's call from its queue, for its origin to place again.
    Returned(AttemptId),
    /// An attempt on this node has terminated, and its locks are released.
    Finished(Arc<LiveCall>, Box<CallOutcome>),
    /// A node has admitted a call that was sent to it.
    Confirmed(NodeId, AttemptId),
    /// A node has rejected a call, or the call could not be sent.
    Rejected(NodeId, AttemptId, CallError),
    /// A node has reported the outcome of a call, and its peak memory in bytes.
    Reported(CallId, Box<CallOutcome>, u64),
    Cancel(CancelScope, TerminationReason),
    /// The caller asks a call that originated here to stop by itself.
    Interrupt(CallId, InterruptScope),
    /// The origin asks the same of an attempt, which may not have arrived yet.
    Interrupted(AttemptId, InterruptScope),
    /// The origin has cancelled an attempt, which may not have arrived yet.
    Withdrawn(AttemptId),
    /// The coordinator with this fencing token is being replaced. Its tree is aborted and never
    /// starts again.
    Fenced(CallId, u32),
    /// This node no longer coordinates its root calls, wherever they run.
    AbandonRoots(TerminationReason),
    /// A call or one of its descendants waits for a global lock.
    WaitsForLock(CallId),
    /// The connection to a node has closed. Has the id of the next connection, if there is one.
    Disconnected(NodeId, Option<u64>),
    /// This session of a node has ended; `None` means all its sessions.
    SessionEnded(NodeId, Option<u64>),
    /// Timer: confirm the calls from other nodes that are still running.
    ConfirmDue,
    /// Timer: check deadlines.
    DeadlinesDue,
}

/// An action that the call tree requests.
pub enum TreeEffect {
    /// Ask the scheduler where a call runs.
    Place(UnplacedCall),
    /// Record a retry in the call's attempt log, and then place it.
    RecordRetry(UnplacedCall),
    Send(Box<OutgoingStart>),
    /// Run a call here, or queue it.
    Start(Arc<LiveCall>),
    /// Abort a call that is running or queued here.
    Abort(Arc<LiveCall>, TerminationReason),
    /// Ask a call that is here to stop by itself, and cancel it if its guest does not accept that.
    Interrupt(Arc<LiveCall>, InterruptScope),
    /// Cancel the descendants of a completed call, on all nodes.
    CancelDescendants(Arc<CallSpec>),
    /// Confirm to the origin that its call was admitted.
    Confirm(NodeId, AttemptId),
    /// Release the permits of a call that was not admitted after all, and notify its origin.
    Reject(Arc<LiveCall>, CallError),
    /// Send an outcome to the call's origin.
    Report(NodeId, Arc<LiveCall>, Box<CallOutcome>),
    /// Deliver an outcome to the caller on this node.
    Complete(Arc<CallSpec>, CallOrigin, Box<CallOutcome>),
    /// Make a call report its waits from now on, for deadlock detection.
    TrackWaits(Arc<LiveCall>),
    Notify(NodeId, Box<CallMessage>),
    /// Send a message to all connected nodes.
    Broadcast(Box<CallMessage>),
}
