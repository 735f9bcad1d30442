//! The linear memory of an instance.
//!
//! | file | responsibility |
//! |---|---|
//! | `regions`, `mapping` | Regions that the host maps into the memory |
//! | `handle`, `pins` | Access from other threads, which is safe while the instance terminates |
//! | `copying` | Large copies between two memories |
//! | `budget` | Limits on growth |
//! | `reset`, `touched` | Resetting the memory for the next instance |

pub(super) mod budget;
mod copying;
pub mod handle;
pub(super) mod mapping;
pub(super) mod pins;
pub mod regions;
pub(super) mod reset;
pub(super) mod sync;
mod touched;
