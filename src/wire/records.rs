//! Accepted calls, as the owners of shards keep them: on the disks of a majority, whatever becomes of
//! the nodes that run them.
//!
//! These types are also written to disk: a change needs new variants, and the old ones stay readable.
// rkyv's derive makes fields of its own for the variants below, without a word on them.

use rkyv::{Archive, Deserialize, Serialize};

use super::shards::StateKey;
use crate::id::{CallId, NodeId};

/// Most bytes beside one [`RowRequest`], and most that one answer has.
pub const MAX_ROW_PIECE: usize = 512 << 10;
/// Most rows that one answer lists.
pub const MAX_ROWS: u32 = 1_000;

/// Where an accepted call is.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowPhase {
    /// Its order is being written. Nobody was told that it was accepted.
    Preparing,
    /// It is due at [`CallRow::due_ms`], and nobody's until then.
    Waiting,
    /// Its home runs it, or has it in its queue.
    Running,
    /// It ended with the result 0.
    Ended,
    /// It ended with another result, or without one.
    Failed,
}

/// An accepted call. Its *order* (how it is run) and its *end* (how it ended) are bytes beside it, which only its
/// home reads.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct CallRow {
    /// The call.
    pub call: CallId,
    /// Its user.
    pub user: String,
    /// Its function.
    pub name: String,
    /// The name of the schedule, if it is one: that makes calls, and is none.
    pub schedule: String,
    /// When its request came, in microseconds since 1970; with the home it names the request.
    pub requested_us: u64,
    /// Where it is.
    pub phase: RowPhase,
    /// Counts its homes. What an earlier home says of the call does not count any more.
    pub term: u32,
    /// Attempts that were started before the current one.
    pub tries: u32,
    /// The node that answers for it.
    pub home: NodeId,
    /// The session in which it does; 0 for nobody's.
    pub session: u64,
    /// When it is due, in milliseconds since 1970.
    pub due_ms: u64,
    /// When it ended, in milliseconds since 1970. A schedule has no end; see [`CallRow::writer`].
    pub ended_ms: u64,
    /// How long it is kept after that, in milliseconds.
    pub keep_ms: u64,
    /// How it ended: its result, or the code of an error, which is negative.
    pub code: i32,
    /// The node that ran it, once it ended.
    pub node: NodeId,
    /// Bytes of its order.
    pub order: u64,
    /// Bytes of its end.
    pub end: u64,
}

impl CallRow {
    /// Whether it has ended.
    pub fn is_over(&self) -> bool {
        matches!(self.phase, RowPhase::Ended | RowPhase::Failed)
    }

    /// Whether this node answers for it in this session.
    pub fn is_of(&self, home: NodeId, session: u64) -> bool {
        (self.home, self.session) == (home, session)
    }

    /// The request that last staged or replaced the order of a schedule. A schedule never ends, so
    /// this is stored in the fields of the end, as are the staged bytes.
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
    /// When, in microseconds since 1970; unique on that node.
    pub requested_us: u64,
}

impl ListRows {
    /// Whether a row is to be listed, but for its place.
    pub fn fits(&self, row: &CallRow) -> bool {
        self.asks_for(&row.user, &row.name, row.phase) && self.schedules != row.schedule.is_empty()
    }

    /// Whether calls of this user and function are listed in this phase.
    pub fn asks_for(&self, user: &str, name: &str, phase: RowPhase) -> bool {
        (self.user.is_empty() || user == self.user)
            && (self.name.is_empty() || name == self.name)
            && (self.phases.is_empty() || self.phases.contains(&phase))
            && phase != RowPhase::Preparing
    }

    /// Puts rows into the order of lists, and keeps the first. Of two of one call, an ended one counts.
    pub fn cut(&self, rows: &mut Vec<CallRow>) {
        rows.sort_unstable_by_key(|row| {
            std::cmp::Reverse((row.requested_us, row.call, row.is_over()))
        });
        rows.dedup_by_key(|row| row.call);
        rows.truncate(self.most as usize);
    }
}

/// The key under which the owner of a call's row is found.
pub fn row_key(call: CallId) -> StateKey {
    StateKey { user: String::new(), key: call.to_string() }
}

/// Asks the owner of a call's row.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct RowRequest {
    /// Which call.
    pub call: CallId,
    /// Whose quota the bytes beside it count for.
    pub user: String,
    /// What.
    pub op: RowOp,
}

/// What is asked. A repeat does no harm: it finds what the first one did.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RowOp {
    /// The row, with the first bytes of its end.
    Get,
    /// Bytes of its order, or else of its end, from this one on.
    Read { order: bool, from: u64 },
    /// Accepts the call unless there is a row. The order is beside it, or its first piece if the row is
    /// [`RowPhase::Preparing`].
    Accept(Box<CallRow>),
    /// The next piece of the order while it is being written, else of the end.
    More { term: u32, from: u64 },
    /// The order is complete: the call is accepted.
    Prepared { term: u32 },
    /// It ended. The last piece of the end is beside it, which begins there.
    End { term: u32, from: u64, ended_ms: u64, code: i32, node: NodeId },
    /// Another home answers for it from now on, under the next term.
    Take { term: u32, home: NodeId, session: u64, tries: u32 },
    /// It is tried again when it is due.
    Again { term: u32, due_ms: u64, tries: u32 },
    /// It was not accepted after all: there is no row any more.
    Withdraw { term: u32 },
    /// Its home is about to start another attempt in the same term, after `tries` earlier ones.
    Retry { term: u32, tries: u32 },
    /// Stages a piece of a schedule's next order, while the current order stays in force. The first
    /// piece discards what another writer has staged.
    Stage { writer: RowWriter, from: u64 },
    /// Atomically replaces the schedule of this term. The new order is the `staged` bytes of the
    /// new row's writer, followed by the bytes beside the request.
    Replace { term: u32, staged: u64, new: Box<CallRow> },
}

impl RowOp {
    /// Whether it changes nothing.
    pub fn reads(&self) -> bool {
        matches!(self, Self::Get | Self::Read { .. })
    }

    /// Whether the bytes beside it must fit into the user's quota.
    pub fn needs_quota(&self) -> bool {
        matches!(
            self,
            Self::Accept(_) | Self::More { .. } | Self::Stage { .. } | Self::Replace { .. }
        )
    }
}

/// The answer.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RowAnswer {
    /// There is no such row, or not any more.
    Missing,
    /// What was asked is so, and this is the row.
    Done(CallRow),
    /// It is not: another request was first, or another home answers for the call.
    Other(CallRow),
}

/// A change of rows, with everything resolved.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RowChange {
    /// The row from then on, and what becomes of the bytes beside it.
    Put(CallRow, RowBytes),
    /// These are gone.
    Forget(Vec<CallId>),
}

/// What the bytes beside a change are, and what becomes of those that were there.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowBytes {
    /// There are none, and all stay.
    Keep,
    /// There are none, and no end any more.
    NoEnd,
    /// More of the order.
    Order,
    /// More of the end.
    End,
    /// The last of the end; nobody needs the order any more.
    LastEnd,
    /// The end; what was there of another is gone.
    NewEnd,
    /// A whole order, which replaces the old one and whatever was staged.
    NewOrder,
    /// The last piece of the staged order, which replaces the old one.
    StagedOrder,
}

/// Lists rows, the newest first.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ListRows {
    /// Whose; all users' when empty.
    pub user: String,
    /// Of which function; of all when empty.
    pub name: String,
    /// In which of these phases; in any when empty.
    pub phases: Vec<RowPhase>,
    /// Schedules instead of calls.
    pub schedules: bool,
    /// Older than this one.
    pub after: Option<(u64, CallId)>,
    /// At most so many.
    pub most: u32,
}
