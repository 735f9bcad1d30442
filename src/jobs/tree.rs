//! The file tree that a job's ranks share. It is populated before they start and collected after
//! they terminate. Nodes notify the launcher before their first change, so that a job without files
//! does not depend on the nodes that store trees.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::{JobRun, Jobs};
use crate::calls::role::JobCall;
use crate::calls::spec::CallSpec;
use crate::errno::{CallError, Errno};
use crate::files::{FileError, FileTrees, JobFolder, JobInput, JobResults, TreeListing, TreeMount};
use crate::id::{CallId, Name, NodeId};
use crate::wire::bundle::MAGIC;
use crate::wire::calls::CallReply;
use crate::wire::jobs::{JobRequest, wrote};

/// How many times a node tries to notify the launcher.
const ASKED: u32 = 3;
const PAUSE: Duration = Duration::from_millis(100);

/// How long files are kept that the client did not request and that are not in the output.
const KEPT: Duration = Duration::from_secs(600);

/// The files of one attempt of a job. They are deleted when this is dropped, or after [`KEPT`].
pub struct JobFiles {
    folder: JobFolder,
    /// The files that were submitted with the job.
    given: TreeListing,
    tells_all: bool,
    trees: Arc<dyn FileTrees>,
    user: Name,
    job: CallId,
    epoch: u32,
    run: Arc<JobRun>,
    /// Whether the client may still fetch the files after the job has completed.
    stay: AtomicBool,
}

impl Drop for JobFiles {
    fn drop(&mut self) {
        let (trees, user, job) = (self.trees.clone(), self.user.clone(), (self.job, self.epoch));
        let had_files = self.run.has_files();
        match *self.stay.get_mut() {
            true => self.run.jobs.calls.node.spawn(async move {
                tokio::time::sleep(KEPT).await;
                trees.forget_job(&user, job, had_files);
            }),
            false => trees.forget_job(&user, job, had_files),
        }
    }
}

impl JobFiles {
    /// Creates the tree of an attempt, with the files from the job's input. Returns `None` on a
    /// node without file storage.
    pub(super) async fn give(
        spec: &CallSpec,
        run: &Arc<JobRun>,
        epoch: u32,
    ) -> Result<Option<JobFiles>, CallError> {
        let Some(trees) = run.jobs.calls.node.files.clone() else { return Ok(None) };
        let bad = |why: &str| CallError::new(Errno::Inval, format!("invalid job files: {why}"));
        let input = JobInput::of(&spec.input).map_err(bad)?;
        let (user, job) = (spec.key.user.clone(), spec.call);
        let (mount, run) = (trees.of_job(&user, job, epoch), run.clone());
        let folder = match input.is_plain() {
            true => Ok(JobFolder::alone(mount)),
            false => {
                run.gets_files();
                input.put(mount).await
            }
        };
        let folder = folder.map_err(|error| {
            let code = match error {
                FileError::Quota => Errno::Quota,
                FileError::Full => Errno::Full,
                FileError::Unavailable => Errno::Unavailable,
                _ => Errno::Inval,
            };
            CallError::new(code, format!("failed to store the job's files: {error}"))
        })?;
        let (given, tells_all) = (folder.list(), input.tells_all);
        let stay = AtomicBool::new(false);
        Ok(Some(JobFiles { folder, given, tells_all, trees, user, job, epoch, run, stay }))
    }

    /// Builds the job's output from rank 0's output and the files that the ranks wrote. If the
    /// client did not request the files, the job's record says how many there are.
    pub async fn results(&self, output: Bytes, most: u64) -> Result<JobResults, FileError> {
        if self.run.has_files() {
            self.folder.mount.refresh().await?;
        }
        let left = self.folder.results(&self.given, (output, self.tells_all), most).await?;
        if left.written > 0 && !self.tells_all {
            self.run.says(wrote(&self.run.record().note, left.written));
            self.stay.store(!left.output.starts_with(MAGIC), Ordering::Relaxed);
        }
        Ok(left)
    }
}

impl Jobs {
    /// Arranges for the job's launcher to be notified before this node first changes the job's
    /// files.
    pub fn announce_changes(self: &Arc<Self>, mount: &TreeMount, job: CallId, launcher: NodeId) {
        let jobs = Arc::downgrade(self);
        mount.first_change.is_told_by(Arc::new(move || {
            let jobs = jobs.upgrade();
            Box::pin(async move {
                let jobs = jobs.ok_or(FileError::Unavailable)?;
                for _ in 0..ASKED {
                    match jobs.ask(launcher, job, JobRequest::Writes, Bytes::new()).await {
                        Some((CallReply::Done, _)) => return Ok(()),
                        _ => tokio::time::sleep(PAUSE).await,
                    }
                }
                // The launcher is unreachable, so the job is lost as well.
                Err(FileError::Unavailable)
            })
        }));
    }
}
