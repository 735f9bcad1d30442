//! A sparse copy of an instance's memory, which the instance can map copy-on-write.

use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::Arc;

use faasm_util::memfd::Memfd;
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use super::image::{IMAGE_PAGE, ImagePage};
use super::mapping::map_private;
use crate::address_space::AddressLayout;

/// Holds each page at its own address in an in-memory file.
pub struct MemoryMirror {
    file: Arc<Memfd>,
    /// The address of a shared mapping of `file`.
    view: usize,
    /// Reading a hole would allocate it, so the file is read only where this is set.
    is_stored: Vec<bool>,
    count: usize,
}

impl MemoryMirror {
    pub fn new() -> io::Result<Self> {
        // The file cannot grow, so it is as large as any memory. Its holes cost nothing.
        let file = Arc::new(Memfd::up_to(AddressLayout::current().memory)?);
        let size = file.len() as usize;
        let (address, protection) = (std::ptr::null_mut(), ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: the kernel chooses the address, so nothing is replaced.
        let view = unsafe { mmap(address, size, protection, MapFlags::SHARED, file.as_fd(), 0)? };
        Ok(Self { file, view: view.expose_provenance(), is_stored: Vec::new(), count: 0 })
    }

    /// The size of the largest memory that it can hold, which a limit on file size lowers.
    pub fn capacity(&self) -> usize {
        self.file.len() as usize
    }

    /// For the instance's regions, which clear parts of it only while the guest runs.
    pub fn file(&self) -> &Arc<Memfd> {
        &self.file
    }

    /// Records that a page of the file was cleared, and returns whether it was stored.
    pub fn forget(&mut self, index: usize) -> bool {
        let was_stored = self.is_stored.get_mut(index).is_some_and(std::mem::take);
        self.count -= usize::from(was_stored);
        was_stored
    }

    /// The number of stored pages.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The indices of the stored pages, in ascending order.
    pub fn indices(&self) -> Vec<usize> {
        (0..self.is_stored.len()).filter(|index| self.is_stored[*index]).collect()
    }

    /// Returns a page if it is stored. A change shows in a memory that maps the mirror, unless that
    /// has written to the page.
    pub fn page(&mut self, index: usize) -> Option<&mut ImagePage> {
        self.is_stored.get(index).filter(|is_stored| **is_stored)?;
        let page = std::ptr::with_exposed_provenance_mut(self.view + index * IMAGE_PAGE);
        // SAFETY: `insert` has written this page, so it is within the view, which is mapped until
        // `self` is dropped. All other mappings are private, and the guest is not running.
        // Test: `random_turns_are_restored_exactly`.
        Some(unsafe { &mut *page })
    }

    /// Stores a page for the first time.
    pub fn insert(&mut self, index: usize, page: &ImagePage) -> io::Result<()> {
        debug_assert!(self.page(index).is_none(), "page {index} is already stored");
        self.file.write_at((index * IMAGE_PAGE) as u64, page)?;
        self.is_stored.resize(self.is_stored.len().max(index + 1), false);
        self.is_stored[index] = true;
        self.count += 1;
        Ok(())
    }

    /// Replaces a range of an instance's memory, which must not come from a pool.
    pub fn map_over(&self, memory: &mut [u8], range: Range<usize>) -> io::Result<()> {
        if range.end > self.capacity() || !range.len().is_multiple_of(rustix::param::page_size()) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let (offset, part) = (range.start as u64, &mut memory[range]);
        // SAFETY: the borrow is exclusive and lies within the file. It covers whole pages, or the
        // kernel rejects its address. Test: `random_turns_are_restored_exactly`.
        unsafe { map_private(part.as_mut_ptr(), part.len(), &self.file, offset) }
    }
}

impl Drop for MemoryMirror {
    fn drop(&mut self) {
        // SAFETY: `new` mapped this range, and references into it borrow from `self`.
        if let Err(error) =
            unsafe { munmap(std::ptr::with_exposed_provenance_mut(self.view), self.capacity()) }
        {
            tracing::warn!(%error, "failed to unmap the copy of an actor's memory");
        }
    }
}
