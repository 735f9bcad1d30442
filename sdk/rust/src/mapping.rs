//! A cached value, mapped into this instance's memory.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::Result;
use crate::host;

thread_local! {
    /// How many mappings begin at each address. The host returns one pointer for one range however
    /// often it is asked, and the first release would take it from all.
    static USERS: RefCell<BTreeMap<*mut u8, usize>> = RefCell::default();
}

/// Whether the host knows that the allocator has claimed its first heap.
static IS_HEAP_CLAIMED: AtomicBool = AtomicBool::new(false);

/// Precedes a snapshot, because each call has to tell the host again.
pub(crate) fn forget_heap_claim() {
    IS_HEAP_CLAIMED.store(false, Ordering::Relaxed);
}

/// Memory that all instances on this node share: writes are visible to the others immediately.
///
/// It is not a slice, because other instances can change it at any time. Use locks for consistency.
#[derive(Debug)]
pub struct Mapping {
    start: *mut u8,
    len: usize,
}

impl Mapping {
    /// `map` asks the host for an address and a length.
    pub(crate) fn new(map: impl FnOnce() -> Result<(u64, usize)>) -> Result<Self> {
        if !IS_HEAP_CLAIMED.swap(true, Ordering::Relaxed) {
            claim_heap();
        }
        let (address, len) = map()?;
        let start = address as usize as *mut u8;
        USERS.with(|users| *users.borrow_mut().entry(start).or_default() += 1);
        Ok(Self { start, len })
    }

    /// The length in bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the mapping is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// A pointer for in-place access, valid until the mapping is dropped.
    pub fn as_ptr(&self) -> *mut u8 {
        self.start
    }

    /// Copies bytes out of the mapping. Panics if the range is out of bounds.
    pub fn read(&self, offset: usize, into: &mut [u8]) {
        // SAFETY: `range` checks that the bytes are mapped.
        unsafe { self.range(offset, into.len()).copy_to(into.as_mut_ptr(), into.len()) }
    }

    /// Copies bytes into the mapping. Panics if the range is out of bounds.
    pub fn write(&self, offset: usize, bytes: &[u8]) {
        // SAFETY: `range` checks that the bytes are mapped, and no reference to them is handed out.
        unsafe { self.range(offset, bytes.len()).copy_from(bytes.as_ptr(), bytes.len()) }
    }

    /// Returns a copy of the whole mapping.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len];
        self.read(0, &mut bytes);
        bytes
    }

    fn range(&self, offset: usize, len: usize) -> *mut u8 {
        let fits = offset <= self.len && len <= self.len - offset;
        assert!(fits, "{len} bytes at {offset} are outside a mapping of {} bytes", self.len);
        self.start.wrapping_add(offset)
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // The table is gone only when the call ends, which releases everything.
        let _ended = USERS.try_with(|users| {
            let mut users = users.borrow_mut();
            match users.get_mut(&self.start) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    users.remove(&self.start);
                    // SAFETY: no other mapping has this pointer. The host counts it once for each
                    // length that it was asked for.
                    while unsafe { host::state_release(self.start) } == 0 {}
                }
            }
        });
    }
}

/// Some libcs take all memory that there is at their first `malloc`, so the host maps nothing before
/// it knows that this is past.
fn claim_heap() {
    let layout = Layout::new::<u8>();
    // SAFETY: one byte is allocated, written and freed. The volatile write keeps the compiler from
    // removing the allocation.
    unsafe {
        let first = System.alloc(layout);
        if first.is_null() {
            std::alloc::handle_alloc_error(layout);
        }
        first.write_volatile(0);
        System.dealloc(first, layout);
        host::heap_claimed();
    }
}
