//! The client of the call store, which holds the rows of durable calls. Large specs and outcomes
//! are transferred in chunks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::row_bytes::{CallOrder, encode_end};
use super::stored::{StoredRecord, code_of};
use crate::calls::ports::ASK_TIME;
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::{CallId, Name, NodeId};
use crate::wire::calls::{CallPhase, CallRecord};
use crate::wire::records::{
    CallRow, ListRows, MAX_ROW_PIECE, RowAnswer, RowOp, RowPhase, RowRequest,
};

/// The fencing token of a call's first coordinator.
pub(super) const FIRST_TERM: u32 = 1;
/// How long a listing waits for nodes and shards: long enough for a failover.
pub(super) const LIST_TIME: Duration = Duration::from_secs(6);
/// The lowest expected throughput for a call's data, in bytes per second.
const SLOWEST: u64 = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LedgerError {
    /// There was no quorum, or the request timed out. The result of a write is indeterminate.
    #[error("{0}")]
    Unavailable(String),
    /// The user's quota is exhausted, or the disks are full.
    #[error("{0}")]
    Full(String),
}

impl From<LedgerError> for CallError {
    fn from(error: LedgerError) -> Self {
        match error {
            LedgerError::Unavailable(why) => {
                let detail = format!("failed to access the call's record: {why}; try again");
                Self::new(Errno::Unavailable, detail)
            }
            LedgerError::Full(why) => Self::new(Errno::Quota, why),
        }
    }
}

/// The error of a listing that would be missing entries.
pub(super) fn incomplete_listing(why: impl std::fmt::Display) -> CallError {
    CallError::new(Errno::Unavailable, format!("the listing would be incomplete: {why}; try again"))
}

/// The replicated store of the rows of all durable calls.
pub trait CallLedger: Send + Sync {
    /// Sends a request to the primary of a row's shard, and retries until the deadline.
    fn ask(
        &self,
        request: RowRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(RowAnswer, Bytes), LedgerError>>;

    /// Returns up to `limit` rows of this node's shards that need a coordinator, because its
    /// session has ended or they are due.
    fn deserted(&self, most: usize) -> BoxFuture<'_, Vec<CallRow>>;

    /// Lists the rows of all shards, newest first. Fails if a shard is not served by the deadline.
    fn list(
        &self,
        list: ListRows,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<CallRow>, LedgerError>>;

    /// Deletes from this node's shards the rows that a user requested before `before_us`.
    fn forget_user(&self, user: &Name, before_us: u64);
}

/// The deadline of an operation that transfers `bytes`.
pub(super) fn deadline_for(bytes: u64) -> Instant {
    clock::now() + ASK_TIME + Duration::from_millis(bytes.saturating_mul(1000) / SLOWEST)
}

/// An encoded outcome. It is built once, so that the store can recognise a repeated write.
pub(super) struct RowEnd {
    bytes: Bytes,
    ended_ms: u64,
    code: i32,
    node: NodeId,
}

impl RowEnd {
    pub fn new(record: CallRecord, output: &Bytes, log: &Bytes) -> Self {
        Self {
            ended_ms: clock::now_ms(),
            code: record.result.as_ref().map_or(0, code_of),
            node: record.node.unwrap_or(record.home),
            bytes: encode_end(record, output, log),
        }
    }
}

/// Operations on whole rows. All are idempotent.
pub(super) struct RowClient(pub Arc<dyn CallLedger>);

impl RowClient {
    /// Returns a row with the first chunk of its outcome, or `None` if it is missing or incomplete.
    pub async fn get(&self, call: CallId) -> Result<Option<(CallRow, Bytes)>, LedgerError> {
        let request = RowRequest { call, user: String::new(), op: RowOp::Get };
        Ok(match self.0.ask(request, Bytes::new(), deadline_for(0)).await? {
            (RowAnswer::Done(row), end) if row.phase != RowPhase::Preparing => Some((row, end)),
            _ => None,
        })
    }

    /// Atomically reads a row in any phase and the first chunk of its stored spec.
    pub async fn peek(&self, call: CallId) -> Result<Option<(CallRow, Bytes)>, LedgerError> {
        let op = RowOp::Read { order: true, from: 0 };
        let request = RowRequest { call, user: String::new(), op };
        Ok(match self.0.ask(request, Bytes::new(), deadline_for(0)).await? {
            (RowAnswer::Done(row), order) => Some((row, order)),
            _ => None,
        })
    }

    /// Lists the rows of all shards, newest first.
    pub async fn list(&self, list: ListRows) -> Result<Vec<CallRow>, CallError> {
        self.0.list(list, clock::now() + LIST_TIME).await.map_err(incomplete_listing)
    }

    /// Applies an operation that has no body.
    pub async fn change(&self, row: &CallRow, op: RowOp) -> Result<RowAnswer, LedgerError> {
        self.write(row, op, Bytes::new(), deadline_for(0)).await
    }

    /// Adds a row with its stored spec. Returns the row of an earlier request, if there is one.
    pub async fn add(&self, row: &CallRow, order: &Bytes) -> Result<Option<CallRow>, LedgerError> {
        let until = deadline_for(order.len() as u64);
        let term = row.term;
        let mut new = Box::new(row.clone());
        if order.len() > MAX_ROW_PIECE {
            new.phase = RowPhase::Preparing;
        }
        let mut answer = self.write(row, RowOp::Accept(new), piece(order, 0), until).await;
        while let Ok(RowAnswer::Done(CallRow { phase: RowPhase::Preparing, order: from, .. })) =
            answer
        {
            let next = piece(order, from as usize);
            let op =
                if next.is_empty() { RowOp::Prepared { term } } else { RowOp::More { term, from } };
            answer = self.write(row, op, next, until).await;
            if let Err(LedgerError::Full(_)) = answer {
                self.change(row, RowOp::Withdraw { term }).await?;
            }
        }
        match answer? {
            RowAnswer::Done(_) => Ok(None),
            RowAnswer::Other(known) if known.phase != RowPhase::Preparing => Ok(Some(known)),
            _ => Err(LedgerError::Unavailable("the call's input is incomplete".into())),
        }
    }

    /// Atomically replaces the schedule `old`. Returns `false` if it has changed in the meantime;
    /// the next try then reuses the chunks that were staged.
    pub async fn replace(
        &self,
        old: &CallRow,
        new: &CallRow,
        order: &Bytes,
    ) -> Result<bool, LedgerError> {
        let until = deadline_for(order.len() as u64);
        let writer = new.writer();
        let mut from = if old.writer() == writer { old.end as usize } else { 0 };
        while order.len().saturating_sub(from) > MAX_ROW_PIECE {
            let op = RowOp::Stage { writer, from: from as u64 };
            match self.write(new, op, piece(order, from), until).await? {
                RowAnswer::Done(_) => from += MAX_ROW_PIECE,
                _ => return Ok(false),
            }
        }
        let op = RowOp::Replace { term: old.term, staged: from as u64, new: Box::new(new.clone()) };
        Ok(matches!(self.write(new, op, piece(order, from), until).await?, RowAnswer::Done(_)))
    }

    /// Writes a call's outcome under the fencing token of `row`.
    pub async fn end(&self, row: &CallRow, end: &RowEnd) -> Result<RowAnswer, LedgerError> {
        let RowEnd { ref bytes, ended_ms, code, node } = *end;
        let until = deadline_for(bytes.len() as u64);
        let term = row.term;
        let mut from = 0;
        while bytes.len() - from > MAX_ROW_PIECE {
            let op = RowOp::More { term, from: from as u64 };
            match self.write(row, op, piece(bytes, from), until).await? {
                RowAnswer::Done(_) => from += MAX_ROW_PIECE,
                answer => return Ok(answer),
            }
        }
        let op = RowOp::End { term, from: from as u64, ended_ms, code, node };
        self.write(row, op, piece(bytes, from), until).await
    }

    /// Fails a call that has no coordinator. Returns `false` if a node has adopted it in the
    /// meantime.
    pub async fn fail(&self, row: &CallRow, error: CallError) -> Result<bool, LedgerError> {
        let mut record = StoredRecord::of_row(row).record;
        record.phase = CallPhase::Done;
        record.result = Some(Err(error));
        record.node = Some(row.home);
        record.times.ended_us = clock::now_us();
        record.times.accepted_us = record.times.ended_us;
        let answer = self.end(row, &RowEnd::new(record, &Bytes::new(), &Bytes::new())).await?;
        Ok(!matches!(answer, RowAnswer::Other(row) if !row.is_over()))
    }

    /// Reads a call's stored spec and input.
    pub async fn order(&self, row: &CallRow) -> Result<(CallOrder, Bytes), CallError> {
        // A schedule can be replaced between two chunks, which changes its token.
        let is_same = |now: &CallRow| (now.term, now.requested_us) == (row.term, row.requested_us);
        let op = |from| RowOp::Read { order: true, from };
        CallOrder::decode(&self.read(row.call, op, row.order, is_same).await?)
    }

    /// Reads a range of a call's encoded outcome.
    pub async fn read_end(&self, call: CallId, from: u64, len: u64) -> Result<Bytes, LedgerError> {
        let op = |read| RowOp::Read { order: false, from: from + read };
        self.read(call, op, len, |_| true).await
    }

    /// Reads `len` bytes. `op` builds the request for the chunk at an offset.
    async fn read(
        &self,
        call: CallId,
        op: impl Fn(u64) -> RowOp,
        len: u64,
        is_same: impl Fn(&CallRow) -> bool,
    ) -> Result<Bytes, LedgerError> {
        let until = deadline_for(len);
        let mut all = Vec::with_capacity(len.min(64 << 20) as usize);
        while (all.len() as u64) < len {
            let request = RowRequest { call, user: String::new(), op: op(all.len() as u64) };
            let (answer, piece) = self.0.ask(request, Bytes::new(), until).await?;
            if piece.is_empty() || !matches!(&answer, RowAnswer::Done(row) if is_same(row)) {
                return Err(LedgerError::Unavailable("the data was replaced or deleted".into()));
            }
            all.extend_from_slice(&piece[..piece.len().min(len as usize - all.len())]);
        }
        Ok(all.into())
    }

    async fn write(
        &self,
        row: &CallRow,
        op: RowOp,
        body: Bytes,
        until: Instant,
    ) -> Result<RowAnswer, LedgerError> {
        let request = RowRequest { call: row.call, user: row.user.clone(), op };
        Ok(self.0.ask(request, body, until).await?.0)
    }
}

fn piece(bytes: &Bytes, from: usize) -> Bytes {
    bytes.slice(from.min(bytes.len())..bytes.len().min(from.saturating_add(MAX_ROW_PIECE)))
}
