//! Packing, unpacking and copying of the buffers of collectives.

use bytes::Bytes;
use faasm_util::plural::counted;

use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{MpiError, Result};
use crate::types::Datatype;

/// The most bytes that a rank packs for one collective.
pub const MAX_PACKED_BYTES: u64 = 1 << 32;
/// The size of the staging buffer for copies between non-contiguous datatypes.
const STAGING_BYTES: u64 = 64 << 10;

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
pub fn allocate(len: u64) -> Result<Vec<u8>> {
    let too_large = || {
        let reason = format!("the collective is too large: cannot pack {len} bytes");
        MpiError::new(c::MPI_ERR_COUNT, reason)
    };
    if len > MAX_PACKED_BYTES {
        return Err(too_large());
    }
    usize::try_from(len).map(|len| vec![0; len]).map_err(|_| too_large())
}

pub fn pack(span: &MemorySpan) -> Result<Bytes> {
    let len = span.bytes();
    if len == 0 {
        return Ok(Bytes::new());
    }
    if span.datatype.is_contiguous() {
        // `read_vec` checks the bounds before it allocates.
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        return span.memory.read_vec(span.address, len).map(Bytes::from);
    }
    let mut bytes = allocate(len)?;
    span.datatype.pack(&span.memory, span.address, span.count, 0, &mut bytes)?;
    Ok(bytes.into())
}

/// Unpacks as many bytes as fit, and fails with `MPI_ERR_TRUNCATE` if there are more.
pub fn unpack(span: &MemorySpan, bytes: &[u8]) -> Result<()> {
    let len = usize::try_from(span.bytes()).unwrap_or(usize::MAX).min(bytes.len());
    if len > 0 {
        span.datatype.unpack(&span.memory, span.address, span.count, 0, &bytes[..len])?;
    }
    check_fits(bytes.len() as u64, span)
}

/// Copies as many bytes as fit, and fails with `MPI_ERR_TRUNCATE` if there are more.
pub fn copy(from: &MemorySpan, to: &MemorySpan) -> Result<()> {
    let len = from.bytes().min(to.bytes());
    if len > 0 && from.datatype.is_contiguous() && to.datatype.is_contiguous() {
        to.memory.copy(to.address, &from.memory, from.address, len)?;
    } else {
        let mut staging = allocate(len.min(STAGING_BYTES))?;
        let mut offset = 0;
        while offset < len {
            let count = usize::try_from(len - offset).unwrap_or(usize::MAX).min(staging.len());
            let staging = &mut staging[..count];
            from.datatype.pack(&from.memory, from.address, from.count, offset, staging)?;
            to.datatype.unpack(&to.memory, to.address, to.count, offset, staging)?;
            offset += count as u64;
        }
    }
    check_fits(from.bytes(), to)
}

fn check_fits(len: u64, span: &MemorySpan) -> Result<()> {
    if len <= span.bytes() {
        return Ok(());
    }
    let (len, capacity) = (counted(len, "byte"), span.bytes());
    let reason =
        format!("the collective delivered {len}, but the receive buffer holds only {capacity}");
    Err(MpiError::new(c::MPI_ERR_TRUNCATE, reason))
}
