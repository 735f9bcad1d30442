//! Accounts for the fiber stacks on which guests run, and frees their pages after deep recursion.
//!
//! A stack reserves much more address space than a typical call touches, and wasmtime returns it
//! to the pool with its pages resident. [`NativeStacks`] asks the kernel which pages are resident,
//! at most once per tick, so a short call makes no system call. What a guest can touch
//! between two ticks goes unnoticed until the next measurement of that stack. If the kernel
//! does not reveal its page tables, a stack is charged for its greatest depth at any tick.
//!
//! It runs in wasmtime's call hook. No other host code runs on a fiber after its guest has
//! unwound, and a cancelled fiber's stack belongs to the pool as soon as the fiber has returned.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use faasm_util::budget::{ByteBudget, ByteShare};
use rustix::mm::{Advice, madvise};
use wasmtime::CallHook;

use super::mapping::discard;
use super::touched::touched_bytes;
use crate::address_space::{AddressLayout, STACK_MARGIN};

/// The top of each stack, which is not charged, and stays resident for the next call.
const UNCHARGED_BYTES: usize = 512 << 10;
/// The unit in which the rest is measured and charged.
const CHUNK: usize = 256 << 10;
/// The largest page size of a supported host.
const MAX_PAGE_SIZE: usize = 64 << 10;

/// Incremented before the guests' clock, so that the hook sees it when a guest is preempted.
static TICKS: AtomicU32 = AtomicU32::new(0);

/// Makes every running guest's stack due for a measurement.
pub fn note_tick() {
    TICKS.fetch_add(1, Ordering::Relaxed);
}

#[derive(Debug, thiserror::Error)]
pub enum NativeStackError {
    #[error(
        "stack overflow: out of memory for native stacks, which are limited by the node's guest \
         memory and, with threads, by --memory; check for infinite recursion, or raise the limit"
    )]
    Budget,
    #[error("failed to free the native stack: {0}")]
    Kernel(#[from] io::Error),
}

/// The stacks that one store is running on: that of its entry point, and one for each callback.
#[derive(Default)]
pub struct NativeStacks {
    current: Option<FiberStack>,
    /// The stacks that are waiting for a callback.
    suspended: Vec<FiberStack>,
    /// The charges that the next stack starts with.
    retained: Vec<ByteShare>,
}

impl NativeStacks {
    /// Keeps the charges of a stack that has unwound for a checkpoint. If another call took that
    /// memory, the rank would fail when it rebuilds the stack.
    pub fn retain_charges(&mut self) {
        if let Some(stack) = &mut self.current {
            self.retained = std::mem::take(&mut stack.charges);
        }
    }

    /// Must be called on the guest's fiber, for every transition between the host and the guest.
    pub fn on_transition<'a>(
        &mut self,
        transition: CallHook,
        budget: impl FnOnce() -> &'a Arc<ByteBudget>,
    ) -> Result<(), NativeStackError> {
        match transition {
            CallHook::CallingWasm => {
                let stack = FiberStack::new(std::mem::take(&mut self.retained));
                self.suspended.extend(self.current.replace(stack));
            }
            CallHook::CallingHost => {
                if let Some(stack) = &mut self.current
                    && stack.take_tick()
                {
                    if stack.measure().is_err() {
                        stack.extend_to(stack_address());
                    }
                    stack.charge(budget())?;
                }
            }
            CallHook::ReturningFromHost => {}
            CallHook::ReturningFromWasm => {
                if let Some(stack) = std::mem::replace(&mut self.current, self.suspended.pop()) {
                    stack.free()?;
                }
            }
        }
        Ok(())
    }
}

struct FiberStack {
    /// A page boundary just below the point at which the guest was entered.
    top: usize,
    /// The number of chunks below the uncharged part that have resident pages.
    chunks: usize,
    /// One charge per chunk.
    charges: Vec<ByteShare>,
    /// The value of [`TICKS`] at the last measurement.
    tick: u32,
}

impl FiberStack {
    fn new(charges: Vec<ByteShare>) -> Self {
        let top = stack_address() / MAX_PAGE_SIZE * MAX_PAGE_SIZE;
        Self { top, chunks: 0, charges, tick: TICKS.load(Ordering::Relaxed) }
    }

    /// Whether there has been a tick since the previous call.
    fn take_tick(&mut self) -> bool {
        let now = TICKS.load(Ordering::Relaxed);
        std::mem::replace(&mut self.tick, now) != now
    }

    /// The lowest address of the first `chunks` chunks.
    fn bottom(&self, chunks: usize) -> *mut u8 {
        std::ptr::without_provenance_mut(self.top - UNCHARGED_BYTES - chunks * CHUNK)
    }

    /// Cranelift probes every page of a large frame, so the touched chunks are contiguous.
    fn measure(&mut self) -> io::Result<()> {
        while self.chunks < max_chunks() {
            let start = self.bottom(self.chunks + 1).addr();
            if touched_bytes(start..start + CHUNK)? == 0 {
                break;
            }
            self.chunks += 1;
        }
        Ok(())
    }

    /// Counts the chunks down to an address as touched, unless it is on another fiber's stack.
    fn extend_to(&mut self, address: usize) {
        let size = AddressLayout::current().fiber_stack();
        if let Some(depth) = self.top.checked_sub(address).filter(|depth| *depth < size) {
            let chunks = depth.saturating_sub(UNCHARGED_BYTES).div_ceil(CHUNK);
            self.chunks = self.chunks.max(chunks.min(max_chunks()));
        }
    }

    fn charge(&mut self, budget: &Arc<ByteBudget>) -> Result<(), NativeStackError> {
        while self.charges.len() < self.chunks {
            self.charges.push(budget.share(CHUNK as u64).ok_or(NativeStackError::Budget)?);
        }
        Ok(())
    }

    /// Returns the chunks to the kernel, after the guest has returned or unwound.
    fn free(mut self) -> io::Result<()> {
        // Later measurements would stop at the freed chunks, so none may remain below them.
        if (self.chunks > 0 || self.take_tick()) && self.measure().is_err() {
            self.chunks = max_chunks();
        }
        // A panic in a callback skips its hook, and leaves the record of another fiber's stack.
        let is_this_fiber = stack_address().abs_diff(self.top) < STACK_MARGIN / 2;
        if self.chunks == 0 || !is_this_fiber {
            return Ok(());
        }
        // SAFETY: this code runs near `top`, so the chunks are below every live frame of this
        // fiber. They end at most the layout's `stack` below `top`. Guests are only entered through
        // wasmtime's async functions, each of which starts a fiber, so `top` is within
        // `STACK_MARGIN` of the start of a private mapping of the layout's `fiber_stack`. Test:
        // `a_deep_stack_is_charged_until_its_call_is_aborted`.
        unsafe { discard(self.bottom(self.chunks), self.chunks * CHUNK) }
    }
}

/// The number of chunks in the guest's part of a stack.
fn max_chunks() -> usize {
    (AddressLayout::current().stack as usize - UNCHARGED_BYTES) / CHUNK
}

/// An address in the caller's frame, or just below it.
fn stack_address() -> usize {
    let local = 0u8;
    std::ptr::from_ref(std::hint::black_box(&local)).addr()
}

/// Whether the kernel backs all large mappings with transparent huge pages.
pub fn huge_pages_are_default() -> bool {
    std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled")
        .is_ok_and(|setting| setting.contains("[always]"))
}

/// Disables huge pages for the stacks of the existing pools, where one page fault could otherwise
/// take 2 MiB. wasmtime does not reveal their addresses, so they are recognized by their size.
/// Returns their number.
pub fn disable_huge_pages() -> io::Result<usize> {
    let size = AddressLayout::current().fiber_stack();
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    let stacks = maps.lines().filter_map(|line| {
        let (start, end) = line.split_once(" rw-p ")?.0.split_once('-')?;
        let [start, end] = [start, end].map(|address| usize::from_str_radix(address, 16).ok());
        start.filter(|start| end == Some(start + size))
    });
    let mut count = 0;
    for start in stacks {
        let start = std::ptr::without_provenance_mut(start);
        // SAFETY: this advice changes neither the contents nor the protection of any mapping.
        unsafe { madvise(start, size, Advice::LinuxNoHugepage)? };
        count += 1;
    }
    Ok(count)
}
