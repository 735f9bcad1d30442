//! The file tree that a job's ranks share. It is populated before they start and collected after
//! they terminate. Nodes notify the launcher before their first change, so that a job without files
//! does not depend on the nodes that store trees.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::role::JobCall;
use faasm_calls::spec::CallSpec;
use faasm_files::{
    FileError, FileTrees, JobDirectory, JobInput, JobResults, TreeCheckpointError, TreeCheckpoints,
    TreeListing, TreeMount,
};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, Name, NodeId};
use faasm_wire::calls::CallReply;
use faasm_wire::jobs::bundle::MAGIC;
use faasm_wire::jobs::{JobRequest, note_written_files};

use super::{JobRun, Jobs};

/// How many times a node tries to notify the launcher.
const MAX_NOTIFY_ATTEMPTS: u32 = 3;
const NOTIFY_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long files are kept that are not in the job's output.
pub const FILE_RETENTION: Duration = Duration::from_secs(600);

/// The files of one attempt of a job. They are deleted when this is dropped, or after
/// [`FILE_RETENTION`], unless they [last as long as its record](Self::last_with_record).
pub struct JobFiles {
    directory: JobDirectory,
    /// The files that were submitted with the job.
    inputs: TreeListing,
    files_requested: bool,
    is_durable: bool,
    trees: Arc<dyn FileTrees>,
    user: Name,
    job: CallId,
    attempt: u32,
    run: Arc<JobRun>,
}

impl Drop for JobFiles {
    fn drop(&mut self) {
        let (trees, user, job) = (self.trees.clone(), self.user.clone(), (self.job, self.attempt));
        let had_files = self.run.has_files();
        match self.run.retains_files() {
            // They are deleted with the job's images.
            _ if self.run.checkpoints.is_some() => {}
            // This only unmounts the tree. The sweep of file trees deletes it after the record.
            true if self.last_with_record() => trees.delete_job_tree(&user, job, false),
            true => self.run.jobs.calls.node.spawn(async move {
                tokio::time::sleep(FILE_RETENTION).await;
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
        let input = parse_input(spec)?;
        let (user, job) = (spec.key.user.clone(), spec.call);
        let (mount, run) = (trees.job_tree(&user, job, attempt), run.clone());
        let directory = match input.is_plain() {
            true => Ok(JobDirectory::at_root(mount)),
            false => {
                run.set_has_files();
                input.populate(mount).await
            }
        };
        let directory = directory.map_err(store_error)?;
        let (inputs, files_requested) = (directory.list(), input.wants_full_results);
        let is_durable = spec.tree.depth == 0 && spec.tree.fencing_token > 0;
        Ok(Some(Self {
            directory,
            inputs,
            files_requested,
            is_durable,
            trees,
            user,
            job,
            attempt,
            run,
        }))
    }

    /// Creates the tree of an attempt from the job's last checkpoint, or else from its input.
    pub(super) async fn with_checkpoints(
        spec: &CallSpec,
        run: &Arc<JobRun>,
        attempt: u32,
        saved: Option<Bytes>,
    ) -> Result<(Self, TreeCheckpoints), CallError> {
        let trees = run.jobs.calls.node.files.clone().expect("a node with checkpoints has files");
        let (input, user, job) = (parse_input(spec)?, spec.key.user.clone(), spec.call);
        let storage = run.inherited_storage().unwrap_or(job);
        let (mount, run) = (trees.checkpointed_tree(&user, storage, attempt), run.clone());
        run.set_has_files();
        let tree = TreeCheckpoints::start(mount, &input, saved.as_deref()).await;
        let tree = tree.map_err(start_error)?;
        let (directory, inputs) = (tree.directory().clone(), tree.inputs().clone());
        let files_requested = input.wants_full_results;
        let is_durable = true;
        Ok((
            Self { directory, inputs, files_requested, is_durable, trees, user, job, attempt, run },
            tree,
        ))
    }

    /// Whether the files that the output omits last as long as the job's record. The client of a
    /// durable job may come for them at any time.
    pub fn last_with_record(&self) -> bool {
        self.run.checkpoints.is_some() || (self.is_durable && self.files_requested)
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
            let (note, has_checkpoints) = (self.run.record().note, self.run.checkpoints.is_some());
            self.run.set_status(note_written_files(&note, results.written, has_checkpoints));
            if !results.output.starts_with(MAGIC) {
                self.run.retain_files();
            }
        }
        Ok(results)
    }
}

fn parse_input(spec: &CallSpec) -> Result<JobInput, CallError> {
    let invalid = |reason| CallError::new(Errno::Inval, format!("invalid job files: {reason}"));
    JobInput::parse(&spec.input).map_err(invalid)
}

/// A job with checkpoints starts again after `FAASM_EUNAVAILABLE`, without using a retry.
fn start_error(error: TreeCheckpointError) -> CallError {
    match error {
        TreeCheckpointError::Start(error) if error != FileError::NoSpace => store_error(error),
        _ if error.is_transient() => CallError::new(Errno::Unavailable, error.to_string()),
        _ => CallError::new(Errno::Io, error.to_string()),
    }
}

fn store_error(error: FileError) -> CallError {
    let code = match error {
        FileError::Quota => Errno::Quota,
        FileError::NoSpace => Errno::Full,
        FileError::Irreparable => Errno::Io,
        FileError::Unavailable | FileError::Damaged => Errno::Unavailable,
        _ => Errno::Inval,
    };
    CallError::new(code, format!("failed to store the job's files: {error}"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_with_checkpoints_waits_for_disk_space_but_not_for_quota_to_store_its_input() {
        let code = |error| start_error(TreeCheckpointError::Start(error)).code;
        assert_eq!(code(FileError::NoSpace), Errno::Unavailable);
        assert_eq!(code(FileError::Quota), Errno::Quota);
    }
}
