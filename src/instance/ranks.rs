//! The interface between the calls component, which places and starts the ranks of MPI jobs, and
//! the MPI implementation.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use faasm_types::errno::CallError;
use faasm_types::id::CallId;
use faasm_wire::jobs::stop::{StopOrder, StopReport};
use faasm_wire::jobs::{JobAbort, SentTraffic};
use faasm_wire::mpi::processes::{JobExpansion, ModuleFile, ProcessRequest, ProcessResult};
use faasm_wire::mpi::{RankAssignment, WorldId};
use futures_util::future::BoxFuture;

use super::checkpoint::{PollGate, RankPause, RankSaver};
use super::task::{CallControl, CallTask};

/// A rank's channel to its job's launcher, which starts ranks and keeps ports and service names.
pub trait ProcessManager: Send + Sync {
    /// Sends a request and waits for the reply. `timeout` limits a wait at a port.
    fn request(
        &self,
        request: ProcessRequest,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, ProcessResult>;
}

/// Observes a rank while it runs, and after it has exited.
pub trait RankProbe: Send + Sync {
    /// The traffic that it has sent to each peer.
    fn sent_traffic(&self) -> Vec<SentTraffic>;
    /// The MPI function in which it is blocked, if any.
    fn blocked_in(&self) -> Option<&'static str>;
}

/// Attaches calls to their MPI world as ranks.
pub trait RankProvider: Send + Sync {
    /// Attaches a rank that is about to run on this node, and returns the value for
    /// [`CallTask::rank`](super::CallTask::rank). Dropping the value ends the rank. `control` is
    /// used to terminate the rank when the job ends.
    fn attach_rank(
        &self,
        assignment: &RankAssignment,
        control: &Arc<CallControl>,
        manager: Arc<dyn ProcessManager>,
    ) -> Result<(Box<AttachedRank>, Arc<dyn RankProbe>), CallError>;

    /// Adds ranks to a job before they start on any node.
    fn expand(&self, job: CallId, expansion: &JobExpansion) -> Result<(), CallError>;

    /// Removes added ranks that will not start. A range from 0 means that no further rank will.
    fn withdraw(&self, world: WorldId, ranks: Range<u32>);

    /// Handles one round of a [stop](super::checkpoint::StopCoordinator) for the local ranks.
    fn stop_ranks(&self, _world: WorldId, _order: &StopOrder) -> StopReport {
        StopReport::default()
    }

    /// Ends a stop. No node may still be copying a rank, because messages change its memory.
    fn release_ranks(&self, _world: WorldId, _stop: u64) {}

    /// Why this attempt was aborted, if it was. It is queried when a local rank has exited.
    fn aborted(&self, _world: CallId, _attempt: u32) -> Option<JobAbort> {
        None
    }
}

/// A rank that is ready to run.
pub struct AttachedRank {
    /// The MPI implementation's state for the rank.
    pub rank: Box<dyn Any + Send + Sync>,
    /// The number of the job's ranks on this node, including this one.
    pub local_ranks: u32,
    /// Set if it was spawned from a module in the job's files.
    pub module_file: Option<ModuleFile>,
    /// Set if its job has checkpoints. Its module must then be resumable.
    pub pause: Option<Arc<RankPause>>,
    pub saver: &'static dyn RankSaver,
    /// Without one, its polls never stop.
    pub gate: Option<Arc<dyn PollGate>>,
}

impl AttachedRank {
    pub(super) fn of(task: &CallTask) -> Option<&Self> {
        task.rank.as_deref()?.downcast_ref()
    }

    /// Splits an attached rank into its fields. A value of any other type is treated as the only
    /// rank on its node.
    pub(super) fn split(attached: Box<dyn Any + Send + Sync>) -> (Box<dyn Any + Send + Sync>, u32) {
        attached
            .downcast::<Self>()
            .map_or_else(|rank| (rank, 1), |attached| (attached.rank, attached.local_ranks))
    }
}

/// A step that a rank reports, so that its job can interpret the rank's exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RankEvent {
    /// The rank called `MPI_Init`.
    Initialized,
    /// The rank called `MPI_Finalize`.
    Finalized,
    /// The rank handles errors itself, so the job continues when another rank fails.
    ToleratesFailures,
    /// The rank reacted to a failure: it queried the failed ranks, or continued without them.
    HandledFailure,
    /// The rank has no handler for the SIGTERM that it was sent.
    DeclinedSigterm,
}
