//! Durable calls, as rows that the state's shards store. A row is on the disks of a majority of the
//! shard's replicas, so it survives the failure of the node that runs the call.
//!
//! These types are also written to disk. A change needs a new variant, so that existing data stays
//! readable.

use faasm_types::id::{CallId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::state::shards::{SHARDS, ShardId, StateKey};

/// Maximum size of the body of a [`RowRequest`] or its response, in bytes.
pub const MAX_ROW_FRAGMENT: usize = 512 << 10;
/// Maximum number of rows in one page of a listing.
pub const MAX_ROWS: u32 = 1_000;

/// The status of a durable call.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowPhase {
    /// Its spec is still being written. The call has not been acknowledged.
    Preparing,
    /// It is due at [`CallRow::due_ms`], and has no coordinator until then.
    Waiting,
    /// Its coordinator is running it or has queued it.
    Running,
    /// It completed with result 0.
    Succeeded,
    /// It completed with another result, or with an error.
    Failed,
}

/// A durable call. Its *spec* (how to run it) and its *outcome* (how it completed) are stored with
/// the row as opaque bytes, which only the coordinator interprets.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct CallRow {
    pub call: CallId,
    pub user: String,
    pub name: String,
    /// The name of the schedule, if the row is a schedule, which creates calls instead of being
    /// one.
    pub schedule: String,
    /// When the request arrived, in microseconds since 1970. Together with the coordinator, it
    /// identifies the request.
    pub requested_us: u64,
    pub phase: RowPhase,
    /// Incremented for each new coordinator, so that writes by earlier ones are rejected.
    pub fencing_token: u32,
    /// The number of attempts started before the current one.
    pub prior_attempts: u32,
    pub coordinator: NodeId,
    /// The coordinator's session, or 0 if the call has no coordinator.
    pub session: u64,
    /// When it is due, in milliseconds since 1970.
    pub due_ms: u64,
    /// When it completed, in milliseconds since 1970. For a schedule, see [`CallRow::writer`].
    pub ended_ms: u64,
    /// How long the row is retained after completion, in milliseconds.
    pub retention_ms: u64,
    /// Its result, or a negative error code.
    pub code: i32,
    /// The node that ran it, once it has completed.
    pub node: NodeId,
    /// The size of the spec, in bytes.
    pub spec_len: u64,
    /// The size of the outcome, in bytes.
    pub outcome_len: u64,
}

impl CallRow {
    pub fn is_completed(&self) -> bool {
        matches!(self.phase, RowPhase::Succeeded | RowPhase::Failed)
    }

    /// Whether this node coordinates the call in this session.
    pub fn is_coordinated_by(&self, coordinator: NodeId, session: u64) -> bool {
        (self.coordinator, self.session) == (coordinator, session)
    }

    /// The request that last staged or replaced the spec of a schedule. A schedule never completes,
    /// so this is stored in the fields of the outcome, as are the staged bytes.
    pub fn writer(&self) -> RowWriter {
        RowWriter { node: self.node, requested_us: self.ended_ms }
    }

    /// The same row with another [`writer`](Self::writer).
    pub fn written_by(self, writer: RowWriter) -> Self {
        Self { node: writer.node, ended_ms: writer.requested_us, ..self }
    }
}

/// Identifies a request that replaces a schedule.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RowWriter {
    /// The node that received it.
    pub node: NodeId,
    /// When it arrived, in microseconds since 1970. The value is unique on that node.
    pub requested_us: u64,
}

impl ListRows {
    /// Whether a row matches the filter, regardless of the page.
    pub fn matches(&self, row: &CallRow) -> bool {
        self.matches_call(&row.user, &row.name, row.phase)
            && self.schedules != row.schedule.is_empty()
    }

    /// Whether calls of this user and function are listed in this phase.
    pub fn matches_call(&self, user: &str, name: &str, phase: RowPhase) -> bool {
        (self.user.is_empty() || user == self.user)
            && (self.name.is_empty() || name == self.name)
            && (self.phases.is_empty() || self.phases.contains(&phase))
            && phase != RowPhase::Preparing
    }

    /// Sorts rows with the newest first and applies the limit. Of two rows for one call, a
    /// completed one wins.
    pub fn sort_and_truncate(&self, rows: &mut Vec<CallRow>) {
        rows.sort_unstable_by_key(|row| {
            std::cmp::Reverse((row.requested_us, row.call, row.is_completed()))
        });
        rows.dedup_by_key(|row| row.call);
        rows.truncate(self.limit as usize);
    }
}

/// The key that determines the shard of a call's row.
pub fn row_key(call: CallId) -> StateKey {
    StateKey { user: String::new(), key: call.to_string() }
}

/// The shard of a call's [`row_key`]. It does not allocate, so that searching for an id in a given
/// shard is cheap.
pub fn row_shard(call: CallId) -> ShardId {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = [b'/'; 33];
    for (digits, byte) in text[1..].chunks_exact_mut(2).zip(call.0.to_be_bytes()) {
        digits[0] = DIGITS[usize::from(byte >> 4)];
        digits[1] = DIGITS[usize::from(byte & 0xf)];
    }
    ShardId((xxh3_64(&text) % u64::from(SHARDS)) as u16)
}

/// A request to the primary of the shard that has a call's row.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct RowRequest {
    pub call: CallId,
    /// The user whose quota is charged for the body.
    pub user: String,
    pub op: RowOp,
}

/// An operation on a row. Operations are idempotent, so a retry is safe.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RowOp {
    /// Reads the row and the beginning of its outcome.
    Get,
    /// Reads the spec, or else the outcome, from this offset.
    Read { spec: bool, offset: u64 },
    /// Creates the row unless it exists. The body is the spec, or its first fragment if the row is
    /// [`RowPhase::Preparing`].
    Accept(Box<CallRow>),
    /// Appends a fragment to the spec while the row is being prepared, and otherwise to the
    /// outcome.
    Append { fencing_token: u32, offset: u64 },
    /// The spec is complete, so the call can be acknowledged.
    Prepared { fencing_token: u32 },
    /// Completes the call. The body is the last fragment of the outcome, at this offset.
    Complete { fencing_token: u32, offset: u64, ended_ms: u64, code: i32, node: NodeId },
    /// Transfers the call to another coordinator, with the next fencing token.
    TakeOver { fencing_token: u32, coordinator: NodeId, session: u64, prior_attempts: u32 },
    /// Makes the call wait until it is due again.
    Reschedule { fencing_token: u32, due_ms: u64, prior_attempts: u32 },
    /// Deletes the row of a call that was not acknowledged.
    Withdraw { fencing_token: u32 },
    /// The coordinator is about to start another attempt with the same fencing token, after
    /// `prior_attempts` earlier ones.
    Retry { fencing_token: u32, prior_attempts: u32 },
    /// Stages a fragment of a schedule's next spec, while the current spec stays in force. The
    /// first fragment discards what another writer has staged.
    Stage { writer: RowWriter, offset: u64 },
    /// Atomically replaces the schedule that has this fencing token. The new spec is the `staged`
    /// bytes of the new row's writer, followed by the body.
    Replace { fencing_token: u32, staged: u64, new: Box<CallRow> },
}

impl RowOp {
    pub fn is_read_only(&self) -> bool {
        matches!(self, Self::Get | Self::Read { .. })
    }

    /// Whether the body must fit into the user's quota.
    pub fn needs_quota(&self) -> bool {
        matches!(
            self,
            Self::Accept(_) | Self::Append { .. } | Self::Stage { .. } | Self::Replace { .. }
        )
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RowResponse {
    /// The row does not exist, or has been deleted.
    Missing,
    /// The operation has taken effect, and this is the row.
    Done(CallRow),
    /// The operation lost to another request, or the call has another coordinator.
    Conflict(CallRow),
}

/// A change to rows, as the primary has decided and logged it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RowChange {
    /// Replaces the row, and updates its spec or outcome from the body.
    Put(CallRow, RowBodyUpdate),
    /// Deletes these rows.
    Delete(Vec<CallId>),
}

/// How the body of a change updates the row's spec and outcome.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowBodyUpdate {
    /// There is no body, and both are kept.
    Keep,
    /// There is no body, and the outcome is discarded.
    ClearOutcome,
    /// The body is appended to the spec.
    AppendSpec,
    /// The body is appended to the outcome.
    AppendOutcome,
    /// The body completes the outcome, and the spec is discarded.
    FinishOutcome,
    /// The body replaces the outcome.
    ReplaceOutcome,
    /// The body is a whole spec, which replaces the old one and whatever was staged.
    ReplaceSpec,
    /// The body completes the staged spec, which replaces the old one.
    CommitStagedSpec,
}

/// A request to list rows, newest first.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ListRows {
    /// Empty for all users.
    pub user: String,
    /// The function, or empty for all.
    pub name: String,
    /// Empty for all phases.
    pub phases: Vec<RowPhase>,
    /// Lists schedules instead of calls.
    pub schedules: bool,
    /// The position of the last row of the previous page.
    pub after: Option<(u64, CallId)>,
    pub limit: u32,
}
