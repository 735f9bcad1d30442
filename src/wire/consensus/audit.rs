//! The events of the audit log. They are stored in the Raft log as JSON, and the API returns them in
//! the same form.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What became of a request.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub enum AuditOutcome {
    /// It succeeded.
    Ok,
    /// It had no valid token, or its caller lacked the permission.
    Denied,
    /// It was invalid, and changed nothing.
    Failed,
    /// The client disconnected or the node reported an error of its own, so the change may or may
    /// not have taken effect.
    #[default]
    Unknown,
}

impl std::fmt::Display for AuditOutcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Ok => "ok",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        })
    }
}

/// A request, or several identical requests that were denied or failed. A text that is not known, or
/// that differed between the requests, is empty.
#[derive(Serialize, Deserialize, JsonSchema, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct AuditEvent {
    /// When the first request completed, in milliseconds since 1970 by the clock of `node`.
    pub time_ms: u64,
    /// When the last request completed.
    pub last_ms: u64,
    /// The number of requests.
    pub count: u64,
    /// The authenticated user.
    pub user: String,
    /// The id of the token that was presented, whether or not it was valid.
    pub token: String,
    /// The IP address of the client.
    pub address: String,
    /// The node that served the request.
    pub node: String,
    /// What was requested, such as `function.upload`.
    pub action: String,
    /// What it applied to, such as `alice/hello`.
    pub target: String,
    /// Parameters of the request that cannot be confidential, such as `role=admin`.
    pub detail: String,
    pub outcome: AuditOutcome,
    /// The HTTP status of the response, or 0 if there was none.
    pub status: u16,
}

impl AuditEvent {
    /// Whether the request may have taken effect. The others are aggregated, and retained
    /// separately, because anyone can cause any number of them.
    pub fn is_change(&self) -> bool {
        match self.outcome {
            AuditOutcome::Ok => true,
            AuditOutcome::Unknown => !self.user.is_empty(),
            AuditOutcome::Denied | AuditOutcome::Failed => false,
        }
    }

    /// Whether the events differ only in their times and counts.
    pub fn is_repeat_of(&self, other: &Self) -> bool {
        (self.outcome, self.status) == (other.outcome, other.status)
            && self.texts() == other.texts()
    }

    fn texts(&self) -> [&str; 7] {
        [
            &self.token,
            &self.address,
            &self.user,
            &self.node,
            &self.action,
            &self.target,
            &self.detail,
        ]
    }

    /// Counts the requests of a repeat.
    pub fn absorb(&mut self, repeat: &Self) {
        self.count = self.count.saturating_add(repeat.count);
        self.last_ms = self.last_ms.max(repeat.last_ms);
    }
}

/// The events that a node appends with one log entry.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct AuditBatch {
    /// Counts the batches of one incarnation, so that a batch that is proposed again after a timeout
    /// is applied once.
    pub number: u64,
    pub events: Vec<AuditEvent>,
}
