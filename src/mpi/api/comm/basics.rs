//! Communicator accessors and destructors.

use std::sync::Arc;

use super::attributes::{self, AttributeHolder};
use super::non_null;
use crate::api::{dynamic, p2p};
use crate::comm::{CommComparison, Communicator};
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::{Result, error};
use crate::exchange::{self, ExchangeGroup};

pub fn rank(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let rank = cx.rank().comm(args.i32(0))?.rank;
    cx.memory().write_i32(non_null(args.ptr(1))?, rank.cast_signed())
}

pub fn size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let size = cx.rank().comm(args.i32(0))?.group.size();
    cx.memory().write_i32(non_null(args.ptr(1))?, size.cast_signed())
}

pub fn remote_size(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    match &cx.rank().comm(args.i32(0))?.remote {
        Some(remote) => cx.memory().write_i32(non_null(args.ptr(1))?, remote.size().cast_signed()),
        None => error(c::MPI_ERR_COMM, "the communicator is not an intercommunicator"),
    }
}

pub fn test_inter(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let inter = cx.rank().comm(args.i32(0))?.remote.is_some();
    cx.memory().write_i32(non_null(args.ptr(1))?, inter.into())
}

pub fn compare(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (one, other) = (cx.rank().comm(args.i32(0))?, cx.rank().comm(args.i32(1))?);
    let result = match one.compare(&other) {
        CommComparison::Identical => c::MPI_IDENT,
        CommComparison::Congruent => c::MPI_CONGRUENT,
        CommComparison::Similar => c::MPI_SIMILAR,
        CommComparison::Unequal => c::MPI_UNEQUAL,
    };
    cx.memory().write_i32(non_null(args.ptr(2))?, result)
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
pub async fn free(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (comm, handle) = comm_to_free(cx, args.ptr(0))?;
    let context = comm.context;
    attributes::delete_all(cx, &AttributeHolder::Comm(comm, handle)).await?;
    remove(cx, args.ptr(0), handle, context)
}

/// Waits for this rank's pending operations on the communicator, and then for all other ranks to
/// have done the same.
pub async fn disconnect(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (comm, handle) = comm_to_free(cx, args.ptr(0))?;
    let context = comm.context;
    attributes::delete_all(cx, &AttributeHolder::Comm(comm.clone(), handle)).await?;
    for request in dynamic::pending_requests(cx.rank(), context) {
        cx.wait(request.done()).await;
    }
    let exchange_group = ExchangeGroup::for_comm(&cx.rank().endpoint, &comm);
    cx.wait(exchange::allgather_comm(exchange_group, comm, Ok(Default::default()))).await?;
    remove(cx, args.ptr(0), handle, context)
}

fn remove(cx: &mut CallContext<'_>, address: u32, handle: i32, context: u64) -> Result<()> {
    let rank = cx.rank();
    rank.comms.remove(handle);
    rank.dynamic.on_comm_freed(handle);
    rank.p2p.release_buffer(p2p::BufferOwner::Comm(context));
    rank.endpoint.unregister_members(context);
    cx.memory().write_i32(address, c::MPI_COMM_NULL)
}
