//! Chooses the strategy for a collective from the placement of its ranks, and runs it.

use super::local_reduce::{Reduction, ResultDistribution};
use super::{
    CollectiveOperation, CollectivePlan, flat, hierarchical, intercomm, local, local_reduce,
    traffic,
};
use crate::constants as c;
use crate::engine::shared_memory::{CollectiveParticipant, SharedCollectives};
use crate::error::{MpiError, Result};
use crate::group_layout::GroupLayout;

impl CollectivePlan {
    /// Runs the collective. `start` counts the earlier starts of a persistent collective.
    pub async fn run(&self, start: u32) -> Result<()> {
        let context = self.comm.collective_context();
        if start > 0
            && let Some(class) = self.endpoint.collective_error(context, self.tag)
        {
            let reason = "an earlier start of this persistent collective failed";
            return Err(MpiError::new(class, reason));
        }
        if self.comm.remote.is_some()
            && !matches!(self.operation, CollectiveOperation::Neighbours { .. })
        {
            return self.propagate_error(intercomm::run(self).await);
        }
        let layout = self.layout();
        let is_single_node = layout.node_count() == 1;
        let Some(collectives) = self.endpoint.shared_collectives() else {
            return self.propagate_error(flat::run(self).await);
        };
        if !is_single_node && !hierarchical::is_suitable(&self.operation, layout) {
            return self.propagate_error(flat::run(self).await);
        }
        let participant = self.join(collectives, start, self.comm.rank);
        if let Some(class) = self.endpoint.context_error(context) {
            participant.shared().fail(class);
        }
        let outcome = match is_single_node {
            true => self.run_on_one_node(&participant).await,
            false => self.propagate_error(hierarchical::run(self, layout, &participant).await),
        };
        if let Err(error) = &outcome {
            participant.report_error(error.class().unwrap_or(c::MPI_ERR_OTHER));
        }
        participant.leave();
        outcome
    }

    /// Joins the collective's shared state on this node, as a rank of the communicator.
    pub(super) fn join<'c>(
        &self,
        collectives: &'c SharedCollectives,
        start: u32,
        rank: u32,
    ) -> CollectiveParticipant<'c> {
        let layout = self.layout();
        let first = layout.local_group().world_rank(0).expect("this rank is on its own node");
        let key = (self.comm.collective_context(), self.tag, start, first);
        collectives.join(key, layout.local_group(), layout.position(rank).1)
    }

    /// Passes an outcome through, and reports an error to the ranks that may be waiting for this
    /// one. Failed ranks, revocations and aborts are already known to all.
    fn propagate_error(&self, outcome: Result<()>) -> Result<()> {
        let known_to_all = [c::MPIX_ERR_PROC_FAILED, c::MPIX_ERR_REVOKED, c::MPI_ERR_PROC_ABORTED];
        if let Err(error) = &outcome {
            let class = error.class().unwrap_or(c::MPI_ERR_OTHER);
            if !known_to_all.contains(&class) {
                self.endpoint.abandon_collective(self.comm.collective_context(), self.tag, class);
            }
        }
        outcome
    }

    pub(super) fn layout(&self) -> &GroupLayout {
        let node_of = |rank| self.endpoint.home_of(rank, self.comm.group.members());
        let new = || GroupLayout::new(&self.comm.group, self.comm.rank, node_of);
        self.comm.layout.get_or_init(new)
    }

    async fn run_on_one_node(&self, participant: &CollectiveParticipant<'_>) -> Result<()> {
        self.record_local_traffic();
        match self.operation.as_reduction() {
            Some(reduction) => local_reduce::run(participant, &reduction).await,
            None => local::run(participant, self.comm.rank, &self.operation).await,
        }
    }

    /// Counts this rank's transfers in a single-node collective as traffic.
    pub(super) fn record_local_traffic(&self) {
        let (me, size) = (self.comm.rank, self.comm.group.size());
        traffic::on_one_node(&self.operation, me, size, |from, to, bytes| {
            self.record_traffic(from, to, bytes)
        });
    }

    /// Counts a copy through shared memory as traffic.
    pub(super) fn record_traffic(&self, from: u32, to: u32, bytes: u64) {
        traffic::record(&self.endpoint, &self.comm, (from, to), bytes);
    }
}

impl CollectiveOperation {
    pub(super) fn as_reduction(&self) -> Option<Reduction<'_>> {
        let (send, receive, combine, distribution) = match self {
            Self::Reduce { send, receive, combine, .. } => {
                (send, receive.as_ref(), combine, ResultDistribution::All)
            }
            Self::Allreduce { send, receive, combine } => {
                (send, Some(receive), combine, ResultDistribution::All)
            }
            Self::ReduceScatter { send, receive, counts, combine } => {
                (send, Some(receive), combine, ResultDistribution::Counts(counts))
            }
            Self::Scan { send, receive, combine, exclusive } => {
                (send, Some(receive), combine, ResultDistribution::Scan(*exclusive))
            }
            _ => return None,
        };
        Some(Reduction { send, receive, combine, distribution })
    }
}
