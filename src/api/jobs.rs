//! JSON types for MPI jobs.

use faasm_wire::jobs::{JobRecord, JobTraffic, RankSummary};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The status of an MPI job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobView {
    /// The number of ranks.
    pub ranks: u32,
    /// The current attempt, starting at 0.
    pub epoch: u32,
    /// A human-readable description of what the job is waiting for or how it ended.
    pub note: String,
    /// The placement of the ranks.
    pub nodes: Vec<RanksView>,
    /// The traffic sent by the ranks that have exited.
    pub traffic: Vec<TrafficView>,
    /// Whether it has started on cores that other jobs were using.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_cores: bool,
}

/// The ranks of a job on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RanksView {
    /// The node id.
    pub node: String,
    /// The number of ranks on the node.
    pub ranks: u32,
}

/// The traffic between two ranks or, for a large job, between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrafficView {
    /// The sender.
    pub from: String,
    /// The receiver.
    pub to: String,
    /// The number of messages.
    pub messages: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// The traffic that a running rank has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RankView {
    /// The rank.
    pub rank: u32,
    /// The number of messages.
    pub messages: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// The response to a write to a job's stdin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StdinView {
    /// The number of bytes accepted so far, which is the offset of the next write.
    pub at: u64,
}

impl From<&JobRecord> for JobView {
    fn from(job: &JobRecord) -> Self {
        let name = |number: u64| match job.by_node {
            true => format!("n{number}"),
            false => number.to_string(),
        };
        let traffic = |row: &JobTraffic| TrafficView {
            from: name(row.from),
            to: name(row.to),
            messages: row.messages,
            bytes: row.bytes,
        };
        let ranks = |(node, ranks): &(faasm_types::id::NodeId, u32)| RanksView {
            node: node.to_string(),
            ranks: *ranks,
        };
        Self {
            ranks: job.ranks,
            epoch: faasm_types::id::Attempt(job.attempt).tries(),
            note: job.note.clone(),
            nodes: job.nodes.iter().map(ranks).collect(),
            traffic: job.traffic.iter().map(traffic).collect(),
            shares_cores: false,
        }
    }
}

impl From<RankSummary> for RankView {
    fn from(rank: RankSummary) -> Self {
        Self { rank: rank.rank, messages: rank.messages, bytes: rank.bytes }
    }
}
