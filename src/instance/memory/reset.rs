//! Resets the memory of a terminated instance to its initial contents. The few pages that a small
//! function touches stay resident, so that the next instance does not fault them in.
//!
//! wasmtime resets the memory too, but skips pages that the kernel is swapping out or migrating at
//! that moment. This module must therefore reset every page itself.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::mapping::discard;
use super::touched::{TouchedPages, scan_touched};
use crate::engine::{MAX_RESIDENT_PAGES, WARM_PAGE_SIZE};

/// The number of leading pages whose initial contents can be recorded, at a cost of 16 bytes each.
const MAX_TRACKED_PAGES: usize = 4096;
/// The maximum number of non-zero pages copied per module. These are data pages that it writes to.
const MAX_COPIED_PAGES: usize = 64;
const RANGES_PER_SCAN: usize = 32;

type SmallPage = [u8; WARM_PAGE_SIZE];

/// The initial contents of those pages of a module's memory that instances have touched.
#[derive(Debug)]
pub struct InitialPages {
    /// `None` for a page of zeros.
    known: Box<[OnceLock<Option<Box<SmallPage>>>]>,
    /// The initial size of the memory, in pages. All later pages start as zeros.
    count: usize,
    copied: AtomicUsize,
}

impl InitialPages {
    /// `bytes` is the initial size of the memory. Contents are recorded as instances are reset.
    pub fn new(bytes: usize) -> Self {
        let count = bytes / WARM_PAGE_SIZE;
        let known = (0..count.min(MAX_TRACKED_PAGES)).map(|_| OnceLock::new()).collect();
        Self { known, count, copied: AtomicUsize::new(0) }
    }

    /// Returns an upper bound on its heap usage, in bytes.
    pub fn size(&self) -> usize {
        size_of_val(&*self.known) + MAX_COPIED_PAGES.min(self.count) * WARM_PAGE_SIZE
    }

    /// Returns `None` if the page's initial contents are unknown, and `Some(None)` if they are
    /// zeros.
    fn get(&self, page: usize) -> Option<Option<&SmallPage>> {
        if page >= self.count {
            return Some(None);
        }
        self.known.get(page)?.get().map(Option::as_deref)
    }

    fn record(&self, page: usize, bytes: &[u8]) {
        let Some(entry) = self.known.get(page) else { return };
        if bytes.iter().all(|byte| *byte == 0) {
            let _ = entry.set(None);
            return;
        }
        let Ok(bytes) = bytes.try_into() else { return };
        let is_within_limit = self.copied.fetch_add(1, Ordering::Relaxed) < MAX_COPIED_PAGES;
        // Another instance may have recorded the page concurrently.
        if !is_within_limit || entry.set(Some(Box::new(bytes))).is_err() {
            self.copied.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Restores the initial contents of an instance's whole memory. All regions must already be
/// unmapped. After an error, the contents are unspecified.
pub fn reset_memory(memory: &mut [u8], initial: &InitialPages) -> io::Result<()> {
    let start = memory.as_ptr().addr();
    let (mut offset, mut budget) = (0, MAX_RESIDENT_PAGES);
    while offset < memory.len() && budget > 0 {
        let mut ranges = [TouchedPages::default(); RANGES_PER_SCAN];
        let Ok(scanned_to) =
            scan_touched(start + offset..start + memory.len(), budget, &mut ranges)
        else {
            break;
        };
        for pages in &ranges {
            for address in pages.range().step_by(WARM_PAGE_SIZE) {
                let (from, page) = (address - start, (address - start) / WARM_PAGE_SIZE);
                let bytes = &mut memory[from..from + WARM_PAGE_SIZE];
                match initial.get(page) {
                    Some(None) if pages.are_zeros() => {}
                    Some(None) => bytes.fill(0),
                    Some(Some(known)) => bytes.copy_from_slice(known),
                    None => {
                        discard_pages(bytes)?;
                        initial.record(page, bytes);
                    }
                }
                budget = budget.saturating_sub(1);
            }
        }
        if scanned_to <= start + offset {
            break;
        }
        offset = scanned_to - start;
    }
    discard_pages(&mut memory[offset..])
}

/// Returns pages to the kernel, which restores their initial contents on the next access.
pub(super) fn discard_pages(pages: &mut [u8]) -> io::Result<()> {
    if pages.is_empty() {
        return Ok(());
    }
    // SAFETY: the borrow is exclusive. The mapping is private, so the next access finds zeros or
    // the mapped data. Test: `nothing_of_a_guest_reaches_the_next_one`.
    unsafe { discard(pages.as_mut_ptr(), pages.len()) }
}
