//! Durable calls that are jobs with checkpoints: their suspension, and their history between two
//! attempts.
//!
//! The row of a suspended job waits like that of a paused schedule.

use std::time::Duration;

use faasm_job_store::{JobHeader, JobStoreError, StoredJob};
use faasm_jobs::CheckpointOptions;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_util::clock;
use faasm_wire::calls::records::{CallRow, RowOp, RowPhase, RowResponse};
use faasm_wire::jobs::checkpoints::{CheckpointHistory, CheckpointReply, CheckpointRequest};

use super::Records;
use super::call_store::CallStoreError;
use super::encoding::StoredSpec;

/// The due time of a suspended job, which never comes.
pub(super) const SUSPENDED_DUE_MS: u64 = u64::MAX;
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(3600);
/// How often a request to the launcher is repeated.
pub(super) const REQUEST_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn is_suspended(row: &CallRow) -> bool {
    row.phase == RowPhase::Waiting && row.due_ms == SUSPENDED_DUE_MS
}

impl Records {
    /// Stops a job at a checkpoint, and frees its ranks. If that fails, the job keeps running.
    pub async fn suspend(&self, call: CallId) -> Result<(), CallError> {
        let mut row = self.resumable_row(call).await?;
        let request = CheckpointRequest::Suspend(self.calls.node.random_u128() as u64);
        let deadline = clock::now() + SUSPEND_TIMEOUT;
        while !is_suspended(&row) {
            if row.phase == RowPhase::Waiting {
                self.set_due(&row, SUSPENDED_DUE_MS).await?;
            } else if let CheckpointReply::Failed(error) =
                self.jobs.checkpoint_request(row.coordinator, call, request.clone()).await
            {
                let detail = format!("failed to suspend the job, which keeps running: {error}");
                return Err(CallError::new(Errno::Inval, detail));
            }
            if clock::now() >= deadline {
                let detail = "the job has not completed its checkpoint yet; see `faasm status`";
                return Err(CallError::new(Errno::TimedOut, detail));
            }
            tokio::time::sleep(REQUEST_POLL_INTERVAL).await;
            // The row's shard may be failing over.
            if let Ok(found) = self.rows.get(call).await {
                row = found.filter(|(row, _)| !row.is_completed()).ok_or_else(completed_error)?.0;
            }
        }
        Ok(())
    }

    /// Restarts a job from its last checkpoint, with a new deadline, if it is suspended.
    pub async fn resume(&self, call: CallId) -> Result<(), CallError> {
        let row = self.resumable_row(call).await?;
        if !is_suspended(&row) {
            return Ok(());
        }
        match self.set_due(&row, clock::now_ms()).await? {
            RowResponse::Done(row) | RowResponse::Conflict(row) if !row.is_completed() => Ok(()),
            _ => Err(completed_error()),
        }
    }

    async fn set_due(&self, row: &CallRow, due_ms: u64) -> Result<RowResponse, CallError> {
        let CallRow { fencing_token, prior_attempts, .. } = *row;
        Ok(self
            .rows
            .change(row, RowOp::Reschedule { fencing_token, due_ms, prior_attempts })
            .await?)
    }

    /// The row of a job with checkpoints that has not completed.
    async fn resumable_row(&self, call: CallId) -> Result<CallRow, CallError> {
        match self.rows.peek(call).await? {
            Some((row, _)) if row.is_completed() => return Err(completed_error()),
            Some((row, spec)) if StoredSpec::decode(&spec)?.0.checkpoints().is_some() => {
                return Ok(row);
            }
            _ => drop(self.record(call).await?),
        }
        let detail = "the call is not an MPI job with checkpoints; start it with `faasm mpirun \
                      --checkpoint` or `--checkpoint-every`";
        Err(CallError::new(Errno::Inval, detail))
    }

    /// The stored values of a job with checkpoints. `None` in simulations.
    pub(super) fn stored_job(
        &self,
        row: &CallRow,
        options: CheckpointOptions,
    ) -> Option<StoredJob> {
        Some(self.jobs.store()?.job(&row.user, options.storage.unwrap_or(row.call)))
    }

    /// The header of a job with checkpoints, once it has one.
    pub(super) async fn job_header(
        &self,
        row: &CallRow,
        options: CheckpointOptions,
    ) -> Result<Option<JobHeader>, JobStoreError> {
        let Some(job) = self.stored_job(row, options) else { return Ok(None) };
        job.header().await
    }

    /// The history of a call whose coordinator cannot be asked, if it is a job with checkpoints.
    pub(super) async fn stored_history(
        &self,
        row: &CallRow,
    ) -> Result<Option<Box<CheckpointHistory>>, CallError> {
        let Some(options) = self.checkpoint_options(row).await? else { return Ok(None) };
        let header = match self.job_header(row, options).await {
            // The job must still be found, in order to be cancelled.
            Err(JobStoreError::Corrupt(_)) => None,
            header => header?,
        };
        Ok(Some(history_of(header, options, is_suspended(row))))
    }

    /// The history for the record of a call that fails without running. A job must be able to fail
    /// while its header is unavailable, and its record must still lead to its checkpoint.
    pub(super) async fn final_history(
        &self,
        row: &CallRow,
    ) -> Result<Option<Box<CheckpointHistory>>, CallStoreError> {
        let options = match self.checkpoint_options(row).await {
            Err(CallStoreError::Damaged { .. }) => None,
            options => options?,
        };
        let Some(options) = options else { return Ok(None) };
        let header = self.job_header(row, options).await.unwrap_or(None);
        Ok(Some(history_of(header, options, false)))
    }

    async fn checkpoint_options(
        &self,
        row: &CallRow,
    ) -> Result<Option<CheckpointOptions>, CallStoreError> {
        if self.jobs.store().is_none() {
            return Ok(None);
        }
        let spec = self.rows.peek(row.call).await?.and_then(|it| StoredSpec::decode(&it.1).ok());
        Ok(spec.and_then(|(spec, _)| spec.checkpoints()))
    }
}

fn history_of(
    header: Option<JobHeader>,
    CheckpointOptions { every_ms, storage, .. }: CheckpointOptions,
    suspended: bool,
) -> Box<CheckpointHistory> {
    let history = header.map(|header| header.history).unwrap_or_default();
    Box::new(CheckpointHistory { every_ms, suspended, storage, ..history })
}

fn completed_error() -> CallError {
    CallError::new(Errno::Inval, "the call has already completed; see `faasm status`")
}
