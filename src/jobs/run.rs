//! The state of a job on its launcher, shared with message handlers and followers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::ending::EndTally;
use super::launch::JobLauncher;
use super::output::JobOutput;
use super::queue::QueuePlace;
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
    pub gang: JobSpec,
    pub output: JobOutput,
    pub typed: Mutex<JobStdin>,
    /// Set while the job is queued.
    pub(super) standing: Mutex<Option<QueuePlace>>,
    /// Whether some rank handles errors itself, so that the job survives the failure of another.
    tolerates: AtomicBool,
    /// Whether the job's file tree may be non-empty.
    has_files: AtomicBool,
    now: Mutex<JobPhase>,
}

#[derive(Default)]
struct JobPhase {
    epoch: u32,
    note: String,
    nodes: Arc<[NodeId]>,
    tally: Option<EndTally>,
}

impl JobRun {
    pub(super) fn new(
        jobs: Arc<Jobs>,
        spec: &CallSpec,
        gang: JobSpec,
        place: QueuePlace,
    ) -> Arc<Self> {
        let budget = jobs.calls.accounts.budget.clone();
        let each = spec.entry.limits.rank_log();
        let output = JobOutput::new(gang.tag_output, gang.ranks, each, budget, spec.user.clone());
        Arc::new(Self {
            jobs,
            typed: Mutex::new(JobStdin::new(gang.stdin)),
            gang,
            output,
            standing: Mutex::new(Some(place)),
            tolerates: AtomicBool::new(false),
            has_files: AtomicBool::new(false),
            now: Mutex::default(),
        })
    }

    /// Sets the status line: what the job is waiting for, or why it failed.
    pub(super) fn says(&self, note: impl Into<String>) {
        self.now.lock().note = note.into();
    }

    /// Starts an attempt whose ranks run on `nodes`.
    pub(super) fn begins(&self, epoch: u32, nodes: &[NodeId]) {
        self.tolerates.store(false, Ordering::Release);
        let mut now = self.now.lock();
        now.epoch = epoch;
        now.note.clear();
        now.nodes = nodes.into();
        now.tally = Some(EndTally::new(nodes));
    }

    /// Accesses the rank outcomes of the current attempt, which must have begun.
    pub(super) fn tally<T>(&self, access: impl FnOnce(&mut EndTally) -> T) -> T {
        access(self.now.lock().tally.as_mut().expect("an attempt has begun"))
    }

    /// Whether `rank` runs on `node`, and so whether that node's messages about it count.
    pub(super) fn is_on(&self, rank: u32, node: NodeId) -> bool {
        self.now.lock().nodes.get(rank as usize) == Some(&node)
    }

    pub(super) fn tolerates(&self) {
        self.tolerates.store(true, Ordering::Release);
    }

    pub(super) fn is_tolerant(&self) -> bool {
        self.tolerates.load(Ordering::Acquire)
    }

    /// Records that the job's file tree may be modified.
    pub(super) fn gets_files(&self) {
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
        let now = self.now.lock();
        let mut nodes = BTreeMap::new();
        for node in now.nodes.iter() {
            *nodes.entry(*node).or_insert(0) += 1;
        }
        let (traffic, by_node) = now.tally.as_ref().map(EndTally::traffic).unwrap_or_default();
        JobRecord {
            ranks: self.gang.ranks,
            epoch: now.epoch,
            note: now.note.clone(),
            nodes: nodes.into_iter().collect(),
            traffic,
            by_node,
        }
    }

    fn note(&self) -> String {
        let now = self.now.lock();
        match now.note.is_empty() {
            true => counted(self.gang.ranks, "rank"),
            false => now.note.clone(),
        }
    }
}
