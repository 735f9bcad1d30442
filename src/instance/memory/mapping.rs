//! Changing what is mapped in an instance's memory.

use std::io;
use std::os::fd::AsFd;

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, mmap_anonymous};

use crate::memfd::Memfd;

/// Maps `len` bytes of `file`, from `off` on, at `at`, shared with all who map them.
///
/// # Safety
/// `at..at+len` must be whole pages within the accessible part of one live instance's memory, of
/// which no reference exists, `off` whole pages, and `off + len` at most the length of `file`.
pub unsafe fn map_shared(at: *mut u8, len: usize, file: &Memfd, off: u64) -> io::Result<()> {
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    let flags = MapFlags::SHARED | MapFlags::FIXED;
    // SAFETY: the caller answers for the range; wasm code and raw copies go on working over the
    // new pages, all of them within the file, so that no access gets SIGBUS (`Memfd` cannot
    // shrink). Test: `one_byte_values_do_not_fault_and_cannot_shrink`.
    unsafe { mmap(at.cast(), len, protection, flags, file.as_fd(), off)? };
    Ok(())
}

/// Maps fresh zeros at `at`, as the rest of the memory is.
///
/// # Safety
/// As for [`map_shared`].
pub unsafe fn map_zeros(at: *mut u8, len: usize) -> io::Result<()> {
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    let flags = MapFlags::PRIVATE | MapFlags::FIXED | MapFlags::NORESERVE;
    // SAFETY: the caller answers for the range. What was mapped there stays with its other users.
    // Test: `a_shared_region_never_reaches_the_next_instance`.
    unsafe { mmap_anonymous(at.cast(), len, protection, flags)? };
    Ok(())
}

/// Makes zeros of memory that nothing is mapped in, and gives it back until it is touched again.
///
/// # Safety
/// As for [`map_shared`]; what is there must be anonymous and private.
pub unsafe fn discard(at: *mut u8, len: usize) -> io::Result<()> {
    // SAFETY: the caller answers for the range; the next access finds zeros, as behind a new mapping.
    // Test: `what_a_program_gives_back_is_the_nodes_again`.
    unsafe { madvise(at.cast(), len, Advice::LinuxDontNeed)? };
    Ok(())
}
