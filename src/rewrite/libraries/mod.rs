//! Shared libraries, which follow the WebAssembly dynamic linking convention.
//!
//! | file | responsibility |
//! |---|---|
//! | `dylink` | parsing a library's `dylink` section and data segments |
//! | `plt` | making a library's calls interposable |
//! | `self_imports` | binding a library's calls to its own functions |

mod dylink;
mod plt;
mod self_imports;

pub use dylink::{DylinkError, LibraryRequirements, data_segments};
pub use plt::SLOT_PREFIX;
pub(crate) use plt::add_plt;
pub(crate) use self_imports::bind_self_imports;
