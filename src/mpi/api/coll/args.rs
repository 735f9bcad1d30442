//! Parses and validates the arguments of collectives.

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::api::types;
use crate::arguments::{BufferArguments, VectorArguments, element_count};
use crate::coll::{CollectiveOperation, CollectiveRoot};
use crate::comm::{Communicator, Errhandler};
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{Result, error};
use crate::types::Datatype;

/// The arguments that describe one block per rank.
#[derive(Clone, Copy)]
pub enum BlockArguments {
    /// Consecutive blocks of equal size.
    Uniform(BufferArguments),
    /// The `v` form: displacements in extents, and one datatype.
    Varying(VectorArguments<i32>),
    /// The `w` form: displacements in bytes, and an array of datatypes.
    Mixed(VectorArguments<u32>),
}

impl BlockArguments {
    pub fn address(self) -> u32 {
        match self {
            Self::Uniform(buffer) => buffer.address,
            Self::Varying(vector) => vector.address,
            Self::Mixed(vector) => vector.address,
        }
    }

    pub fn parse(self, cx: &mut CallContext<'_>, block_count: u32) -> Result<Vec<MemorySpan>> {
        match self {
            Self::Uniform(buffer) => uniform_blocks(cx, buffer, block_count),
            Self::Varying(vector) => blocks_v(cx, vector, block_count),
            Self::Mixed(vector) => blocks_w(cx, vector, block_count),
        }
    }

    /// Returns the size of `block` if all blocks have that size.
    pub fn uniform_len(self, block: Option<&MemorySpan>) -> Option<u64> {
        matches!(self, Self::Uniform(_)).then(|| block.map_or(0, MemorySpan::bytes))
    }
}

/// Returns the communicator of a collective that is not defined on intercommunicators.
pub fn intracomm(cx: &mut CallContext<'_>, handle: i32) -> Result<Arc<Communicator>> {
    let comm = cx.rank().comm(handle)?;
    match comm.remote.is_some() {
        true => error(c::MPI_ERR_COMM, "this collective is not defined on intercommunicators"),
        false => Ok(comm),
    }
}

pub fn root_arg(comm: &Communicator, rank: i32) -> Result<CollectiveRoot> {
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
pub fn is_in_place(comm: &Communicator, address: u32) -> Result<bool> {
    let in_place = address.cast_signed() == c::MPI_IN_PLACE;
    if in_place && comm.remote.is_some() {
        return error(c::MPI_ERR_BUFFER, "MPI_IN_PLACE is not allowed on intercommunicators");
    }
    Ok(in_place)
}

pub fn span_arg(cx: &mut CallContext<'_>, buffer: BufferArguments) -> Result<MemorySpan> {
    let datatype = types::committed_datatype(cx, buffer.datatype)?;
    checked_span(cx, buffer.address, buffer.count, datatype)
}

pub fn checked_span(
    cx: &CallContext<'_>,
    address: u32,
    count: i64,
    datatype: Datatype,
) -> Result<MemorySpan> {
    let count = element_count(count)?;
    check_buffer(address, count, &datatype)?;
    Ok(MemorySpan { memory: cx.memory().clone(), address: u64::from(address), count, datatype })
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

/// Rejects a receive buffer that has the address of the send buffer.
pub fn check_not_aliased(send: u32, receive: u32, count: u64) -> Result<()> {
    match send == receive && send != 0 && count > 0 {
        true => error(c::MPI_ERR_BUFFER, "the buffers are aliased; use MPI_IN_PLACE"),
        false => Ok(()),
    }
}

/// Whether to accept the invalid reduction calls that other MPI implementations accept, and that
/// programs rely on. They are rejected only if the program handles errors on this communicator.
pub fn is_lenient(comm: &Communicator) -> bool {
    matches!(comm.state.lock().errhandler, Errhandler::Fatal | Errhandler::Abort)
}

fn uniform_blocks(
    cx: &mut CallContext<'_>,
    buffer: BufferArguments,
    block_count: u32,
) -> Result<Vec<MemorySpan>> {
    if block_count == 0 {
        // A rank without neighbours may have no buffer, whatever the count.
        return Ok(Vec::new());
    }
    let first = span_arg(cx, buffer)?;
    let count = first.count.cast_signed();
    let step = first.datatype.extent().wrapping_mul(count);
    let block = |rank: u32| MemorySpan {
        address: first.address.wrapping_add_signed(step.wrapping_mul(i64::from(rank))),
        ..first.clone()
    };
    Ok((0..block_count).map(block).collect())
}

fn blocks_v(
    cx: &mut CallContext<'_>,
    vector: VectorArguments<i32>,
    block_count: u32,
) -> Result<Vec<MemorySpan>> {
    let datatype = types::committed_datatype(cx, vector.datatype)?;
    let (counts, displacements) = read_counts_and_displacements(cx, vector, block_count)?;
    let (address, extent) = (vector.address, datatype.extent());
    let block = |(count, displacement): (i64, i64)| {
        displaced_block(cx, address, displacement.wrapping_mul(extent), count, datatype.clone())
    };
    counts.into_iter().zip(displacements).map(block).collect()
}

/// An empty block may have `MPI_DATATYPE_NULL`, as it does in many programs.
fn blocks_w(
    cx: &mut CallContext<'_>,
    vector: VectorArguments<u32>,
    block_count: u32,
) -> Result<Vec<MemorySpan>> {
    let (counts, displacements) = read_counts_and_displacements(cx, vector, block_count)?;
    let handles = read_array(cx, vector.datatype, block_count, false)?;
    let mut all = Vec::with_capacity(handles.len());
    for ((count, displacement), handle) in counts.into_iter().zip(displacements).zip(handles) {
        let datatype = match (count, i32::try_from(handle).unwrap_or(c::MPI_DATATYPE_NULL)) {
            (0, c::MPI_DATATYPE_NULL) => Datatype::byte(),
            (_, handle) => types::committed_datatype(cx, handle)?,
        };
        all.push(displaced_block(cx, vector.address, displacement, count, datatype)?);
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
    if cx.is_lp64() && span.bytes() > 0 && u32::try_from(displacement.unsigned_abs()).is_err() {
        return error(c::MPI_ERR_DISP, "a displacement is outside the 4 GiB address space");
    }
    Ok(MemorySpan { address: span.address.wrapping_add_signed(displacement), ..span })
}

fn read_counts_and_displacements<T>(
    cx: &CallContext<'_>,
    vector: VectorArguments<T>,
    block_count: u32,
) -> Result<(Vec<i64>, Vec<i64>)> {
    let counts = read_array(cx, vector.counts, block_count, vector.large)?;
    // Only a function whose displacements are `MPI_Aint` has a form for LP64.
    Ok((counts, read_array(cx, vector.displacements, block_count, cx.is_lp64())?))
}

/// Reads an array of integers, which have 64 bits if `wide` is set and 32 bits otherwise.
pub fn read_array(cx: &CallContext<'_>, address: u32, len: u32, wide: bool) -> Result<Vec<i64>> {
    if address == 0 && len > 0 {
        return error(c::MPI_ERR_ARG, "a count, displacement or datatype array is null");
    }
    cx.memory().read_array(address, len as usize, wide)
}
