//! Parses the arguments of neighbourhood collectives.

use super::Prepared;
use super::args::BlockArguments::{self, Mixed, Uniform, Varying};
use super::args::{intracomm, span_arg};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::coll::CollectiveOperation;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{Result, error};
use crate::topology::Neighbours;

/// Returns this rank's neighbours in topology order, including `MPI_PROC_NULL` entries, and whether
/// the topology is Cartesian, with two neighbours per dimension.
fn neighbours_of(comm: &Communicator) -> Result<(Neighbours, bool)> {
    let is_cartesian =
        comm.topology.as_ref().is_some_and(|topology| topology.kind() == c::MPI_CART);
    match comm.neighbours() {
        Some(neighbours) => Ok((neighbours, is_cartesian)),
        None => error(c::MPI_ERR_TOPOLOGY, "the communicator has no topology"),
    }
}

/// Pairs each block with its rank, and drops the blocks of `MPI_PROC_NULL`.
///
/// In a Cartesian grid, a block sent in the negative direction arrives from the positive direction.
/// Receives therefore set `swap_pairs`, so that messages match in the right order when both
/// neighbours in a dimension are the same rank.
fn pair_with_ranks(
    ranks: &[i32],
    blocks: Vec<MemorySpan>,
    swap_pairs: bool,
) -> Vec<(u32, MemorySpan)> {
    let mut all: Vec<_> = ranks.iter().copied().zip(blocks).collect();
    if swap_pairs {
        all.chunks_mut(2).for_each(<[_]>::reverse);
    }
    all.into_iter().filter_map(|(rank, span)| Some((u32::try_from(rank).ok()?, span))).collect()
}

fn count(ranks: &[i32]) -> u32 {
    u32::try_from(ranks.len()).unwrap_or(u32::MAX)
}

pub fn allgather(cx: &mut CallContext<'_>, args: MPI_Neighbor_allgather) -> Prepared {
    prepare_allgather(cx, args.typed_sendbuf(), Uniform(args.typed_recvbuf()), args.comm)
}

pub fn allgatherv(cx: &mut CallContext<'_>, args: MPI_Neighbor_allgatherv) -> Prepared {
    prepare_allgather(cx, args.typed_sendbuf(), Varying(args.typed_recvbuf()), args.comm)
}

fn prepare_allgather(
    cx: &mut CallContext<'_>,
    sendbuf: BufferArguments,
    recvbuf: BlockArguments,
    comm: i32,
) -> Prepared {
    let comm = intracomm(cx, comm)?;
    let (neighbours, is_cartesian) = neighbours_of(&comm)?;
    let send_block = span_arg(cx, sendbuf)?;
    let receive = recvbuf.parse(cx, count(&neighbours.sources))?;
    let send = vec![send_block; neighbours.destinations.len()];
    let send = pair_with_ranks(&neighbours.destinations, send, false);
    let receive = pair_with_ranks(&neighbours.sources, receive, is_cartesian);
    Ok((comm, CollectiveOperation::Neighbours { send, receive }))
}

pub fn alltoall(cx: &mut CallContext<'_>, args: MPI_Neighbor_alltoall) -> Prepared {
    prepare_alltoall(cx, Uniform(args.typed_sendbuf()), Uniform(args.typed_recvbuf()), args.comm)
}

pub fn alltoallv(cx: &mut CallContext<'_>, args: MPI_Neighbor_alltoallv) -> Prepared {
    prepare_alltoall(cx, Varying(args.typed_sendbuf()), Varying(args.typed_recvbuf()), args.comm)
}

pub fn alltoallw(cx: &mut CallContext<'_>, args: MPI_Neighbor_alltoallw) -> Prepared {
    prepare_alltoall(cx, Mixed(args.typed_sendbuf()), Mixed(args.typed_recvbuf()), args.comm)
}

fn prepare_alltoall(
    cx: &mut CallContext<'_>,
    sendbuf: BlockArguments,
    recvbuf: BlockArguments,
    comm: i32,
) -> Prepared {
    let comm = intracomm(cx, comm)?;
    let (neighbours, is_cartesian) = neighbours_of(&comm)?;
    let send = sendbuf.parse(cx, count(&neighbours.destinations))?;
    let receive = recvbuf.parse(cx, count(&neighbours.sources))?;
    let send = pair_with_ranks(&neighbours.destinations, send, false);
    let receive = pair_with_ranks(&neighbours.sources, receive, is_cartesian);
    Ok((comm, CollectiveOperation::Neighbours { send, receive }))
}
