//! The tick that ends time slices, and the memories in which guests read it.

use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use wasmtime::{Engine, Extern, MemoryType, Result, SharedMemory};

/// Counts a node's ticks. The count wraps around, so it is only compared for equality.
#[derive(Default)]
pub struct TickClock {
    tick: AtomicU32,
    memories: Mutex<Vec<TickMemory>>,
}

impl TickClock {
    pub fn now(&self) -> u32 {
        self.tick.load(Ordering::Relaxed)
    }

    /// Makes every running guest enter the host at its next safepoint.
    pub fn advance(&self) {
        let tick = self.tick.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        for memory in &*self.memories.lock() {
            memory.word().store(tick.to_le(), Ordering::Release);
        }
    }

    /// Creates the copy of the tick that the instances of one engine read.
    pub fn add_memory(&self, engine: &Engine) -> Result<TickMemory> {
        let memory = TickMemory(SharedMemory::new(engine, MemoryType::shared(1, 1))?);
        self.memories.lock().push(memory.clone());
        Ok(memory)
    }
}

#[derive(Clone)]
pub struct TickMemory(SharedMemory);

impl TickMemory {
    pub fn as_import(&self) -> Extern {
        self.0.clone().into()
    }

    pub fn read(&self) -> u32 {
        u32::from_le(self.word().load(Ordering::Acquire))
    }

    fn word(&self) -> &AtomicU32 {
        // SAFETY: the memory has one page and never moves, so its first word is aligned and lives
        // as long as `self`. The host accesses it only here, and guests only with atomic loads.
        // Test: `generated_modules_compute_the_same_results_with_safepoints`.
        unsafe { AtomicU32::from_ptr(self.0.data().as_ptr().cast::<u32>().cast_mut()) }
    }
}
