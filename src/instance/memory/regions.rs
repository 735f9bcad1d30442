//! Manages the address ranges that the host adds to an instance's memory and the regions mapped in
//! them. It ensures that no shared mapping remains when the pool slot is reused.

use std::any::Any;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use faasm_util::memfd::{Memfd, PAGE};
use faasm_util::ranges::ByteRanges;

use super::mapping::{map_shared, map_zeros, zero};

/// The page size of the guest's `mmap` and `brk`, in bytes. The host's pages may be larger.
pub const GUEST_PAGE: u64 = 4096;

#[derive(Debug, Clone)]
pub enum RegionKind {
    /// Private memory from `mmap`.
    Private,
    /// Private memory reserved for the program break.
    Break,
    Window(Arc<FileWindow>),
}

/// A shared mapping of part of a file.
pub struct FileWindow {
    pub file: Arc<Memfd>,
    /// The offset in the file, in bytes. Must be a multiple of the wasm page size.
    pub off: u64,
    /// The length in bytes. Must be a multiple of the wasm page size.
    pub len: u64,
    /// Dropped when the window is no longer mapped.
    pub guard: Box<dyn Any + Send + Sync>,
}

impl std::fmt::Debug for FileWindow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes at {}", self.len, self.off)
    }
}

impl RegionKind {
    /// Returns the backing file, with the offset and length of the mapped part.
    fn file(&self) -> Option<(&Memfd, u64, u64)> {
        match self {
            Self::Private | Self::Break => None,
            Self::Window(window) => Some((&window.file, window.off, window.len)),
        }
    }
}

#[derive(Debug)]
struct MemoryRegion {
    range: Range<u64>,
    kind: RegionKind,
}

/// A first-fit allocator of address ranges, as byte offsets into the memory.
#[derive(Debug, Default)]
struct RegionTable {
    used: Vec<MemoryRegion>,
    /// Sorted by start. Adjacent ranges are merged.
    free: Vec<Range<u64>>,
}

impl RegionTable {
    /// Allocates `len` bytes, which must be whole pages.
    fn allocate(&mut self, len: u64, kind: RegionKind) -> Option<Range<u64>> {
        let index = self.free.iter().position(|free| free.end - free.start >= len)?;
        let start = self.free[index].start;
        self.free[index].start += len;
        self.free.retain(|free| !free.is_empty());
        let range = start..start + len;
        self.used.push(MemoryRegion { range: range.clone(), kind });
        Some(range)
    }

    /// Frees the region that begins at `start`.
    fn remove(&mut self, start: u64) -> Option<MemoryRegion> {
        let index = self.used.iter().position(|region| region.range.start == start)?;
        let region = self.used.swap_remove(index);
        self.add_free(region.range.clone());
        Some(region)
    }

    /// Frees whole pages of a private region. Returns `false` unless they all lie in one such
    /// region.
    fn free_part(&mut self, part: Range<u64>) -> bool {
        let is_aligned = part.start.is_multiple_of(PAGE) && part.end.is_multiple_of(PAGE);
        let contains = |it: &MemoryRegion| {
            let is_valid = it.range.start <= part.start && part.end <= it.range.end;
            is_valid && matches!(it.kind, RegionKind::Private)
        };
        let Some(index) =
            self.used.iter().position(contains).filter(|_| is_aligned && !part.is_empty())
        else {
            return false;
        };
        let MemoryRegion { range, kind } = self.used.swap_remove(index);
        for remainder in [range.start..part.start, part.end..range.end] {
            if !remainder.is_empty() {
                self.used.push(MemoryRegion { range: remainder, kind: kind.clone() });
            }
        }
        self.add_free(part);
        true
    }

    /// Adds a free range, and merges it with its neighbours.
    fn add_free(&mut self, range: Range<u64>) {
        debug_assert!(
            self.free.iter().all(|free| free.end <= range.start || range.end <= free.start),
            "{range:?} overlaps a range that is already free"
        );
        let index = self.free.partition_point(|free| free.start < range.start);
        self.free.insert(index, range);
        self.free.dedup_by(|next, before| {
            let are_adjacent = before.end == next.start;
            if are_adjacent {
                before.end = next.end;
            }
            are_adjacent
        });
    }
}

/// The regions of one instance.
#[derive(Debug, Default)]
pub struct InstanceRegions {
    table: RegionTable,
    /// The host address of the memory. Set before the first mapping.
    base: usize,
    windows: usize,
    /// A durable actor's mirror, which its private regions may map, and what was cleared in it.
    mirror: Option<Box<(Arc<Memfd>, ByteRanges)>>,
}

impl InstanceRegions {
    /// Adds a range by which the memory has just grown.
    pub fn add_range(&mut self, range: Range<u64>) {
        self.table.add_free(range);
    }

    /// Whether any region is shared.
    pub fn has_windows(&self) -> bool {
        self.windows > 0
    }

    /// Makes [`Self::discard`] clear the same offsets of this file.
    pub fn set_mirror(&mut self, file: Arc<Memfd>) {
        self.mirror = Some(Box::new((file, ByteRanges::default())));
    }

    /// Returns what was cleared in the mirror since the previous call.
    pub fn take_discarded(&mut self) -> ByteRanges {
        self.mirror.as_mut().map(|mirror| std::mem::take(&mut mirror.1)).unwrap_or_default()
    }

    /// The regions from `mmap`, in no particular order.
    pub fn private_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        let used = self.table.used.iter();
        used.filter(|it| matches!(it.kind, RegionKind::Private)).map(|it| it.range.clone())
    }

    /// The shared regions, in no particular order.
    pub fn window_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.table.used.iter().filter(|it| it.kind.file().is_some()).map(|it| it.range.clone())
    }

    /// The ranges in which nothing is mapped, in ascending order.
    pub fn free_ranges(&self) -> &[Range<u64>] {
        &self.table.free
    }

    /// For each region of private memory, the function that created it.
    pub fn private_kinds(&self) -> impl Iterator<Item = &'static str> {
        self.table.used.iter().filter_map(|region| match region.kind {
            RegionKind::Private => Some("mmap"),
            RegionKind::Break => Some("sbrk"),
            RegionKind::Window(_) => None,
        })
    }

    /// Rounds a size up to whole wasm pages, and to at least one. Returns `None` on overflow.
    pub fn round_to_pages(bytes: u64) -> Option<u64> {
        bytes.max(1).checked_next_multiple_of(PAGE)
    }

    /// Maps a region into free space. Returns `Ok(None)` if the memory must grow first.
    ///
    /// # Safety
    /// `base` must be the start of the memory of the live instance that owns these regions. Every
    /// range passed to [`InstanceRegions::add_range`] must be accessible in it, and no reference
    /// into it may exist.
    pub unsafe fn map(
        &mut self,
        base: *mut u8,
        bytes: u64,
        kind: RegionKind,
    ) -> io::Result<Option<Range<u64>>> {
        let is_valid = |(file, off, len): (&Memfd, u64, u64)| {
            let is_aligned = off.is_multiple_of(PAGE) && len.is_multiple_of(PAGE) && len > 0;
            is_aligned && off.checked_add(len).is_some_and(|end| end <= file.len())
        };
        if !kind.file().is_none_or(is_valid) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let bytes = kind.file().map_or(bytes, |(_, _, len)| len);
        let Some(len) = Self::round_to_pages(bytes) else { return Ok(None) };
        let Some(range) = self.table.allocate(len, kind.clone()) else { return Ok(None) };
        self.base = base as usize;
        let Some((file, off, _)) = kind.file() else { return Ok(Some(range)) };
        // SAFETY: the range came from `add_range`, so it consists of whole accessible wasm pages of
        // this instance. The file's length was checked above. The caller guarantees `base`.
        let mapped = unsafe { map_shared(self.address_of(&range), length(&range), file, off) };
        if let Err(error) = mapped {
            self.table.remove(range.start);
            return Err(error);
        }
        self.windows += 1;
        Ok(Some(range))
    }

    /// Maps a window at `start`. Fails unless its range is free.
    ///
    /// # Safety
    /// As for [`InstanceRegions::map`].
    pub unsafe fn map_at(
        &mut self,
        base: *mut u8,
        start: u64,
        window: FileWindow,
    ) -> io::Result<()> {
        let (free, end) = (&mut self.table.free, start.saturating_add(window.len));
        let index = free.iter().position(|range| range.start <= start && end <= range.end);
        let index =
            index.filter(|_| start.is_multiple_of(PAGE)).ok_or(io::ErrorKind::InvalidInput)?;
        // Without the free space below it, `start` is the first fit.
        let mut below: Vec<_> = free.drain(..index).collect();
        below.push(std::mem::replace(&mut free[0].start, start)..start);
        // SAFETY: the caller guarantees the same conditions.
        let mapped = unsafe { self.map(base, window.len, RegionKind::Window(Arc::new(window))) };
        below.into_iter().filter(|range| !range.is_empty()).for_each(|range| self.add_range(range));
        mapped.map(drop)
    }

    /// Returns the size of the private region that begins at `start`, if there is one.
    pub fn private_len(&self, start: u64) -> Option<u64> {
        let mut used = self.table.used.iter();
        let found = used.find(|region| region.range.start == start)?;
        matches!(found.kind, RegionKind::Private).then_some(found.range.end - start)
    }

    /// Frees whole pages of a private region, which must already have been discarded. Returns
    /// `false` unless they all lie in one such region.
    pub fn release_part(&mut self, part: Range<u64>) -> bool {
        self.table.free_part(part)
    }

    /// Zeroes whole 4 KiB pages and returns their physical memory to the kernel. Returns `false`
    /// unless they all lie in one region that is not shared.
    pub fn discard(&mut self, part: Range<u64>) -> bool {
        let contains = |it: &MemoryRegion| {
            it.range.start <= part.start && part.end <= it.range.end && it.kind.file().is_none()
        };
        let is_aligned =
            part.start.is_multiple_of(GUEST_PAGE) && part.end.is_multiple_of(GUEST_PAGE);
        if !is_aligned || part.is_empty() || !self.table.used.iter().any(contains) {
            return false;
        }
        let cleared = self.mirror.as_deref_mut().map_or(Ok(()), |(file, discarded)| {
            file.clear(part.start, part.end - part.start).map(|()| discarded.add(part.clone()))
        });
        // SAFETY: the range lies in a private region of the memory at `base`, whose instance
        // outlives these regions. Any file behind it now has zeros there.
        let discarded =
            cleared.and_then(|()| unsafe { zero(self.address_of(&part), length(&part)) });
        discarded
            .inspect_err(|error| tracing::warn!(%error, "failed to discard guest memory"))
            .is_ok()
    }

    /// Unmaps and frees the region that begins at `start`, leaving zeros. Returns `false` if there
    /// is none.
    pub fn release(&mut self, start: u64) -> bool {
        let Some(region) = self.table.remove(start) else { return false };
        self.clear(&region.range);
        self.windows -= usize::from(region.kind.file().is_some());
        true
    }

    /// Unmaps all shared regions. This must happen before the pool slot is reused: the pool's own
    /// reset leaves shared mappings in place, and the next instance would see them.
    pub fn release_all(&mut self) {
        let regions = std::mem::take(&mut self.table).used;
        for region in regions.iter().filter(|region| region.kind.file().is_some()) {
            self.clear(&region.range);
        }
        self.windows = 0;
    }

    fn clear(&self, range: &Range<u64>) {
        // SAFETY: `map` mapped this range in the memory at `base`, whose instance outlives these
        // regions (`WasmInstance` drops them first).
        let cleared = unsafe { map_zeros(self.address_of(range), length(range)) };
        if let Err(error) = cleared {
            // Continuing would expose one user's memory to another.
            tracing::error!(%error, "failed to unmap a region of guest memory; aborting");
            std::process::abort();
        }
    }

    fn address_of(&self, range: &Range<u64>) -> *mut u8 {
        (self.base + usize::try_from(range.start).unwrap_or(usize::MAX)) as *mut u8
    }
}

impl Drop for InstanceRegions {
    fn drop(&mut self) {
        self.release_all();
    }
}

fn length(range: &Range<u64>) -> usize {
    usize::try_from(range.end - range.start).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ranges_are_joined_and_used_again() {
        let mut table = RegionTable::default();
        table.add_free(0..4 * PAGE);
        let first = table.allocate(PAGE, RegionKind::Private).unwrap();
        let second = table.allocate(2 * PAGE, RegionKind::Private).unwrap();
        assert_eq!((first.clone(), second.clone()), (0..PAGE, PAGE..3 * PAGE));
        assert_eq!(table.allocate(2 * PAGE, RegionKind::Private), None);
        assert!(table.remove(second.start).is_some());
        assert!(table.remove(second.start).is_none());
        assert_eq!(table.free, vec![PAGE..4 * PAGE; 1]);
        assert!(table.remove(first.start).is_some());
        assert_eq!(table.free, vec![0..4 * PAGE; 1]);
        assert_eq!(table.allocate(4 * PAGE, RegionKind::Private), Some(0..4 * PAGE));
        assert!(table.free.is_empty());
    }

    #[test]
    fn a_part_of_a_private_region_is_freed_and_used_again() {
        let mut table = RegionTable::default();
        table.add_free(0..8 * PAGE);
        assert_eq!(table.allocate(4 * PAGE, RegionKind::Private), Some(0..4 * PAGE));
        assert_eq!(table.allocate(PAGE, RegionKind::Break), Some(4 * PAGE..5 * PAGE));
        assert!(table.free_part(PAGE..2 * PAGE) && table.free_part(2 * PAGE..3 * PAGE));
        assert_eq!(table.free, [PAGE..3 * PAGE, 5 * PAGE..8 * PAGE]);
        for part in [PAGE..2 * PAGE, 0..2 * PAGE, 0..100, 0..0, 4 * PAGE..5 * PAGE] {
            assert!(!table.free_part(part.clone()), "{part:?}");
        }
        assert!(table.free_part(0..PAGE) && table.free_part(3 * PAGE..4 * PAGE));
        assert_eq!(table.free, [0..4 * PAGE, 5 * PAGE..8 * PAGE]);
    }

    #[test]
    fn ranges_that_do_not_touch_stay_apart() {
        let mut table = RegionTable::default();
        table.add_free(4 * PAGE..5 * PAGE);
        table.add_free(0..PAGE);
        table.add_free(2 * PAGE..3 * PAGE);
        assert_eq!(table.free, [0..PAGE, 2 * PAGE..3 * PAGE, 4 * PAGE..5 * PAGE]);
        table.add_free(PAGE..2 * PAGE);
        assert_eq!(table.free, [0..3 * PAGE, 4 * PAGE..5 * PAGE]);
    }
}
