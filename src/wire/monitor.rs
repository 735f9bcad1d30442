//! Requests for the monitoring data of a node: the spans of its calls, and its resource usage.

use faasm_types::errno::CallError;
use faasm_types::id::{CallId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::calls::CallTimes;
use crate::inspection::{InspectionSubject, ProfileRequest};
use crate::jobs::JobTraffic;

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MonitorRequest {
    /// The response is a [`SpanSet`].
    Spans(SpanQuery),
    /// The response is a [`NodeUsage`].
    Usage,
    /// The response is a [`NodeActivity`]. Since protocol version 13.
    Activity(Box<ActivityQuery>),
    /// The response is a [`NodeResources`]. Since protocol version 13.
    Resources,
    /// The response is a [`NodeStacks`](crate::inspection::NodeStacks). Since protocol version 14.
    Stacks(Box<InspectionSubject>),
    /// The response is a [`NodeProfile`](crate::inspection::NodeProfile). Since protocol version 14.
    Profile(Box<ProfileRequest>),
    /// The response is a [`NamedResources`]. Since protocol version 14.
    NamedResources,
}

/// The resources that a node declares in its settings.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct NamedResources {
    /// Each name, with its amount in thousandths.
    pub amounts: Vec<(String, u64)>,
}

/// The cores and memory that a node has for calls, and the demand for them.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeResources {
    pub capacity: ResourceAmounts,
    /// What started calls used or reserved in each second of the last minute, oldest first.
    pub used: Vec<ResourceAmounts>,
    /// One entry for each wait reason that has calls.
    pub waiting: Vec<WaitingCalls>,
    /// The calls that are queued only because the cluster is at capacity.
    pub unmet_calls: u64,
    /// What those calls ask for.
    pub unmet: ResourceAmounts,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ResourceAmounts {
    /// In thousandths of a core.
    pub millicores: u64,
    /// In bytes.
    pub memory: u64,
}

/// The number of calls that are queued on a node for one reason.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct WaitingCalls {
    /// The name of the wait reason, so that a later version can add reasons.
    pub reason: String,
    pub calls: u64,
}

/// Selects functions. An absent field matches all.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct ActivityQuery {
    pub user: Option<String>,
    pub name: Option<String>,
}

/// The calls that recently completed on a node, by function.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct NodeActivity {
    pub functions: Vec<FunctionActivity>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FunctionActivity {
    /// As `user/name`.
    pub function: String,
    pub failed: u64,
    /// A histogram of all calls, as pairs of a rounded latency in microseconds and a count.
    pub latencies: Vec<(u64, u64)>,
}

/// The calls that a [`SpanQuery`] selects.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpanSubject {
    /// This call, and its tree if it is a root, ordered by depth.
    Tree(CallId),
    /// MPI jobs, without their ranks. Running jobs come first, then the most recent.
    Jobs,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SpanQuery {
    pub subject: SpanSubject,
    /// Restricts the query to this user.
    pub user: Option<String>,
    /// Excludes calls accepted before this time, in microseconds since 1970, because they belong to
    /// an earlier user of the same name.
    pub since_us: u64,
    pub limit: u32,
}

impl SpanQuery {
    /// Whether the subject selects this call.
    pub fn matches(&self, call: CallId, root: CallId, is_job: bool) -> bool {
        match self.subject {
            SpanSubject::Tree(id) => id == root || id == call,
            SpanSubject::Jobs => is_job,
        }
    }
}

/// One attempt of a call on one node.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SpanRow {
    pub call: CallId,
    /// The root of its tree.
    pub root: CallId,
    /// The call that chained it.
    pub parent: Option<CallId>,
    /// The number of its ancestors.
    pub depth: u32,
    /// The number of earlier attempts.
    pub prior_attempts: u32,
    /// Its function, as `user/name`.
    pub function: String,
    pub node: NodeId,
    /// By the clock of `node`.
    pub times: CallTimes,
    /// The outcome, or `None` until the attempt completes.
    pub result: Option<Result<u8, CallError>>,
    /// The number of its ranks, if it is a job.
    pub ranks: Option<u32>,
    /// Its rank, if it is one.
    pub rank: Option<u32>,
    /// The MPI call in which the rank is blocked.
    pub blocked_in: Option<String>,
}

/// The traffic between the ranks in one attempt of a job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct TrafficMatrix {
    pub attempt: u32,
    /// The number of ranks in the job.
    pub ranks: u32,
    /// The non-empty cells, identified by the first ranks of the sending and receiving groups.
    pub cells: Vec<JobTraffic>,
}

impl TrafficMatrix {
    /// Maximum number of rows and columns. More would not be distinguishable on a screen.
    const MAX_SIDE: u32 = 64;

    /// How many neighbouring ranks share a row and a column in a job of this size.
    pub fn group_size(ranks: u32) -> u32 {
        ranks.div_ceil(Self::MAX_SIDE).max(1)
    }
}

/// The spans that match a [`SpanQuery`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct SpanSet {
    /// The first matches, in the order that the subject defines.
    pub rows: Vec<SpanRow>,
    /// The number of matches, including those beyond the limit.
    pub total: u64,
    /// The traffic sent by all matching ranks.
    pub traffic: Option<TrafficMatrix>,
}

/// The resource usage of a node and its machine.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    Clone,
    PartialEq,
    Debug,
    Default,
)]
pub struct NodeUsage {
    /// The node's version of faasm.
    pub version: String,
    /// Seconds since the node started.
    pub uptime_s: u64,
    /// The number of cores that the node may use.
    pub cores: u32,
    /// Memory in use on the machine, in bytes.
    pub memory_used: u64,
    /// Total memory of the machine, in bytes.
    pub memory_total: u64,
    /// Space in use on the disk of the data directory, in bytes.
    pub disk_used: u64,
    /// The space in use plus the space still available to the node on that disk, in bytes.
    pub disk_total: u64,
    /// What takes the space in the data directory. Absent until it is first measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskUsage>,
    /// Calls that have started and not completed.
    pub live: u32,
    /// Live calls that are not blocked.
    pub running: u32,
    /// Calls that are waiting to start.
    pub queued: u32,
    /// The machine's CPU usage, from 0 to 100, for each second of the last minute, oldest first.
    pub cpu_percent: Vec<u8>,
    /// Calls completed in each second of the last minute, oldest first.
    pub calls_per_s: Vec<u32>,
    /// Calls that failed or returned a non-zero result in each second of the last minute, oldest
    /// first.
    pub failed_per_s: Vec<u32>,
}

/// What takes the space in a node's data directory, in bytes.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Default,
)]
pub struct DiskUsage {
    /// The modules, layers and snapshots of functions.
    pub modules: u64,
    /// Compiled code.
    pub compiled: u64,
    /// Values, files and durable calls, with their write-ahead log.
    pub state: u64,
    /// The Raft log and its snapshot.
    pub raft: u64,
    /// Everything else, such as log files and spilled outputs.
    pub other: u64,
    /// The space that is available on the disk.
    pub free: u64,
}
