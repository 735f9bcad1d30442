//! Wrappers for the `mmap` and `madvise` calls on an instance's memory.

use std::io;
use std::os::fd::AsFd;

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, mmap_anonymous};

use crate::memfd::Memfd;

/// Maps `len` bytes of `file`, starting at `off`, as a shared mapping at `address`.
///
/// # Safety
/// The target must be whole pages in the accessible part of a live instance's memory, and no
/// reference to it may exist. `off` must be page-aligned, and `off + len` must not exceed the
/// length of `file`.
pub unsafe fn map_shared(address: *mut u8, len: usize, file: &Memfd, off: u64) -> io::Result<()> {
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    let flags = MapFlags::SHARED | MapFlags::FIXED;
    // SAFETY: the caller guarantees that the range is valid. Wasm code and raw copies keep working
    // on the new pages. All of them are within the file, and a `Memfd` cannot shrink, so no access
    // raises SIGBUS. Test: `one_byte_values_do_not_fault_and_cannot_shrink`.
    unsafe { mmap(address.cast(), len, protection, flags, file.as_fd(), off)? };
    Ok(())
}

/// Maps the first `len` bytes of `file` copy-on-write at `address`.
///
/// # Safety
/// As for [`map_shared`].
pub unsafe fn map_private(address: *mut u8, len: usize, file: &Memfd) -> io::Result<()> {
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    let flags = MapFlags::PRIVATE | MapFlags::FIXED | MapFlags::NORESERVE;
    // SAFETY: as in `map_shared`. Test: `a_reset_undoes_every_write`.
    unsafe { mmap(address.cast(), len, protection, flags, file.as_fd(), 0)? };
    Ok(())
}

/// Replaces a range with private zero-filled pages.
///
/// # Safety
/// As for [`map_shared`].
pub unsafe fn map_zeros(address: *mut u8, len: usize) -> io::Result<()> {
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    let flags = MapFlags::PRIVATE | MapFlags::FIXED | MapFlags::NORESERVE;
    // SAFETY: the caller guarantees that the range is valid. Other users of the previous mapping
    // are unaffected. Test: `a_shared_region_never_reaches_the_next_instance`.
    unsafe { mmap_anonymous(address.cast(), len, protection, flags)? };
    Ok(())
}

/// Frees the physical pages of a range. The next access finds the contents of a fresh mapping,
/// which are zeros for anonymous memory.
///
/// # Safety
/// As for [`map_shared`]. The range must be mapped privately.
pub unsafe fn discard(address: *mut u8, len: usize) -> io::Result<()> {
    // SAFETY: the caller guarantees that the range is valid, and it stays mapped. Test:
    // `discarded_memory_is_returned_to_the_kernel`.
    unsafe { madvise(address.cast(), len, Advice::LinuxDontNeed)? };
    Ok(())
}
