//! Parses and validates the arguments of collectives.

use std::sync::Arc;

use crate::mpi::api::types;
use crate::mpi::coll::{CollectiveRoot, CollectiveWork};
use crate::mpi::comm::{Communicator, Errhandler};
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{Result, error};
use crate::mpi::types::Datatype;

pub fn comm(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    at: usize,
) -> Result<Arc<Communicator>> {
    cx.rank().comm(args.i32(at))
}

/// Returns the communicator of a collective that is not defined on intercommunicators.
pub fn intra(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    at: usize,
) -> Result<Arc<Communicator>> {
    let comm = comm(cx, args, at)?;
    match comm.remote.is_some() {
        true => error(c::MPI_ERR_COMM, "this collective is not defined on intercommunicators"),
        false => Ok(comm),
    }
}

pub fn root(comm: &Communicator, args: &CallArguments, at: usize) -> Result<CollectiveRoot> {
    let rank = args.i32(at);
    match (rank, u32::try_from(rank)) {
        (c::MPI_ROOT, _) if comm.remote.is_some() => Ok(CollectiveRoot::Me),
        (c::MPI_PROC_NULL, _) if comm.remote.is_some() => Ok(CollectiveRoot::Aside),
        (_, Ok(root)) if root < comm.peers().size() => Ok(CollectiveRoot::At(root)),
        _ => {
            let size = comm.peers().size();
            error(c::MPI_ERR_ROOT, format!("invalid root {rank} for a group of size {size}"))
        }
    }
}

/// Whether the calling rank is the root. On an intercommunicator, the root passes `MPI_ROOT`.
pub fn is_root(comm: &Communicator, root: CollectiveRoot) -> bool {
    match root {
        CollectiveRoot::At(root) => comm.remote.is_none() && comm.rank == root,
        CollectiveRoot::Me => true,
        CollectiveRoot::Aside => false,
    }
}

/// Returns an empty operation for a rank that passed `MPI_PROC_NULL` as the root.
pub fn nothing(cx: &CallContext<'_>) -> CollectiveWork {
    let (memory, datatype) = (cx.memory().clone(), Datatype::byte());
    let buffer = MemorySpan { memory, at: 0, count: 0, datatype };
    CollectiveWork::Bcast { root: CollectiveRoot::Aside, buffer }
}

/// Whether a buffer argument is `MPI_IN_PLACE`, which is an error on an intercommunicator.
pub fn in_place(comm: &Communicator, args: &CallArguments, at: usize) -> Result<bool> {
    let in_place = args.i32(at) == c::MPI_IN_PLACE;
    if in_place && comm.remote.is_some() {
        let why = "MPI_IN_PLACE is not allowed on intercommunicators";
        return error(c::MPI_ERR_BUFFER, why);
    }
    Ok(in_place)
}

/// Parses three consecutive arguments: a buffer, a count and a datatype.
pub fn span(cx: &mut CallContext<'_>, args: &CallArguments, at: usize) -> Result<MemorySpan> {
    let datatype = types::of(cx, args.i32(at + 2))?;
    elements(cx, args.ptr(at), args.int(at + 1), datatype)
}

pub fn elements(
    cx: &CallContext<'_>,
    at: u32,
    count: i64,
    datatype: Datatype,
) -> Result<MemorySpan> {
    let count = counted(count)?;
    usable(at, count, &datatype)?;
    Ok(MemorySpan { memory: cx.memory().clone(), at: u64::from(at), count, datatype })
}

pub fn counted(count: i64) -> Result<u64> {
    match u64::try_from(count) {
        Ok(count) => Ok(count),
        Err(_) => error(c::MPI_ERR_COUNT, format!("invalid count {count}")),
    }
}

/// A null buffer is allowed with a derived datatype, whose displacements may be absolute addresses.
fn usable(at: u32, count: u64, datatype: &Datatype) -> Result<()> {
    let absolute = datatype.named().is_none();
    if at == c::MPI_IN_PLACE.cast_unsigned() {
        return error(c::MPI_ERR_BUFFER, "MPI_IN_PLACE is not allowed for this buffer");
    }
    if at == 0 && count > 0 && datatype.size() > 0 && !absolute {
        return error(c::MPI_ERR_BUFFER, "the buffer is a null pointer, but its count is not 0");
    }
    Ok(())
}

/// Rejects send and receive buffers that have the same address.
pub fn apart(args: &CallArguments, one: usize, other: usize, count: u64) -> Result<()> {
    match args.ptr(one) == args.ptr(other) && args.ptr(one) != 0 && count > 0 {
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
pub fn blocks(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    at: usize,
    number: u32,
) -> Result<Vec<MemorySpan>> {
    if number == 0 {
        // A rank without neighbours may have no buffer, whatever the count.
        return Ok(Vec::new());
    }
    let one = span(cx, args, at)?;
    let count = one.count.cast_signed();
    let step = one.datatype.extent().wrapping_mul(count);
    let block = |rank: u32| MemorySpan {
        at: one.at.wrapping_add_signed(step.wrapping_mul(i64::from(rank))),
        ..one.clone()
    };
    Ok((0..number).map(block).collect())
}

/// Parses the `v` form: a buffer, counts, displacements in extents, and a datatype.
pub fn blocks_v(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    at: usize,
    number: u32,
) -> Result<Vec<MemorySpan>> {
    let datatype = types::of(cx, args.i32(at + 3))?;
    let (counts, places) = arrays(cx, args, at, number)?;
    let extent = datatype.extent();
    let all = counts.into_iter().zip(places);
    all.map(|(count, place)| {
        block(cx, args.ptr(at), place.wrapping_mul(extent), count, datatype.clone())
    })
    .collect()
}

/// Parses the `w` form: a buffer, counts, displacements in bytes, and datatypes. An empty block may
/// have `MPI_DATATYPE_NULL`, as it does in many programs.
pub fn blocks_w(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    at: usize,
    number: u32,
) -> Result<Vec<MemorySpan>> {
    let (counts, places) = arrays(cx, args, at, number)?;
    let handles = array(cx, args.ptr(at + 3), number, false)?;
    let mut all = Vec::with_capacity(handles.len());
    for ((count, place), handle) in counts.into_iter().zip(places).zip(handles) {
        let datatype = match (count, i32::try_from(handle).unwrap_or(c::MPI_DATATYPE_NULL)) {
            (0, c::MPI_DATATYPE_NULL) => Datatype::byte(),
            (_, handle) => types::of(cx, handle)?,
        };
        all.push(block(cx, args.ptr(at), place, count, datatype)?);
    }
    Ok(all)
}

fn block(
    cx: &CallContext<'_>,
    at: u32,
    place: i64,
    count: i64,
    datatype: Datatype,
) -> Result<MemorySpan> {
    let span = elements(cx, at, count, datatype)?;
    Ok(MemorySpan { at: span.at.wrapping_add_signed(place), ..span })
}

fn arrays(
    cx: &CallContext<'_>,
    args: &CallArguments,
    at: usize,
    number: u32,
) -> Result<(Vec<i64>, Vec<i64>)> {
    let counts = array(cx, args.ptr(at + 1), number, args.large)?;
    // Displacements are `int` or `MPI_Aint`, both of which have 32 bits.
    Ok((counts, array(cx, args.ptr(at + 2), number, false)?))
}

/// Reads an array of integers, which have 64 bits if `wide` is set and 32 bits otherwise.
pub fn array(cx: &CallContext<'_>, at: u32, number: u32, wide: bool) -> Result<Vec<i64>> {
    if at == 0 && number > 0 {
        return error(c::MPI_ERR_ARG, "a count, displacement or datatype array is null");
    }
    cx.memory().read_array(at, number as usize, wide)
}
