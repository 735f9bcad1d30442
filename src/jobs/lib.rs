//! MPI jobs, built on [`faasm_calls`]. A job is a call that runs no instance. Its launcher, the
//! counterpart of `mpirun`, reserves capacity for all ranks at once (gang scheduling), creates a
//! call for each rank, and derives the job's outcome from theirs.
//!
//! | File | Purpose |
//! |---|---|
//! | [`plan`] | The mapping of ranks to nodes; pure |
//! | [`pending`] | The jobs that have not started; pure |
//! | [`queue`] | The jobs that wait for cores and memory |
//! | `gang`, [`reservations`] | Reservation of permits, on the launcher and on each node |
//! | `run`, `launch` | A job on its launcher: starting, retrying and aborting ranks |
//! | `attempt` | The calls of an attempt's initial and spawned ranks |
//! | `ports` | The ports and service names of an attempt; pure |
//! | `requests` | The requests of ranks to their launcher |
//! | `ranks` | A rank on its node, and its messages to the launcher |
//! | `outcome` | The job's outcome, from those of its ranks; pure |
//! | `checkpoints` | Checkpoints, and restarts from them |
//! | `signals` | Signals for the ranks |
//! | `tree` | The file tree that all ranks share |
//! | [`output`], [`stdin`] | The merged output of the ranks, and streamed input |

mod attempt;
mod checkpoints;
mod gang;
mod launch;
mod outcome;
mod output;
mod pending;
mod plan;
mod ports;
mod queue;
mod ranks;
mod requests;
mod reservations;
mod run;
mod signals;
mod stdin;
mod tree;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use faasm_calls::accounts::CallPermit;
use faasm_calls::ports::CALL_REQUEST_TIMEOUT;
use faasm_calls::role::{CallRole, JobPort, RankCall};
use faasm_calls::spec::CallSpec;
use faasm_calls::{Calls, MAX_DEADLINE};
use faasm_instance::{CallTask, RankProvider};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_util::clock;
use faasm_wire::calls::{CallMessage, CallReply, CallRequest};
use faasm_wire::jobs::{JobMessage, JobRequest};
use faasm_wire::mpi::processes::{MAX_JOB_RANKS, ProcessError};
use faasm_wire::mpi::{MAX_RANKS, RankAssignment, WorldId};
use faasm_wire::protocol::PROTOCOL_0_5;
use parking_lot::Mutex;

pub use checkpoints::CheckpointServices;
use checkpoints::{LocalAttempts, RankGroups, RecentModules};
use gang::GangReservation;
use launch::{FinishedRanks, JobLauncher};
use pending::{PendingJobs, PendingLimits};
use plan::HostCapacity;
pub use plan::{CheckpointOptions, HostSpec, InvalidJobSpec, JobSpec, RankMapping};
pub use queue::QueueOptions;
use queue::{ClaimTable, NodeUsage, ONE_CORE, QueueTerms, WaitList};
use ranks::LocalRank;
use requests::{LauncherClient, PendingRequests};
use reservations::Reservations;
pub use run::JobRun;
use run::SavedJobRun;
pub use tree::FILE_RETENTION;
use tree::JobFiles;

/// The jobs that a node launches, and the ranks that it runs.
pub struct Jobs {
    calls: Arc<Calls>,
    /// `None` on a node without MPI.
    worlds: Option<Arc<dyn RankProvider>>,
    /// `None` in simulations.
    services: Option<CheckpointServices>,
    attempts: Mutex<LocalAttempts>,
    recent_modules: Mutex<RecentModules>,
    /// The jobs that start at once, and those that use the queue, until they start.
    immediate: Arc<PendingJobs>,
    queued: Arc<PendingJobs>,
    wait_list: WaitList,
    claims: Arc<ClaimTable>,
    launched: Mutex<HashMap<CallId, Arc<JobRun>>>,
    reservations: Mutex<Reservations>,
    requests: Mutex<PendingRequests>,
    /// Ranks with output to flush at the next tick.
    unflushed: Mutex<Vec<Weak<LocalRank>>>,
}

impl Jobs {
    /// Creates the job manager and registers it with `calls`.
    pub fn new(
        calls: Arc<Calls>,
        worlds: Option<Arc<dyn RankProvider>>,
        services: Option<CheckpointServices>,
    ) -> Arc<Self> {
        let (attempts, launched, reservations, requests, unflushed) = Default::default();
        let jobs = Arc::new(Self {
            calls,
            worlds,
            services,
            attempts,
            recent_modules: Mutex::default(),
            immediate: Arc::default(),
            queued: Arc::default(),
            wait_list: WaitList::default(),
            claims: Arc::default(),
            launched,
            reservations,
            requests,
            unflushed,
        });
        jobs.calls.set_jobs(Arc::<Self>::downgrade(&jobs));
        jobs
    }

    /// Validates and enqueues a job, and returns the role of its call.
    pub fn enqueue(self: &Arc<Self>, spec: &CallSpec, job: JobSpec) -> Result<CallRole, CallError> {
        job.validate().map_err(|error| CallError::new(Errno::Inval, error.to_string()))?;
        if job.checkpoints.is_some() || job.retries.is_some() {
            self.check_restart_options_allowed()?;
        }
        if job.checkpoints.is_some_and(|options| options.anywhere) {
            self.check_finalized("a job cannot use --checkpoint-anywhere")?;
        }
        if clock::remaining(spec.tree.deadline) > MAX_DEADLINE {
            self.check_finalized("a job cannot have a timeout above a day")?;
        }
        if job.checkpoints.is_some() && spec.tree.fencing_token == 0 {
            let detail = "a job with checkpoints is a durable call; submit it asynchronously, and \
                          follow its log";
            return Err(CallError::new(Errno::Inval, detail));
        }
        let is_queued =
            job.queue.enabled.unwrap_or(spec.tree.depth == 0 && self.queues_by_default());
        let (pending, limits, terms) = if is_queued {
            self.check_finalized("a job cannot use the queue")?;
            (&self.queued, PendingLimits::QUEUED, Some(QueueTerms::new(job.queue, spec)?))
        } else {
            (&self.immediate, PendingLimits::IMMEDIATE, None)
        };
        let Some(entry) = pending.join(&spec.key.user, spec.call, limits) else {
            let detail = format!(
                "the job queue on this node is full ({} jobs per user, {} in total); wait for \
                 queued jobs to start",
                limits.per_user, limits.per_node
            );
            return Err(CallError::new(Errno::Full, detail));
        };
        Ok(CallRole::Job(JobRun::new(self.clone(), spec, job, entry, terms)))
    }

    /// Whether a client's job waits for cores and memory if its request does not say.
    pub fn queues_by_default(&self) -> bool {
        self.calls.node.options.queue_jobs && self.is_finalized()
    }

    /// Rejects a feature of release 0.5 until the upgrade is finalized. `what` is a clause.
    pub fn check_finalized(&self, what: &str) -> Result<(), CallError> {
        if self.is_finalized() {
            return Ok(());
        }
        let detail = format!("{what} during an upgrade; run `faasm upgrade finalize`");
        Err(CallError::new(Errno::NoSys, detail))
    }

    pub fn is_finalized(&self) -> bool {
        self.calls.node.consensus.cluster_version().allows(PROTOCOL_0_5)
    }

    /// Returns a job that this node has launched and that has not completed.
    pub fn launched(&self, job: CallId) -> Option<Arc<JobRun>> {
        self.launched.lock().get(&job).cloned()
    }

    /// Writes bytes to a job's stdin at `offset`. Returns the offset for the next write, which is
    /// short of the end if the buffer is full.
    pub async fn write_stdin(
        self: &Arc<Self>,
        (job, launcher): (CallId, NodeId),
        offset: u64,
        bytes: Bytes,
        is_last: bool,
    ) -> Result<u64, CallError> {
        match self.request(launcher, job, JobRequest::WriteStdin(offset, is_last), bytes).await {
            Some((CallReply::AcceptedUpTo(next), _)) => Ok(next),
            _ => {
                let detail =
                    "failed to write to stdin: the call is not an MPI job, or has completed";
                Err(CallError::new(Errno::Inval, detail))
            }
        }
    }

    /// Handles a message about a job. Messages about a rank count only if they come from its node.
    pub fn on_message(&self, from: NodeId, job: CallId, message: JobMessage, body: &[u8]) {
        let run = |rank| self.launched(job).filter(|run| run.runs_rank_on(rank, from));
        match message {
            JobMessage::Printed(rank) => _ = run(rank).inspect(|run| run.on_printed(rank, body)),
            JobMessage::ToleratesFailures(rank) => _ = run(rank).inspect(|run| run.set_tolerant()),
            JobMessage::Release(ticket) => self.reservations.lock().release((from, job, ticket)),
            JobMessage::Request(id, request) => match run(id.rank) {
                Some(run) => run.on_process_request(id, *request),
                None => {
                    let reply = JobMessage::Reply(id, Box::new(Err(ProcessError::Unavailable)));
                    self.notify(from, job, reply, &[]);
                }
            },
            JobMessage::Departing(attempt, departure) => {
                self.launched(job).inspect(|run| run.on_departure(attempt, from, departure));
            }
            JobMessage::Signal(attempt, signal) => {
                self.signal_local_ranks((job, from), attempt, signal)
            }
            JobMessage::SignalDeclined(rank, signal) => {
                run(rank).inspect(|run| run.on_signal_declined(rank, signal));
            }
            JobMessage::Expire(id) => _ = run(id.rank).inspect(|run| run.on_wait_expired(id)),
            JobMessage::Reply(id, reply) => self.requests.lock().complete((from, job, id), *reply),
            JobMessage::Withdraw(attempt, first, count) => {
                let end = first.saturating_add(count.min(MAX_RANKS)).min(MAX_JOB_RANKS);
                if let Some(worlds) = &self.worlds {
                    worlds.withdraw(WorldId { world: job, attempt }, first..end);
                }
            }
        }
    }

    /// Handles a request about a job.
    pub fn on_request(
        self: &Arc<Self>,
        from: NodeId,
        job: CallId,
        request: JobRequest,
        body: &[u8],
    ) -> (CallReply, Bytes) {
        let reply = match (request, self.launched(job)) {
            (JobRequest::Reserve(ranks), _) => {
                self.reservations.lock().reserve(&self.calls, (from, job, ranks.ticket), &ranks)
            }
            (JobRequest::Claim(claim), _) => {
                let key = (from, job, claim.permits.ticket);
                let usage = NodeUsage::measure(&self.calls);
                self.reservations.lock().claim(&self.calls, key, &claim, (&self.claims, &usage))
            }
            (JobRequest::ReportQueue, _) => return (CallReply::Done, self.encoded_queue_report()),
            (JobRequest::WriteStdin(offset, is_last), Some(run)) if run.accepts_stdin() => {
                CallReply::AcceptedUpTo(run.stdin.lock().write(offset, body, is_last))
            }
            (JobRequest::ReadStdin(offset), Some(run)) if run.runs_rank_on(0, from) => {
                let (chunk, is_eof) = run.stdin.lock().read(offset);
                return (CallReply::Data(is_eof), chunk);
            }
            (JobRequest::WriteStdin(..) | JobRequest::ReadStdin(_), _) => CallReply::Unknown,
            (JobRequest::Expand(expansion), _) => {
                match self.worlds.as_ref().map(|worlds| worlds.expand(job, &expansion)) {
                    Some(Ok(())) => CallReply::Done,
                    _ => CallReply::Unknown,
                }
            }
            (JobRequest::Checkpoint(request), _) => {
                CallReply::Checkpoint(Box::new(self.on_checkpoint_request(from, job, *request)))
            }
            (JobRequest::Signal(signal), run) => {
                run.map_or(CallReply::Unknown, |run| run.on_signal(signal))
            }
            // Changes to the files of a completed job are never read.
            (JobRequest::WillWriteFiles, run) => {
                run.inspect(|run| run.set_has_files());
                CallReply::Done
            }
        };
        (reply, Bytes::new())
    }

    /// Flushes the output of ranks, releases expired reservations, and moves jobs off this node.
    pub fn tick(&self) {
        let unflushed = std::mem::take(&mut *self.unflushed.lock());
        unflushed.iter().filter_map(Weak::upgrade).for_each(|rank| _ = rank.flush());
        self.announce_departure();
        self.reservations.lock().trim(clock::now());
        self.trim_recent_modules(clock::now());
    }

    /// Releases the reservations of a node whose connection has closed.
    pub fn on_node_lost(&self, node: NodeId) {
        self.reservations.lock().release_node(node);
    }

    /// Sends a message to a node, which may be this one. Returns whether it was sent.
    fn notify(&self, to: NodeId, job: CallId, message: JobMessage, body: &[u8]) -> bool {
        let node = &self.calls.node;
        if to == node.me {
            self.on_message(to, job, message, body);
            return true;
        }
        node.net.send(to, &CallMessage::Job(job, message), Bytes::copy_from_slice(body)).is_ok()
    }

    /// Sends a request to a node, which may be this one. Returns `None` if it fails or times out.
    async fn request(
        self: &Arc<Self>,
        to: NodeId,
        job: CallId,
        request: JobRequest,
        body: Bytes,
    ) -> Option<(CallReply, Bytes)> {
        let node = &self.calls.node;
        if to == node.me {
            return Some(self.on_request(to, job, request, &body));
        }
        let deadline = clock::now() + CALL_REQUEST_TIMEOUT;
        node.net.request(to, CallRequest::Job(job, request), body, deadline).await.ok()
    }
}

impl JobPort for Jobs {
    fn chained_job_role(
        self: Arc<Self>,
        spec: &CallSpec,
        ranks: u32,
    ) -> Result<CallRole, CallError> {
        self.enqueue(spec, JobSpec::with_ranks(ranks))
    }

    fn take_reserved_permit(
        &self,
        launcher: NodeId,
        assignment: &RankAssignment,
        ticket: u64,
    ) -> Result<CallPermit, CallError> {
        self.reservations.lock().take((launcher, assignment.world, ticket)).ok_or_else(|| {
            let detail = "the rank's reservation has expired, or its launcher was lost";
            CallError::new(Errno::Full, detail)
        })
    }

    fn attach_rank(
        self: Arc<Self>,
        launcher: NodeId,
        assignment: &RankAssignment,
        task: &mut CallTask,
    ) -> Result<Arc<dyn RankCall>, CallError> {
        let attached = self.worlds.as_ref().map(|worlds| {
            let manager = LauncherClient::new(self.clone(), launcher, assignment);
            worlds.attach_rank(assignment, &task.control, manager)
        });
        let (attached, probe) = attached.transpose()?.unzip();
        let call = LocalRank::new(self.clone(), launcher, assignment, probe);
        let start = task.call.entry.settings.rank_start;
        if let Some(mut attached) = attached {
            let start = start.filter(|_| assignment.spawned.is_none());
            attached.pause = start.map(|it| self.add_pausable_rank(&call, assignment, task, it));
            task.rank = Some(attached);
        }
        let (user, job) = (&task.call.key.user, assignment.world);
        task.job_tree = task.files.as_ref().map(|files| {
            if start.is_some() {
                let storage = task.call.entry.settings.job_storage.unwrap_or(job);
                return files.checkpointed_tree(user, storage, assignment.attempt);
            }
            let mount = files.job_tree(user, job, assignment.attempt);
            self.announce_changes(&mount, job, launcher);
            mount
        });
        Ok(call)
    }
}
