//! Checks the pin counter in every interleaving: no thread copies after the memory is revoked.

mod sync {
    pub mod atomic {
        pub use loom::sync::atomic::{AtomicU64, Ordering};
    }
}

#[path = "../src/instance/memory/pins.rs"]
mod pins;

use loom::cell::UnsafeCell;
use loom::sync::Arc;
use loom::thread;
use pins::PinCount;

struct Slot {
    pins: PinCount,
    memory: UnsafeCell<u32>,
}

/// Copies into the memory if it can be pinned. loom fails the test if this races with another
/// access.
fn copy(slot: &Slot) {
    if slot.pins.pin() {
        // SAFETY: loom checks that no write races with this read, which is the purpose of the test.
        let seen = slot.memory.with(|memory| unsafe { *memory });
        assert_eq!(seen, 1, "the memory was revoked");
        slot.pins.unpin();
    }
}

#[test]
fn no_pin_outlives_the_wait_for_them() {
    let mut model = loom::model::Builder::new();
    // Explores all interleavings with this many preemptions. The known bugs need two.
    model.preemption_bound = Some(3);
    model.check(|| {
        let slot = Arc::new(Slot { pins: PinCount::default(), memory: UnsafeCell::new(1) });
        let copiers: Vec<_> = (0..2)
            .map(|_| {
                let slot = slot.clone();
                thread::spawn(move || copy(&slot))
            })
            .collect();
        slot.pins.close();
        while !slot.pins.is_drained() {
            thread::yield_now();
        }
        // SAFETY: as in `copy`.
        slot.memory.with_mut(|memory| unsafe { *memory = 0 });
        copiers.into_iter().for_each(|copier| copier.join().unwrap());
        assert!(!slot.pins.pin());
    });
}
