//! The two descriptions of data in a rank's memory: a datatype, and a list of segments.
//!
//! Both copy a small value with a single load or store, so a rank that polls a flag in its window
//! never sees half of an update.

use std::ops::Range;

use faasm_instance::memory::handle::{MAX_PIN, MemoryPin};
use faasm_wire::mpi::rma::RmaSegment;

use crate::error::Result;
use crate::memory::{RankMemory, buffer_error};
use crate::types::Datatype;

/// The largest value that is copied with one instruction.
const MAX_SCALAR_BYTES: usize = 16;

/// The place of some packed data in a memory.
pub trait DataLocation {
    fn read(&self, memory: &RankMemory, into: &mut [u8]) -> Result<()>;

    fn write(&self, memory: &RankMemory, from: &[u8]) -> Result<()>;
}

/// `count` elements of a datatype at an address.
#[derive(Debug, Clone)]
pub struct TypedBuffer {
    pub address: u64,
    pub count: u64,
    pub datatype: Datatype,
}

impl TypedBuffer {
    /// Returns the packed size in bytes.
    pub fn bytes(&self) -> u64 {
        self.datatype.size().saturating_mul(self.count)
    }

    /// Returns the address of the data, if it is contiguous.
    pub fn contiguous_address(&self) -> Option<u64> {
        let (offset, _) = self.datatype.contiguous_range(self.count)?;
        Some(self.address.wrapping_add_signed(offset) & u64::from(u32::MAX))
    }

    /// Returns the smallest range that contains all data, relative to the address. The buffer must
    /// not be empty.
    pub fn bounds(&self) -> Range<i128> {
        let first = i128::from(self.datatype.true_lb());
        let last = first + (i128::from(self.count) - 1) * i128::from(self.datatype.extent());
        first.min(last)..first.max(last) + i128::from(self.datatype.true_extent())
    }

    /// Returns the data from this offset of its packed form.
    pub(super) fn at(&self, offset: u64) -> BufferPart<'_> {
        BufferPart { buffer: self, offset }
    }

    /// Passes the segments of a range of the packed data, which must be shorter than 4 GiB, to
    /// `each`. Stops and returns `false` as soon as `each` does.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "addresses wrap")]
    pub(super) fn all_segments(
        &self,
        range: Range<u64>,
        mut each: impl FnMut(RmaSegment) -> bool,
    ) -> bool {
        self.datatype.all_runs(self.address, range.start, range.end - range.start, |runs| {
            each(RmaSegment {
                address: runs.address as u32,
                len: runs.len as u32,
                stride: runs.stride as i32,
                count: runs.count as u32,
            })
        })
    }
}

/// The data of a buffer from an offset of its packed form.
pub struct BufferPart<'a> {
    buffer: &'a TypedBuffer,
    offset: u64,
}

impl BufferPart<'_> {
    fn pin_scalar<'m>(&self, memory: &'m RankMemory, len: usize) -> Option<MemoryPin<'m>> {
        let address = self.buffer.contiguous_address().filter(|_| len <= MAX_SCALAR_BYTES)?;
        memory.handle().pin(address + self.offset, len).ok()
    }
}

impl DataLocation for BufferPart<'_> {
    fn read(&self, memory: &RankMemory, into: &mut [u8]) -> Result<()> {
        if self.pin_scalar(memory, into.len()).is_some_and(|pin| pin.read_at(0, into)) {
            return Ok(());
        }
        let TypedBuffer { address, count, datatype } = self.buffer;
        datatype.pack(memory, *address, *count, self.offset, into)
    }

    fn write(&self, memory: &RankMemory, from: &[u8]) -> Result<()> {
        if self.pin_scalar(memory, from.len()).is_some_and(|pin| pin.write_at(0, from)) {
            return Ok(());
        }
        let TypedBuffer { address, count, datatype } = self.buffer;
        datatype.unpack(memory, *address, *count, self.offset, from)
    }
}

/// Pins all runs at once and returns the offset of the first, unless they are too far apart.
fn pin_runs(segment: RmaSegment, memory: &RankMemory) -> Result<Option<(MemoryPin<'_>, usize)>> {
    let bounds = segment.bounds().filter(|bounds| bounds.end - bounds.start <= MAX_PIN as u64);
    let Some(Range { start, end }) = bounds else { return Ok(None) };
    let pin = memory.handle().pin(start, (end - start) as usize).map_err(buffer_error)?;
    Ok(Some((pin, (u64::from(segment.address) - start) as usize)))
}

/// The segments must be as long as the data, and none may be empty.
impl DataLocation for [RmaSegment] {
    fn read(&self, memory: &RankMemory, mut into: &mut [u8]) -> Result<()> {
        for segment in self {
            let (part, rest) = std::mem::take(&mut into).split_at_mut(segment.bytes() as usize);
            let (len, stride) = (segment.len as usize, segment.stride as isize);
            if !pin_runs(*segment, memory)?
                .is_some_and(|(pin, at)| pin.gather(at, stride, len, part))
            {
                for (run, part) in segment.runs().zip(part.chunks_mut(len)) {
                    memory.read(run.address.into(), part)?;
                }
            }
            into = rest;
        }
        Ok(())
    }

    fn write(&self, memory: &RankMemory, mut from: &[u8]) -> Result<()> {
        for segment in self {
            let (part, rest) = from.split_at(segment.bytes() as usize);
            let (len, stride) = (segment.len as usize, segment.stride as isize);
            if !pin_runs(*segment, memory)?
                .is_some_and(|(pin, at)| pin.scatter(at, stride, len, part))
            {
                for (run, part) in segment.runs().zip(part.chunks(len)) {
                    memory.write(run.address.into(), part)?;
                }
            }
            from = rest;
        }
        Ok(())
    }
}
