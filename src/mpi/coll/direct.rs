//! The most common [small](super::small) collectives on plain bytes, without a plan, whose creation
//! takes longer than the exchange. They use the same cells, so each rank may take either path.
//!
//! If a rank would have to sleep, or finds a cell that it does not expect, it leaves its own cell
//! published. The regular path then continues the same collective, and reports any error.

use super::traffic;
use crate::comm::Communicator;
use crate::engine::RankEndpoint;
use crate::engine::cells::{CellBuffer, MAX_CELL_BYTES, RankCells};
use crate::ops::ReductionOp;
use crate::types::BasicType;

#[derive(Clone, Copy)]
pub enum DirectCollective {
    Barrier,
    Bcast { root: u32 },
    Allreduce(ReductionOp, BasicType),
    Allgather,
}

impl DirectCollective {
    /// `block` is this rank's data, of which a broadcast needs only the length unless the rank is its
    /// root. Returns what the rank receives, or `None` if the regular path must run.
    pub fn run<'r>(
        self,
        (endpoint, comm): (&RankEndpoint, &Communicator),
        block: &[u8],
        result: &'r mut CellBuffer,
        before_polling: impl FnOnce(),
    ) -> Option<&'r [u8]> {
        let cells = comm.cells.get()?.as_ref()?;
        let (me, size) = (comm.rank, comm.group.size());
        let (sources, payload) = match self {
            Self::Bcast { root } if root >= size => return None,
            Self::Bcast { root } => (root..root + 1, if root == me { block } else { &[] }),
            _ => (0..size, block),
        };
        if block.len() * sources.len() > MAX_CELL_BYTES
            || endpoint.context_error(comm.collective_context()).is_some()
        {
            return None;
        }
        let sequence = cells.publish_early(payload)?;
        if let Some(mut wait) = cells.payload_wait(sequence, sources.clone()) {
            endpoint.can_busy_poll().then(before_polling)?;
            endpoint.busy_poll_until(|| cells.is_met(&mut wait)).then_some(())?;
            // This also records that all ranks have published, which frees their earlier cells.
            cells.payload_wait(sequence, sources.clone());
        }
        if sources.clone().any(|rank| cells.cell(rank, sequence).payload_len() != Some(block.len()))
        {
            return None;
        }
        cells.next_sequence();
        comm.next_collective_tag(endpoint);
        self.record_traffic(endpoint, comm, block.len() as u64);
        Some(self.receive((cells, sequence), (me, size), block.len(), result))
    }

    fn receive<'r>(
        self,
        (cells, sequence): (&RankCells, u64),
        (me, size): (u32, u32),
        len: usize,
        result: &'r mut CellBuffer,
    ) -> &'r [u8] {
        match self {
            Self::Barrier => &[],
            Self::Bcast { root } if root == me => &[],
            Self::Bcast { root } => cells.cell(root, sequence).read(0..len, result),
            Self::Allreduce(op, basic) => {
                let mut operand = [0; MAX_CELL_BYTES];
                let sum = cells.cell(0, sequence).read(0..len, result);
                for rank in 1..size {
                    op.apply(basic, cells.cell(rank, sequence).read(0..len, &mut operand), sum);
                }
                sum
            }
            Self::Allgather => {
                let mut buffer = [0; MAX_CELL_BYTES];
                for rank in 0..size {
                    let block = cells.cell(rank, sequence).read(0..len, &mut buffer);
                    result[rank as usize * len..][..len].copy_from_slice(block);
                }
                &result[..size as usize * len]
            }
        }
    }

    /// Counts the same messages as [`traffic::on_one_node`].
    fn record_traffic(self, endpoint: &RankEndpoint, comm: &Communicator, bytes: u64) {
        let me = comm.rank;
        let record = |from: u32, to: u32| {
            if from != to {
                traffic::record(endpoint, comm, (from, to), bytes);
            }
        };
        match self {
            Self::Barrier | Self::Allreduce(..) => {
                record(me, 0);
                record(0, me);
            }
            Self::Bcast { root } => record(root, me),
            Self::Allgather => (0..comm.group.size()).for_each(|from| record(from, me)),
        }
    }
}
