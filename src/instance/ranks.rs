//! Ranks of MPI jobs: the seam between calls, which place and start them, and the part that serves
//! what they ask for.

use std::any::Any;
use std::sync::Arc;

use super::job::CallControl;
use crate::errno::CallError;
use crate::id::CallId;
use crate::wire::jobs::{JobAbort, SentTraffic};
use crate::wire::mpi::RankSeat;

/// Gives calls that are ranks their place in a world.
pub trait RankSpace: Send + Sync {
    /// The place of a rank that is about to run here: what [`Job::rank`](super::FunctionJob::rank) is
    /// given. Dropping it is the end of the rank. `control` ends it when the job ends.
    fn seat(
        &self,
        seat: &RankSeat,
        control: &Arc<CallControl>,
    ) -> Result<Box<dyn Any + Send + Sync>, CallError>;

    /// What a rank of this node has sent to whom in this try at a job: asked while it runs, and
    /// once when it has ended.
    fn sent(&self, _world: CallId, _epoch: u32, _rank: u32) -> Vec<SentTraffic> {
        Vec::new()
    }

    /// In which call of MPI a rank of this node waits, if it does.
    fn waits_in(&self, _world: CallId, _epoch: u32, _rank: u32) -> Option<&'static str> {
        None
    }

    /// Why this try at a job was aborted, if it was: asked when a rank of this node has ended.
    fn aborted(&self, _world: CallId, _epoch: u32) -> Option<JobAbort> {
        None
    }
}

/// What [`RankSpace::seat`] gives.
pub struct SeatedRank {
    /// The rank, for the part that serves its calls.
    pub rank: Box<dyn Any + Send + Sync>,
    /// How many ranks of its job share this node, itself among them.
    pub ranks_here: u32,
}

impl SeatedRank {
    /// Both of these; a seat of another kind is a rank that has its node to itself.
    pub(super) fn apart(seat: Box<dyn Any + Send + Sync>) -> (Box<dyn Any + Send + Sync>, u32) {
        seat.downcast::<Self>().map_or_else(|rank| (rank, 1), |seat| (seat.rank, seat.ranks_here))
    }
}

/// What a rank tells of itself, for its job to know how it left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RankNews {
    /// It called `MPI_Init`.
    Begun,
    /// It called `MPI_Finalize`.
    Finalized,
    /// It handles errors itself: when another rank fails, the job goes on without that one.
    Tolerates,
    /// It deals with the failure of others: asks who failed, or goes on without them.
    Deals,
}
