//! JSON types for the checkpoints of an MPI job. Fields are only ever added.

use faasm_wire::jobs::checkpoints::{
    CheckpointEvent, CheckpointEventKind, CheckpointHistory, CheckpointSummary,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response header with the attempt whose log is streamed.
pub const LOG_ATTEMPT_HEADER: &str = "faasm-log-attempt";
/// The response header with the offset in that log at which the body starts.
pub const LOG_OFFSET_HEADER: &str = "faasm-log-offset";

/// The checkpoints and restarts of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointsView {
    /// The interval in milliseconds, or 0 if only a suspension or a drain takes a checkpoint.
    pub every_ms: u64,
    /// Identifies the latest start of the ranks. It increases, but not in steps of one.
    pub attempt: Option<u32>,
    /// Whether the job waits to be resumed.
    pub suspended: bool,
    /// Whether the job has failed, and a new one can continue from its last checkpoint.
    #[serde(default)]
    pub kept: bool,
    /// The job that continues this one.
    #[serde(default)]
    pub continued_by: Option<String>,
    /// The checkpoint from which the job would restart.
    pub last: Option<CheckpointView>,
    /// The number of checkpoints that failed.
    pub skipped: u32,
    /// The number of restarts, including moves and resumptions.
    pub restarts: u32,
    /// Up to 100 recent events, oldest first.
    pub events: Vec<CheckpointEventView>,
}

/// A committed checkpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointView {
    /// Its number, counted from 1.
    pub number: u32,
    /// When the ranks had stopped, in milliseconds since 1970.
    pub taken_ms: u64,
    /// How long the ranks took to stop.
    pub stop_ms: u64,
    /// How long all ranks were then paused.
    pub pause_ms: u64,
    /// The stored size of its images.
    pub bytes: u64,
    /// The part of `bytes` that it does not share with the previous checkpoint.
    pub written_bytes: u64,
    /// The length of the job's log.
    pub log_offset: u64,
    /// Whether the log has all the output so far, so that a restart repeats everything after it.
    #[serde(default)]
    pub log_complete: bool,
    /// The offset from which stdin has to be sent again after a restart.
    pub stdin_offset: u64,
    /// The bytes of stdin that came with the job's input, and precede the streamed ones.
    #[serde(default)]
    pub stdin_initial: u64,
    /// Whether it includes the end of stdin.
    pub stdin_closed: bool,
}

/// An event in the history of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointEventView {
    /// When it happened, in milliseconds since 1970. No two events of a job have the same time.
    pub at_ms: u64,
    /// `committed`, `skipped`, `suspended` or `restarted`.
    pub kind: String,
    /// The checkpoint that was committed, or from which the job restarted.
    pub checkpoint: Option<CheckpointView>,
    /// The cause of a skipped checkpoint or of a restart; otherwise empty.
    pub reason: String,
    /// Whether a restart continued exactly where the job had stopped.
    pub planned: bool,
    /// The nodes on which the job restarted.
    pub nodes: Vec<String>,
}

impl From<&CheckpointHistory> for CheckpointsView {
    fn from(history: &CheckpointHistory) -> Self {
        Self {
            every_ms: history.every_ms,
            attempt: history.attempt,
            suspended: history.suspended,
            kept: history.kept,
            continued_by: history.continued_by.map(|call| call.to_string()),
            last: history.last.map(Into::into),
            skipped: history.skipped,
            restarts: history.restarts,
            events: history.events.iter().map(Into::into).collect(),
        }
    }
}

impl From<CheckpointSummary> for CheckpointView {
    fn from(summary: CheckpointSummary) -> Self {
        Self {
            number: summary.number,
            taken_ms: summary.taken_ms,
            stop_ms: summary.stop_ms,
            pause_ms: summary.pause_ms,
            bytes: summary.bytes,
            written_bytes: summary.written_bytes,
            log_offset: summary.log_offset,
            log_complete: summary.log_complete,
            stdin_offset: summary.stdin_offset,
            stdin_initial: summary.stdin_initial.unwrap_or(0),
            stdin_closed: summary.stdin_closed,
        }
    }
}

impl From<&CheckpointEvent> for CheckpointEventView {
    fn from(event: &CheckpointEvent) -> Self {
        let of = |kind: &str| Self { at_ms: event.at_ms, kind: kind.to_owned(), ..Self::default() };
        match event.kind.clone() {
            CheckpointEventKind::Committed(summary) => {
                Self { checkpoint: Some(summary.into()), ..of("committed") }
            }
            CheckpointEventKind::Skipped { reason } => Self { reason, ..of("skipped") },
            CheckpointEventKind::Suspended => of("suspended"),
            CheckpointEventKind::Restarted { from, reason, planned, nodes, attempt: _ } => {
                let nodes = nodes.iter().map(ToString::to_string).collect();
                Self { checkpoint: from.map(Into::into), reason, planned, nodes, ..of("restarted") }
            }
        }
    }
}
