//! JSON types for calls and node status. Fields are only ever added.

use faasm_consensus::placement::table::PlacementTable;
use faasm_consensus::{MemberView, RaftStatus};
use faasm_net::PeerTable;
use faasm_types::errno::Errno;
use faasm_types::id::{Attempt, Incarnation, NodeId};
use faasm_wire::calls::endpoint::HttpSummary;
use faasm_wire::calls::records::{CallRow, RowPhase};
use faasm_wire::calls::{CallPhase, CallRecord, CallSummary};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::call_details::ChildrenView;
use super::checkpoints::CheckpointsView;
pub use super::errors::ErrorView;
pub use super::functions::{FunctionView, FunctionsView, LayerView, OPEN_MODE_WARNING};
pub use super::jobs::{JobView, RankView, RanksView, StdinView, TrafficView};
use super::redundancy::UnhealthyReplicasView;
pub use super::schedules::{ScheduleView, SchedulesView};

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorView,
}

/// The record of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallView {
    /// The call id.
    pub call: String,
    /// The function, as `user/name`.
    pub function: String,
    /// The function's version, counted from 1; absent if no node has resolved it for this call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_number: Option<u64>,
    /// `queued`, `running` or `done`.
    pub phase: String,
    /// What the call is waiting for, if it is queued or lacks memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    /// The node that runs or ran it.
    pub node: Option<String>,
    /// The call's coordinator node.
    pub home: String,
    /// The id of the parent call.
    pub parent: Option<String>,
    /// The function's return value, 0 to 255, once it has returned.
    pub result: Option<u8>,
    /// The error, if the call failed.
    pub error: Option<ErrorView>,
    /// The size of the output in bytes.
    pub output_bytes: u64,
    /// The size of the log in bytes.
    pub log_bytes: u64,
    /// Timestamps, by the clock of the node that ran the call.
    pub times: TimesView,
    /// When the request arrived, in microseconds since 1970.
    pub requested_us: u64,
    /// The work done by the call tree, per node and function.
    pub work: Vec<WorkView>,
    /// The current attempt, starting at 0.
    pub attempt: u32,
    /// W3C trace id.
    pub trace: String,
    /// The ranks, if it is an MPI job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobView>,
    /// The checkpoints and restarts, if it is a job that takes checkpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoints: Option<CheckpointsView>,
    /// The request, if the call serves HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpView>,
    /// The outcomes of its children; absent if it has not chained any calls, or its node was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub children: Option<ChildrenView>,
}

/// A request to an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HttpView {
    /// The request's method.
    pub method: String,
    /// Its percent-encoded path, without the query.
    pub path: String,
    /// The status of the response; null if there is none yet, or if the call was cancelled first.
    pub status: Option<u16>,
}

impl From<&HttpSummary> for HttpView {
    fn from(http: &HttpSummary) -> Self {
        Self { method: http.method.clone(), path: http.path.clone(), status: http.status }
    }
}

/// Timestamps in microseconds since 1970; 0 for an event that has not happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TimesView {
    /// When the call was accepted.
    pub accepted_us: u64,
    /// When the call started running.
    pub started_us: u64,
    /// When the call finished.
    pub ended_us: u64,
}

/// The work that one node did for one function in a call tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkView {
    /// The node id.
    pub node: String,
    /// The function's name.
    pub function: String,
    /// The number of finished calls.
    pub calls: u64,
    /// Their total run time in microseconds.
    pub busy_us: u64,
}

impl From<&CallRecord> for CallView {
    fn from(record: &CallRecord) -> Self {
        let (result, error) = match &record.result {
            None => (None, None),
            Some(Ok(result)) => (Some(*result), None),
            Some(Err(error)) => (None, Some(ErrorView::from(error))),
        };
        Self {
            call: record.call.to_string(),
            function: format!("{}/{}", record.user, record.name),
            version_number: record.details.version_number,
            phase: phase_name(record.phase).to_owned(),
            wait_reason: record.details.wait_reason.clone(),
            node: record.node.map(|node| node.to_string()),
            home: record.coordinator.to_string(),
            parent: record.parent.map(|call| call.to_string()),
            result,
            error,
            output_bytes: record.output.len(),
            log_bytes: record.log.len(),
            times: TimesView {
                accepted_us: record.times.accepted_us,
                started_us: record.times.started_us,
                ended_us: record.times.ended_us,
            },
            requested_us: record.requested_us,
            work: record
                .work
                .iter()
                .map(|work| WorkView {
                    node: work.node.to_string(),
                    function: work.function.clone(),
                    calls: work.calls,
                    busy_us: work.busy_us,
                })
                .collect(),
            // The launcher of a job retries it within one attempt of the call.
            attempt: record
                .attempt
                .max(Attempt(record.job.as_ref().map_or(0, |job| job.attempt)))
                .tries(),
            trace: format!("{:032x}", record.trace),
            job: record
                .job
                .as_ref()
                .map(|job| JobView { shares_cores: record.details.shares_cores, ..job.into() }),
            checkpoints: record.details.checkpoints.as_deref().map(CheckpointsView::from),
            http: record.http.as_deref().map(HttpView::from),
            children: (record.details.children.as_deref())
                .map(|children| ChildrenView::new(&record.user, children)),
        }
    }
}

/// The response to an asynchronous invocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SubmittedView {
    /// The call's id.
    pub call: String,
}

/// A summary of a call, as listed by `faasm ps`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SummaryView {
    /// The call id.
    pub call: String,
    /// The id of the root of its call tree.
    pub root: String,
    /// Its function, as `user/name`.
    pub function: String,
    /// The node on which it is running or queued.
    pub node: String,
    /// Its depth in the call tree; 0 for a root.
    pub depth: u32,
    /// `queued`, `running` or `done`.
    pub phase: String,
    /// When it started running, or else when it arrived, in microseconds since 1970.
    pub since_us: u64,
    /// What a queued call is waiting for. For an MPI job, also its progress. For a call that serves
    /// HTTP, it starts with the method and the path.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// For a rank of an MPI job, its traffic so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<RankView>,
    /// The return value, or a negative error code, once the call has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<i32>,
    /// The name of the error code, such as `FAASM_ECANCELLED`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// When it finished, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// For a delayed call, when it is due, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_ms: Option<u64>,
    /// The request, if the call serves HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpView>,
}

/// The note of a suspended job, whose phase is `queued`.
const SUSPENDED_NOTE: &str = "waiting to be resumed";

impl SummaryView {
    pub fn is_suspended(&self) -> bool {
        self.note == SUSPENDED_NOTE
    }

    /// The note, if it says what the call is waiting for. Ranks wait with their job.
    pub fn wait_reason(&self) -> Option<&str> {
        let is_waiting = self.note.starts_with("waiting ") || self.note.contains(": waiting for ");
        (self.rank.is_none() && is_waiting).then_some(self.note.as_str())
    }
}

impl From<&CallRow> for SummaryView {
    fn from(row: &CallRow) -> Self {
        let phase = match row.phase {
            RowPhase::Preparing | RowPhase::Waiting => CallPhase::Queued,
            RowPhase::Running => CallPhase::Running,
            RowPhase::Succeeded | RowPhase::Failed => CallPhase::Done,
        };
        let error = Errno::ALL.iter().find(|error| row.is_completed() && error.code() == row.code);
        let is_suspended = row.phase == RowPhase::Waiting && row.due_ms == u64::MAX;
        let is_delayed = row.phase == RowPhase::Waiting && row.due_ms > 0 && !is_suspended;
        Self {
            call: row.call.to_string(),
            root: row.call.to_string(),
            function: format!("{}/{}", row.user, row.name),
            node: if row.is_completed() { row.node } else { row.coordinator }.to_string(),
            depth: 0,
            phase: phase_name(phase).to_owned(),
            since_us: row.requested_us,
            note: if is_suspended { SUSPENDED_NOTE } else { "" }.to_owned(),
            rank: None,
            result: row.is_completed().then_some(row.code),
            error: error.map(Errno::to_string),
            ended_ms: row.is_completed().then_some(row.ended_ms),
            due_ms: is_delayed.then_some(row.due_ms),
            http: None,
        }
    }
}

impl From<&CallSummary> for SummaryView {
    fn from(call: &CallSummary) -> Self {
        Self {
            call: call.call.to_string(),
            root: call.root.to_string(),
            function: format!("{}/{}", call.user, call.name),
            node: call.node.to_string(),
            depth: call.depth,
            phase: phase_name(call.phase).to_owned(),
            since_us: call.since_us,
            note: call.note.clone(),
            rank: call.rank.map(RankView::from),
            result: None,
            error: None,
            ended_ms: None,
            due_ms: None,
            http: None,
        }
    }
}

/// A page of calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallsView {
    /// The calls on this page.
    pub calls: Vec<SummaryView>,
    /// The `after` parameter for the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The prefix of [`CallsView::next`] in a listing of queued and running calls.
pub const LIVE_CURSOR: &str = "live-";

/// The response to a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedView {
    /// The name of the deleted resource.
    pub deleted: String,
}

/// The response to a cancellation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CancelledView {
    /// The id of the call, which may already have finished.
    pub cancelled: String,
    /// The call's record, if it had already finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<CallView>,
}

/// The cluster, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodesView {
    /// The node that served the request.
    pub answered_by: String,
    /// The Raft leader, if one is known.
    pub leader: Option<String>,
    /// Raft term.
    pub term: u64,
    /// Raft commit index.
    pub commit: u64,
    /// The last Raft index applied by the node that served the request.
    pub applied: u64,
    /// All members.
    pub nodes: Vec<NodeView>,
}

/// A member, as seen by the node that served the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeView {
    /// The node id.
    pub node: String,
    /// Whether it is a Raft voter.
    pub voter: bool,
    /// Whether it is the Raft leader.
    pub leader: bool,
    /// Whether an admin has drained it, so that it accepts no new calls.
    #[serde(default)]
    pub draining: bool,
    /// Whether it is a worker node, which runs calls but holds no replica and no vote.
    #[serde(default)]
    pub worker: bool,
    /// Its zone, if it has one.
    #[serde(default)]
    pub zone: Option<String>,
    /// Whether its disk is nearly full, so that it gets no replica that another node can take.
    #[serde(default)]
    pub nearly_full: bool,
    /// The incarnation of its live session; null if the cluster considers it down.
    pub session: Option<String>,
    /// Whether the node that served the request is connected to it.
    pub connected: bool,
    /// Round trip time of that connection, in microseconds.
    pub rtt_us: Option<u64>,
    /// The last connection error, if it is not connected.
    pub error: Option<String>,
    /// QUIC address.
    pub quic: String,
    /// HTTP address; empty before its first session.
    pub http: String,
}

impl NodesView {
    /// Combines the membership with the connection status of `me`.
    pub fn new(
        me: (NodeId, Incarnation),
        members: &[MemberView],
        peers: &PeerTable,
        raft: &RaftStatus,
        placement: &PlacementTable,
    ) -> Self {
        let view = |member: &MemberView| {
            let peer = peers.get(&member.node);
            NodeView {
                node: member.node.to_string(),
                voter: member.voter,
                leader: raft.leader == Some(member.node),
                draining: member.draining,
                worker: member.worker,
                zone: placement.zone(member.node).map(str::to_owned),
                nearly_full: placement.is_nearly_full(member.node),
                session: member.session.map(|incarnation| incarnation.to_string()),
                connected: member.node == me.0 || peer.is_some_and(|p| p.up.is_some()),
                rtt_us: peer
                    .and_then(|p| p.rtt)
                    .map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX)),
                error: peer.filter(|p| p.up.is_none()).and_then(|p| p.last_error.clone()),
                quic: member.quic.clone(),
                http: member.http.clone(),
            }
        };
        Self {
            answered_by: me.0.to_string(),
            leader: raft.leader.map(|node| node.to_string()),
            term: raft.term,
            commit: raft.commit,
            applied: raft.applied,
            nodes: members.iter().map(view).collect(),
        }
    }
}

/// The response of `/healthz` and `/readyz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadyView {
    /// The node that served the request.
    pub node: String,
    /// Incremented every time the node starts.
    pub incarnation: String,
    /// Whether the node accepts calls, has received its replicas, and no restore is incomplete.
    pub ready: bool,
    /// Whether the node accepts calls, which it does before it is ready.
    #[serde(default)]
    pub accepting: bool,
    /// Whether the cluster has an incomplete restore.
    #[serde(default)]
    pub restoring: bool,
    /// Why the node is not ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// Whether the node is draining, and so rejects new invocations.
    #[serde(default)]
    pub draining: bool,
    /// Whether the MPI jobs that it launches wait for cores and memory by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub queues_jobs: bool,
    /// The Raft leader, if one is known.
    pub leader: Option<String>,
    /// The base URL of the node's web listener, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web: Option<String>,
    /// The node's shard replicas that need attention, by condition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unhealthy_replicas: Vec<UnhealthyReplicasView>,
    /// The shards whose primary is this node, and that it does not serve because no replica is
    /// complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable_shards: Vec<u16>,
    /// What is wrong with the node's system clock, if anything. It does not affect readiness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_problem: Option<String>,
}

/// A finished call with its output, as printed by `faasm invoke --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FinishedView {
    /// The call's id.
    pub call: String,
    /// The node that ran it.
    pub node: String,
    /// The function's return value.
    pub result: u8,
    /// The output, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The output in hexadecimal, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_hex: Option<String>,
}

/// Response header with the call's id.
pub const CALL_HEADER: &str = "faasm-call-id";
/// Response header with the function's return value, 0 to 255.
pub const RESULT_HEADER: &str = "faasm-result";
/// Response header with the node that ran the call.
pub const NODE_HEADER: &str = "faasm-node";
/// Request header with the settings of an uploaded function, as JSON.
pub const SETTINGS_HEADER: &str = "faasm-settings";

fn phase_name(phase: CallPhase) -> &'static str {
    match phase {
        CallPhase::Queued => "queued",
        CallPhase::Running => "running",
        CallPhase::Done => "done",
    }
}

#[cfg(test)]
#[path = "calls_tests.rs"]
mod tests;
