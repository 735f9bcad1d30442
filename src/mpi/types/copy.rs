//! Packing and unpacking, which copy the data of elements between a rank's memory and a contiguous
//! buffer. A large run is copied directly. Small runs share one pin of the surrounding memory, so
//! that a strided column is copied at close to memory bandwidth.

use super::Datatype;
use super::layout::{LayoutVisitor, visit_loop};
use crate::instance::memory::handle::{MAX_PIN, MemoryHandle, MemoryPin};
use crate::mpi::constants as c;
use crate::mpi::error::{MpiError, Result, error};
use crate::mpi::memory::{RankMemory, outside};

/// Runs of at least this many bytes are copied without the shared pin.
const LONG: u64 = 64 << 10;
/// Bounds how long one pin is held.
const MOST_RUNS: u64 = 1 << 15;
/// The size of the host buffer for copies within guest memory.
const CHUNK: usize = 256 << 10;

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
        if let Some(at) = self.place(at, count, skip, len)? {
            return memory.read(at, out);
        }
        let mut to = GatherCopy { reach: PinReach::new(memory), out };
        self.visit(at, skip, len, &mut to)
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
        if let Some(at) = self.place(at, count, skip, len)? {
            return memory.write(at, bytes);
        }
        let mut to = ScatterCopy { reach: PinReach::new(memory), bytes };
        self.visit(at, skip, len, &mut to)
    }

    /// Packs elements into a buffer in the same memory.
    ///
    /// # Errors
    /// See [`Datatype::pack`].
    pub fn pack_to(&self, memory: &RankMemory, at: u64, count: u64, to: u64) -> Result<()> {
        let len = self.total(count)?;
        if let Some(at) = self.place(at, count, 0, len)? {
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
        let len = self.total(count)?;
        if let Some(at) = self.place(at, count, 0, len)? {
            return memory.copy(at, memory, from, len);
        }
        self.in_chunks(len, |skip, chunk| {
            memory.read(from.saturating_add(skip), chunk)?;
            self.unpack(memory, at, count, skip, chunk)
        })
    }

    /// Returns the number of data bytes in `count` elements.
    pub fn total(&self, count: u64) -> Result<u64> {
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
        let most = usize::try_from(len).unwrap_or(CHUNK).min(CHUNK);
        let mut buffer = vec![0; most];
        let mut done = 0;
        while done < len {
            let part = usize::try_from(len - done).unwrap_or(most).min(most);
            each(done, &mut buffer[..part])?;
            done += part as u64;
        }
        Ok(())
    }

    /// Checks that bytes `skip..skip + len` are within the data of `count` elements, and that these
    /// elements can fit in a memory. Returns the address of the bytes if they are contiguous.
    fn place(&self, at: u64, count: u64, skip: u64, len: u64) -> Result<Option<u64>> {
        let end = skip.checked_add(len).filter(|end| *end <= self.size.saturating_mul(count));
        let Some(end) = end else {
            return error(c::MPI_ERR_TRUNCATE, "the data is larger than the buffer");
        };
        if let Some((by, _)) = self.run(count) {
            return Ok(Some(address(at.cast_signed().wrapping_add(by)) + skip));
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
    pub(super) fn visit<V: LayoutVisitor>(
        &self,
        at: u64,
        skip: u64,
        len: u64,
        to: &mut V,
    ) -> Result<()> {
        visit_loop(&self.map.piece, self.extent, at.cast_signed(), skip, len, to)
    }
}

/// Truncates to 32 bits. Displacements may be absolute addresses or differences between them, so
/// they wrap like guest pointers.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it must wrap")]
fn address(at: i64) -> u64 {
    u64::from(at as u32)
}

fn not_within() -> MpiError {
    MpiError::new(c::MPI_ERR_INTERN, "a copied range is outside the pinned memory")
}

/// A sliding pin of the memory around the most recent run.
struct PinReach<'a> {
    memory: &'a RankMemory,
    handle: &'a MemoryHandle,
    pin: Option<(u64, MemoryPin<'a>)>,
    /// The number of runs after which the pin is released.
    left: u64,
}

impl<'a> PinReach<'a> {
    fn new(memory: &'a RankMemory) -> Self {
        Self { memory, handle: memory.handle(), pin: None, left: 0 }
    }

    /// Returns a pin that covers a range, and the offset of the range in it. `len` must be at most
    /// half of `MAX_PIN`.
    #[inline]
    fn pin(&mut self, at: u64, len: u64, runs: u64) -> Result<(&MemoryPin<'a>, usize)> {
        let has = |(start, pin): &(u64, MemoryPin<'_>)| {
            at >= *start && at + len <= start + pin.len() as u64
        };
        if self.left < runs || !self.pin.as_ref().is_some_and(has) {
            self.pin_near(at, len, runs)?;
        }
        self.left -= runs;
        match &self.pin {
            Some((start, pin)) => Ok((pin, usize::try_from(at - start).unwrap_or(usize::MAX))),
            None => Err(not_within()),
        }
    }

    fn pin_near(&mut self, at: u64, len: u64, runs: u64) -> Result<()> {
        // Release the old pin first, because an instance that terminates waits for it.
        self.pin = None;
        let longest = MAX_PIN as u64;
        let start = at.saturating_sub(longest.saturating_sub(len) / 2);
        // Cover at least the requested range, so that pinning fails if it is out of bounds.
        let room = self.handle.len().saturating_sub(start).min(longest).max(at + len - start);
        let room = usize::try_from(room).unwrap_or(usize::MAX);
        self.pin = Some((start, self.handle.pin(start, room).map_err(outside)?));
        self.left = MOST_RUNS.max(runs);
        Ok(())
    }

    /// Splits strided runs into groups that fit in one pin. Calls `each` with the pin, the offset
    /// of the group's first run, and its number of runs.
    fn groups(
        &mut self,
        at: i64,
        stride: i64,
        len: u64,
        count: u64,
        mut each: impl FnMut(&MemoryPin<'a>, usize, usize) -> bool,
    ) -> Result<()> {
        let step = stride.unsigned_abs();
        let fit = (MAX_PIN as u64 / 2 - len).checked_div(step).map_or(MOST_RUNS, |more| more + 1);
        let mut done = 0;
        while done < count {
            let runs = fit.min(MOST_RUNS).min(count - done);
            let first = at.wrapping_add(stride.wrapping_mul(done.cast_signed()));
            let before = if stride < 0 { step * (runs - 1) } else { 0 };
            let low = address(first.wrapping_sub(before.cast_signed()));
            let (pin, place) = self.pin(low, step * (runs - 1) + len, runs)?;
            let place = place.saturating_add(usize::try_from(before).unwrap_or(usize::MAX));
            if !each(pin, place, usize::try_from(runs).unwrap_or(0)) {
                return Err(not_within());
            }
            done += runs;
        }
        Ok(())
    }
}

/// A visitor that packs.
struct GatherCopy<'a, 'b> {
    reach: PinReach<'a>,
    /// The part of the output that is not yet filled.
    out: &'b mut [u8],
}

impl<'b> GatherCopy<'_, 'b> {
    fn next(&mut self, len: u64) -> Result<&'b mut [u8]> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        match std::mem::take(&mut self.out).split_at_mut_checked(len) {
            Some((now, rest)) => {
                self.out = rest;
                Ok(now)
            }
            None => error(c::MPI_ERR_INTERN, "the layout has more bytes than the output buffer"),
        }
    }
}

impl LayoutVisitor for GatherCopy<'_, '_> {
    fn run(&mut self, at: i64, len: u64) -> Result<()> {
        let out = self.next(len)?;
        if len >= LONG {
            return self.reach.memory.read(address(at), out);
        }
        let (pin, place) = self.reach.pin(address(at), len, 1)?;
        if pin.get(place, out) { Ok(()) } else { Err(not_within()) }
    }

    fn strided(&mut self, at: i64, stride: i64, len: u64, count: u64) -> Result<()> {
        if len >= LONG {
            let place = |n: u64| at.wrapping_add(stride.wrapping_mul(n.cast_signed()));
            return (0..count).try_for_each(|n| self.run(place(n), len));
        }
        let mut out = self.next(len * count)?;
        let each = usize::try_from(len).unwrap_or(usize::MAX);
        let step = isize::try_from(stride).unwrap_or(0);
        self.reach.groups(at, stride, len, count, |pin, place, runs| {
            let Some((now, rest)) = std::mem::take(&mut out).split_at_mut_checked(runs * each)
            else {
                return false;
            };
            out = rest;
            pin.gather(place, step, each, now)
        })
    }
}

/// A visitor that unpacks.
struct ScatterCopy<'a, 'b> {
    reach: PinReach<'a>,
    /// The part of the input that is not yet copied.
    bytes: &'b [u8],
}

impl<'b> ScatterCopy<'_, 'b> {
    fn next(&mut self, len: u64) -> Result<&'b [u8]> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        match self.bytes.split_at_checked(len) {
            Some((now, rest)) => {
                self.bytes = rest;
                Ok(now)
            }
            None => error(c::MPI_ERR_INTERN, "the layout has more bytes than the input buffer"),
        }
    }
}

impl LayoutVisitor for ScatterCopy<'_, '_> {
    fn run(&mut self, at: i64, len: u64) -> Result<()> {
        let bytes = self.next(len)?;
        if len >= LONG {
            return self.reach.memory.write(address(at), bytes);
        }
        let (pin, place) = self.reach.pin(address(at), len, 1)?;
        if pin.put(place, bytes) { Ok(()) } else { Err(not_within()) }
    }

    fn strided(&mut self, at: i64, stride: i64, len: u64, count: u64) -> Result<()> {
        if len >= LONG {
            let place = |n: u64| at.wrapping_add(stride.wrapping_mul(n.cast_signed()));
            return (0..count).try_for_each(|n| self.run(place(n), len));
        }
        let mut bytes = self.next(len * count)?;
        let each = usize::try_from(len).unwrap_or(usize::MAX);
        let step = isize::try_from(stride).unwrap_or(0);
        self.reach.groups(at, stride, len, count, |pin, place, runs| {
            let Some((now, rest)) = bytes.split_at_checked(runs * each) else { return false };
            bytes = rest;
            pin.scatter(place, step, each, now)
        })
    }
}
