//! The atomics that `pins` uses. Its loom test substitutes loom's.

pub mod atomic {
    pub use std::sync::atomic::{AtomicU64, Ordering};
}
