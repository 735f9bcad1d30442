//! Deletes the images and files of jobs with checkpoints that have completed. Their launchers cannot
//! do so, because a job restarts unless its outcome has been recorded.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_job_store::{
    CheckpointRetention, JobHeader, JobStore, JobStoreError, StoredJob, USAGE_DELAY,
};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId};
use faasm_util::clock;
use faasm_wire::calls::records::CallRow;
use faasm_wire::jobs::checkpoints::CheckpointId;

use super::Records;
use super::continuation::{is_kept, last_attempt_of};

/// How often a node looks for completed jobs among the headers on its shards.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How often it checks whether a kept checkpoint is still wanted.
const KEPT_INTERVAL: Duration = Duration::from_secs(6);
/// A job's values are deleted once more after this time, to find those that were being written.
const LATE_WRITE_DELAY: Duration = Duration::from_secs(60);

/// What the sweep remembers of a job that has completed.
#[derive(Clone, Copy)]
struct SweptJob {
    next_pass: Instant,
    has_freed_images: bool,
}

impl Records {
    /// Frees the quota that the images of a successful job take, if its outcome does not fit beside them.
    pub(super) async fn discard_images(&self, row: &CallRow, storage: Option<CallId>) {
        let Some(store) = self.jobs.store() else { return };
        let job = store.job(&row.user, storage.unwrap_or(row.call));
        // The images of a successor must stay.
        let attempt = Attempt::first_of(row.fencing_token, row.prior_attempts).0;
        let discard = async {
            job.mark_discarded(attempt).await?;
            store.prune(&job, CheckpointId { attempt, round: u32::MAX - 1 }, &[]).await
        };
        match discard.await {
            Ok(()) => tokio::time::sleep(USAGE_DELAY).await,
            Err(error) => {
                tracing::warn!(job = %row.call, %error, "failed to delete a job's images")
            }
        }
    }

    /// Deletes the files that a completed job keeps beside its output, and its last checkpoint, which
    /// needs them.
    pub async fn delete_job_files(&self, call: CallId) -> Result<(), CallError> {
        let record = self.record(call).await?;
        let row = self.rows.get(call).await?.filter(|(row, _)| row.is_completed());
        let is_job = record.job.is_some() || record.details.checkpoints.is_some();
        let (true, Some((row, _)), Some(store)) = (is_job, row, self.jobs.store()) else {
            let detail = "the call is not a completed job that was detached or had checkpoints";
            return Err(CallError::new(Errno::Inval, detail));
        };
        let Some(history) = record.details.checkpoints else {
            return Ok(store.delete_images_and_files(&store.job(&row.user, call)).await?);
        };
        history.check_not_continued()?;
        let job = store.job(&row.user, history.storage.unwrap_or(call));
        match job.mark_discarded(last_attempt_of(&row)).await {
            // No job can continue from a header that cannot be read.
            Err(JobStoreError::Corrupt(_)) => {}
            marked => marked?,
        }
        Ok(store.delete_images_and_files(&job).await?)
    }

    /// Whether a job's id may still name files or images. They outlive its record if another job
    /// continues it. In case of doubt, it does.
    pub async fn may_have_files(&self, user: &str, job: CallId) -> bool {
        if !matches!(self.record(job).await, Err(error) if error.code == Errno::NoEnt) {
            return true;
        }
        let Some(store) = self.jobs.store() else { return false };
        store.job(user, job).header().await != Ok(None)
    }

    /// Frees the images and files of jobs that have completed, until the future is dropped.
    pub async fn free_completed_jobs(self: Arc<Self>) {
        let Some(store) = self.jobs.store() else { return };
        let mut completed = HashMap::new();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let previous = std::mem::take(&mut completed);
            for job in store.served_jobs().await {
                match self.sweep_job(store, &job, previous.get(&job.call).copied()).await {
                    Ok(swept) => completed.extend(swept.map(|swept| (job.call, swept))),
                    Err(error) => {
                        tracing::debug!(job = %job.call, %error, "failed to free a job; will retry");
                    }
                }
            }
        }
    }

    /// Returns `None` if the job has not completed, or if nothing is left of it.
    async fn sweep_job(
        &self,
        store: &JobStore,
        job: &StoredJob,
        previous: Option<SweptJob>,
    ) -> Result<Option<SweptJob>, CallError> {
        if previous.is_some_and(|swept| clock::now() < swept.next_pass) {
            return Ok(previous);
        }
        let owner_in = |header: &Option<JobHeader>| header.as_ref().and_then(|header| header.owner);
        let owner = owner_in(&readable_header(job).await?);
        let row = self.last_continuation(owner.unwrap_or(job.call)).await?;
        if row.as_ref().is_some_and(|row| !row.is_completed()) {
            return Ok(None);
        }
        // The job may have committed a checkpoint, or got a successor, before its row was read.
        let header = readable_header(job).await?;
        if owner_in(&header) != owner {
            return Ok(None);
        }
        if let Some(header) = &header {
            if row.as_ref().is_some_and(|row| is_kept(row, header)) {
                keep_checkpoint(store, job, header).await?;
                let next_pass = clock::now() + KEPT_INTERVAL;
                return Ok(Some(SweptJob { next_pass, has_freed_images: false }));
            }
            if header.retention != CheckpointRetention::Never {
                job.mark_discarded(header.attempt).await?;
            }
        }
        // The job may have no client, so the files that its output omits last as long as its record.
        let may_retain = header.is_none_or(|header| header.retains_files);
        if previous.is_some_and(|swept| swept.has_freed_images) && !(may_retain && row.is_some()) {
            store.delete_images_and_files(job).await?;
            job.delete_header().await?;
            return Ok(None);
        }
        let delay = if may_retain {
            store.delete_images(job).await?;
            faasm_jobs::FILE_RETENTION
        } else {
            store.delete_images_and_files(job).await?;
            LATE_WRITE_DELAY
        };
        Ok(Some(SweptJob { next_pass: clock::now() + delay, has_freed_images: true }))
    }
}

async fn readable_header(job: &StoredJob) -> Result<Option<JobHeader>, JobStoreError> {
    match job.header().await {
        Err(JobStoreError::Corrupt(_)) => Ok(None),
        header => header,
    }
}

/// Marks the checkpoint of a failed job as one that a lack of quota may evict.
async fn keep_checkpoint(
    store: &JobStore,
    job: &StoredJob,
    header: &JobHeader,
) -> Result<(), JobStoreError> {
    if !matches!(header.retention, CheckpointRetention::Kept { .. }) {
        let kept = CheckpointRetention::Kept { since_ms: clock::now_ms() };
        return job.raise_retention(header.attempt, kept).await;
    }
    if store.available_bytes(job).await? == 0 {
        store.evict_kept(job, 1).await?;
    }
    Ok(())
}
