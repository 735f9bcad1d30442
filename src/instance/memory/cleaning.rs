//! Resets the memory of a terminated instance to its initial contents. The few pages that a small
//! function touches stay resident, so that the next instance does not fault them in.
//!
//! wasmtime resets the memory too, but skips pages that the kernel is swapping out or migrating at
//! that moment. This module must therefore reset every page itself.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::mapping::discard;
use super::touched::{TouchedPages, touched};
use crate::instance::engine::{KEPT_PAGES, SMALL_PAGE};

/// The number of leading pages whose initial contents can be recorded, at a cost of 16 bytes each.
const KNOWN_PAGES: usize = 4096;
/// The maximum number of non-zero pages copied per module. These are data pages that it writes to.
const COPIED_PAGES: usize = 64;
const RANGES: usize = 32;

type SmallPage = [u8; SMALL_PAGE];

/// The initial contents of those pages of a module's memory that instances have touched.
#[derive(Debug)]
pub struct FirstPages {
    /// `None` for a page of zeros.
    known: Box<[OnceLock<Option<Box<SmallPage>>>]>,
    /// The initial size of the memory, in pages. All later pages start as zeros.
    count: usize,
    copied: AtomicUsize,
}

impl FirstPages {
    /// `bytes` is the initial size of the memory. Contents are recorded as instances are reset.
    pub fn new(bytes: usize) -> Self {
        let count = bytes / SMALL_PAGE;
        let known = (0..count.min(KNOWN_PAGES)).map(|_| OnceLock::new()).collect();
        Self { known, count, copied: AtomicUsize::new(0) }
    }

    /// Returns an upper bound on its heap usage, in bytes.
    pub fn size(&self) -> usize {
        size_of_val(&*self.known) + COPIED_PAGES.min(self.count) * SMALL_PAGE
    }

    /// Returns `None` if the page's initial contents are unknown, and `Some(None)` if they are
    /// zeros.
    fn get(&self, page: usize) -> Option<Option<&SmallPage>> {
        if page >= self.count {
            return Some(None);
        }
        self.known.get(page)?.get().map(Option::as_deref)
    }

    fn learn(&self, page: usize, bytes: &[u8]) {
        let Some(place) = self.known.get(page) else { return };
        if bytes.iter().all(|byte| *byte == 0) {
            let _ = place.set(None);
            return;
        }
        let Ok(bytes) = bytes.try_into() else { return };
        let has_room = self.copied.fetch_add(1, Ordering::Relaxed) < COPIED_PAGES;
        // Another instance may have recorded the page concurrently.
        if !has_room || place.set(Some(Box::new(bytes))).is_err() {
            self.copied.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Restores the initial contents of an instance's whole memory. All regions must already be
/// unmapped. After an error, the contents are unspecified.
pub fn clean(memory: &mut [u8], first: &FirstPages) -> io::Result<()> {
    let start = memory.as_ptr().addr();
    let (mut at, mut room) = (0, KEPT_PAGES);
    while at < memory.len() && room > 0 {
        let mut found = [TouchedPages::default(); RANGES];
        let Ok(reached) = touched(start + at..start + memory.len(), room, &mut found) else {
            break;
        };
        for pages in &found {
            for address in pages.range().step_by(SMALL_PAGE) {
                let (from, page) = (address - start, (address - start) / SMALL_PAGE);
                let bytes = &mut memory[from..from + SMALL_PAGE];
                match first.get(page) {
                    Some(None) if pages.are_zeros() => {}
                    Some(None) => bytes.fill(0),
                    Some(Some(known)) => bytes.copy_from_slice(known),
                    None => {
                        give_back(bytes)?;
                        first.learn(page, bytes);
                    }
                }
                room = room.saturating_sub(1);
            }
        }
        if reached <= start + at {
            break;
        }
        at = reached - start;
    }
    give_back(&mut memory[at..])
}

/// Returns pages to the kernel, which restores their initial contents on the next access.
fn give_back(pages: &mut [u8]) -> io::Result<()> {
    if pages.is_empty() {
        return Ok(());
    }
    // SAFETY: the borrow is exclusive. The mapping is private, so the next access finds zeros or
    // the module's data. Test: `nothing_of_a_guest_reaches_the_next_one`.
    unsafe { discard(pages.as_mut_ptr(), pages.len()) }
}
