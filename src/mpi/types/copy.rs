//! Packing and unpacking, which copy the data of elements between a rank's memory and a contiguous
//! buffer. A large run is copied directly. Small runs share one pin of the surrounding memory, so
//! that a strided column is copied at close to memory bandwidth.

use faasm_instance::memory::handle::{MAX_PIN, MemoryHandle, MemoryPin};

use super::Datatype;
use super::layout::{LayoutVisitor, visit_loop};
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::memory::{RankMemory, buffer_error};

/// Runs of at least this many bytes are copied without the shared pin.
const LARGE_RUN_BYTES: u64 = 64 << 10;
/// Bounds how long one pin is held.
const MAX_RUNS_PER_PIN: u64 = 1 << 15;
/// The size of the host buffer for copies within guest memory.
const CHUNK_BYTES: usize = 256 << 10;

impl Datatype {
    /// Packs bytes `skip..skip + out.len()` of the data of `count` elements into `out`.
    ///
    /// # Errors
    /// Fails with `MPI_ERR_BUFFER` if any of the bytes is outside the memory.
    pub fn pack(
        &self,
        memory: &RankMemory,
        at: u64,
        count: u64,
        skip: u64,
        out: &mut [u8],
    ) -> Result<()> {
        if out.is_empty() {
            return Ok(());
        }
        let len = out.len() as u64;
        if let Some(at) = self.contiguous_address(at, count, skip, len)? {
            return memory.read(at, out);
        }
        let mut visitor = GatherCopy { window: PinWindow::new(memory), out };
        self.visit(at, skip, len, &mut visitor)
    }

    /// Unpacks `bytes` into the data of `count` elements, starting at byte `skip` of that data.
    ///
    /// # Errors
    /// See [`Datatype::pack`].
    pub fn unpack(
        &self,
        memory: &RankMemory,
        at: u64,
        count: u64,
        skip: u64,
        bytes: &[u8],
    ) -> Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let len = bytes.len() as u64;
        if let Some(at) = self.contiguous_address(at, count, skip, len)? {
            return memory.write(at, bytes);
        }
        let mut visitor = ScatterCopy { window: PinWindow::new(memory), bytes };
        self.visit(at, skip, len, &mut visitor)
    }

    /// Packs elements into a buffer in the same memory.
    ///
    /// # Errors
    /// See [`Datatype::pack`].
    pub fn pack_to(&self, memory: &RankMemory, at: u64, count: u64, to: u64) -> Result<()> {
        let len = self.packed_size(count)?;
        if let Some(at) = self.contiguous_address(at, count, 0, len)? {
            return memory.copy(to, memory, at, len);
        }
        self.in_chunks(len, |skip, chunk| {
            self.pack(memory, at, count, skip, chunk)?;
            memory.write(to.saturating_add(skip), chunk)
        })
    }

    /// Unpacks elements from a buffer in the same memory.
    ///
    /// # Errors
    /// See [`Datatype::pack`].
    pub fn unpack_from(&self, memory: &RankMemory, from: u64, at: u64, count: u64) -> Result<()> {
        let len = self.packed_size(count)?;
        if let Some(at) = self.contiguous_address(at, count, 0, len)? {
            return memory.copy(at, memory, from, len);
        }
        self.in_chunks(len, |skip, chunk| {
            memory.read(from.saturating_add(skip), chunk)?;
            self.unpack(memory, at, count, skip, chunk)
        })
    }

    /// Returns the number of data bytes in `count` elements.
    pub fn packed_size(&self, count: u64) -> Result<u64> {
        match self.size.checked_mul(count).filter(|all| i64::try_from(*all).is_ok()) {
            Some(all) => Ok(all),
            None => {
                error(c::MPI_ERR_COUNT, format!("count {count} is too large for this datatype"))
            }
        }
    }

    fn in_chunks(
        &self,
        len: u64,
        mut each: impl FnMut(u64, &mut [u8]) -> Result<()>,
    ) -> Result<()> {
        let chunk_len = usize::try_from(len).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        let mut buffer = vec![0; chunk_len];
        let mut done = 0;
        while done < len {
            let part = usize::try_from(len - done).unwrap_or(chunk_len).min(chunk_len);
            each(done, &mut buffer[..part])?;
            done += part as u64;
        }
        Ok(())
    }

    /// Checks that bytes `skip..skip + len` are within the data of `count` elements, and that these
    /// elements can fit in a memory. Returns the address of the bytes if they are contiguous.
    fn contiguous_address(&self, at: u64, count: u64, skip: u64, len: u64) -> Result<Option<u64>> {
        let end = skip.checked_add(len).filter(|end| *end <= self.size.saturating_mul(count));
        let Some(end) = end else {
            return error(c::MPI_ERR_TRUNCATE, "the data is larger than the buffer");
        };
        if let Some((offset, _)) = self.contiguous_range(count) {
            return Ok(Some(wrap_address(at.cast_signed().wrapping_add(offset)) + skip));
        }
        // Only the elements that are accessed count, because a receive count may exceed the
        // message.
        let elements = i128::from(end.div_ceil(self.size.max(1)));
        let step = i128::from(self.extent).abs();
        if (elements - 1) * step + i128::from(self.true_extent()) > 1 << 32 {
            return error(c::MPI_ERR_BUFFER, "the elements span more than the 4 GiB address space");
        }
        Ok(None)
    }

    /// Passes the positions of data bytes `skip..skip + len` to a visitor.
    pub fn visit<V: LayoutVisitor>(
        &self,
        at: u64,
        skip: u64,
        len: u64,
        visitor: &mut V,
    ) -> Result<()> {
        visit_loop(&self.map.layout, self.extent, at.cast_signed(), skip, len, visitor)
    }
}

/// Truncates to 32 bits. Displacements may be absolute addresses or differences between them, so
/// they wrap like guest pointers.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it must wrap")]
fn wrap_address(at: i64) -> u64 {
    u64::from(at as u32)
}

fn outside_pin() -> MpiError {
    MpiError::new(c::MPI_ERR_INTERN, "a copied range is outside the pinned memory")
}

/// A sliding pin of the memory around the most recent run.
struct PinWindow<'a> {
    memory: &'a RankMemory,
    handle: &'a MemoryHandle,
    pin: Option<(u64, MemoryPin<'a>)>,
    /// The number of runs after which the pin is released.
    runs_left: u64,
}

impl<'a> PinWindow<'a> {
    fn new(memory: &'a RankMemory) -> Self {
        Self { memory, handle: memory.handle(), pin: None, runs_left: 0 }
    }

    /// Returns a pin that covers a range, and the offset of the range in it. `len` must be at most
    /// half of `MAX_PIN`.
    #[inline]
    fn pin(&mut self, at: u64, len: u64, runs: u64) -> Result<(&MemoryPin<'a>, usize)> {
        let covers = |(start, pin): &(u64, MemoryPin<'_>)| {
            at >= *start && at + len <= start + pin.len() as u64
        };
        if self.runs_left < runs || !self.pin.as_ref().is_some_and(covers) {
            self.pin_near(at, len, runs)?;
        }
        self.runs_left -= runs;
        match &self.pin {
            Some((start, pin)) => Ok((pin, usize::try_from(at - start).unwrap_or(usize::MAX))),
            None => Err(outside_pin()),
        }
    }

    fn pin_near(&mut self, at: u64, len: u64, runs: u64) -> Result<()> {
        // Release the old pin first, because an instance that terminates waits for it.
        self.pin = None;
        let max_pin = MAX_PIN as u64;
        let start = at.saturating_sub(max_pin.saturating_sub(len) / 2);
        // Cover at least the requested range, so that pinning fails if it is out of bounds.
        let pin_len = self.handle.len().saturating_sub(start).min(max_pin).max(at + len - start);
        let pin_len = usize::try_from(pin_len).unwrap_or(usize::MAX);
        self.pin = Some((start, self.handle.pin(start, pin_len).map_err(buffer_error)?));
        self.runs_left = MAX_RUNS_PER_PIN.max(runs);
        Ok(())
    }

    /// Splits strided runs into groups that fit in one pin. Calls `each` with the pin, the offset
    /// of the group's first run, and its number of runs.
    fn for_each_group(
        &mut self,
        at: i64,
        stride: i64,
        len: u64,
        count: u64,
        mut each: impl FnMut(&MemoryPin<'a>, usize, usize) -> bool,
    ) -> Result<()> {
        let step = stride.unsigned_abs();
        let runs_per_pin =
            (MAX_PIN as u64 / 2 - len).checked_div(step).map_or(MAX_RUNS_PER_PIN, |more| more + 1);
        let mut done = 0;
        while done < count {
            let runs = runs_per_pin.min(MAX_RUNS_PER_PIN).min(count - done);
            let first = at.wrapping_add(stride.wrapping_mul(done.cast_signed()));
            let before = if stride < 0 { step * (runs - 1) } else { 0 };
            let low = wrap_address(first.wrapping_sub(before.cast_signed()));
            let (pin, offset) = self.pin(low, step * (runs - 1) + len, runs)?;
            let offset = offset.saturating_add(usize::try_from(before).unwrap_or(usize::MAX));
            if !each(pin, offset, usize::try_from(runs).unwrap_or(0)) {
                return Err(outside_pin());
            }
            done += runs;
        }
        Ok(())
    }
}

/// A visitor that packs.
struct GatherCopy<'a, 'b> {
    window: PinWindow<'a>,
    /// The part of the output that is not yet filled.
    out: &'b mut [u8],
}

impl<'b> GatherCopy<'_, 'b> {
    fn take_chunk(&mut self, len: u64) -> Result<&'b mut [u8]> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        match self.out.split_off_mut(..len) {
            Some(chunk) => Ok(chunk),
            None => error(c::MPI_ERR_INTERN, "the layout has more bytes than the output buffer"),
        }
    }
}

impl LayoutVisitor for GatherCopy<'_, '_> {
    fn run(&mut self, at: i64, len: u64) -> Result<()> {
        let out = self.take_chunk(len)?;
        if len >= LARGE_RUN_BYTES {
            return self.window.memory.read(wrap_address(at), out);
        }
        let (pin, offset) = self.window.pin(wrap_address(at), len, 1)?;
        if pin.read_at(offset, out) { Ok(()) } else { Err(outside_pin()) }
    }

    fn strided(&mut self, at: i64, stride: i64, len: u64, count: u64) -> Result<()> {
        if len >= LARGE_RUN_BYTES {
            let place = |n: u64| at.wrapping_add(stride.wrapping_mul(n.cast_signed()));
            return (0..count).try_for_each(|n| self.run(place(n), len));
        }
        let mut out = self.take_chunk(len * count)?;
        let each = usize::try_from(len).unwrap_or(usize::MAX);
        let step = isize::try_from(stride).unwrap_or(0);
        self.window.for_each_group(at, stride, len, count, |pin, place, runs| {
            let Some(chunk) = out.split_off_mut(..runs * each) else { return false };
            pin.gather(place, step, each, chunk)
        })
    }
}

/// A visitor that unpacks.
struct ScatterCopy<'a, 'b> {
    window: PinWindow<'a>,
    /// The part of the input that is not yet copied.
    bytes: &'b [u8],
}

impl<'b> ScatterCopy<'_, 'b> {
    fn take_chunk(&mut self, len: u64) -> Result<&'b [u8]> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        match self.bytes.split_off(..len) {
            Some(chunk) => Ok(chunk),
            None => error(c::MPI_ERR_INTERN, "the layout has more bytes than the input buffer"),
        }
    }
}

impl LayoutVisitor for ScatterCopy<'_, '_> {
    fn run(&mut self, at: i64, len: u64) -> Result<()> {
        let bytes = self.take_chunk(len)?;
        if len >= LARGE_RUN_BYTES {
            return self.window.memory.write(wrap_address(at), bytes);
        }
        let (pin, offset) = self.window.pin(wrap_address(at), len, 1)?;
        if pin.write_at(offset, bytes) { Ok(()) } else { Err(outside_pin()) }
    }

    fn strided(&mut self, at: i64, stride: i64, len: u64, count: u64) -> Result<()> {
        if len >= LARGE_RUN_BYTES {
            let place = |n: u64| at.wrapping_add(stride.wrapping_mul(n.cast_signed()));
            return (0..count).try_for_each(|n| self.run(place(n), len));
        }
        let mut bytes = self.take_chunk(len * count)?;
        let each = usize::try_from(len).unwrap_or(usize::MAX);
        let step = isize::try_from(stride).unwrap_or(0);
        self.window.for_each_group(at, stride, len, count, |pin, place, runs| {
            let Some(chunk) = bytes.split_off(..runs * each) else { return false };
            pin.scatter(place, step, each, chunk)
        })
    }
}
