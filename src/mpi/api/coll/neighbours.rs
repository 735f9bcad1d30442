//! Parses the arguments of neighbourhood collectives.

use std::sync::Arc;

use super::args::{blocks, blocks_v, blocks_w, intra, span};
use crate::mpi::coll::CollectiveWork;
use crate::mpi::comm::Communicator;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{Result, error};
use crate::mpi::topology::Neighbours;

type PreparedNeighbours = Result<(Arc<Communicator>, CollectiveWork)>;

/// Parses one block per neighbour from the arguments that start at the given index.
type NeighbourBlockReader =
    fn(&mut CallContext<'_>, &CallArguments, usize, u32) -> Result<Vec<MemorySpan>>;

/// Returns this rank's neighbours in topology order, including `MPI_PROC_NULL` entries, and whether
/// the topology is Cartesian, with two neighbours per dimension.
fn neighbours(comm: &Communicator) -> Result<(Neighbours, bool)> {
    let grid = comm.topology.as_ref().is_some_and(|topology| topology.kind() == c::MPI_CART);
    match comm.neighbours() {
        Some(neighbours) => Ok((neighbours, grid)),
        None => error(c::MPI_ERR_TOPOLOGY, "the communicator has no topology"),
    }
}

/// Pairs each block with its rank, and drops the blocks of `MPI_PROC_NULL`.
///
/// In a Cartesian grid, a block sent in the negative direction arrives from the positive direction.
/// Receives therefore set `swap_pairs`, so that messages match in the right order when both
/// neighbours in a dimension are the same rank.
fn paired(ranks: &[i32], blocks: Vec<MemorySpan>, crossed: bool) -> Vec<(u32, MemorySpan)> {
    let mut all: Vec<_> = ranks.iter().copied().zip(blocks).collect();
    if crossed {
        all.chunks_mut(2).for_each(<[_]>::reverse);
    }
    let some = all.into_iter().filter_map(|(rank, span)| Some((u32::try_from(rank).ok()?, span)));
    some.collect()
}

fn count(ranks: &[i32]) -> u32 {
    u32::try_from(ranks.len()).unwrap_or(u32::MAX)
}

pub fn allgather(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedNeighbours {
    gather_as(cx, args, blocks, 6)
}

pub fn allgatherv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedNeighbours {
    gather_as(cx, args, blocks_v, 7)
}

fn gather_as(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read: NeighbourBlockReader,
    at: usize,
) -> PreparedNeighbours {
    let comm = intra(cx, args, at)?;
    let (of, grid) = neighbours(&comm)?;
    let mine = span(cx, args, 0)?;
    let receive = read(cx, args, 3, count(&of.sources))?;
    let send = paired(&of.destinations, vec![mine; of.destinations.len()], false);
    let receive = paired(&of.sources, receive, grid);
    Ok((comm, CollectiveWork::Neighbours { send, receive }))
}

pub fn alltoall(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedNeighbours {
    alltoall_as(cx, args, blocks, [3, 6])
}

pub fn alltoallv(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedNeighbours {
    alltoall_as(cx, args, blocks_v, [4, 8])
}

pub fn alltoallw(cx: &mut CallContext<'_>, args: &CallArguments) -> PreparedNeighbours {
    alltoall_as(cx, args, blocks_w, [4, 8])
}

fn alltoall_as(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    read: NeighbourBlockReader,
    [to, at]: [usize; 2],
) -> PreparedNeighbours {
    let comm = intra(cx, args, at)?;
    let (of, grid) = neighbours(&comm)?;
    let send = read(cx, args, 0, count(&of.destinations))?;
    let receive = read(cx, args, to, count(&of.sources))?;
    let send = paired(&of.destinations, send, false);
    let receive = paired(&of.sources, receive, grid);
    Ok((comm, CollectiveWork::Neighbours { send, receive }))
}
