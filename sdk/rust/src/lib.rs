//! The faasm host interface for functions: input and output, calls to other functions, state, locks
//! and [sockets](net). The feature `http` adds the module `http`, for web endpoints and HTTP requests.
//!
//! A function is a program for `wasm32-wasip1`. Each call runs its `main` from the initial memory or
//! the snapshot, and its exit code is the call's result.
//! Arguments, environment, files and clocks come from `std`.
//! [`initialize!`] registers work that a snapshot does once for all calls.
//! An [actor](mod@actor) instead keeps its variables from one message to the next.
//!
//! ```
//! fn main() -> faasm::Result<()> {
//!     let call = faasm::chain("other", faasm::input())?;
//!     faasm::set_output(call.output()?)
//! }
//! ```
#![warn(missing_docs, clippy::undocumented_unsafe_blocks)]

pub mod actor;
mod call;
mod environment;
mod error;
mod host;
#[cfg(feature = "http")]
pub mod http;
mod lock;
mod mapping;
pub mod net;
mod object;
mod scheduling;
mod snapshot;
mod state;

pub use call::{chain, chain_mpi, input, process_id, set_output, wait_any, Call};
pub use error::{Error, Result};
pub use lock::{Lock, LockGuard};
pub use mapping::Mapping;
pub use object::Object;
pub use scheduling::CallOptions;
#[doc(hidden)]
pub use snapshot::entry_points as __entry_points;
pub use snapshot::{is_taking_snapshot, on_restore};
pub use state::Value;
