//! The start of a file in memory, mapped into the host: to write there is a copy and no more.

use std::io;
use std::ptr::null_mut;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use super::memfd::Memfd;
use crate::instance::engine::SMALL_PAGE;

/// The first bytes of a [`Memfd`], with all their pages. Others may map them too, so no reference to them is made.
#[derive(Debug)]
pub struct HostPages {
    start: usize,
    len: usize,
}

impl HostPages {
    /// Maps the first `len` bytes of a file that nobody has written yet, and has the kernel give them pages.
    pub fn of_zeros(file: &Memfd, len: u64) -> io::Result<Self> {
        let len = usize::try_from(len.min(file.len())).map_err(io::Error::other)?;
        // Where the kernel commits memory strictly, a refusal is an error here, and would be SIGBUS below.
        fallocate(file, FallocateFlags::KEEP_SIZE, 0, len as u64)?;
        let protection = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses where, so nothing else is replaced.
        // Test: `writes_reach_the_file_only_within_the_pages`.
        let start = unsafe { mmap(null_mut(), len, protection, MapFlags::SHARED, file, 0)? };
        let pages = Self { start: start.expose_provenance(), len };
        // `MAP_POPULATE` would keep all other threads from mapping anything meanwhile.
        for off in (0..len as u64).step_by(SMALL_PAGE) {
            pages.write(off, &[0]);
        }
        Ok(pages)
    }

    /// How many bytes they are.
    pub fn size(&self) -> u64 {
        self.len as u64
    }

    /// Writes bytes into the file; `false`, and writes nothing, unless all of them are within.
    pub fn write(&self, off: u64, bytes: &[u8]) -> bool {
        if off.checked_add(bytes.len() as u64).is_none_or(|end| end > self.size()) {
            return false;
        }
        let to = std::ptr::with_exposed_provenance_mut(self.start + off as usize);
        // SAFETY: the range is within the mapping, and that within its file, which cannot shrink. `bytes` are
        // elsewhere, since nobody has a reference into the mapping. Test: `writes_reach_the_file_only_within_the_pages`.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), to, bytes.len()) };
        true
    }
}

impl Drop for HostPages {
    fn drop(&mut self) {
        let start = std::ptr::with_exposed_provenance_mut(self.start);
        // SAFETY: it is the whole of our own mapping, to which nothing else points. The file keeps the bytes.
        // Test: `writes_reach_the_file_only_within_the_pages`.
        let _ = unsafe { munmap(start, self.len) };
    }
}

#[cfg(test)]
mod tests {
    use super::super::memfd::PAGE;
    use super::*;

    #[test]
    fn writes_reach_the_file_only_within_the_pages() {
        let file = Memfd::new(4 * PAGE).unwrap();
        let pages = HostPages::of_zeros(&file, PAGE).unwrap();
        assert_eq!(rustix::fs::fstat(&file).unwrap().st_blocks as u64 * 512, PAGE);
        assert!(pages.write(PAGE - 3, b"end"));
        for off in [PAGE - 2, PAGE, u64::MAX - 1] {
            assert!(!pages.write(off, b"out"), "at {off}");
        }
        drop(pages);
        let mut read = [1; 6];
        file.read_at(PAGE - 4, &mut read).unwrap();
        assert_eq!(&read, b"\0end\0\0");
        assert_eq!(HostPages::of_zeros(&file, u64::MAX).unwrap().size(), file.len());
    }
}
