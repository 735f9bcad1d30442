//! The operations of a mount on open files.
//!
//! | File | Responsibility |
//! |---|---|
//! | `read`, `write` | Reads and writes through the cache |
//! | `patch` | Atomic multi-range writes, for databases |
//! | `locking` | Acquiring locks, and waiting for them |

pub(crate) mod locking;
pub(crate) mod patch;
pub(crate) mod read;
mod write;
