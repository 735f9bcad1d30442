//! The state of a job on its launcher, shared with message handlers and followers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::launch::JobLauncher;
use super::outcome::OutcomeTally;
use super::output::JobOutput;
use super::queue::JobQueueEntry;
use super::stdin::JobStdin;
use super::{JobSpec, Jobs};
use crate::calls::live::LiveCall;
use crate::calls::role::JobCall;
use crate::calls::spec::CallSpec;
use crate::id::NodeId;
use crate::plural::counted;
use crate::wire::jobs::JobRecord;

pub struct JobRun {
    pub(super) jobs: Arc<Jobs>,
    pub spec: JobSpec,
    pub output: JobOutput,
    pub stdin: Mutex<JobStdin>,
    /// Set while the job is queued.
    pub(super) queue_entry: Mutex<Option<JobQueueEntry>>,
    /// Whether some rank handles errors itself, so that the job survives the failure of another.
    is_tolerant: AtomicBool,
    /// Whether the job's file tree may be non-empty.
    has_files: AtomicBool,
    progress: Mutex<JobProgress>,
}

#[derive(Default)]
struct JobProgress {
    attempt: u32,
    status: String,
    nodes: Arc<[NodeId]>,
    tally: Option<OutcomeTally>,
}

impl JobRun {
    pub(super) fn new(
        jobs: Arc<Jobs>,
        spec: &CallSpec,
        job: JobSpec,
        entry: JobQueueEntry,
    ) -> Arc<Self> {
        let budget = jobs.calls.accounts.budget.clone();
        let bytes_per_rank = spec.entry.limits.rank_log();
        let output =
            JobOutput::new(job.tag_output, job.ranks, bytes_per_rank, budget, spec.user.clone());
        Arc::new(Self {
            jobs,
            stdin: Mutex::new(JobStdin::new(job.stdin)),
            spec: job,
            output,
            queue_entry: Mutex::new(Some(entry)),
            is_tolerant: AtomicBool::new(false),
            has_files: AtomicBool::new(false),
            progress: Mutex::default(),
        })
    }

    /// Sets the status line: what the job is waiting for, or why it failed.
    pub(super) fn set_status(&self, status: impl Into<String>) {
        self.progress.lock().status = status.into();
    }

    /// Starts an attempt whose ranks run on `nodes`.
    pub(super) fn begin_attempt(&self, attempt: u32, nodes: &[NodeId]) {
        self.is_tolerant.store(false, Ordering::Release);
        let mut progress = self.progress.lock();
        progress.attempt = attempt;
        progress.status.clear();
        progress.nodes = nodes.into();
        progress.tally = Some(OutcomeTally::new(nodes));
    }

    /// Accesses the rank outcomes of the current attempt, which must have begun.
    pub(super) fn with_tally<T>(&self, access: impl FnOnce(&mut OutcomeTally) -> T) -> T {
        access(self.progress.lock().tally.as_mut().expect("an attempt has begun"))
    }

    /// Whether `rank` runs on `node`, and so whether that node's messages about it count.
    pub(super) fn runs_rank_on(&self, rank: u32, node: NodeId) -> bool {
        self.progress.lock().nodes.get(rank as usize) == Some(&node)
    }

    pub(super) fn set_tolerant(&self) {
        self.is_tolerant.store(true, Ordering::Release);
    }

    pub(super) fn is_tolerant(&self) -> bool {
        self.is_tolerant.load(Ordering::Acquire)
    }

    /// Records that the job's file tree may be modified.
    pub(super) fn set_has_files(&self) {
        self.has_files.store(true, Ordering::Release);
    }

    pub(super) fn has_files(&self) -> bool {
        self.has_files.load(Ordering::Acquire)
    }
}

impl JobCall for JobRun {
    fn launch(self: Arc<Self>, live: Arc<LiveCall>) {
        JobLauncher::start(self, live);
    }

    fn record(&self) -> JobRecord {
        let progress = self.progress.lock();
        let mut nodes = BTreeMap::new();
        for node in progress.nodes.iter() {
            *nodes.entry(*node).or_insert(0) += 1;
        }
        let (traffic, by_node) =
            progress.tally.as_ref().map(OutcomeTally::traffic).unwrap_or_default();
        JobRecord {
            ranks: self.spec.ranks,
            attempt: progress.attempt,
            note: progress.status.clone(),
            nodes: nodes.into_iter().collect(),
            traffic,
            by_node,
        }
    }

    fn status(&self) -> String {
        let progress = self.progress.lock();
        match progress.status.is_empty() {
            true => counted(self.spec.ranks, "rank"),
            false => progress.status.clone(),
        }
    }
}
