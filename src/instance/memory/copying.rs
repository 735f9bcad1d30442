//! Long copies between the memories of guests, as fast wherever the two ranges lie.
//!
//! The C library copies them with `rep movsb`. AMD's processors take four times as long for that if the target begins
//! 1 to 31 bytes further into its page than the source. That is where a guest's `malloc` puts the second of two arrays
//! whose length is a multiple of a page.

use std::arch::asm;

use crate::instance::engine::SMALL_PAGE;

/// Bytes from which the C library may use that instruction.
const LONG: usize = 2 << 10;
/// The first distance within a page at which it is quick again.
const NEAR: usize = 32;

/// What is read before any of it is written, in the registers that all processors of its kind have.
#[cfg(target_arch = "x86_64")]
type Block = [std::arch::x86_64::__m128i; 8];
#[cfg(not(target_arch = "x86_64"))]
type Block = [u128; 8];

/// Copies bytes; the ranges may overlap.
///
/// # Safety
/// As for [`std::ptr::copy`].
pub unsafe fn copy(from: *const u8, to: *mut u8, len: usize) {
    let blocks = if is_slow(from.addr(), to.addr(), len) { len / size_of::<Block>() } else { 0 };
    let done = blocks * size_of::<Block>();
    // SAFETY: the caller answers for both ranges; the blocks and the rest are within them, and any bytes are a block.
    // Blocks are copied only between ranges that do not overlap. The assembly is empty.
    // Test: `the_same_bytes_are_copied_wherever_the_ranges_lie`.
    unsafe {
        for block in 0..blocks {
            let bytes = from.cast::<Block>().add(block).read_unaligned();
            to.cast::<Block>().add(block).write_unaligned(bytes);
            // Keeps the compiler from making this loop a call of the C library.
            asm!("", options(nostack, preserves_flags));
        }
        std::ptr::copy(from.add(done), to.add(done), len - done);
    }
}

fn is_slow(from: usize, to: usize, len: usize) -> bool {
    let are_apart = from.abs_diff(to) >= len;
    let is_near = (1..NEAR).contains(&(to.wrapping_sub(from) % SMALL_PAGE));
    cfg!(target_arch = "x86_64") && len >= LONG && are_apart && is_near
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_bytes_are_copied_wherever_the_ranges_lie() {
        let before: Vec<u8> = (0..8 * SMALL_PAGE).map(|at| (at % 251) as u8).collect();
        let from = 3 * SMALL_PAGE + 5;
        for page in 0..6 {
            for further in [0, 1, 16, NEAR - 1, NEAR, SMALL_PAGE - 16] {
                for len in [0, LONG - 1, LONG, LONG + 127, SMALL_PAGE + 17, SMALL_PAGE + 300] {
                    let to = page * SMALL_PAGE + 5 + further;
                    let (mut memory, mut expected) = (before.clone(), before.clone());
                    expected.copy_within(from..from + len, to);
                    let start = memory.as_mut_ptr();
                    // SAFETY: `copy_within` has found both ranges within a vector as long as this one.
                    unsafe { copy(start.add(from), start.add(to), len) };
                    assert!(memory == expected, "{len} bytes from {from} to {to}");
                }
            }
        }
    }
}
