//! Messages about calls. `StartCall` and its responses travel on one ordered stream per pair of
//! nodes. Inputs and outputs are the message's body, or use a bulk stream if they exceed
//! [`INLINE_MAX`].

pub mod cpus;
pub mod endpoint;
pub mod load;
pub mod record_details;
pub mod records;
pub mod scheduling;

use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, BlobHash, CallId, Incarnation, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::calls::endpoint::{EndpointMessage, EndpointRequest, HttpSummary};
use crate::calls::load::{NodeLoad, ResourceReport, StartTerms};
use crate::calls::record_details::{ChildSummary, RecordDetails};
use crate::calls::records::{CallRow, ListRows};
use crate::function::{FunctionLimits, PlacementPolicy, UploadOptions};
use crate::jobs::checkpoints::CheckpointReply;
use crate::jobs::{JobMessage, JobRecord, JobRequest, RankExitReport, RankSummary};
use crate::mpi::RankAssignment;

/// Inputs, outputs and logs up to this many bytes travel with the message.
pub const INLINE_MAX: usize = 64 << 10;

/// The entry point of a call in its module.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CallEntry {
    /// `_start`, which calls `main`.
    Main,
    /// An entry of the function table, by index.
    Table(u32),
    /// The initialization before a snapshot, which becomes the call's output.
    Initialize,
}

/// The context that all calls of a tree share.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct TreeContext {
    pub root: CallId,
    /// The coordinator of the root call. The tree is aborted if that node is lost.
    pub coordinator: NodeId,
    /// The fencing token of a durable call, or 0 for other calls.
    pub fencing_token: u32,
    /// The time until the tree's deadline when the message was sent, in milliseconds.
    pub remaining_ms: u64,
    /// The number of ancestors of this call.
    pub depth: u32,
    /// W3C trace id of the tree.
    pub trace: u128,
    /// The client's span from `traceparent`, which is the parent of the root's span, or 0.
    pub caller_span: u64,
    /// The sender's guest clock, in nanoseconds since 1970. Older nodes send a message counter.
    pub clock: u64,
}

/// A request to run a call on the receiver.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StartCall {
    pub call: CallId,
    pub attempt: Attempt,
    pub user: String,
    pub name: String,
    /// The function version that the caller resolved. It is sent with the module's hash, because a
    /// chained function pointer is valid only in the caller's module.
    pub version: u64,
    /// The number by which users know that version.
    pub version_number: u64,
    pub wasm: BlobHash,
    /// The limits of that version.
    pub limits: FunctionLimits,
    /// The rest of that version's entry, or `None` if it has the defaults.
    pub details: Option<Box<FunctionDetails>>,
    /// The size of the input. Up to [`INLINE_MAX`] bytes are the message's body; the receiver
    /// fetches a larger input.
    pub input_len: u64,
    pub entry: CallEntry,
    /// The arguments of `main`, after the function's name.
    pub args: Vec<String>,
    pub tree: TreeContext,
    /// The calls between the root and this one, ending with its parent.
    pub ancestors: Vec<CallId>,
    /// Whether the call may queue on the receiver if no run permit is free.
    pub may_queue: bool,
    /// For a rank of an MPI job: its assignment, and the ticket of the instance permit that the
    /// receiver has reserved for it.
    pub rank_assignment: Option<(RankAssignment, u64)>,
}

/// How a call is scheduled. It accompanies a [`StartCall`] since protocol version 13.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct StartScheduling {
    pub terms: StartTerms,
    /// The thousandths of cores that the call reserves, instead of its function's setting.
    pub cpus: Option<u32>,
    /// The bytes that the call reserves, instead of its function's setting.
    pub reserve_memory: Option<u64>,
    /// The policy that the client chose for the whole tree.
    pub policy: Option<PlacementPolicy>,
}

/// What a node needs to run a version of a function that its registry does not have.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FunctionDetails {
    /// They apply to the calls that the function chains through pointers.
    pub options: UploadOptions,
    /// The settings as JSON, which the receiver parses only if it needs them.
    pub settings: String,
}

/// The work that one node did for one function of a tree. The root's record aggregates these.
#[derive(Archive, Serialize, Deserialize, serde::Serialize, Clone, PartialEq, Eq, Debug)]
pub struct FunctionWork {
    #[serde(serialize_with = "serialize_node")]
    pub node: NodeId,
    /// The function's name, or `name@table-index` for a call through a function pointer.
    pub function: String,
    /// The number of completed calls.
    pub calls: u64,
    /// Their total run time, in microseconds.
    pub busy_us: u64,
}

fn serialize_node<S: serde::Serializer>(node: &NodeId, s: S) -> Result<S::Ok, S::Error> {
    s.collect_str(node)
}

/// The location of a call's output or log.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum PayloadRef {
    /// This many bytes of the message's body, after those of the preceding fields.
    Inline(u64),
    /// On the node that produced it.
    Remote(PayloadLocation),
    /// In the record of a durable call.
    Recorded(RecordedBytes),
}

/// A byte range in the record of a durable call.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordedBytes {
    pub offset: u64,
    pub len: u64,
}

/// A payload that remains on the node that produced it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct PayloadLocation {
    pub node: NodeId,
    /// The payload is lost if the node has restarted since this incarnation.
    pub incarnation: Incarnation,
    /// Distinguishes payloads of several attempts on the same node.
    pub attempt: Attempt,
    pub len: u64,
}

impl PayloadRef {
    pub fn len(&self) -> u64 {
        match self {
            Self::Inline(len) => *len,
            Self::Remote(at) => at.len,
            Self::Recorded(bytes) => bytes.len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The timestamps of a call, in microseconds since 1970 by the clock of the node that ran it.
#[derive(
    Archive, Serialize, Deserialize, serde::Serialize, Clone, Copy, PartialEq, Eq, Debug, Default,
)]
pub struct CallTimes {
    pub accepted_us: u64,
    pub started_us: u64,
    pub ended_us: u64,
}

/// The outcome of an attempt. The message's body has the inline output, then the inline log.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct CallDone {
    pub call: CallId,
    pub attempt: Attempt,
    /// The function's return value, or the error that stopped it.
    pub result: Result<u8, CallError>,
    pub output: PayloadRef,
    pub log: PayloadRef,
    pub times: CallTimes,
    /// The work of the call and its awaited descendants, per node and function.
    pub work: Vec<FunctionWork>,
    /// The sender's guest clock, in nanoseconds since 1970. Older nodes send a message counter.
    pub clock: u64,
    /// The sender's current capacity.
    pub capacity: CapacityReport,
    /// How the rank exited, if the call was a rank of a job.
    pub rank: Option<RankExitReport>,
    /// The outcomes of the calls that it chained, if any.
    pub children: Option<Box<ChildSummary>>,
}

/// A node's current capacity, which is piggybacked on every response.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CapacityReport {
    /// The number of calls that it can start immediately.
    pub free_run_permits: u32,
    /// The number of additional instances that it can hold.
    pub free_instance_permits: u32,
    /// Calls that are running and not blocked.
    pub running: u32,
    /// Calls that have started and not completed.
    pub live: u32,
}

/// A one-way message about calls. Messages between two nodes are ordered.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CallMessage {
    /// Starts a call. The body is its input.
    Start(StartCall),
    /// The sender has admitted the call and holds an instance permit for it.
    Accepted(CallId, Attempt, CapacityReport),
    /// The sender did not admit the call, for lack of capacity or of a quorum.
    Rejected(CallId, Attempt, CallError, CapacityReport),
    Done(CallDone),
    /// Cancels this attempt, all earlier ones, and their descendants. It may overtake the `Start`
    /// of that attempt.
    Cancel(CallId, Attempt),
    /// Cancels every call of the tree with this root, up to and including this fencing token.
    CancelTree(CallId, u32),
    /// Cancels all descendants of this call, which may itself have completed.
    CancelDescendants(CallId),
    /// Stores a copy of this record. The body has the inline output and log, then the details.
    StoreRecord(Box<CallRecord>),
    /// This call or one of its descendants is queued for a global lock.
    WaitsForLock(CallId),
    /// A message about this job.
    Job(CallId, JobMessage),
    /// Like [`Self::Start`], for a call that serves an HTTP request.
    StartEndpoint(Box<StartCall>, Box<EndpointRequest>),
    /// A message about the request or response body of this attempt.
    Endpoint(CallId, Attempt, EndpointMessage),
    /// Like [`Self::StoreRecord`], with [`CallRecord::http`].
    StoreEndpointRecord(Box<CallRecord>, Box<HttpSummary>),
    /// Replaces [`Self::Start`] and [`Self::StartEndpoint`] since protocol version 13.
    ScheduledStart(Box<StartCall>, Box<StartScheduling>, Option<Box<EndpointRequest>>),
    /// Likewise replaces [`Self::Accepted`] and, with an error, [`Self::Rejected`].
    ScheduledResponse(CallId, Attempt, Option<CallError>, Box<ResourceReport>),
    /// Likewise replaces [`Self::Done`]. The number is the call's peak memory in bytes.
    ScheduledDone(Box<CallDone>, Box<ResourceReport>, u64),
    /// The parent no longer needs this attempt's output. Since protocol version 13.
    ReleaseOutput(CallId, Attempt),
    /// The sender is draining, so the receiver should adopt this job. Since protocol version 13.
    Adopt(CallId),
    /// Asks this attempt to stop by itself, and says whether its descendants are to follow. It may
    /// overtake the start of that attempt. Since protocol version 14.
    Interrupt(CallId, Attempt, bool),
}

/// The status of a root call.
#[derive(Archive, Serialize, Deserialize, serde::Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum CallPhase {
    /// Waiting for a core, memory or a node.
    Queued,
    Running,
    Done,
}

/// The status and outcome of a call. Its output and log are stored separately.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct CallRecord {
    pub call: CallId,
    pub user: String,
    pub name: String,
    /// The parent, if the call was chained.
    pub parent: Option<CallId>,
    /// The call's coordinator.
    pub coordinator: NodeId,
    pub coordinator_incarnation: Incarnation,
    /// The log index that opened the coordinator's session. The coordinator does not report the
    /// call's outcome once that session has ended.
    pub coordinator_session: u64,
    /// The node that runs or ran it.
    pub node: Option<NodeId>,
    pub attempt: Attempt,
    pub phase: CallPhase,
    /// The outcome, once the call has completed.
    pub result: Option<Result<u8, CallError>>,
    /// Valid once the call has completed, as is `log`.
    pub output: PayloadRef,
    pub log: PayloadRef,
    pub times: CallTimes,
    /// When the request arrived, in microseconds since 1970.
    pub requested_us: u64,
    /// The work of the whole tree, per node and function.
    pub work: Vec<FunctionWork>,
    /// W3C trace id.
    pub trace: u128,
    /// The ranks, if it is an MPI job.
    pub job: Option<JobRecord>,
    /// Set if the call serves an HTTP request. It is sent separately, because records on disk do
    /// not have this field.
    #[rkyv(with = rkyv::with::Skip)]
    pub http: Option<Box<HttpSummary>>,
    /// Not part of the archive: it follows the inline payloads, in messages and on disk.
    #[rkyv(with = rkyv::with::Skip)]
    pub details: RecordDetails,
}

/// A request about calls. The response is a [`CallReply`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CallRequest {
    /// Returns the record of this call, if the receiver has it.
    Lookup(CallId),
    /// Cancels every call of the tree with this root, up to and including this fencing token, and
    /// rejects further ones. The reply is `Done` once none runs on the receiver and their locks are
    /// released.
    FenceTree(CallId, u32),
    /// Cancels the call if the receiver coordinates or runs it.
    Cancel(CallId),
    /// Lists the receiver's live calls, ordered by time and id. The fields are the maximum number,
    /// an optional user, and the position after which to start.
    List(u32, Option<String>, Option<(u64, CallId)>),
    /// Lists the non-durable calls that the receiver remembers or coordinates.
    ListRecords(ListRows),
    /// The sender is stopping, and the receiver should fetch this user's payload of this size. The
    /// reply is `Done` once the receiver has it.
    TakeOver(String, PayloadKey, u64),
    /// The sender is stopping and accepts no more calls; this is its final load report. The reply
    /// is `Done` once the receiver knows, for each call that it sent, whether it was admitted.
    Leaving(NodeLoad),
    /// Reads the log of an attempt that runs on the receiver, from this offset.
    Follow(CallId, Attempt, u64),
    /// A request about this job.
    Job(CallId, JobRequest),
    /// Returns those of these calls that are neither queued nor running on the receiver.
    Completed(Vec<CallId>),
    /// Like [`Self::TakeOver`], for an output that must be kept as long as its reader runs.
    TakeOverPinned(String, PayloadKey, u64, OutputReader),
    /// Summarises the children of a call that runs on the receiver.
    Children(CallId),
    /// The receiver is about to be removed, and should reject requests to endpoints. The reply is
    /// `Done` once it has no calls. Since protocol version 13.
    CloseRelay,
    /// Interrupts a call if it originated on the receiver, and says whether its descendants are to
    /// follow. Since protocol version 14.
    Interrupt(CallId, bool),
}

/// The parent that may read the output of a chained call.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct OutputReader {
    pub node: NodeId,
    pub call: CallId,
}

#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub enum PayloadKind {
    Output,
    /// What the call printed to stdout and stderr.
    Log,
}

/// Identifies a payload that a node stores.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct PayloadKey {
    pub call: CallId,
    pub attempt: Attempt,
    pub kind: PayloadKind,
}

/// The request that opens a bulk stream. The response is an 8-byte length, then the data.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallBulk {
    /// The input of this attempt, which the receiver dispatched.
    Input(CallId, Attempt),
    /// An output or log that the receiver stores.
    Payload(PayloadKey),
}

/// The response to a [`CallRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CallReply {
    Done,
    /// The receiver does not know the call or job.
    Unknown,
    /// The body has the inline output and log, then the details.
    Record(Box<CallRecord>),
    /// The response to [`CallRequest::List`].
    Calls(Vec<CallSummary>),
    /// The response to [`CallRequest::ListRecords`]. Unless the body is empty, it is an archive of
    /// the id and the [`HttpSummary`] of each call that has one.
    Rows(Vec<CallRow>),
    /// The request has not completed yet and should be repeated.
    Pending,
    /// The receiver has capacity for only this many ranks.
    InsufficientCapacity(u32),
    /// The body has data from the requested offset. The flag is set at the end of the stream.
    Data(bool),
    /// All bytes before this offset were accepted.
    AcceptedUpTo(u64),
    /// The response to [`CallRequest::Completed`].
    Completed(Vec<CallId>),
    /// Like [`Self::Record`], with [`CallRecord::http`].
    EndpointRecord(Box<CallRecord>, Box<HttpSummary>),
    /// The response to [`CallRequest::Children`]; `None` if the call has not chained any.
    Children(Option<Box<ChildSummary>>),
    /// The response to [`JobRequest::Checkpoint`].
    Checkpoint(Box<CheckpointReply>),
}

/// A line of `faasm ps`.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct CallSummary {
    pub call: CallId,
    pub root: CallId,
    pub user: String,
    pub name: String,
    /// The node on which it is running or queued.
    pub node: NodeId,
    /// The number of its ancestors.
    pub depth: u32,
    pub phase: CallPhase,
    /// When it entered that phase, in microseconds since 1970.
    pub since_us: u64,
    /// Its wait reason, where a job's ranks run, or the method and path of an HTTP request. It is
    /// empty for other calls.
    pub note: String,
    /// Its traffic, if it is a rank.
    pub rank: Option<RankSummary>,
}
