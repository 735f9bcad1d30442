//! MPI jobs, over the handle of [`crate::calls`]. A call that is a job runs no instance: its
//! launcher reserves room for all ranks on the nodes, makes a call for each rank, and derives the
//! job's end from the ends of the ranks.
//!
//! | file | what it decides |
//! |---|---|
//! | [`plan`] | which rank goes to which node; pure |
//! | [`queue`] | the order of jobs that wait for room; pure |
//! | `room`, [`reservations`] | how a launcher gets room for all ranks, and what each node reserves |
//! | `run`, `launch` | a job on its launcher: when ranks start, and when those that are left are ended |
//! | `ranks` | a rank on its node: what it tells its launcher |
//! | `ending` | how the job ended, from the ends of its ranks; pure |
//! | `tree` | the files of the job, one tree for all ranks |
//! | [`output`], [`stdin`] | in which order the ranks' lines appear; input that arrives meanwhile |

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
    /// The worlds of MPI, if the node has any.
    worlds: Option<Arc<dyn RankSpace>>,
    queue: Arc<JobQueue>,
    launched: Mutex<HashMap<CallId, Arc<JobRun>>>,
    reservations: Mutex<Reservations>,
    /// Ranks that have printed since the last tick.
    writers: Mutex<Vec<Weak<LocalRank>>>,
}

impl Jobs {
    /// Runs the jobs of these calls.
    pub fn new(calls: Arc<Calls>, worlds: Option<Arc<dyn RankSpace>>) -> Arc<Self> {
        let (queue, launched, reservations, writers) = Default::default();
        let jobs = Arc::new(Self { calls, worlds, queue, launched, reservations, writers });
        jobs.calls.set_jobs(Arc::<Self>::downgrade(&jobs));
        jobs
    }

    /// The role that makes a call this job, with its place in the queue.
    pub fn role(self: &Arc<Self>, spec: &CallSpec, job: JobSpec) -> Result<CallRole, CallError> {
        job.check().map_err(|why| CallError::new(Errno::Inval, why))?;
        let Some(place) = self.queue.join(&spec.key.user, spec.call) else {
            let detail = format!(
                "{} jobs of this user, or {} in all, wait for room on this node already",
                queue::PER_USER,
                queue::PER_NODE
            );
            return Err(CallError::new(Errno::Full, detail));
        };
        Ok(CallRole::Job(JobRun::new(self.clone(), spec, job, place)))
    }

    /// A job that this node launched and that has not ended.
    pub fn launched(&self, job: CallId) -> Option<Arc<JobRun>> {
        self.launched.lock().get(&job).cloned()
    }

    /// Passes bytes to the stdin of a job, from byte `at` on. Returns where the next ones belong,
    /// which is less when rank 0 reads more slowly.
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
                "the call is no job, or has ended: it has no stdin",
            )),
        }
    }

    /// Takes a message about a job. Only the node of a rank is believed about it.
    pub fn told(&self, from: NodeId, job: CallId, message: JobMessage, body: &[u8]) {
        let run = |rank| self.launched(job).filter(|run| run.is_on(rank, from));
        match message {
            JobMessage::Printed(rank) => _ = run(rank).inspect(|run| run.output.wrote(rank, body)),
            JobMessage::Tolerates(rank) => _ = run(rank).inspect(|run| run.tolerates()),
            JobMessage::Release(ticket) => self.reservations.lock().release((from, job, ticket)),
        }
    }

    /// Answers a request about a job.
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
            // Nobody asks for what is changed of a job that is over.
            (JobRequest::Writes, run) => {
                run.inspect(|run| run.gets_files());
                CallReply::Done
            }
        };
        (reply, Bytes::new())
    }

    /// A little time has passed: passes on what ranks printed, and ends old reservations.
    pub fn tick(&self) {
        let writers = std::mem::take(&mut *self.writers.lock());
        writers.iter().filter_map(Weak::upgrade).for_each(|rank| rank.pass_on());
        self.reservations.lock().trim(clock::now());
    }

    /// The connection to a node has ended, and with it what that node had reserved.
    pub fn node_lost(&self, node: NodeId) {
        self.reservations.lock().lost(node);
    }

    /// Tells a node, which may be this one. Returns whether the message is on its way.
    fn tell(&self, to: NodeId, job: CallId, message: JobMessage, body: &[u8]) -> bool {
        let node = &self.calls.node;
        if to == node.me {
            self.told(to, job, message, body);
            return true;
        }
        node.net.send(to, &CallMessage::Job(job, message), Bytes::copy_from_slice(body)).is_ok()
    }

    /// Asks a node, which may be this one; `None` when it does not answer in time.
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
            let detail = "no place is kept for this rank: its launcher was too slow, or is gone";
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
