//! Chooses the strategy for a collective from the placement of its ranks, and runs it.

use super::layout::GroupLayout;
use super::meeting::Attendance;
use super::reducing::{Reduction, ReductionShare};
use super::{CollectivePlan, CollectiveWork, across, local, messages, nodes, reducing, traffic};
use crate::mpi::constants as c;
use crate::mpi::error::{MpiError, Result};

impl CollectivePlan {
    /// Runs the collective. `start` counts the earlier starts of a persistent collective.
    pub async fn run(&self, start: u32) -> Result<()> {
        let context = self.comm.collective();
        if start > 0
            && let Some(class) = self.endpoint.has_left_collective(context, self.tag)
        {
            let why = "an earlier start of this persistent collective failed";
            return Err(MpiError::new(class, why));
        }
        if self.comm.remote.is_some() && !matches!(self.work, CollectiveWork::Neighbours { .. }) {
            return self.told(across::run(self).await);
        }
        let layout = self.layout();
        let alone = layout.count() == 1;
        let Some(meetings) = self.endpoint.meetings() else {
            return self.told(messages::run(self).await);
        };
        if !alone && !nodes::pays(&self.work, layout) {
            return self.told(messages::run(self).await);
        }
        let first = layout.near().world_rank(0).expect("this rank is on its own node");
        let key = (context, self.tag, start, first);
        let (_, me) = layout.place(self.comm.rank);
        let room = meetings.attend(key, layout.near(), me);
        if let Some(class) = self.endpoint.is_over(context) {
            room.meeting().fail(class);
        }
        let came = match alone {
            true => self.on_one_node(&room).await,
            false => self.told(nodes::run(self, layout, &room).await),
        };
        if let Err(error) = &came {
            room.withdraw(error.class().unwrap_or(c::MPI_ERR_OTHER));
        }
        room.leave();
        came
    }

    /// Passes an outcome through, and reports an error to the ranks that may be waiting for this
    /// one. Failed ranks, revocations and aborts are already known to all.
    fn told(&self, came: Result<()>) -> Result<()> {
        let heard = [c::MPIX_ERR_PROC_FAILED, c::MPIX_ERR_REVOKED, c::MPI_ERR_PROC_ABORTED];
        if let Err(error) = &came {
            let class = error.class().unwrap_or(c::MPI_ERR_OTHER);
            if !heard.contains(&class) {
                self.endpoint.leave_collective(self.comm.collective(), self.tag, class);
            }
        }
        came
    }

    fn layout(&self) -> &GroupLayout {
        let node_of = |rank| self.endpoint.node_of(rank);
        let new = || GroupLayout::new(&self.comm.group, self.comm.rank, node_of);
        self.comm.layout.get_or_init(new)
    }

    async fn on_one_node(&self, room: &Attendance<'_>) -> Result<()> {
        let (me, size) = (self.comm.rank, self.comm.group.size());
        traffic::on_one_node(&self.work, me, size, |from, to, bytes| self.moved(from, to, bytes));
        match self.work.reduction() {
            Some(reduction) => reducing::run(room, &reduction).await,
            None => local::run(room, me, &self.work).await,
        }
    }

    /// Counts a copy through shared memory as traffic.
    pub(super) fn moved(&self, from: u32, to: u32, bytes: u64) {
        let world = |rank| self.comm.group.world_rank(rank);
        if let (Some(from), Some(to)) = (world(from), world(to)) {
            self.endpoint.took(from, to, bytes);
        }
    }
}

impl CollectiveWork {
    fn reduction(&self) -> Option<Reduction<'_>> {
        let (send, receive, combine, share) = match self {
            Self::Reduce { send, receive, combine, .. } => {
                (send, receive.as_ref(), combine, ReductionShare::All)
            }
            Self::Allreduce { send, receive, combine } => {
                (send, Some(receive), combine, ReductionShare::All)
            }
            Self::ReduceScatter { send, receive, counts, combine } => {
                (send, Some(receive), combine, ReductionShare::Counts(counts))
            }
            Self::Scan { send, receive, combine, exclusive } => {
                (send, Some(receive), combine, ReductionShare::Scan(*exclusive))
            }
            _ => return None,
        };
        Some(Reduction { send, receive, combine, share })
    }
}
