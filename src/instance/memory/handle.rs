//! Access to an instance's memory from outside its own host calls, for example by another rank's
//! copy, a network receive or a shard's response. Every access holds a counted [`MemoryPin`]. A
//! terminating instance rejects new pins, waits for the existing ones, and only then unmaps its
//! memory.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::pins::PinCount;

/// The maximum size of a pin, in bytes. Copying this much takes about 100 µs, which bounds how long
/// a terminating instance waits.
pub const MAX_PIN: usize = 1 << 20;
/// A pin held for this long is a fatal bug: the memory cannot be unmapped while it is pinned, so
/// the pool slot cannot be reused.
const UNPIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a range cannot be pinned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PinError {
    #[error("the instance has terminated")]
    Closed,
    #[error("the range is outside the instance's memory")]
    OutOfBounds,
    #[error("at most {MAX_PIN} bytes can be pinned at once")]
    TooLarge,
}

/// A handle to an instance's memory that other threads can use. It is aligned to a cache line,
/// because ranks on different cores update the counts of their handles in every call.
#[derive(Debug)]
#[repr(align(64))]
pub struct MemoryHandle {
    pins: PinCount,
    base: usize,
    len: AtomicUsize,
}

impl MemoryHandle {
    /// Creates a handle to the memory at `base`, of which `len` bytes are accessible.
    ///
    /// # Safety
    /// `base` must be the start of an instance's memory. At least `len` bytes of it must stay
    /// mapped, readable and writable until [`MemoryHandle::close`] returns.
    pub unsafe fn open(base: *mut u8, len: usize) -> Self {
        Self { pins: PinCount::new(), base: base as usize, len: AtomicUsize::new(len) }
    }

    /// Returns a handle through which nothing can be accessed.
    pub fn empty() -> Self {
        let pins = PinCount::new();
        pins.close();
        Self { pins, base: 0, len: AtomicUsize::new(0) }
    }

    /// Records that the memory has grown. It never shrinks or moves.
    ///
    /// # Safety
    /// As for [`MemoryHandle::open`], with the new length.
    pub unsafe fn set_len(&self, len: usize) {
        // Avoid the atomic write in the common case that the size is unchanged.
        if self.len.load(Ordering::Relaxed) < len {
            self.len.fetch_max(len, Ordering::Release);
        }
    }

    pub(crate) fn base(&self) -> *mut u8 {
        self.base as *mut u8
    }

    /// Returns the number of accessible bytes.
    pub fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire) as u64
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Pins `len` bytes at `offset`.
    pub fn pin(&self, offset: u64, len: usize) -> Result<MemoryPin<'_>, PinError> {
        if len > MAX_PIN {
            return Err(PinError::TooLarge);
        }
        let offset = usize::try_from(offset).map_err(|_| PinError::OutOfBounds)?;
        let end = offset.checked_add(len).ok_or(PinError::OutOfBounds)?;
        if end > self.len.load(Ordering::Acquire) {
            return Err(PinError::OutOfBounds);
        }
        if !self.pins.pin() {
            return Err(PinError::Closed);
        }
        Ok(MemoryPin { handle: self, start: self.base + offset, len, _not_send: PhantomData })
    }

    /// Rejects new pins, and waits until all existing ones are dropped.
    pub fn close(&self) {
        self.pins.close();
        let started = Instant::now();
        while !self.pins.is_drained() {
            std::thread::yield_now();
            if started.elapsed() > UNPIN_TIMEOUT {
                tracing::error!(
                    "timed out waiting for a copy to unpin a terminated instance's memory; \
                     aborting"
                );
                std::process::abort();
            }
        }
    }
}

/// A range that stays mapped while the pin exists. It is not `Send`, so it cannot be held across an
/// `await`.
#[derive(Debug)]
pub struct MemoryPin<'a> {
    handle: &'a MemoryHandle,
    start: usize,
    len: usize,
    _not_send: PhantomData<*mut u8>,
}

impl MemoryPin<'_> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Copies as many bytes as fit into the range, and returns their number.
    pub fn write(&self, from: &[u8]) -> usize {
        let len = from.len().min(self.len);
        // SAFETY: `pin` checked that the range is accessible, and it stays mapped while this pin is
        // counted (see `MemoryHandle::open`). Others may write to it concurrently, but no reference
        // is created, and a torn write affects only the guest. Test:
        // `copies_never_meet_an_unmapped_memory`.
        unsafe { std::ptr::copy_nonoverlapping(from.as_ptr(), self.start as *mut u8, len) };
        len
    }

    /// Copies as many bytes as fit from another pin. The ranges may overlap.
    pub fn copy(&self, from: &MemoryPin<'_>) {
        let len = from.len.min(self.len);
        // SAFETY: both ranges are mapped, as in `write`; `copy` allows them to overlap.
        unsafe { super::copying::copy(from.start as *const u8, self.start as *mut u8, len) };
    }

    /// Copies as many bytes as fit out of the range, and returns their number.
    pub fn read(&self, into: &mut [u8]) -> usize {
        let len = into.len().min(self.len);
        // SAFETY: as in `write`; `into` is borrowed exclusively.
        unsafe { std::ptr::copy_nonoverlapping(self.start as *const u8, into.as_mut_ptr(), len) };
        len
    }

    /// Appends the whole range to a vector.
    pub fn append_to(&self, into: &mut Vec<u8>) {
        into.reserve(self.len);
        // SAFETY: as in `read`. The capacity was reserved, and all bytes are written before
        // `set_len`. Test: `append_to_extends_the_vector`.
        unsafe {
            let end = into.as_mut_ptr().add(into.len());
            std::ptr::copy_nonoverlapping(self.start as *const u8, end, self.len);
            into.set_len(into.len() + self.len);
        }
    }

    /// Fills `into` from `offset`. Returns `false`, and copies nothing, if that is out of bounds.
    #[inline]
    pub fn read_at(&self, offset: usize, into: &mut [u8]) -> bool {
        if !self.contains(offset, into.len()) {
            return false;
        }
        // SAFETY: as in `read`; the bounds were checked above.
        with_const_size(into.len(), |len| unsafe {
            let from = (self.start + offset) as *const u8;
            std::ptr::copy_nonoverlapping(from, into.as_mut_ptr(), len);
        });
        true
    }

    /// Copies `from` to `offset`. Returns `false`, and copies nothing, if that is out of bounds.
    #[inline]
    pub fn write_at(&self, offset: usize, from: &[u8]) -> bool {
        if !self.contains(offset, from.len()) {
            return false;
        }
        // SAFETY: as in `read_at`.
        with_const_size(from.len(), |len| unsafe {
            let into = (self.start + offset) as *mut u8;
            std::ptr::copy_nonoverlapping(from.as_ptr(), into, len);
        });
        true
    }

    fn contains(&self, offset: usize, len: usize) -> bool {
        offset.checked_add(len).is_some_and(|end| end <= self.len)
    }

    /// Fills `into` with elements that start at `offset` and are `stride` bytes apart. Returns
    /// `false`, and copies nothing, if any is out of bounds or `into` does not hold a whole number
    /// of elements.
    pub fn gather(
        &self,
        offset: usize,
        stride: isize,
        element_size: usize,
        into: &mut [u8],
    ) -> bool {
        let Some(count) = self.count_elements(offset, stride, element_size, into.len()) else {
            return false;
        };
        let from = self.start + offset;
        with_const_size(element_size, |len| {
            for n in 0..count {
                let address = from.wrapping_add_signed(stride.wrapping_mul(n.cast_signed()));
                // SAFETY: as in `write`. `count_elements` checked that all elements are within this
                // pin, and that `into` holds `count` of them.
                unsafe {
                    let to = into.as_mut_ptr().add(n * len);
                    std::ptr::copy_nonoverlapping(address as *const u8, to, len);
                }
            }
        });
        true
    }

    /// The inverse of [`gather`](Self::gather).
    pub fn scatter(&self, offset: usize, stride: isize, element_size: usize, from: &[u8]) -> bool {
        let Some(count) = self.count_elements(offset, stride, element_size, from.len()) else {
            return false;
        };
        let to = self.start + offset;
        with_const_size(element_size, |len| {
            for n in 0..count {
                let address = to.wrapping_add_signed(stride.wrapping_mul(n.cast_signed()));
                // SAFETY: as in `gather`.
                unsafe {
                    let from = from.as_ptr().add(n * len);
                    std::ptr::copy_nonoverlapping(from, address as *mut u8, len);
                }
            }
        });
        true
    }

    /// Returns the number of elements in `len` bytes, if it is whole and all are within the pin.
    fn count_elements(
        &self,
        offset: usize,
        stride: isize,
        element_size: usize,
        len: usize,
    ) -> Option<usize> {
        let count = len.checked_div(element_size)?;
        let first = isize::try_from(offset).ok()?;
        let extent = stride.checked_mul(isize::try_from(count).ok()?.saturating_sub(1))?;
        let last = first.checked_add(extent)?;
        let (low, high) = (first.min(last), first.max(last));
        let end = high.checked_add(isize::try_from(element_size).ok()?)?;
        let within = low >= 0 && end <= isize::try_from(self.len).ok()?;
        (within && count * element_size == len).then_some(count)
    }
}

/// Specialises `copy` for common element sizes, so that each element is copied with a single
/// instruction.
#[inline(always)]
fn with_const_size(element_size: usize, copy: impl FnOnce(usize)) {
    match element_size {
        1 => copy(1),
        2 => copy(2),
        4 => copy(4),
        8 => copy(8),
        16 => copy(16),
        24 => copy(24),
        element_size => copy(element_size),
    }
}

impl Drop for MemoryPin<'_> {
    fn drop(&mut self) {
        self.handle.pins.unpin();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strided_copies_are_bounds_checked() {
        let mut memory: Vec<u8> = (0..100).collect();
        // SAFETY: the vector outlives all uses of the handle, and is not accessed concurrently.
        let handle = unsafe { MemoryHandle::open(memory.as_mut_ptr(), 100) };
        let pin = handle.pin(10, 50).unwrap();
        let mut read = [0; 6];
        assert!(pin.gather(0, 24, 2, &mut read));
        assert_eq!(read, [10, 11, 34, 35, 58, 59]);
        assert!(pin.gather(48, -24, 2, &mut read));
        assert_eq!(read, [58, 59, 34, 35, 10, 11]);
        for (offset, stride, element_size) in
            [(1, 24, 2), (0, 25, 2), (47, -24, 2), (0, 0, 0), (0, 0, 4), (usize::MAX, 0, 2)]
        {
            assert!(
                !pin.gather(offset, stride, element_size, &mut read),
                "{offset} {stride} {element_size}"
            );
            assert!(
                !pin.scatter(offset, stride, element_size, &read),
                "{offset} {stride} {element_size}"
            );
        }
        assert!(!pin.gather(0, isize::MAX, 2, &mut read) && !pin.scatter(0, isize::MIN, 2, &read));
        assert!(pin.read_at(44, &mut read) && read == [54, 55, 56, 57, 58, 59]);
        for offset in [45, usize::MAX] {
            assert!(!pin.read_at(offset, &mut read) && !pin.write_at(offset, &read));
        }
        assert!(pin.write_at(20, &[9; 3]));
        assert!(pin.scatter(0, 24, 2, &[1, 2, 3, 4, 5, 6]));
        drop(pin);
        assert_eq!((memory[10], memory[35], memory[58], memory[36]), (1, 4, 5, 36));
        assert_eq!(memory[29..34], [29, 9, 9, 9, 33]);
    }

    #[test]
    fn append_to_extends_the_vector() {
        let mut memory: Vec<u8> = (0..100).collect();
        // SAFETY: the vector outlives all uses of the handle, and is not accessed concurrently.
        let handle = unsafe { MemoryHandle::open(memory.as_mut_ptr(), 100) };
        let mut bytes = vec![9];
        handle.pin(10, 90).unwrap().append_to(&mut bytes);
        assert_eq!(bytes, memory[9..]);
    }

    #[test]
    fn pins_require_an_accessible_range_and_an_open_handle() {
        let mut memory = vec![0u8; 100];
        // SAFETY: the vector outlives all uses of the handle, and is not accessed concurrently.
        let handle = unsafe { MemoryHandle::open(memory.as_mut_ptr(), 60) };
        let pin = handle.pin(50, 10).unwrap();
        assert_eq!(pin.write(&[7; 20]), 10);
        let mut read = [0; 4];
        assert_eq!(pin.read(&mut read), 4);
        assert_eq!(read, [7; 4]);
        drop(pin);
        assert_eq!(handle.pin(51, 10).unwrap_err(), PinError::OutOfBounds);
        assert_eq!(handle.pin(u64::MAX, 10).unwrap_err(), PinError::OutOfBounds);
        assert_eq!(handle.pin(0, MAX_PIN + 1).unwrap_err(), PinError::TooLarge);
        // SAFETY: the vector has 100 bytes.
        unsafe { handle.set_len(100) };
        assert!(handle.pin(51, 10).is_ok());
        handle.close();
        assert_eq!(handle.pin(0, 1).unwrap_err(), PinError::Closed);
        assert_eq!(memory[60], 0);
    }
}
