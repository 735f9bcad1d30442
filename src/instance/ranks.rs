//! The interface between the calls component, which places and starts the ranks of MPI jobs, and
//! the MPI implementation.

use std::any::Any;
use std::sync::Arc;

use super::task::CallControl;
use crate::errno::CallError;
use crate::id::CallId;
use crate::wire::jobs::{JobAbort, SentTraffic};
use crate::wire::mpi::RankAssignment;

/// Attaches calls to their MPI world as ranks.
pub trait RankProvider: Send + Sync {
    /// Attaches a rank that is about to run on this node, and returns the value for
    /// [`CallTask::rank`](super::CallTask::rank). Dropping the value ends the rank. `control` is
    /// used to terminate the rank when the job ends.
    fn attach_rank(
        &self,
        assignment: &RankAssignment,
        control: &Arc<CallControl>,
    ) -> Result<Box<dyn Any + Send + Sync>, CallError>;

    /// The traffic that a local rank has sent to each peer in this attempt. It is queried while the
    /// rank runs, and once after it exits.
    fn sent_traffic(&self, _world: CallId, _attempt: u32, _rank: u32) -> Vec<SentTraffic> {
        Vec::new()
    }

    /// The MPI function in which a local rank is blocked, if any.
    fn blocked_in(&self, _world: CallId, _attempt: u32, _rank: u32) -> Option<&'static str> {
        None
    }

    /// Why this attempt was aborted, if it was. It is queried when a local rank has exited.
    fn aborted(&self, _world: CallId, _attempt: u32) -> Option<JobAbort> {
        None
    }
}

/// The concrete type that [`RankProvider::attach_rank`] returns.
pub struct AttachedRank {
    /// The MPI implementation's state for the rank.
    pub rank: Box<dyn Any + Send + Sync>,
    /// The number of the job's ranks on this node, including this one.
    pub local_ranks: u32,
}

impl AttachedRank {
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
}
