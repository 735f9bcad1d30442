//! The history of a run: its faults, and each client's requests and observations. Times are
//! relative to the start of the run.

use std::time::Duration;

use crate::injection::HostFault;

/// A fault and its duration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub kind: HostFault,
    /// The affected hosts.
    pub hosts: Vec<usize>,
    pub from: Duration,
    pub until: Duration,
}

/// A call that a client made.
#[derive(Debug, Clone)]
pub struct Call {
    /// The client's name for it, which is also its input.
    pub name: String,
    /// Its id, once it is known.
    pub id: Option<String>,
    pub call_kind: CallKind,
    /// The node that received the first request.
    pub through: usize,
    /// When the first request was sent.
    pub started: Duration,
    /// When the client learned that it was accepted, from a 202 or an outcome with a call id.
    pub accepted: Option<Duration>,
    /// The requested timeout.
    pub limit: Duration,
    /// When its cancellation was confirmed.
    pub cancelled: Option<Duration>,
    /// The client's observations, in order.
    pub seen: Vec<Observation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// Synchronous, without retries.
    Sync,
    /// A synchronous tree of chained calls, without retries.
    Tree,
    /// Asynchronous with an idempotency key; no retries.
    Keyed,
    /// Like `Keyed`, for a function with retries.
    Retried,
    /// An MPI job over several nodes, asynchronous with an idempotency key; no retries.
    Job,
    /// Asynchronous and far longer than its deadline unless it is cancelled; no retries.
    Endless,
}

/// The result of polling a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    pub at: Duration,
    /// The node that was queried.
    pub through: usize,
    pub what: Status,
}

/// The observed status of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// Queued or running.
    Pending,
    Completed(Outcome),
    /// The node knows no such call.
    Unknown,
    /// The request was rejected with this code, which says nothing about the call.
    Rejected(String),
    NoResponse,
}

impl std::fmt::Display for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Completed(end) => write!(f, "{:?}", end.result),
            Self::Rejected(code) => write!(f, "rejected by {code}"),
            other => write!(f, "{other:?}"),
        }
    }
}

/// The outcome of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The function's result, or an error code.
    pub result: Result<u8, String>,
    /// The output, if it was fetched.
    pub output: Option<String>,
    /// The number of the attempt, if it was fetched.
    pub attempt: Option<u32>,
    /// The number of executions according to the log, if that was fetched.
    pub runs: Option<usize>,
}

/// An upload of a new version by the only client that uploads this function, or a write of a value by
/// the only client that writes it.
#[derive(Debug, Clone)]
pub struct Upload {
    /// The function or the value.
    pub function: String,
    /// Increases with each upload or write.
    pub version: u32,
    /// When it was confirmed.
    pub confirmed: Option<Duration>,
}

/// A version that was seen.
#[derive(Debug, Clone)]
pub struct Read {
    /// The function or the value.
    pub function: String,
    /// When the request was sent.
    pub started: Duration,
    /// The node that was queried.
    pub through: usize,
    /// 0 if the value does not exist.
    pub version: u32,
}

/// Everything that was recorded in a run.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Sorted by start time.
    pub faults: Vec<Fault>,
    /// Unordered.
    pub calls: Vec<Call>,
    /// In the order of each function's versions.
    pub uploads: Vec<Upload>,
    /// Unordered.
    pub reads: Vec<Read>,
    /// When the last fault was healed.
    pub healed: Duration,
    /// The number of nodes.
    pub nodes: usize,
    /// The factor by which time bounds are relaxed. 0 counts as 1.
    pub slack: u32,
}

impl History {
    /// Scales a time bound for this machine.
    pub fn slack(&self, bound: Duration) -> Duration {
        bound * self.slack.max(1)
    }
}
