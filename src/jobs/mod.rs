//! MPI jobs, built on [`crate::calls`]. A job is a call that runs no instance. Its launcher, the
//! counterpart of `mpirun`, reserves capacity for all ranks at once (gang scheduling), creates a
//! call for each rank, and derives the job's outcome from theirs.
//!
//! | File | Purpose |
//! |---|---|
//! | [`plan`] | The mapping of ranks to nodes; pure |
//! | [`queue`] | The order of jobs that wait for capacity; pure |
//! | `room`, [`reservations`] | Reservation of permits, on the launcher and on each node |
//! | `run`, `launch` | A job on its launcher: starting, retrying and aborting ranks |
//! | `ranks` | A rank on its node, and its messages to the launcher |
//! | `ending` | The job's outcome, from those of its ranks; pure |
//! | `tree` | The file tree that all ranks share |
//! | [`output`], [`stdin`] | The merged output of the ranks, and streamed input |

mod ending;
mod launch;
pub mod output;
pub mod plan;
pub mod queue;
mod ranks;
pub mod reservations;
mod room;
mod run;
pub mod stdin;
mod tree;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::calls::Calls;
use crate::calls::accounts::CallPermit;
use crate::calls::ports::ASK_TIME;
use crate::calls::role::{CallRole, JobPort, RankCall};
use crate::calls::spec::CallSpec;
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::{CallId, NodeId};
use crate::instance::{FunctionJob, RankSpace};
use crate::wire::calls::{CallMessage, CallReply, CallRequest};
use crate::wire::jobs::{JobMessage, JobRequest};
use crate::wire::mpi::RankSeat;

pub use plan::{HostSpec, JobSpec, RankMapping};
use queue::JobQueue;
use ranks::LocalRank;
use reservations::Reservations;
pub use run::JobRun;

/// The jobs that a node launches, and the ranks that it runs.
pub struct Jobs {
    calls: Arc<Calls>,
    /// `None` on a node without MPI.
    worlds: Option<Arc<dyn RankSpace>>,
    queue: Arc<JobQueue>,
    launched: Mutex<HashMap<CallId, Arc<JobRun>>>,
    reservations: Mutex<Reservations>,
    /// Ranks with output to flush at the next tick.
    writers: Mutex<Vec<Weak<LocalRank>>>,
}

impl Jobs {
    /// Creates the job manager and registers it with `calls`.
    pub fn new(calls: Arc<Calls>, worlds: Option<Arc<dyn RankSpace>>) -> Arc<Self> {
        let (queue, launched, reservations, writers) = Default::default();
        let jobs = Arc::new(Self { calls, worlds, queue, launched, reservations, writers });
        jobs.calls.set_jobs(Arc::<Self>::downgrade(&jobs));
        jobs
    }

    /// Validates and enqueues a job, and returns the role of its call.
    pub fn role(self: &Arc<Self>, spec: &CallSpec, job: JobSpec) -> Result<CallRole, CallError> {
        job.check().map_err(|why| CallError::new(Errno::Inval, why))?;
        let Some(place) = self.queue.join(&spec.key.user, spec.call) else {
            let detail = format!(
                "the job queue on this node is full ({} jobs per user, {} in total); wait for \
                 queued jobs to start",
                queue::PER_USER,
                queue::PER_NODE
            );
            return Err(CallError::new(Errno::Full, detail));
        };
        Ok(CallRole::Job(JobRun::new(self.clone(), spec, job, place)))
    }

    /// Returns a job that this node has launched and that has not completed.
    pub fn launched(&self, job: CallId) -> Option<Arc<JobRun>> {
        self.launched.lock().get(&job).cloned()
    }

    /// Writes bytes to a job's stdin at `offset`. Returns the offset for the next write, which is
    /// short of the end if the buffer is full.
    pub async fn type_into(
        &self,
        (job, launcher): (CallId, NodeId),
        at: u64,
        bytes: Bytes,
        last: bool,
    ) -> Result<u64, CallError> {
        match self.ask(launcher, job, JobRequest::Type(at, last), bytes).await {
            Some((CallReply::Taken(next), _)) => Ok(next),
            _ => Err(CallError::new(
                Errno::Inval,
                "failed to write to stdin: the call is not an MPI job, or has completed",
            )),
        }
    }

    /// Handles a message about a job. Messages about a rank count only if they come from its node.
    pub fn told(&self, from: NodeId, job: CallId, message: JobMessage, body: &[u8]) {
        let run = |rank| self.launched(job).filter(|run| run.is_on(rank, from));
        match message {
            JobMessage::Printed(rank) => _ = run(rank).inspect(|run| run.output.wrote(rank, body)),
            JobMessage::Tolerates(rank) => _ = run(rank).inspect(|run| run.tolerates()),
            JobMessage::Release(ticket) => self.reservations.lock().release((from, job, ticket)),
        }
    }

    /// Handles a request about a job.
    pub fn answer(
        &self,
        from: NodeId,
        job: CallId,
        request: JobRequest,
        body: &[u8],
    ) -> (CallReply, Bytes) {
        let reply = match (request, self.launched(job)) {
            (JobRequest::Reserve(asked), _) => {
                self.reservations.lock().reserve(&self.calls, (from, job, asked.ticket), &asked)
            }
            (JobRequest::Type(at, last), Some(run)) => {
                CallReply::Taken(run.typed.lock().wrote(at, body, last))
            }
            (JobRequest::Typed(at), Some(run)) if run.is_on(0, from) => {
                let (part, over) = run.typed.lock().read(at);
                return (CallReply::Text(over), part);
            }
            (JobRequest::Type(..) | JobRequest::Typed(_), _) => CallReply::Unknown,
            // Changes to the files of a completed job are never read.
            (JobRequest::Writes, run) => {
                run.inspect(|run| run.gets_files());
                CallReply::Done
            }
        };
        (reply, Bytes::new())
    }

    /// Flushes the output of ranks, and releases expired reservations.
    pub fn tick(&self) {
        let writers = std::mem::take(&mut *self.writers.lock());
        writers.iter().filter_map(Weak::upgrade).for_each(|rank| rank.pass_on());
        self.reservations.lock().trim(clock::now());
    }

    /// Releases the reservations of a node whose connection has closed.
    pub fn node_lost(&self, node: NodeId) {
        self.reservations.lock().lost(node);
    }

    /// Sends a message to a node, which may be this one. Returns whether it was sent.
    fn tell(&self, to: NodeId, job: CallId, message: JobMessage, body: &[u8]) -> bool {
        let node = &self.calls.node;
        if to == node.me {
            self.told(to, job, message, body);
            return true;
        }
        node.net.send(to, &CallMessage::Job(job, message), Bytes::copy_from_slice(body)).is_ok()
    }

    /// Sends a request to a node, which may be this one. Returns `None` if it fails or times out.
    async fn ask(
        &self,
        to: NodeId,
        job: CallId,
        request: JobRequest,
        body: Bytes,
    ) -> Option<(CallReply, Bytes)> {
        let node = &self.calls.node;
        if to == node.me {
            return Some(self.answer(to, job, request, &body));
        }
        node.net
            .request(to, CallRequest::Job(job, request), body, clock::now() + ASK_TIME)
            .await
            .ok()
    }
}

impl JobPort for Jobs {
    fn chained(self: Arc<Self>, spec: &CallSpec, ranks: u32) -> Result<CallRole, CallError> {
        self.role(spec, JobSpec::of(ranks))
    }

    fn reserved(&self, by: NodeId, seat: &RankSeat, ticket: u64) -> Result<CallPermit, CallError> {
        self.reservations.lock().take((by, seat.world, ticket)).ok_or_else(|| {
            let detail = "the rank's reservation has expired, or its launcher was lost";
            CallError::new(Errno::Full, detail)
        })
    }

    fn seat(
        self: Arc<Self>,
        launcher: NodeId,
        seat: &RankSeat,
        instance: &mut FunctionJob,
    ) -> Result<Arc<dyn RankCall>, CallError> {
        if let Some(worlds) = &self.worlds {
            instance.rank = Some(worlds.seat(seat, &instance.control)?);
        }
        if let Some(files) = &instance.files {
            let mount = files.of_job(&instance.call.key.user, seat.world, seat.epoch);
            self.announce_changes(&mount, seat.world, launcher);
            instance.job_tree = Some(mount);
        }
        Ok(LocalRank::new(self, launcher, seat))
    }
}
