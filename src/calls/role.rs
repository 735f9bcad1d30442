//! The kinds of calls, and the traits through which `faasm_jobs` serves MPI jobs and ranks, and
//! `faasm_actors` serves messages and activations.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_instance::activation::SharedActivationHost;
use faasm_instance::{CallControl, CallTask, RankEvent, TerminationReason};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::{ActorId, ActorTarget, MessageContext};
use faasm_wire::calls::endpoint::EndpointRequest;
use faasm_wire::jobs::checkpoints::CheckpointHistory;
use faasm_wire::jobs::{JobRecord, RankExitReport, SentTraffic};
use faasm_wire::mpi::RankAssignment;
use faasm_wire::objects::ActorBranch;
use futures_util::future::BoxFuture;

use super::accounts::CallPermit;
use super::budget::PayloadClass;
use super::endpoint::HttpExchange;
use super::live::LiveCall;
use super::spec::CallSpec;

pub enum CallRole {
    /// An ordinary function call.
    Plain,
    /// An MPI job. It runs no instance, and stays on its origin node.
    Job(Arc<dyn JobCall>),
    /// A rank of a job, with the ticket of its reserved permit.
    Rank(RankAssignment, u64),
    /// A call that serves an HTTP request. Only its origin has the exchange with the client.
    Endpoint(Arc<EndpointRequest>, Option<Arc<HttpExchange>>),
    /// A message to an actor. It runs no instance, and stays on its origin node.
    Message(Box<MessageCall>),
    /// The instance of an actor: a root call without a deadline, on the actor's owner.
    Activation(Arc<dyn ActivationCall>),
}

pub struct MessageCall {
    pub target: ActorTarget,
    /// Whether nobody awaits its outcome.
    pub is_one_way: bool,
    /// Whether a sender that gives up may send it again, so that it must not be cancelled.
    pub has_idempotency_key: bool,
}

impl CallRole {
    pub fn is_rank(&self) -> bool {
        matches!(self, Self::Rank(..))
    }

    pub fn payload_class(&self) -> PayloadClass {
        match self {
            Self::Message(message) => message.target.kind.into(),
            _ => PayloadClass::Ordinary,
        }
    }

    /// Whether an attempt that was lost can be replaced by another.
    pub fn allows_retry(&self) -> bool {
        match self {
            Self::Rank(..) => false,
            Self::Endpoint(_, Some(exchange)) => exchange.host().is_none(),
            _ => true,
        }
    }

    /// Whether a lapse of this node's session leaves the call alone. Activations are fenced by their
    /// own protocol, and nobody would resend a one-way message.
    pub(super) fn outlives_session(&self) -> bool {
        match self {
            Self::Activation(_) => true,
            Self::Message(message) => message.is_one_way,
            _ => false,
        }
    }

    /// Whether the call is a message that its sender resends after a termination for `reason`.
    pub fn is_resent_after(&self, reason: TerminationReason) -> bool {
        use TerminationReason::{ParentLost, SessionLapsed, Stopping};
        matches!(reason, Stopping | SessionLapsed | ParentLost)
            && self.target().is_some_and(|target| target.sequence.is_some())
    }

    /// The error of a call that is terminated without having an instance.
    pub fn termination_error(&self, reason: TerminationReason) -> CallError {
        if !self.is_resent_after(reason) {
            return reason.error();
        }
        let detail = "this node can no longer deliver the message; resend it through another";
        CallError::new(Errno::Unavailable, detail)
    }

    /// The recipient, if the call is a message.
    pub fn target(&self) -> Option<&ActorTarget> {
        self.message().map(|message| &message.target)
    }

    pub fn message(&self) -> Option<&MessageCall> {
        match self {
            Self::Message(message) => Some(message),
            _ => None,
        }
    }

    pub fn activation(&self) -> Option<&Arc<dyn ActivationCall>> {
        match self {
            Self::Activation(activation) => Some(activation),
            _ => None,
        }
    }

    pub fn job(&self) -> Option<&Arc<dyn JobCall>> {
        match self {
            Self::Job(job) => Some(job),
            _ => None,
        }
    }
}

/// The interface of a node's actors.
pub trait ActorPort: Send + Sync {
    /// Delivers a message, whose position is fixed on return, and passes its outcome to
    /// [`Calls::finish_message`](super::Calls::finish_message).
    fn submit(self: Arc<Self>, message: Arc<LiveCall>);
    /// Fails a message that was aborted, unless it has an outcome.
    fn abandon(self: Arc<Self>, message: CallId, reason: TerminationReason);
    /// Returns whether the actor existed.
    fn delete(self: Arc<Self>, actor: ActorId) -> BoxFuture<'static, Result<bool, CallError>>;
    fn generation(self: Arc<Self>, actor: ActorId) -> BoxFuture<'static, Result<u64, CallError>>;
}

/// An activation, as its call sees it.
pub trait ActivationCall: Send + Sync {
    fn actor(&self) -> &ActorId;
    fn host(self: Arc<Self>) -> SharedActivationHost;
    /// The reason for which the caller must abort it. `run_limit` applies to each message and hook.
    fn expire(
        &self,
        now: Instant,
        run_limit: Duration,
        control: &CallControl,
    ) -> Option<TerminationReason>;
    fn turn(&self) -> TurnContext;
    /// The waker for the completion of its children.
    fn waker(&self) -> Waker;
    /// Whether it may still use the objects of a branch that has completed. The nodes that have
    /// them ask about twice a second.
    fn keeps_objects_of(&self, branch: ActorBranch) -> bool;
    /// Whether that is true of any branch.
    fn keeps_objects(&self) -> bool;
    /// Adds a one-way message to the running turn of a durable actor.
    fn post(&self, to: ActorId, input: Bytes) -> Result<(), CallError>;
}

/// The latest turn of an activation.
#[derive(Debug, Clone, Copy, Default)]
pub struct TurnContext {
    pub number: u64,
    /// The message that it received last; `None` for an alarm.
    pub message: Option<MessageContext>,
}

/// The interface of a node's job manager.
pub trait JobPort: Send + Sync {
    /// Creates the role of a chained call that is a job with `ranks` ranks.
    fn chained_job_role(
        self: Arc<Self>,
        spec: &CallSpec,
        ranks: u32,
    ) -> Result<CallRole, CallError>;
    /// Takes a permit that the job's launcher has reserved on this node.
    fn take_reserved_permit(
        &self,
        launcher: NodeId,
        assignment: &RankAssignment,
        ticket: u64,
    ) -> Result<CallPermit, CallError>;
    /// Attaches a task to its job's MPI world and file tree.
    fn attach_rank(
        self: Arc<Self>,
        launcher: NodeId,
        assignment: &RankAssignment,
        task: &mut CallTask,
    ) -> Result<Arc<dyn RankCall>, CallError>;
}

/// A job on its launcher.
pub trait JobCall: Send + Sync {
    /// Runs the job, and passes its outcome to [`Calls::finish`](super::Calls::finish).
    fn launch(self: Arc<Self>, live: Arc<LiveCall>);
    /// A status line for users: what the job is waiting for, or its size.
    fn status(&self) -> String;
    /// The job's part of its call record.
    fn record(&self) -> JobRecord;
    /// Fails if no node could ever hold one of its ranks.
    fn check_feasible(&self, spec: &CallSpec) -> Result<(), CallError>;
    /// Sets the time of its request, which orders the queue, before the job is launched.
    fn set_submitted_us(&self, submitted_us: u64);
    /// How long its ranks may run, if it uses the queue.
    fn queued_time_limit(&self) -> Option<Duration>;
    /// Set once the ranks of such a job have started.
    fn launch_deadline(&self) -> Option<Instant>;
    /// Whether it has started on cores that other jobs use.
    fn shares_cores(&self) -> bool;
    /// `None` unless the job takes checkpoints.
    fn history(&self) -> Option<CheckpointHistory>;
    /// Sets the history of earlier attempts, before the job is launched.
    fn inherit_history(&self, history: CheckpointHistory);
    /// Set if the outcome of this attempt is not that of the job.
    fn interruption(&self) -> Option<JobInterruption>;
}

/// Why a durable job continues in another attempt, without using a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobInterruption {
    /// It continues when a user resumes it.
    Suspended,
    /// It continues at once.
    Moved,
}

/// A rank that runs on this node.
pub trait RankCall: Send + Sync {
    /// Forwards text that the rank has printed to its launcher.
    fn write_output(self: Arc<Self>, text: &[u8]);
    /// Waits for the job's stdin from `offset` on. Returns no bytes at end of file.
    fn read_stdin(&self, offset: u64) -> BoxFuture<'_, Bytes>;
    /// Records an event that affects the job's outcome.
    fn on_event(&self, event: RankEvent);
    /// The MPI function in which the rank is blocked, if any.
    fn blocked_in(&self) -> Option<&'static str>;
    /// The traffic that it has sent to other ranks.
    fn sent_traffic(&self) -> Vec<SentTraffic>;
    /// Flushes the output of a terminated rank, and returns its final report.
    fn finish(self: Arc<Self>) -> RankExitReport;
}
