//! Durable calls that are jobs with checkpoints: their suspension, their history between two
//! attempts, and the deletion of their storage.
//!
//! The row of a suspended job waits like that of a paused schedule.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_job_store::{JobHeader, JobStore, JobStoreError, StoredJob};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId};
use faasm_util::clock;
use faasm_wire::calls::records::{CallRow, RowOp, RowPhase, RowResponse};
use faasm_wire::jobs::checkpoints::{
    CheckpointHistory, CheckpointId, CheckpointReply, CheckpointRequest,
};

use super::Records;
use super::encoding::StoredSpec;

/// The due time of a suspended job, which never comes.
pub(super) const SUSPENDED_DUE_MS: u64 = u64::MAX;
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(3600);
const SUSPEND_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a node looks for completed jobs among the headers on its shards.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// A job's values are deleted once more after this time, to find those that were being written.
const LATE_WRITE_DELAY: Duration = Duration::from_secs(60);
/// Nodes exchange the usage of quotas once a second.
const USAGE_DELAY: Duration = Duration::from_secs(3);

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
            tokio::time::sleep(SUSPEND_POLL_INTERVAL).await;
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

    /// The header of a job with checkpoints, once it has one.
    pub(super) async fn job_header(
        &self,
        row: &CallRow,
    ) -> Result<Option<JobHeader>, JobStoreError> {
        let Some(store) = self.jobs.store() else { return Ok(None) };
        store.job(&row.user, row.call).header().await
    }

    /// The history of a call whose coordinator cannot be asked, if it is a job with checkpoints.
    pub(super) async fn stored_history(
        &self,
        row: &CallRow,
    ) -> Result<Option<Box<CheckpointHistory>>, CallError> {
        if self.jobs.store().is_none() {
            return Ok(None);
        }
        let spec = self.rows.peek(row.call).await?.and_then(|it| StoredSpec::decode(&it.1).ok());
        let Some(options) = spec.and_then(|(spec, _)| spec.checkpoints()) else { return Ok(None) };
        let history = match self.job_header(row).await {
            Ok(Some(header)) => header.history,
            // The job must still be found, in order to be cancelled.
            Ok(None) | Err(JobStoreError::Corrupt(_)) => CheckpointHistory::default(),
            Err(error) => return Err(error.into()),
        };
        let (every_ms, suspended) = (options.every_ms, is_suspended(row));
        Ok(Some(Box::new(CheckpointHistory { every_ms, suspended, ..history })))
    }

    /// Frees the quota that a job's images take, if it would otherwise fail to store its outcome.
    pub(super) async fn discard_images(&self, row: &CallRow) {
        let Some(store) = self.jobs.store() else { return };
        // The images of a successor must stay.
        let attempt = Attempt::first_of(row.fencing_token, row.prior_attempts).0;
        let last = CheckpointId { attempt, round: u32::MAX - 1 };
        match store.prune(&store.job(&row.user, row.call), last, &[]).await {
            Ok(()) => tokio::time::sleep(USAGE_DELAY).await,
            Err(error) => {
                tracing::warn!(job = %row.call, %error, "failed to delete a job's images")
            }
        }
    }

    /// Deletes the files that a completed job with checkpoints keeps beside its output.
    pub async fn delete_job_files(&self, call: CallId) -> Result<(), CallError> {
        let record = self.record(call).await?;
        let row = self.rows.get(call).await?.filter(|(row, _)| row.is_completed());
        match (record.details.checkpoints, row, self.jobs.store()) {
            (Some(_), Some((row, _)), Some(store)) => {
                Ok(store.delete_images_and_files(&store.job(&row.user, call)).await?)
            }
            _ => Err(CallError::new(
                Errno::Inval,
                "the call is not a completed job with checkpoints",
            )),
        }
    }

    /// Frees the images and files of jobs that have completed, until the future is dropped. Their
    /// launchers cannot do so, because a job restarts unless its outcome has been recorded.
    pub async fn free_completed_jobs(self: Arc<Self>) {
        let Some(store) = self.jobs.store() else { return };
        let mut completed = HashMap::new();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let previous = std::mem::take(&mut completed);
            for job in store.served_jobs().await {
                match self.free_job(store, &job, previous.get(&job.call).copied()).await {
                    Ok(last_pass) => completed.extend(last_pass.map(|at| (job.call, at))),
                    Err(error) => {
                        tracing::debug!(job = %job.call, %error, "failed to free a job; will retry");
                    }
                }
            }
        }
    }

    /// Returns when the last pass is due, if the first one is done.
    async fn free_job(
        &self,
        store: &JobStore,
        job: &StoredJob,
        last_pass: Option<Instant>,
    ) -> Result<Option<Instant>, CallError> {
        if last_pass.is_some_and(|at| clock::now() < at) {
            return Ok(last_pass);
        }
        let row = self.rows.get(job.call).await?;
        if row.as_ref().is_some_and(|(row, _)| !row.is_completed()) {
            return Ok(None);
        }
        // The job may have no client, so the files that its output omits last as long as its record.
        let may_retain = !matches!(job.header().await, Ok(Some(header)) if !header.retains_files);
        if last_pass.is_some() && !(may_retain && row.is_some()) {
            store.delete_images_and_files(job).await?;
            job.delete_header().await?;
            return Ok(None);
        }
        if !may_retain {
            store.delete_images_and_files(job).await?;
            return Ok(Some(clock::now() + LATE_WRITE_DELAY));
        }
        store.delete_images(job).await?;
        Ok(Some(clock::now() + faasm_jobs::FILE_RETENTION))
    }
}

fn completed_error() -> CallError {
    CallError::new(Errno::Inval, "the call has already completed; see `faasm status`")
}
