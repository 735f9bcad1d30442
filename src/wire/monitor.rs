//! What a node asks the others for people who watch the cluster: spans of calls, and load.

use rkyv::{Archive, Deserialize, Serialize};

use super::calls::CallTimes;
use super::jobs::JobTraffic;
use crate::errno::CallError;
use crate::id::{CallId, NodeId};

/// A question to one node.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MonitorRequest {
    /// Answered by a [`SpanSet`].
    Spans(SpanQuery),
    /// Answered by a [`NodeUsage`].
    Usage,
}

/// Which calls are asked for.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpanSubject {
    /// This call, and its tree if it is a root. Those nearest to the root come first.
    Tree(CallId),
    /// MPI jobs, without their ranks. The living come first, then the newest.
    Jobs,
}

/// Which spans are asked for.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SpanQuery {
    /// Of which calls.
    pub subject: SpanSubject,
    /// Of this user alone; `None` for all.
    pub user: Option<String>,
    /// None that was accepted before this, in microseconds since 1970: it belonged to an earlier
    /// user of that name.
    pub since_us: u64,
    /// At most so many.
    pub most: u32,
}

impl SpanQuery {
    /// Whether a call is of the subject.
    pub fn fits(&self, call: CallId, root: CallId, is_job: bool) -> bool {
        match self.subject {
            SpanSubject::Tree(id) => id == root || id == call,
            SpanSubject::Jobs => is_job,
        }
    }
}

/// One try of a call on one node.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SpanRow {
    /// The call.
    pub call: CallId,
    /// The root of its tree.
    pub root: CallId,
    /// The call that chained it.
    pub parent: Option<CallId>,
    /// Calls above it.
    pub depth: u32,
    /// Tries before this one.
    pub tries: u32,
    /// Its function, as `user/name`.
    pub function: String,
    /// Where it runs or ran.
    pub node: NodeId,
    /// When, by that node's clock.
    pub times: CallTimes,
    /// How it ended; `None` while it lives.
    pub result: Option<Result<u8, CallError>>,
    /// The number of its ranks, if it is a job.
    pub ranks: Option<u32>,
    /// Its rank, if it is one.
    pub rank: Option<u32>,
    /// The call of MPI in which that rank waits.
    pub waits_in: Option<String>,
}

/// Who sent how much to whom in one try at a job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct TrafficMatrix {
    /// The try.
    pub epoch: u32,
    /// The ranks of the job.
    pub ranks: u32,
    /// Cells that are not empty, by the first rank of the sending and of the receiving group.
    pub cells: Vec<JobTraffic>,
}

impl TrafficMatrix {
    /// Most rows and columns: more cannot be told apart on a screen.
    const SIDE: u32 = 64;

    /// How many neighbouring ranks share a row and a column in a job of this size.
    pub fn group(ranks: u32) -> u32 {
        ranks.div_ceil(Self::SIDE).max(1)
    }
}

/// The spans that fit a [`SpanQuery`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct SpanSet {
    /// The first ones, in the order of the subject.
    pub rows: Vec<SpanRow>,
    /// How many there are, with those that were left out.
    pub total: u64,
    /// What the ranks among all of them have sent.
    pub traffic: Option<TrafficMatrix>,
}

/// What a node and its machine are busy with.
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
    /// The version of faasm.
    pub version: String,
    /// Seconds since the node started.
    pub uptime_s: u64,
    /// Cores that the node may use.
    pub cores: u32,
    /// Bytes of the machine's memory that are in use.
    pub memory_used: u64,
    /// Bytes of the machine's memory.
    pub memory_total: u64,
    /// Bytes in use on the disk of the data directory.
    pub disk_used: u64,
    /// Those, and the bytes that the node can still write there.
    pub disk_total: u64,
    /// Calls that have begun and not ended.
    pub live: u32,
    /// Of those, the ones that do not wait.
    pub running: u32,
    /// Calls that wait for a slot.
    pub queued: u32,
    /// Use of the machine's processors, 0 to 100, in each second of the last minute, the newest last.
    pub cpu_percent: Vec<u8>,
    /// Calls that ended, likewise.
    pub calls_per_s: Vec<u32>,
    /// Of those, the ones with an error or a result other than 0.
    pub failed_per_s: Vec<u32>,
}
