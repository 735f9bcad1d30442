//! Packing, unpacking and copying of the buffers of collectives.

use bytes::Bytes;

use crate::mpi::constants as c;
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{MpiError, Result};
use crate::mpi::types::Datatype;
use crate::plural::counted;

/// The most bytes that a rank packs for one collective.
pub const MOST: u64 = 1 << 32;
/// The size of the staging buffer for copies between non-contiguous datatypes.
const PIECE: u64 = 64 << 10;

/// Whether the bytes in memory are the same as the packed bytes.
pub fn is_dense(span: &MemorySpan) -> bool {
    span.datatype.is_contiguous()
}

/// Returns the range that `count` elements occupy: its offset from the buffer's address, and its
/// length.
pub fn extent_of(datatype: &Datatype, count: u64) -> (i64, u64) {
    let more = count.saturating_sub(1).try_into().unwrap_or(i64::MAX);
    let last = datatype.extent().saturating_mul(more);
    // A program may touch anything between the bounds, and data may lie outside them.
    let low = datatype.true_lb().min(datatype.lb());
    let data = datatype.true_lb().saturating_add(datatype.true_extent());
    let high = data.max(datatype.lb().saturating_add(datatype.extent()));
    let (low, high) = (low.saturating_add(last.min(0)), high.saturating_add(last.max(0)));
    (low, high.saturating_sub(low).try_into().unwrap_or(0))
}

/// Allocates a zeroed buffer, or fails if `len` exceeds the limit.
pub fn room(len: u64) -> Result<Vec<u8>> {
    let too_many = || {
        MpiError::new(
            c::MPI_ERR_COUNT,
            format!("the collective is too large: cannot pack {len} bytes"),
        )
    };
    if len > MOST {
        return Err(too_many());
    }
    usize::try_from(len).map(|len| vec![0; len]).map_err(|_| too_many())
}

pub fn pack(span: &MemorySpan) -> Result<Bytes> {
    let len = span.bytes();
    if len == 0 {
        return Ok(Bytes::new());
    }
    if is_dense(span) {
        // `read_vec` checks the bounds before it allocates.
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        return span.memory.read_vec(span.at, len).map(Bytes::from);
    }
    let mut bytes = room(len)?;
    span.datatype.pack(&span.memory, span.at, span.count, 0, &mut bytes)?;
    Ok(bytes.into())
}

/// Unpacks as many bytes as fit, and fails with `MPI_ERR_TRUNCATE` if there are more.
pub fn unpack(span: &MemorySpan, bytes: &[u8]) -> Result<()> {
    let len = usize::try_from(span.bytes()).unwrap_or(usize::MAX).min(bytes.len());
    if len > 0 {
        span.datatype.unpack(&span.memory, span.at, span.count, 0, &bytes[..len])?;
    }
    fits(bytes.len() as u64, span)
}

/// Copies as many bytes as fit, and fails with `MPI_ERR_TRUNCATE` if there are more.
pub fn copy(from: &MemorySpan, to: &MemorySpan) -> Result<()> {
    let len = from.bytes().min(to.bytes());
    if len > 0 && is_dense(from) && is_dense(to) {
        to.memory.copy(to.at, &from.memory, from.at, len)?;
    } else {
        let mut piece = room(len.min(PIECE))?;
        let mut at = 0;
        while at < len {
            let count = usize::try_from(len - at).unwrap_or(usize::MAX).min(piece.len());
            let piece = &mut piece[..count];
            from.datatype.pack(&from.memory, from.at, from.count, at, piece)?;
            to.datatype.unpack(&to.memory, to.at, to.count, at, piece)?;
            at += count as u64;
        }
    }
    fits(from.bytes(), to)
}

fn fits(len: u64, span: &MemorySpan) -> Result<()> {
    match len <= span.bytes() {
        true => Ok(()),
        false => Err(MpiError::new(
            c::MPI_ERR_TRUNCATE,
            format!(
                "the collective delivered {}, but the receive buffer holds only {}",
                counted(len, "byte"),
                span.bytes()
            ),
        )),
    }
}
