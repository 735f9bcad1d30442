//! Large copies between guest memories, at a speed that does not depend on alignment.
//!
//! libc copies large ranges with `rep movsb`. On AMD processors, that is four times slower if the
//! target's offset in its page is 1 to 31 bytes greater than the source's. A guest's `malloc`
//! produces exactly this layout for two consecutive arrays whose size is a multiple of the page
//! size.

use std::arch::asm;

use crate::engine::WARM_PAGE_SIZE;

/// The size from which libc may use `rep movsb`, in bytes.
const REP_MOVSB_THRESHOLD: usize = 2 << 10;
/// The smallest positive difference in page offset at which `rep movsb` is fast.
const MIN_FAST_DISTANCE: usize = 32;

/// The unit of the copy loop. It fits in the registers that every processor of the architecture
/// has.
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
    // SAFETY: the caller guarantees that both ranges are valid. The blocks and the remainder lie
    // within them, and any bit pattern is a valid block. Blocks are copied only between disjoint
    // ranges. The assembly is empty. Test: `copies_are_correct_at_every_alignment`.
    unsafe {
        for block in 0..blocks {
            let bytes = from.cast::<Block>().add(block).read_unaligned();
            to.cast::<Block>().add(block).write_unaligned(bytes);
            // Prevents the compiler from turning this loop into a call to `memcpy`.
            asm!("", options(nostack, preserves_flags));
        }
        std::ptr::copy(from.add(done), to.add(done), len - done);
    }
}

fn is_slow(from: usize, to: usize, len: usize) -> bool {
    let are_disjoint = from.abs_diff(to) >= len;
    let is_near = (1..MIN_FAST_DISTANCE).contains(&(to.wrapping_sub(from) % WARM_PAGE_SIZE));
    cfg!(target_arch = "x86_64") && len >= REP_MOVSB_THRESHOLD && are_disjoint && is_near
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_correct_at_every_alignment() {
        let before: Vec<u8> = (0..8 * WARM_PAGE_SIZE).map(|at| (at % 251) as u8).collect();
        let from = 3 * WARM_PAGE_SIZE + 5;
        for page in 0..6 {
            for distance in
                [0, 1, 16, MIN_FAST_DISTANCE - 1, MIN_FAST_DISTANCE, WARM_PAGE_SIZE - 16]
            {
                for len in [
                    0,
                    REP_MOVSB_THRESHOLD - 1,
                    REP_MOVSB_THRESHOLD,
                    REP_MOVSB_THRESHOLD + 127,
                    WARM_PAGE_SIZE + 17,
                    WARM_PAGE_SIZE + 300,
                ] {
                    let to = page * WARM_PAGE_SIZE + 5 + distance;
                    let (mut memory, mut expected) = (before.clone(), before.clone());
                    expected.copy_within(from..from + len, to);
                    let start = memory.as_mut_ptr();
                    // SAFETY: `copy_within` has checked both ranges against a vector of the same
                    // length.
                    unsafe { copy(start.add(from), start.add(to), len) };
                    assert!(memory == expected, "{len} bytes from {from} to {to}");
                }
            }
        }
    }
}
