//! The client of the call store, which holds the rows of durable calls. Large specs and outcomes
//! are transferred in chunks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_calls::ports::CALL_REQUEST_TIMEOUT;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, Name, NodeId};
use faasm_util::clock;
use faasm_wire::calls::records::{
    CallRow, ListRows, MAX_ROW_FRAGMENT, RowOp, RowPhase, RowRequest, RowResponse,
};
use faasm_wire::calls::{CallPhase, CallRecord};
use faasm_wire::jobs::checkpoints::CheckpointHistory;
use futures_util::future::BoxFuture;

use super::encoding::{StoredSpec, encode_outcome};
use super::stored::{StoredRecord, result_code};

/// The fencing token of a call's first coordinator.
pub(super) const FIRST_FENCING_TOKEN: u32 = 1;
/// How long a listing waits for nodes and shards: long enough for a failover.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(6);
/// The lowest expected throughput for a call's data, in bytes per second.
const MIN_THROUGHPUT: u64 = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallStoreError {
    /// There was no quorum, or the request timed out. The result of a write is indeterminate.
    #[error("{0}")]
    Unavailable(String),
    /// The user's quota is exhausted.
    #[error("{0}")]
    Full(String),
    #[error("the cluster's disks are full")]
    DiskFull,
    /// No running node has an intact copy of a part of the call that `reason` names. Unless this is
    /// final, a node that is down may have one.
    #[error("{reason}")]
    Damaged { reason: String, is_final: bool },
}

impl From<CallStoreError> for CallError {
    fn from(error: CallStoreError) -> Self {
        match error {
            CallStoreError::Unavailable(reason) => {
                let detail = format!("failed to access the call's record: {reason}; try again");
                Self::new(Errno::Unavailable, detail)
            }
            CallStoreError::Full(reason) => Self::new(Errno::Quota, reason),
            CallStoreError::DiskFull => Self::new(Errno::Full, error.to_string()),
            CallStoreError::Damaged { reason, .. } => Self::new(Errno::Io, reason),
        }
    }
}

/// The error of a listing that would be missing entries.
pub(super) fn incomplete_listing(reason: impl std::fmt::Display) -> CallError {
    let detail = format!("the listing would be incomplete: {reason}; try again");
    CallError::new(Errno::Unavailable, detail)
}

/// The replicated store of the rows of all durable calls.
pub trait CallStore: Send + Sync {
    /// Sends a request to the primary of a row's shard, and retries until the deadline.
    fn request(
        &self,
        request: RowRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(RowResponse, Bytes), CallStoreError>>;

    /// Returns up to `limit` rows of this node's shards that need a coordinator, because its
    /// session has ended or they are due.
    fn unassigned(&self, limit: usize) -> BoxFuture<'_, Vec<CallRow>>;

    /// Returns up to [`MAX_ROWS`](faasm_wire::calls::records::MAX_ROWS) schedules of this node's shards,
    /// newest first. Returns none while this node's time is unconfirmed.
    fn served_schedules(&self, after: Option<(u64, CallId)>) -> BoxFuture<'_, Vec<CallRow>>;

    /// Lists the rows of all shards, newest first. Fails if a shard is not served by the deadline.
    fn list(
        &self,
        list: ListRows,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<CallRow>, CallStoreError>>;

    /// Deletes from this node's shards the rows that a user requested before `before_us`.
    fn delete_user(&self, user: &Name, before_us: u64);
}

/// The deadline of an operation that transfers `bytes`.
pub(super) fn deadline_for(bytes: u64) -> Instant {
    clock::now()
        + CALL_REQUEST_TIMEOUT
        + Duration::from_millis(bytes.saturating_mul(1000) / MIN_THROUGHPUT)
}

/// An encoded outcome. It is built once, so that the store can recognise a repeated write.
pub(super) struct EncodedOutcome {
    bytes: Bytes,
    ended_ms: u64,
    code: i32,
    node: NodeId,
}

impl EncodedOutcome {
    /// Whether it counts towards the quota and the disk's reserve when it is written.
    pub fn is_large(&self) -> bool {
        self.bytes.len() > MAX_ROW_FRAGMENT
    }

    pub fn new(record: CallRecord, output: &Bytes, log: &Bytes) -> Self {
        Self {
            ended_ms: clock::now_ms(),
            code: record.result.as_ref().map_or(0, result_code),
            node: record.node.unwrap_or(record.coordinator),
            bytes: encode_outcome(record, output, log),
        }
    }

    /// Sets the time from which the retention of the row is counted.
    pub fn ended_at(self, ended_ms: u64) -> Self {
        Self { ended_ms, ..self }
    }
}

/// Operations on whole rows. All are idempotent.
pub(super) struct RowClient(pub Arc<dyn CallStore>);

impl RowClient {
    /// Returns a row with the first chunk of its outcome, or `None` if it is missing or incomplete.
    pub async fn get(&self, call: CallId) -> Result<Option<(CallRow, Bytes)>, CallStoreError> {
        let found = self.read_row(call, RowOp::Get).await?;
        Ok(found.filter(|(row, _)| row.phase != RowPhase::Preparing))
    }

    /// Atomically reads a row in any phase and the first chunk of its stored spec.
    pub async fn peek(&self, call: CallId) -> Result<Option<(CallRow, Bytes)>, CallStoreError> {
        self.read_row(call, RowOp::Read { spec: true, offset: 0 }).await
    }

    async fn read_row(
        &self,
        call: CallId,
        op: RowOp,
    ) -> Result<Option<(CallRow, Bytes)>, CallStoreError> {
        let request = RowRequest { call, user: String::new(), op };
        Ok(match self.0.request(request, Bytes::new(), deadline_for(0)).await? {
            (RowResponse::Done(row), chunk) => Some((row, chunk)),
            _ => None,
        })
    }

    /// Lists the rows of all shards, newest first.
    pub async fn list(&self, list: ListRows) -> Result<Vec<CallRow>, CallError> {
        self.0.list(list, clock::now() + LIST_TIMEOUT).await.map_err(incomplete_listing)
    }

    /// Applies an operation that has no body.
    pub async fn change(&self, row: &CallRow, op: RowOp) -> Result<RowResponse, CallStoreError> {
        self.write(row, op, Bytes::new(), deadline_for(0)).await
    }

    /// Deletes a row, unless its fencing token has changed.
    pub async fn withdraw(&self, row: &CallRow) -> Result<RowResponse, CallStoreError> {
        self.change(row, RowOp::Withdraw { fencing_token: row.fencing_token }).await
    }

    /// Adds a row with its stored spec. Returns the row of an earlier request, if there is one.
    pub async fn add(
        &self,
        row: &CallRow,
        stored_spec: &Bytes,
    ) -> Result<Option<CallRow>, CallStoreError> {
        let deadline = deadline_for(stored_spec.len() as u64);
        let fencing_token = row.fencing_token;
        let mut new = Box::new(row.clone());
        if stored_spec.len() > MAX_ROW_FRAGMENT {
            new.phase = RowPhase::Preparing;
        }
        let mut response =
            self.write(row, RowOp::Accept(new), chunk_at(stored_spec, 0), deadline).await;
        while let Ok(RowResponse::Done(CallRow { phase: RowPhase::Preparing, spec_len, .. })) =
            response
        {
            let next = chunk_at(stored_spec, spec_len as usize);
            let op = match next.is_empty() {
                true => RowOp::Prepared { fencing_token },
                false => RowOp::Append { fencing_token, offset: spec_len },
            };
            response = self.write(row, op, next, deadline).await;
            if let Err(CallStoreError::Full(_) | CallStoreError::DiskFull) = response {
                // If the row remains, its coordinator must not give up.
                let withdrawn = self.withdraw(row).await;
                withdrawn.map_err(|error| CallStoreError::Unavailable(error.to_string()))?;
            }
        }
        match response? {
            RowResponse::Done(_) => Ok(None),
            RowResponse::Conflict(old) if old.phase != RowPhase::Preparing => Ok(Some(old)),
            _ => Err(CallStoreError::Unavailable("the call's input is incomplete".into())),
        }
    }

    /// Atomically replaces the schedule `old`. Returns `false` if it has changed in the meantime;
    /// the next try then reuses the chunks that were staged.
    pub async fn replace(
        &self,
        old: &CallRow,
        new: &CallRow,
        stored_spec: &Bytes,
    ) -> Result<bool, CallStoreError> {
        let deadline = deadline_for(stored_spec.len() as u64);
        let writer = new.writer();
        let mut from = if old.writer() == writer { old.outcome_len as usize } else { 0 };
        while stored_spec.len().saturating_sub(from) > MAX_ROW_FRAGMENT {
            let op = RowOp::Stage { writer, offset: from as u64 };
            match self.write(new, op, chunk_at(stored_spec, from), deadline).await? {
                RowResponse::Done(_) => from += MAX_ROW_FRAGMENT,
                _ => return Ok(false),
            }
        }
        let (fencing_token, staged) = (old.fencing_token, from as u64);
        let op = RowOp::Replace { fencing_token, staged, new: Box::new(new.clone()) };
        let response = self.write(new, op, chunk_at(stored_spec, from), deadline).await?;
        Ok(matches!(response, RowResponse::Done(_)))
    }

    /// Writes a call's outcome under the fencing token of `row`.
    pub async fn write_outcome(
        &self,
        row: &CallRow,
        outcome: &EncodedOutcome,
    ) -> Result<RowResponse, CallStoreError> {
        let EncodedOutcome { ref bytes, ended_ms, code, node } = *outcome;
        let deadline = deadline_for(bytes.len() as u64);
        let fencing_token = row.fencing_token;
        let mut from = 0;
        while bytes.len() - from > MAX_ROW_FRAGMENT {
            let op = RowOp::Append { fencing_token, offset: from as u64 };
            match self.write(row, op, chunk_at(bytes, from), deadline).await? {
                RowResponse::Done(_) => from += MAX_ROW_FRAGMENT,
                response => return Ok(response),
            }
        }
        let op = RowOp::Complete { fencing_token, offset: from as u64, ended_ms, code, node };
        self.write(row, op, chunk_at(bytes, from), deadline).await
    }

    /// Fails a call that has no coordinator. Returns `false` if a node has adopted it meanwhile.
    pub async fn fail(
        &self,
        row: &CallRow,
        error: CallError,
        history: Option<Box<CheckpointHistory>>,
    ) -> Result<bool, CallStoreError> {
        let mut record = StoredRecord::from_row(row).record;
        record.details.checkpoints = history;
        record.phase = CallPhase::Done;
        record.result = Some(Err(error));
        record.node = Some(row.coordinator);
        record.times.ended_us = clock::now_us();
        record.times.accepted_us = record.times.ended_us;
        let outcome = EncodedOutcome::new(record, &Bytes::new(), &Bytes::new());
        let response = self.write_outcome(row, &outcome).await?;
        Ok(!matches!(response, RowResponse::Conflict(row) if !row.is_completed()))
    }

    /// Reads a call's stored spec and input.
    pub async fn read_spec(&self, row: &CallRow) -> Result<(StoredSpec, Bytes), CallError> {
        StoredSpec::decode(&self.read_encoded_spec(row).await?)
    }

    pub async fn read_encoded_spec(&self, row: &CallRow) -> Result<Bytes, CallStoreError> {
        // A schedule can be replaced between two chunks, which changes its token.
        let is_same = |current: &CallRow| {
            (current.fencing_token, current.requested_us) == (row.fencing_token, row.requested_us)
        };
        let op = |from| RowOp::Read { spec: true, offset: from };
        self.read(row.call, op, row.spec_len, is_same).await
    }

    /// Reads a range of a call's encoded outcome.
    pub async fn read_outcome(
        &self,
        call: CallId,
        from: u64,
        len: u64,
    ) -> Result<Bytes, CallStoreError> {
        let op = |read| RowOp::Read { spec: false, offset: from + read };
        self.read(call, op, len, |_| true).await
    }

    /// Reads `len` bytes. `op` builds the request for the chunk at an offset.
    async fn read(
        &self,
        call: CallId,
        op: impl Fn(u64) -> RowOp,
        len: u64,
        is_same: impl Fn(&CallRow) -> bool,
    ) -> Result<Bytes, CallStoreError> {
        let deadline = deadline_for(len);
        let mut all = Vec::with_capacity(len.min(64 << 20) as usize);
        while (all.len() as u64) < len {
            let request = RowRequest { call, user: String::new(), op: op(all.len() as u64) };
            let (response, chunk) = self.0.request(request, Bytes::new(), deadline).await?;
            if chunk.is_empty() || !matches!(&response, RowResponse::Done(row) if is_same(row)) {
                return Err(CallStoreError::Unavailable("the data was replaced or deleted".into()));
            }
            all.extend_from_slice(&chunk[..chunk.len().min(len as usize - all.len())]);
        }
        Ok(all.into())
    }

    async fn write(
        &self,
        row: &CallRow,
        op: RowOp,
        body: Bytes,
        deadline: Instant,
    ) -> Result<RowResponse, CallStoreError> {
        let request = RowRequest { call: row.call, user: row.user.clone(), op };
        Ok(self.0.request(request, body, deadline).await?.0)
    }
}

fn chunk_at(bytes: &Bytes, from: usize) -> Bytes {
    bytes.slice(from.min(bytes.len())..bytes.len().min(from.saturating_add(MAX_ROW_FRAGMENT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_not_reported_as_an_exhausted_quota() {
        assert_eq!(CallError::from(CallStoreError::DiskFull).code, Errno::Full);
        assert_eq!(CallError::from(CallStoreError::Full("quota".into())).code, Errno::Quota);
    }
}
