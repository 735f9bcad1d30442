//! The state of a job on its launcher, shared with message handlers and followers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_calls::live::LiveCall;
use faasm_calls::role::{JobCall, JobInterruption};
use faasm_calls::spec::CallSpec;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_util::clock;
use faasm_util::plural::counted;
use faasm_wire::jobs::checkpoints::{CheckpointError, CheckpointHistory, Departure};
use faasm_wire::jobs::{JobMessage, JobRecord, RankRequestId, bundle};
use faasm_wire::mpi::MAX_RANKS;
use faasm_wire::mpi::processes::{MAX_JOB_RANKS, ProcessError, ProcessRequest, SpawnRequest};
use parking_lot::Mutex;
use rkyv::{Archive, Deserialize, Serialize};
use tokio::sync::mpsc;

use super::checkpoints::JobCheckpoints;
use super::launch::JobLauncher;
use super::outcome::OutcomeTally;
use super::output::{JobOutput, SavedJobOutput};
use super::pending::PendingJob;
use super::ports::{PortReplies, PortTable};
use super::stdin::{JobStdin, SavedJobStdin};
use super::{JobSpec, Jobs, QueueTerms};

/// A follower that reads nothing for this long is considered gone. It covers a reconnection.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(5);
const FOLLOWER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A spawn that the launcher has yet to process.
pub(super) type QueuedSpawn = (RankRequestId, SpawnRequest);

pub struct JobRun {
    pub(super) jobs: Arc<Jobs>,
    pub(super) call: CallId,
    pub spec: JobSpec,
    pub output: JobOutput,
    pub stdin: Mutex<JobStdin>,
    /// The bytes that precede the stream, if there is one.
    pub(super) initial_stdin_len: Option<u64>,
    /// Set until the job starts.
    pub(super) pending: Mutex<Option<PendingJob>>,
    /// Set if the job waits for cores and memory.
    pub(super) queue_terms: Option<QueueTerms>,
    pub(super) launch_deadline: OnceLock<Instant>,
    submitted_us: AtomicU64,
    /// Whether it has left this launcher's queue for that of another.
    has_left_queue: AtomicBool,
    shares_cores: AtomicBool,
    /// Whether some rank handles errors itself, so that the job survives the failure of another.
    is_tolerant: AtomicBool,
    /// Whether the job's file tree may be non-empty.
    has_files: AtomicBool,
    /// Whether the client may still fetch the files after the job has completed.
    retains_files: AtomicBool,
    /// Set once the job has received SIGTERM, with the ranks that have no handler for it.
    pub(super) declined_sigterm: Mutex<Option<BTreeSet<u32>>>,
    progress: Mutex<JobProgress>,
    pub(super) checkpoints: Option<JobCheckpoints>,
}

/// A [`JobRun`] in a checkpoint, apart from its log.
#[derive(Archive, Serialize, Deserialize)]
pub(super) struct SavedJobRun {
    pub stdin: SavedJobStdin,
    pub output: SavedJobOutput,
}

#[derive(Default)]
struct JobProgress {
    attempt: u32,
    status: String,
    tally: Option<OutcomeTally>,
    /// The node of each rank that has not terminated.
    running: BTreeMap<u32, NodeId>,
    /// The next unused job rank.
    next_rank: u32,
    ports: PortTable,
    spawns: Option<mpsc::Sender<QueuedSpawn>>,
}

impl JobRun {
    pub(super) fn new(
        jobs: Arc<Jobs>,
        spec: &CallSpec,
        job: JobSpec,
        entry: PendingJob,
        queue_terms: Option<QueueTerms>,
    ) -> Arc<Self> {
        let budget = jobs.calls.accounts.budget.clone();
        let bytes_per_rank = spec.entry.limits.rank_log();
        let output =
            JobOutput::new(job.tag_output, job.ranks, bytes_per_rank, budget, spec.user.clone());
        Arc::new(Self {
            jobs,
            call: spec.call,
            stdin: Mutex::new(JobStdin::new(job.stdin)),
            initial_stdin_len: job.stdin.then(|| bundle::stdin_len(&spec.input)),
            checkpoints: job.checkpoints.map(JobCheckpoints::new),
            spec: job,
            output,
            pending: Mutex::new(Some(entry)),
            queue_terms,
            launch_deadline: OnceLock::new(),
            submitted_us: AtomicU64::new(clock::now_us()),
            has_left_queue: AtomicBool::new(false),
            shares_cores: AtomicBool::new(false),
            is_tolerant: AtomicBool::new(false),
            has_files: AtomicBool::new(false),
            retains_files: AtomicBool::new(false),
            declined_sigterm: Mutex::default(),
            progress: Mutex::default(),
        })
    }

    pub(super) fn submitted_us(&self) -> u64 {
        self.submitted_us.load(Ordering::Relaxed)
    }

    /// How long ranks that start now may run. `spec` is that of the job or of a rank.
    pub(super) fn remaining_time(&self, spec: &CallSpec) -> Duration {
        match (self.launch_deadline.get(), self.queue_terms) {
            (Some(deadline), _) => clock::remaining(*deadline),
            (None, Some(terms)) => terms.time_limit,
            (None, None) => clock::remaining(spec.tree.deadline),
        }
    }

    pub(super) fn leave_queue(&self) {
        self.has_left_queue.store(true, Ordering::Release);
    }

    pub(super) fn set_shares_cores(&self, shares_cores: bool) {
        self.shares_cores.store(shares_cores, Ordering::Release);
    }

    /// The job whose id names this one's images and files, if it is another.
    pub(super) fn inherited_storage(&self) -> Option<CallId> {
        self.spec.checkpoints?.storage
    }

    /// Saves the job while its ranks are stopped. Also returns the log.
    pub(super) fn save(
        &self,
        stdin: SavedJobStdin,
    ) -> Result<(SavedJobRun, Bytes), CheckpointError> {
        self.check_ranks_running()?;
        // No `..`: a new field has to say how it survives a restart.
        let Self {
            jobs: _,
            call: _,
            spec: _,
            output,
            stdin: _,
            initial_stdin_len: _,
            pending: _,
            queue_terms: _,
            launch_deadline: _,
            submitted_us: _,
            has_left_queue: _,
            shares_cores: _,
            is_tolerant: _,
            has_files: _,
            retains_files: _,
            declined_sigterm: _,
            progress,
            checkpoints: _,
        } = self;
        // Ranks that have exited, spawned others or used ports prevent a checkpoint.
        let JobProgress {
            attempt: _,
            status: _,
            tally: _,
            running: _,
            next_rank: _,
            ports: _,
            spawns: _,
        } = *progress.lock();
        let (output, log) = output.save();
        Ok((SavedJobRun { stdin, output }, log))
    }

    pub(super) fn restore(&self, saved: SavedJobRun, log: &[u8]) -> Result<(), CallError> {
        let SavedJobRun { stdin, output } = saved;
        *self.stdin.lock() = stdin.into();
        let full =
            || CallError::new(Errno::Unavailable, "the node has no memory for the job's log");
        self.output.restore(output, log).then_some(()).ok_or_else(full)
    }

    /// Waits while a follower reads the output beyond the log, which is lost when the attempt ends.
    pub(super) async fn wait_for_follower(&self) {
        let (mut reached, mut deadline) = (0, clock::now() + FOLLOWER_TIMEOUT);
        while let (1.., offset) = self.output.backlog()
            && clock::now() < deadline
        {
            if std::mem::replace(&mut reached, offset) < offset {
                deadline = clock::now() + FOLLOWER_TIMEOUT;
            }
            tokio::time::sleep(FOLLOWER_POLL_INTERVAL).await;
        }
    }

    pub(super) fn check_ranks_running(&self) -> Result<(), CheckpointError> {
        let (progress, ranks) = (self.progress.lock(), self.spec.ranks);
        if progress.next_rank == ranks && progress.running.len() == ranks as usize {
            return Ok(());
        }
        let exited = (0..ranks).find(|rank| !progress.running.contains_key(rank));
        exited.map_or(Ok(()), |rank| Err(CheckpointError::of_rank(rank, "has exited or was lost")))
    }

    pub(super) fn on_printed(&self, rank: u32, text: &[u8]) {
        self.output.write(rank, text);
        self.checkpoints.iter().for_each(|state| state.on_printed(rank, text.len()));
    }

    pub(super) fn on_departure(&self, attempt: u32, node: NodeId, departure: Departure) {
        if self.has_begun(attempt) {
            self.checkpoints.iter().for_each(|state| state.on_departure(node, departure));
        }
    }

    /// Sets the status line: what the job is waiting for, or why it failed.
    pub(super) fn set_status(&self, status: impl Into<String>) {
        self.progress.lock().status = status.into();
    }

    /// Starts an attempt whose ranks run on `nodes`. Returns the queue of its spawns.
    pub(super) fn begin_attempt(
        &self,
        attempt: u32,
        nodes: &[NodeId],
    ) -> mpsc::Receiver<QueuedSpawn> {
        self.is_tolerant.store(false, Ordering::Release);
        let (sender, receiver) = mpsc::channel(MAX_RANKS as usize);
        *self.progress.lock() = JobProgress {
            attempt,
            status: String::new(),
            tally: Some(OutcomeTally::new(nodes)),
            running: (0..).zip(nodes.iter().copied()).collect(),
            next_rank: nodes.len() as u32,
            ports: PortTable::new(format!("faasm:{}:{attempt}", self.call)),
            spawns: Some(sender),
        };
        receiver
    }

    pub(super) fn attempt(&self) -> u32 {
        self.progress.lock().attempt
    }

    /// Whether this is the latest attempt that has started its ranks here.
    pub fn has_begun(&self, attempt: u32) -> bool {
        let progress = self.progress.lock();
        progress.attempt == attempt && progress.tally.is_some()
    }

    /// Before its ranks start, a job with checkpoints may not have restored its offset.
    pub(super) fn accepts_stdin(&self) -> bool {
        self.checkpoints.is_none() || self.progress.lock().tally.is_some()
    }

    /// Returns the ranks that have not terminated, with their nodes.
    pub(super) fn running_ranks(&self) -> Vec<(u32, NodeId)> {
        self.progress.lock().running.iter().map(|(rank, node)| (*rank, *node)).collect()
    }

    /// Allocates consecutive job ranks and returns the first, unless they are exhausted.
    pub(super) fn allocate_ranks(&self, count: u32) -> Option<u32> {
        let mut progress = self.progress.lock();
        let end = progress.next_rank.checked_add(count).filter(|end| *end <= MAX_JOB_RANKS)?;
        Some(std::mem::replace(&mut progress.next_rank, end))
    }

    /// Records spawned ranks that are about to start.
    pub(super) fn add_ranks(&self, first: u32, nodes: &[NodeId]) {
        self.with_tally(|tally| tally.add_ranks(first, nodes));
        self.progress.lock().running.extend((first..).zip(nodes.iter().copied()));
        self.output.add_ranks(nodes.len() as u32);
    }

    /// Releases what a terminated rank has held on the launcher.
    pub(super) fn remove_rank(&self, rank: u32) {
        let mut progress = self.progress.lock();
        progress.running.remove(&rank);
        let replies = progress.ports.on_rank_exit(rank);
        drop(progress);
        self.reply(replies);
    }

    pub(super) fn on_process_request(&self, id: RankRequestId, request: ProcessRequest) {
        let mut progress = self.progress.lock();
        // Any other rank is being aborted, and needs no reply.
        if id.attempt != progress.attempt || !progress.running.contains_key(&id.rank) {
            return;
        }
        let replies = match request {
            ProcessRequest::Port(request) => progress.ports.apply(id, request),
            ProcessRequest::Spawn(request) => {
                let queue = progress.spawns.as_ref();
                match queue.is_some_and(|queue| queue.try_send((id, request)).is_ok()) {
                    true => Vec::new(),
                    false => vec![(id, Err(ProcessError::Unavailable))],
                }
            }
        };
        drop(progress);
        self.reply(replies);
    }

    pub(super) fn on_wait_expired(&self, id: RankRequestId) {
        let replies = self.progress.lock().ports.expire(id);
        self.reply(replies);
    }

    /// Sends replies to those of their ranks that are still running.
    pub(super) fn reply(&self, replies: PortReplies) {
        for (id, result) in replies {
            let node = self.progress.lock().running.get(&id.rank).copied();
            if let Some(node) = node {
                self.jobs.notify(node, self.call, JobMessage::Reply(id, Box::new(result)), &[]);
            }
        }
    }

    /// Accesses the rank outcomes of the current attempt, which must have begun.
    pub(super) fn with_tally<T>(&self, access: impl FnOnce(&mut OutcomeTally) -> T) -> T {
        access(self.progress.lock().tally.as_mut().expect("an attempt has begun"))
    }

    /// Whether `rank` runs on `node`, and so whether that node's messages about it count.
    pub(super) fn runs_rank_on(&self, rank: u32, node: NodeId) -> bool {
        self.progress.lock().tally.as_ref().and_then(|tally| tally.node_of(rank)) == Some(node)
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

    pub(super) fn retain_files(&self) {
        self.retains_files.store(true, Ordering::Release);
    }

    pub(super) fn retains_files(&self) -> bool {
        self.retains_files.load(Ordering::Acquire)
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
        let nodes = progress.tally.as_ref().map_or_else(BTreeMap::new, OutcomeTally::ranks_by_node);
        let (traffic, by_node) =
            progress.tally.as_ref().map(OutcomeTally::traffic).unwrap_or_default();
        JobRecord {
            ranks: self.spec.ranks.max(nodes.values().sum()),
            attempt: progress.attempt,
            note: progress.status.clone(),
            nodes: nodes.into_iter().collect(),
            traffic,
            by_node,
        }
    }

    fn check_feasible(&self, spec: &CallSpec) -> Result<(), CallError> {
        let largest = || self.jobs.calls.node.scheduler.largest_memory(&spec.needs);
        self.queue_terms.map_or(Ok(()), |terms| terms.check_fits(largest()))
    }

    fn set_submitted_us(&self, submitted_us: u64) {
        self.submitted_us.store(submitted_us, Ordering::Relaxed);
    }

    fn queued_time_limit(&self) -> Option<Duration> {
        Some(self.queue_terms?.time_limit)
    }

    fn launch_deadline(&self) -> Option<Instant> {
        self.launch_deadline.get().copied()
    }

    fn shares_cores(&self) -> bool {
        self.shares_cores.load(Ordering::Acquire)
    }

    fn history(&self) -> Option<CheckpointHistory> {
        Some(self.checkpoints.as_ref()?.history.lock().clone())
    }

    fn inherit_history(&self, history: CheckpointHistory) {
        let state = self.checkpoints.as_ref().expect("the job takes checkpoints");
        *state.history.lock() = CheckpointHistory { storage: self.inherited_storage(), ..history };
    }

    fn interruption(&self) -> Option<JobInterruption> {
        if self.has_left_queue.load(Ordering::Acquire) {
            return Some(JobInterruption::Moved);
        }
        self.checkpoints.as_ref()?.interruption.get().copied()
    }

    fn status(&self) -> String {
        let progress = self.progress.lock();
        match progress.status.is_empty() {
            true => {
                let ranks = counted(self.spec.ranks, "rank");
                match progress.running.range(self.spec.ranks..).count() {
                    0 => ranks,
                    spawned => format!("{ranks} and {}", counted(spawned, "spawned rank")),
                }
            }
            false => progress.status.clone(),
        }
    }
}
