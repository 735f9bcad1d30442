//! The fiber stacks of instances outside the pools, which are mapped on demand and then reused.
//! As in a pool, `native_stack` frees all but the top of a stack before it is returned.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use crossbeam_queue::ArrayQueue;
use rustix::mm::{MapFlags, MprotectFlags, ProtFlags, mmap_anonymous, mprotect, munmap};
use wasmtime::{StackCreator, StackMemory};

use super::mapping::avoid_huge_pages;

pub struct StackCache {
    free: Arc<ArrayQueue<StackMapping>>,
}

/// A guard page with a stack above it.
struct StackMapping {
    guard: usize,
    stack: Range<usize>,
}

/// A stack in use, which returns to the cache on drop.
struct BorrowedStack {
    /// `None` only during the drop.
    mapping: Option<StackMapping>,
    free: Arc<ArrayQueue<StackMapping>>,
}

impl StackCache {
    /// Keeps at most `capacity` free stacks, which must not be 0.
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(ArrayQueue::new(capacity)) })
    }
}

impl StackMapping {
    fn new(size: usize) -> io::Result<Self> {
        let page = rustix::param::page_size();
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        // SAFETY: the kernel chooses the address, so nothing is replaced.
        let guard = unsafe {
            mmap_anonymous(std::ptr::null_mut(), page + size, ProtFlags::empty(), flags)?
        };
        let guard = guard.expose_provenance();
        let mapping = Self { guard, stack: guard + page..guard + page + size };
        let start = std::ptr::with_exposed_provenance_mut::<u8>(mapping.stack.start);
        // SAFETY: the range is part of the new mapping, to which nothing else refers. Test:
        // `a_stack_is_reused_and_has_a_guard_page`.
        let stack = unsafe {
            mprotect(start.cast(), size, MprotectFlags::READ | MprotectFlags::WRITE)?;
            std::slice::from_raw_parts_mut(start, size)
        };
        // One page fault could otherwise take 2 MiB.
        avoid_huge_pages(stack)?;
        Ok(mapping)
    }
}

impl Drop for StackMapping {
    fn drop(&mut self) {
        let start = std::ptr::with_exposed_provenance_mut(self.guard);
        // SAFETY: `new` mapped this range, and wasmtime drops a stack only after its fiber.
        if let Err(error) = unsafe { munmap(start, self.stack.end - self.guard) } {
            tracing::warn!(%error, "failed to unmap a stack");
        }
    }
}

// SAFETY: a mapping has one owner at a time, so no two fibers share a stack. One that must be
// zero-filled is new. Test: `a_stack_is_reused_and_has_a_guard_page`.
unsafe impl StackCreator for StackCache {
    fn new_stack(&self, size: usize, zeroed: bool) -> wasmtime::Result<Box<dyn StackMemory>> {
        let size = size.next_multiple_of(rustix::param::page_size());
        let mapping = match self.free.pop() {
            Some(cached) if !zeroed && cached.stack.len() == size => cached,
            _ => StackMapping::new(size)?,
        };
        Ok(Box::new(BorrowedStack { mapping: Some(mapping), free: self.free.clone() }))
    }
}

impl BorrowedStack {
    fn mapping(&self) -> &StackMapping {
        self.mapping.as_ref().expect("the stack has not been dropped")
    }
}

// SAFETY: the range consists of whole pages, stays mapped until the drop, and has an inaccessible
// page below it. Test: `a_stack_is_reused_and_has_a_guard_page`.
unsafe impl StackMemory for BorrowedStack {
    fn top(&self) -> *mut u8 {
        std::ptr::with_exposed_provenance_mut(self.mapping().stack.end)
    }

    fn range(&self) -> Range<usize> {
        self.mapping().stack.clone()
    }

    fn guard_range(&self) -> Range<*mut u8> {
        let StackMapping { guard, stack } = self.mapping();
        let pointer = std::ptr::with_exposed_provenance_mut;
        pointer(*guard)..pointer(stack.start)
    }
}

impl Drop for BorrowedStack {
    fn drop(&mut self) {
        if let Some(mapping) = self.mapping.take() {
            // A full cache hands the stack back, which unmaps it.
            drop(self.free.push(mapping));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 1 << 20;

    /// The permissions of the mapping that contains an address.
    fn permissions(address: usize) -> Option<String> {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        maps.lines().find_map(|line| {
            let (range, rest) = line.split_once(' ')?;
            let (start, end) = range.split_once('-')?;
            let [start, end] = [start, end].map(|it| usize::from_str_radix(it, 16).unwrap());
            (start..end).contains(&address).then(|| rest[..4].to_owned())
        })
    }

    #[test]
    fn a_stack_is_reused_and_has_a_guard_page() {
        let cache = StackCache::new(1);
        let [first, second] = [(); 2].map(|()| cache.new_stack(SIZE, false).unwrap());
        let range = first.range();
        assert_eq!((range.len(), first.top().addr()), (SIZE, range.end));
        assert!(!range.contains(&second.range().start));
        assert_eq!(permissions(range.start).as_deref(), Some("rw-p"));
        assert_eq!(permissions(range.start - 1).as_deref(), Some("---p"));
        drop(first);
        drop(second);
        assert_eq!(cache.free.len(), 1);
        assert_eq!(cache.new_stack(SIZE, false).unwrap().range(), range);
    }
}
