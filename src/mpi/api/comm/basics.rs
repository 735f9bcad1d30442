//! Communicator accessors and destructors.

use std::sync::Arc;

use crate::api::attributes::{self, AttributeHolder};
use crate::api::context::CallContext;
use crate::api::p2p;
use crate::api::rank::MpiRank;
use crate::arguments::*;
use crate::comm::{CommComparison, Communicator};
use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::{Result, error};
use crate::exchange::{self, ExchangeGroup};

pub fn rank(cx: &mut CallContext<'_>, args: MPI_Comm_rank) -> Result<()> {
    let rank = cx.rank().comm(args.comm)?.rank;
    cx.memory().write_i32(non_null(args.rank)?, rank.cast_signed())
}

pub fn size(cx: &mut CallContext<'_>, args: MPI_Comm_size) -> Result<()> {
    let size = cx.rank().comm(args.comm)?.group.size();
    cx.memory().write_i32(non_null(args.size)?, size.cast_signed())
}

pub fn remote_size(cx: &mut CallContext<'_>, args: MPI_Comm_remote_size) -> Result<()> {
    match &cx.rank().comm(args.comm)?.remote {
        Some(remote) => cx.memory().write_i32(non_null(args.size)?, remote.size().cast_signed()),
        None => error(c::MPI_ERR_COMM, "the communicator is not an intercommunicator"),
    }
}

pub fn test_inter(cx: &mut CallContext<'_>, args: MPI_Comm_test_inter) -> Result<()> {
    let inter = cx.rank().comm(args.comm)?.remote.is_some();
    cx.memory().write_i32(non_null(args.flag)?, inter.into())
}

pub fn compare(cx: &mut CallContext<'_>, args: MPI_Comm_compare) -> Result<()> {
    let (one, other) = (cx.rank().comm(args.comm1)?, cx.rank().comm(args.comm2)?);
    let result = match one.compare(&other) {
        CommComparison::Identical => c::MPI_IDENT,
        CommComparison::Congruent => c::MPI_CONGRUENT,
        CommComparison::Similar => c::MPI_SIMILAR,
        CommComparison::Unequal => c::MPI_UNEQUAL,
    };
    cx.memory().write_i32(non_null(args.result)?, result)
}

/// Reads the handle at `address`, and returns the communicator if it may be freed.
fn comm_to_free(cx: &mut CallContext<'_>, address: u32) -> Result<(Arc<Communicator>, i32)> {
    let handle = cx.memory().read_i32(non_null(address)?)?;
    if matches!(handle, c::MPI_COMM_WORLD | c::MPI_COMM_SELF) {
        return error(c::MPI_ERR_COMM, "MPI_COMM_WORLD and MPI_COMM_SELF cannot be freed");
    }
    Ok((cx.rank().comm(handle)?, handle))
}

/// Pending operations hold their own references to the communicator, and complete normally.
pub async fn free(cx: &mut CallContext<'_>, args: MPI_Comm_free) -> Result<()> {
    let (comm, handle) = comm_to_free(cx, args.comm)?;
    let context = comm.context;
    attributes::delete_all(cx, &AttributeHolder::Comm(comm, handle)).await?;
    remove(cx, args.comm, handle, context)
}

/// Waits for this rank's pending operations on the communicator, and then for all other ranks to
/// have done the same.
pub async fn disconnect(cx: &mut CallContext<'_>, args: MPI_Comm_disconnect) -> Result<()> {
    let (comm, handle) = comm_to_free(cx, args.comm)?;
    let context = comm.context;
    attributes::delete_all(cx, &AttributeHolder::Comm(comm.clone(), handle)).await?;
    for request in pending_requests(cx.rank(), context) {
        cx.wait(request.done()).await;
    }
    let exchange_group = ExchangeGroup::for_comm(&cx.rank().endpoint, &comm);
    cx.wait(exchange::allgather_comm(exchange_group, comm, Ok(Default::default()))).await?;
    remove(cx, args.comm, handle, context)
}

fn remove(cx: &mut CallContext<'_>, address: u32, handle: i32, context: u64) -> Result<()> {
    let rank = cx.rank();
    rank.comms.remove(handle);
    rank.dynamic.on_comm_freed(handle);
    rank.p2p.release_buffer(p2p::BufferOwner::Comm(context));
    rank.endpoint.unregister_members(context);
    cx.memory().write_i32(address, c::MPI_COMM_NULL)
}

/// Returns a rank's requests in a context that may be incomplete, including freed ones.
fn pending_requests(rank: &MpiRank, context: u64) -> Vec<Arc<RankRequest>> {
    let all = rank.p2p.in_flight().chain(rank.dynamic.freed.iter().cloned());
    all.filter(|(other, _)| *other == context).map(|(_, request)| request).collect()
}
