//! The file tree that a job's ranks share. It is populated before they start and collected after
//! they terminate. Nodes notify the launcher before their first change, so that a job without files
//! does not depend on the nodes that store trees.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::role::JobCall;
use faasm_calls::spec::CallSpec;
use faasm_files::{
    FileError, FileTrees, JobDirectory, JobInput, JobResults, TreeListing, TreeMount,
};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, Name, NodeId};
use faasm_wire::bundle::MAGIC;
use faasm_wire::calls::CallReply;
use faasm_wire::jobs::{JobRequest, note_written_files};

use super::{JobRun, Jobs};

/// How many times a node tries to notify the launcher.
const MAX_NOTIFY_ATTEMPTS: u32 = 3;
const NOTIFY_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long files are kept that the client did not request and that are not in the output.
const UNREQUESTED_FILES_RETENTION: Duration = Duration::from_secs(600);

/// The files of one attempt of a job. They are deleted when this is dropped, or after
/// [`UNREQUESTED_FILES_RETENTION`].
pub struct JobFiles {
    directory: JobDirectory,
    /// The files that were submitted with the job.
    inputs: TreeListing,
    files_requested: bool,
    trees: Arc<dyn FileTrees>,
    user: Name,
    job: CallId,
    attempt: u32,
    run: Arc<JobRun>,
    /// Whether the client may still fetch the files after the job has completed.
    retain: AtomicBool,
}

impl Drop for JobFiles {
    fn drop(&mut self) {
        let (trees, user, job) = (self.trees.clone(), self.user.clone(), (self.job, self.attempt));
        let had_files = self.run.has_files();
        match *self.retain.get_mut() {
            true => self.run.jobs.calls.node.spawn(async move {
                tokio::time::sleep(UNREQUESTED_FILES_RETENTION).await;
                trees.delete_job_tree(&user, job, had_files);
            }),
            false => trees.delete_job_tree(&user, job, had_files),
        }
    }
}

impl JobFiles {
    /// Creates the tree of an attempt, with the files from the job's input. Returns `None` on a
    /// node without file storage.
    pub(super) async fn create(
        spec: &CallSpec,
        run: &Arc<JobRun>,
        attempt: u32,
    ) -> Result<Option<JobFiles>, CallError> {
        let Some(trees) = run.jobs.calls.node.files.clone() else { return Ok(None) };
        let invalid =
            |reason: &str| CallError::new(Errno::Inval, format!("invalid job files: {reason}"));
        let input = JobInput::parse(&spec.input).map_err(invalid)?;
        let (user, job) = (spec.key.user.clone(), spec.call);
        let (mount, run) = (trees.job_tree(&user, job, attempt), run.clone());
        let directory = match input.is_plain() {
            true => Ok(JobDirectory::at_root(mount)),
            false => {
                run.set_has_files();
                input.populate(mount).await
            }
        };
        let directory = directory.map_err(|error| {
            let code = match error {
                FileError::Quota => Errno::Quota,
                FileError::NoSpace => Errno::Full,
                FileError::Unavailable => Errno::Unavailable,
                _ => Errno::Inval,
            };
            CallError::new(code, format!("failed to store the job's files: {error}"))
        })?;
        let (inputs, files_requested) = (directory.list(), input.wants_full_results);
        let retain = AtomicBool::new(false);
        let files =
            Self { directory, inputs, files_requested, trees, user, job, attempt, run, retain };
        Ok(Some(files))
    }

    /// Builds the job's output from rank 0's output and the files that the ranks wrote. If the
    /// client did not request the files, the job's record says how many there are.
    pub async fn results(&self, output: Bytes, max_bytes: u64) -> Result<JobResults, FileError> {
        if self.run.has_files() {
            self.directory.mount.refresh().await?;
        }
        let results =
            self.directory.results(&self.inputs, (output, self.files_requested), max_bytes).await?;
        if results.written > 0 && !self.files_requested {
            self.run.set_status(note_written_files(&self.run.record().note, results.written));
            self.retain.store(!results.output.starts_with(MAGIC), Ordering::Relaxed);
        }
        Ok(results)
    }
}

impl Jobs {
    /// Arranges for the launcher to be notified before this node first changes the job's files.
    pub fn announce_changes(self: &Arc<Self>, mount: &TreeMount, job: CallId, launcher: NodeId) {
        let jobs = Arc::downgrade(self);
        mount.first_change.set_hook(Arc::new(move || {
            let jobs = jobs.upgrade();
            Box::pin(async move {
                let jobs = jobs.ok_or(FileError::Unavailable)?;
                for _ in 0..MAX_NOTIFY_ATTEMPTS {
                    let request = JobRequest::WillWriteFiles;
                    match jobs.request(launcher, job, request, Bytes::new()).await {
                        Some((CallReply::Done, _)) => return Ok(()),
                        _ => tokio::time::sleep(NOTIFY_RETRY_DELAY).await,
                    }
                }
                // The launcher is unreachable, so the job is lost as well.
                Err(FileError::Unavailable)
            })
        }));
    }
}
