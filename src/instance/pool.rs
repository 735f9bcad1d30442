//! Hands out the slots and the stacks of a pool, so that wasmtime never runs out of either. A call
//! that finds no slot gets an instance outside the pools.

use std::sync::Arc;

use faasm_util::quota::MappingQuota;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::engine::SPARE_STACKS;

/// A module leaves this fraction of a pool to others, whose calls thus stay fast while many of its
/// own are blocked.
const OTHER_MODULES_DIVISOR: usize = 4;

/// The free slots of one pool.
pub struct PoolSlots {
    count: usize,
    free: Arc<Semaphore>,
    spare_stacks: Arc<MappingQuota>,
}

/// One module's part of a pool.
pub struct ModuleSlots {
    pool: Arc<PoolSlots>,
    free: Arc<Semaphore>,
}

/// The right to one instance in a pool. It must outlive the instance's store.
pub struct PoolSlot {
    _permits: [OwnedSemaphorePermit; 2],
    /// The pool's stacks for callbacks that are nested more deeply than a slot provides for.
    pub spare_stacks: Arc<MappingQuota>,
}

impl PoolSlots {
    pub fn new(count: usize) -> Arc<Self> {
        let free = Arc::new(Semaphore::new(count));
        Arc::new(Self { count, free, spare_stacks: MappingQuota::new(SPARE_STACKS) })
    }

    pub fn for_module(self: &Arc<Self>) -> ModuleSlots {
        let share = self.count - self.count / OTHER_MODULES_DIVISOR;
        ModuleSlots { pool: self.clone(), free: Arc::new(Semaphore::new(share)) }
    }
}

impl ModuleSlots {
    pub fn try_acquire(&self) -> Option<PoolSlot> {
        let of_module = self.free.clone().try_acquire_owned().ok()?;
        let of_pool = self.pool.free.clone().try_acquire_owned().ok()?;
        let spare_stacks = self.pool.spare_stacks.clone();
        Some(PoolSlot { _permits: [of_module, of_pool], spare_stacks })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_leaves_slots_to_others() {
        let pool = PoolSlots::new(8);
        let modules = [pool.for_module(), pool.for_module()];
        let taken = modules
            .each_ref()
            .map(|module| std::iter::from_fn(|| module.try_acquire()).collect::<Vec<_>>());
        assert_eq!(taken.each_ref().map(Vec::len), [6, 2]);
        drop(taken);
        assert!(modules[1].try_acquire().is_some());
    }
}
