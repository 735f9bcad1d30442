//! Parses and validates the arguments of collectives.

use std::sync::Arc;

use crate::api::types;
use crate::coll::{CollectiveOperation, CollectiveRoot};
use crate::comm::{Communicator, Errhandler};
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::engine::MemorySpan;
use crate::error::{Result, error};
use crate::types::Datatype;

/// Parses one block per rank from the arguments that start at the given index.
pub type BlockReader =
    fn(&mut CallContext<'_>, &CallArguments, usize, u32) -> Result<Vec<MemorySpan>>;

/// Returns the communicator of a collective that is not defined on intercommunicators.
pub fn intracomm(cx: &mut CallContext<'_>, handle: i32) -> Result<Arc<Communicator>> {
    let comm = cx.rank().comm(handle)?;
    match comm.remote.is_some() {
        true => error(c::MPI_ERR_COMM, "this collective is not defined on intercommunicators"),
        false => Ok(comm),
    }
}

pub fn root_arg(comm: &Communicator, args: &CallArguments, index: usize) -> Result<CollectiveRoot> {
    let rank = args.i32(index);
    match (rank, u32::try_from(rank)) {
        (c::MPI_ROOT, _) if comm.remote.is_some() => Ok(CollectiveRoot::ThisRank),
        (c::MPI_PROC_NULL, _) if comm.remote.is_some() => Ok(CollectiveRoot::NonParticipant),
        (_, Ok(root)) if root < comm.peers().size() => Ok(CollectiveRoot::Rank(root)),
        _ => {
            let size = comm.peers().size();
            error(c::MPI_ERR_ROOT, format!("invalid root {rank} for a group of size {size}"))
        }
    }
}

/// Whether the calling rank is the root. On an intercommunicator, the root passes `MPI_ROOT`.
pub fn is_root(comm: &Communicator, root: CollectiveRoot) -> bool {
    match root {
        CollectiveRoot::Rank(root) => comm.remote.is_none() && comm.rank == root,
        CollectiveRoot::ThisRank => true,
        CollectiveRoot::NonParticipant => false,
    }
}

/// Returns an empty operation for a rank that passed `MPI_PROC_NULL` as the root.
pub fn no_work(cx: &CallContext<'_>) -> CollectiveOperation {
    let (memory, datatype) = (cx.memory().clone(), Datatype::byte());
    let buffer = MemorySpan { memory, address: 0, count: 0, datatype };
    CollectiveOperation::Bcast { root: CollectiveRoot::NonParticipant, buffer }
}

/// Whether a buffer argument is `MPI_IN_PLACE`, which is an error on an intercommunicator.
pub fn is_in_place(comm: &Communicator, args: &CallArguments, index: usize) -> Result<bool> {
    let in_place = args.i32(index) == c::MPI_IN_PLACE;
    if in_place && comm.remote.is_some() {
        return error(c::MPI_ERR_BUFFER, "MPI_IN_PLACE is not allowed on intercommunicators");
    }
    Ok(in_place)
}

/// Parses three consecutive arguments: a buffer, a count and a datatype.
pub fn span_arg(cx: &mut CallContext<'_>, args: &CallArguments, at: usize) -> Result<MemorySpan> {
    let datatype = types::committed_datatype(cx, args.i32(at + 2))?;
    checked_span(cx, args.ptr(at), args.int(at + 1), datatype)
}

pub fn checked_span(
    cx: &CallContext<'_>,
    address: u32,
    count: i64,
    datatype: Datatype,
) -> Result<MemorySpan> {
    let count = checked_count(count)?;
    check_buffer(address, count, &datatype)?;
    Ok(MemorySpan { memory: cx.memory().clone(), address: u64::from(address), count, datatype })
}

pub fn checked_count(count: i64) -> Result<u64> {
    u64::try_from(count).or_else(|_| error(c::MPI_ERR_COUNT, format!("invalid count {count}")))
}

/// A null buffer is allowed with a derived datatype, whose displacements may be absolute addresses.
fn check_buffer(address: u32, count: u64, datatype: &Datatype) -> Result<()> {
    let absolute = datatype.as_predefined().is_none();
    if address == c::MPI_IN_PLACE.cast_unsigned() {
        return error(c::MPI_ERR_BUFFER, "MPI_IN_PLACE is not allowed for this buffer");
    }
    if address == 0 && count > 0 && datatype.size() > 0 && !absolute {
        return error(c::MPI_ERR_BUFFER, "the buffer is a null pointer, but its count is not 0");
    }
    Ok(())
}

/// Rejects a receive buffer, at this argument index, that has the address of the send buffer, which
/// is the first argument.
pub fn check_not_aliased(args: &CallArguments, receive_index: usize, count: u64) -> Result<()> {
    match args.ptr(0) == args.ptr(receive_index) && args.ptr(0) != 0 && count > 0 {
        true => error(c::MPI_ERR_BUFFER, "the buffers are aliased; use MPI_IN_PLACE"),
        false => Ok(()),
    }
}

/// Whether to accept the invalid reduction calls that other MPI implementations accept, and that
/// programs rely on. They are rejected only if the program handles errors on this communicator.
pub fn is_lenient(comm: &Communicator) -> bool {
    matches!(comm.state.lock().errhandler, Errhandler::Fatal | Errhandler::Abort)
}

/// Parses a buffer, a count and a datatype into consecutive blocks of equal size.
pub fn uniform_blocks(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    index: usize,
    block_count: u32,
) -> Result<Vec<MemorySpan>> {
    if block_count == 0 {
        // A rank without neighbours may have no buffer, whatever the count.
        return Ok(Vec::new());
    }
    let first = span_arg(cx, args, index)?;
    let count = first.count.cast_signed();
    let step = first.datatype.extent().wrapping_mul(count);
    let block = |rank: u32| MemorySpan {
        address: first.address.wrapping_add_signed(step.wrapping_mul(i64::from(rank))),
        ..first.clone()
    };
    Ok((0..block_count).map(block).collect())
}

/// Parses the `v` form: a buffer, counts, displacements in extents, and a datatype.
pub fn blocks_v(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    index: usize,
    block_count: u32,
) -> Result<Vec<MemorySpan>> {
    let datatype = types::committed_datatype(cx, args.i32(index + 3))?;
    let (counts, displacements) = read_counts_and_displacements(cx, args, index, block_count)?;
    let (address, extent) = (args.ptr(index), datatype.extent());
    let block = |(count, displacement): (i64, i64)| {
        displaced_block(cx, address, displacement.wrapping_mul(extent), count, datatype.clone())
    };
    counts.into_iter().zip(displacements).map(block).collect()
}

/// Parses the `w` form: a buffer, counts, displacements in bytes, and datatypes. An empty block may
/// have `MPI_DATATYPE_NULL`, as it does in many programs.
pub fn blocks_w(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    index: usize,
    block_count: u32,
) -> Result<Vec<MemorySpan>> {
    let (counts, displacements) = read_counts_and_displacements(cx, args, index, block_count)?;
    let handles = read_array(cx, args.ptr(index + 3), block_count, false)?;
    let mut all = Vec::with_capacity(handles.len());
    for ((count, displacement), handle) in counts.into_iter().zip(displacements).zip(handles) {
        let datatype = match (count, i32::try_from(handle).unwrap_or(c::MPI_DATATYPE_NULL)) {
            (0, c::MPI_DATATYPE_NULL) => Datatype::byte(),
            (_, handle) => types::committed_datatype(cx, handle)?,
        };
        all.push(displaced_block(cx, args.ptr(index), displacement, count, datatype)?);
    }
    Ok(all)
}

fn displaced_block(
    cx: &CallContext<'_>,
    address: u32,
    displacement: i64,
    count: i64,
    datatype: Datatype,
) -> Result<MemorySpan> {
    let span = checked_span(cx, address, count, datatype)?;
    Ok(MemorySpan { address: span.address.wrapping_add_signed(displacement), ..span })
}

fn read_counts_and_displacements(
    cx: &CallContext<'_>,
    args: &CallArguments,
    index: usize,
    block_count: u32,
) -> Result<(Vec<i64>, Vec<i64>)> {
    let counts = read_array(cx, args.ptr(index + 1), block_count, args.large)?;
    // Displacements are `int` or `MPI_Aint`, both of which have 32 bits.
    Ok((counts, read_array(cx, args.ptr(index + 2), block_count, false)?))
}

/// Reads an array of integers, which have 64 bits if `wide` is set and 32 bits otherwise.
pub fn read_array(cx: &CallContext<'_>, address: u32, len: u32, wide: bool) -> Result<Vec<i64>> {
    if address == 0 && len > 0 {
        return error(c::MPI_ERR_ARG, "a count, displacement or datatype array is null");
    }
    cx.memory().read_array(address, len as usize, wide)
}
