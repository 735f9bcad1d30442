//! The JSON about spans and usage, as types. Fields are only ever added.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::calls::{ErrorView, NodeView, TimesView};
use crate::id::NodeId;
use crate::wire::calls::CallTimes;
use crate::wire::monitor::{NodeUsage, SpanRow, SpanSet, TrafficMatrix};

/// Calls, with where and when they ran.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpansView {
    /// Of a tree, parents come before their children. Of jobs, the living come first, then the newest.
    pub spans: Vec<SpanView>,
    /// How many the nodes have, with those that were left out.
    pub total: u64,
    /// Who has sent how much to whom so far, if it is the tree of a job.
    pub traffic: Option<MatrixView>,
    /// Nodes that did not answer: their spans are missing.
    pub silent: Vec<String>,
    /// The clock of the node that answered, in microseconds since 1970.
    pub now_us: u64,
}

/// One try of a call on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpanView {
    /// The call.
    pub call: String,
    /// The call that chained it.
    pub parent: Option<String>,
    /// Calls above it.
    pub depth: u32,
    /// Which try this is, from 0.
    pub attempt: u32,
    /// Its function, as `user/name`.
    pub function: String,
    /// Where it runs or ran.
    pub node: String,
    /// `queued`, `running` or `done`.
    pub phase: String,
    /// When, by that node's clock.
    pub times: TimesView,
    /// The function's own result, 0 to 255, once it ended by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<u8>,
    /// What stopped it, if something did; of a long text the beginning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorView>,
    /// The number of its ranks, if it is an MPI job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ranks: Option<u32>,
    /// Its rank, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u32>,
    /// The call of MPI in which that rank waits now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_in: Option<String>,
}

/// Who sent how much to whom in a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MatrixView {
    /// The ranks of the job.
    pub ranks: u32,
    /// How many neighbouring ranks share a row and a column: 1 up to 64 ranks.
    pub group: u32,
    /// The cells that are not empty.
    pub cells: Vec<MatrixCellView>,
}

/// What one group of ranks sent to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MatrixCellView {
    /// The first rank of the senders.
    pub from: u64,
    /// The first rank of the receivers.
    pub to: u64,
    /// So many messages.
    pub messages: u64,
    /// So many bytes in them.
    pub bytes: u64,
}

/// How busy the nodes are.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterUsageView {
    /// The cluster's name.
    pub cluster: String,
    /// The node that answered.
    pub answered_by: String,
    /// Its clock, in microseconds since 1970.
    pub now_us: u64,
    /// All members.
    pub nodes: Vec<NodeUsageView>,
}

/// A member, and how busy it is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeUsageView {
    /// As in the list of nodes.
    #[serde(flatten)]
    pub member: NodeView,
    /// None if it did not answer.
    pub usage: Option<NodeUsage>,
}

impl SpansView {
    /// Shows what a query found.
    pub fn new(found: SpanSet, silent: &[NodeId], now_us: u64) -> Self {
        Self {
            spans: found.rows.into_iter().map(SpanView::from).collect(),
            total: found.total,
            traffic: found.traffic.map(MatrixView::from),
            silent: silent.iter().map(NodeId::to_string).collect(),
            now_us,
        }
    }
}

impl From<SpanRow> for SpanView {
    fn from(row: SpanRow) -> Self {
        let CallTimes { accepted_us, started_us, ended_us } = row.times;
        let (phase, result, error) = match &row.result {
            None if started_us == 0 => ("queued", None, None),
            None => ("running", None, None),
            Some(Ok(result)) => ("done", Some(*result), None),
            Some(Err(error)) => ("done", None, Some(ErrorView::from(error))),
        };
        Self {
            call: row.call.to_string(),
            parent: row.parent.map(|call| call.to_string()),
            depth: row.depth,
            attempt: row.tries,
            function: row.function,
            node: row.node.to_string(),
            phase: phase.to_owned(),
            times: TimesView { accepted_us, started_us, ended_us },
            result,
            error,
            ranks: row.ranks,
            rank: row.rank,
            waits_in: row.waits_in,
        }
    }
}

impl From<TrafficMatrix> for MatrixView {
    fn from(matrix: TrafficMatrix) -> Self {
        let cells = matrix.cells.iter().map(|cell| MatrixCellView {
            from: cell.from,
            to: cell.to,
            messages: cell.messages,
            bytes: cell.bytes,
        });
        let group = TrafficMatrix::group(matrix.ranks);
        Self { ranks: matrix.ranks, group, cells: cells.collect() }
    }
}
