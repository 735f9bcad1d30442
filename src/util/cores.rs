//! The number of cores from which the sizes of thread pools are derived.

use std::sync::atomic::{AtomicUsize, Ordering};

static MAX_CORES: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Makes this process size its thread pools for at most `cores`. It does not pin any thread, so the
/// kernel can spread several such processes over the machine.
pub fn restrict(cores: usize) {
    MAX_CORES.store(cores.max(1), Ordering::Relaxed);
}

/// The cores that the affinity, the CPU quota and [`restrict`] allow. At least 1.
pub fn available() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.min(MAX_CORES.load(Ordering::Relaxed))
}
