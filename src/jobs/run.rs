//! A job on the node that launches it: what its ranks, its readers and its launcher share.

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
use crate::wire::jobs::JobRecord;

/// A job on the node that launches it.
pub struct JobRun {
    pub(super) jobs: Arc<Jobs>,
    /// What was asked for.
    pub gang: JobSpec,
    /// What its ranks write.
    pub output: JobOutput,
    /// What comes on its stdin.
    pub typed: Mutex<JobStdin>,
    /// Its place in the queue, while it waits.
    pub(super) standing: Mutex<Option<QueuePlace>>,
    tolerates: AtomicBool,
    /// There may be something in its tree of files.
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

    /// Says what it waits for, or how it ended.
    pub(super) fn says(&self, note: impl Into<String>) {
        self.now.lock().note = note.into();
    }

    /// A try at it begins, on these nodes.
    pub(super) fn begins(&self, epoch: u32, nodes: &[NodeId]) {
        self.tolerates.store(false, Ordering::Release);
        let mut now = self.now.lock();
        now.epoch = epoch;
        now.note.clear();
        now.nodes = nodes.into();
        now.tally = Some(EndTally::new(nodes));
    }

    /// Does something with the ends of ranks so far.
    pub(super) fn tally<T>(&self, does: impl FnOnce(&mut EndTally) -> T) -> Option<T> {
        self.now.lock().tally.as_mut().map(does)
    }

    /// Whether a rank is on a node: what that node says of it is believed.
    pub(super) fn is_on(&self, rank: u32, node: NodeId) -> bool {
        self.now.lock().nodes.get(rank as usize) == Some(&node)
    }

    /// A rank handles errors itself.
    pub(super) fn tolerates(&self) {
        self.tolerates.store(true, Ordering::Release);
    }

    /// Whether some rank does.
    pub(super) fn is_tolerant(&self) -> bool {
        self.tolerates.load(Ordering::Acquire)
    }

    /// Something is put into its tree of files, or may be.
    pub(super) fn gets_files(&self) {
        self.has_files.store(true, Ordering::Release);
    }

    /// Whether something was.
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
            true => format!("{} ranks", self.gang.ranks),
            false => now.note.clone(),
        }
    }
}
