//! The memory of an instance.
//!
//! | file | what it decides |
//! |---|---|
//! | `regions`, `mapping` | what is mapped where |
//! | `handle`, `pins` | who may copy from or to it, also while the instance ends |
//! | `copying` | how long ranges are copied between two of them |
//! | `budget` | how much there may be |
//! | `cleaning`, `touched` | how it becomes clean for the next instance |

pub(super) mod budget;
pub(super) mod cleaning;
mod copying;
pub mod handle;
pub(super) mod mapping;
pub(super) mod pins;
pub mod regions;
pub(super) mod sync;
mod touched;
