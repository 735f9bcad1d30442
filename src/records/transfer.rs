//! Copies durable calls and schedules out of a cluster and into another, for backups.

use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::calls::records::{
    CallRow, ListRows, MAX_ROW_FRAGMENT, RowOp, RowPhase, RowResponse,
};
use faasm_wire::calls::{CallPhase, CallRecord, PayloadRef};

use super::Records;
use super::call_store::{EncodedOutcome, FIRST_FENCING_TOKEN};
use super::checkpoints::is_suspended;
pub use super::encoding::StoredSpec;
use super::encoding::decode_outcome;

/// The due time of a row while its spec or outcome is being restored, so that no node adopts it.
const RESTORING_DUE_MS: u64 = u64::MAX - 1;
/// How often a row is read, because it may change between two chunks.
const MAX_READ_ATTEMPTS: usize = 8;

/// A row with everything that is stored next to it.
pub struct TransferredCall {
    pub row: CallRow,
    /// With the input. A call that has succeeded has none.
    pub spec: Option<(StoredSpec, Bytes)>,
    /// With the output and the log, if the call has completed.
    pub outcome: Option<(CallRecord, Bytes, Bytes)>,
}

/// What becomes of a call in the cluster into which it is imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportedAs {
    Unchanged,
    /// It was running, and starts again.
    Retried,
    /// It was running, and has no retries left.
    Failed,
    /// It is a job that had started, and fails because its checkpoints and files are missing.
    WithoutCheckpoints,
}

impl TransferredCall {
    pub fn imported_as(&self) -> ImportedAs {
        let row = &self.row;
        let has_started = row.phase == RowPhase::Running
            || is_suspended(row)
            || row.fencing_token > FIRST_FENCING_TOKEN
            || row.prior_attempts > 0;
        match &self.spec {
            Some((spec, _))
                if spec.checkpoints().is_some() && has_started && !row.is_completed() =>
            {
                ImportedAs::WithoutCheckpoints
            }
            _ if self.row.phase != RowPhase::Running => ImportedAs::Unchanged,
            Some((spec, _)) if self.row.prior_attempts < spec.retries && spec.is_retryable() => {
                ImportedAs::Retried
            }
            // The actor detects a duplicate.
            Some((spec, _)) if spec.actor.is_some() => ImportedAs::Retried,
            _ => ImportedAs::Failed,
        }
    }
}

impl Records {
    /// Lists the rows of all shards, newest first.
    pub async fn list_rows(&self, list: ListRows) -> Result<Vec<CallRow>, CallError> {
        self.rows.list(list).await
    }

    /// Reads one state of a call or schedule. Returns `None` if it no longer exists. A call that
    /// has a coordinator but has not started is reported as waiting.
    pub async fn export_call(&self, call: CallId) -> Result<Option<TransferredCall>, CallError> {
        let mut result = self.read_call(call).await;
        for _ in 1..MAX_READ_ATTEMPTS {
            match &result {
                Err(error) if error.code != Errno::Io => result = self.read_call(call).await,
                _ => break,
            }
        }
        let Some(mut exported) = result? else { return Ok(None) };
        if exported.row.phase == RowPhase::Running
            && self.record(call).await.is_ok_and(|record| record.phase == CallPhase::Queued)
        {
            exported.row.phase = RowPhase::Waiting;
        }
        Ok(Some(exported))
    }

    async fn read_call(&self, call: CallId) -> Result<Option<TransferredCall>, CallError> {
        let Some((row, chunk)) = self.rows.peek(call).await? else { return Ok(None) };
        if row.phase == RowPhase::Preparing
            || (row.due_ms == RESTORING_DUE_MS && !row.is_completed())
        {
            return Ok(None);
        }
        let spec = match row.spec_len {
            0 => None,
            len if len == chunk.len() as u64 => Some(StoredSpec::decode(&chunk)?),
            _ => Some(self.rows.read_spec(&row).await?),
        };
        let mut outcome = None;
        if row.is_completed() {
            let bytes = self.rows.read_outcome(call, 0, row.outcome_len).await?;
            let stored = decode_outcome(&bytes)?;
            let output = payload(&bytes, stored.record.output, stored.output)?;
            let log = payload(&bytes, stored.record.log, stored.log)?;
            outcome = Some((stored.record, output, log));
        }
        Ok(Some(TransferredCall { row, spec, outcome }))
    }

    /// Creates the row of an exported call, which starts as soon as it is due. A call that was
    /// running is treated as if its coordinator had been lost. Idempotent: a row that has moved on
    /// since an earlier import is left alone.
    pub async fn import_call(self: &Arc<Self>, call: TransferredCall) -> Result<(), CallError> {
        let imported = call.imported_as();
        let TransferredCall { mut row, spec, outcome } = call;
        row.prior_attempts += u32::from(imported == ImportedAs::Retried);
        let spec = spec.map_or_else(Bytes::new, |(spec, input)| spec.encode(&input));
        let failure = match imported {
            ImportedAs::Unchanged | ImportedAs::Retried => None,
            ImportedAs::Failed => Some(
                "the call was running when the backup was taken, and has no retries left; `faasm \
                 retry` runs it again",
            ),
            ImportedAs::WithoutCheckpoints => {
                Some("the job's checkpoints were not part of the backup; submit it again")
            }
        };
        let is_one_write = outcome.is_none() && failure.is_none() && spec.len() <= MAX_ROW_FRAGMENT;
        let CallRow { due_ms, ended_ms, fencing_token, prior_attempts, .. } = row;
        let held_until = if is_one_write { due_ms } else { RESTORING_DUE_MS };
        let row = CallRow { phase: RowPhase::Waiting, session: 0, due_ms: held_until, ..row };
        if self.rows.add(&row, &spec).await?.is_some() || is_one_write {
            return Ok(());
        }
        let response = match (outcome, failure) {
            (Some((record, output, log)), _) => {
                let outcome = EncodedOutcome::new(record, &output, &log).ended_at(ended_ms);
                self.rows.write_outcome(&row, &outcome).await?
            }
            (None, Some(detail)) => {
                self.fail_row(&row, CallError::new(Errno::HostLost, detail)).await?;
                return Ok(());
            }
            (None, None) => {
                let op = RowOp::Reschedule { fencing_token, due_ms, prior_attempts };
                self.rows.change(&row, op).await?
            }
        };
        match response {
            RowResponse::Conflict(row) if row.due_ms == RESTORING_DUE_MS && !row.is_completed() => {
                Err(CallError::new(Errno::Again, "the call was changed during the restore"))
            }
            _ => Ok(()),
        }
    }
}

/// An output or a log, given the whole encoded outcome.
fn payload(outcome: &Bytes, at: PayloadRef, inline: Bytes) -> Result<Bytes, CallError> {
    let PayloadRef::Recorded(range) = at else { return Ok(inline) };
    match range.offset.checked_add(range.len) {
        Some(end) if end <= outcome.len() as u64 => {
            Ok(outcome.slice(range.offset as usize..end as usize))
        }
        _ => Err(CallError::new(Errno::Io, "the stored outcome of the call is truncated")),
    }
}
