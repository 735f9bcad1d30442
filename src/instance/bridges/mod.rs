//! Repairs calls whose type differs from that of the function. C leaves such calls undefined, but
//! they work on x86-64 and much code relies on that. WebAssembly traps instead, so this module
//! generates adapters (*bridges*) that pass the arguments as native code would.
//!
//! | file | responsibility |
//! |---|---|
//! | `signature` | which calls can work, and how their values are converted |
//! | `direct` | calls to a function whose declaration differs from its definition |
//! | `indirect`, `dispatcher` | calls through a function pointer of another type |
//! | `devirtualization` | direct calls in place of calls through a pointer of the right type |
//! | `outline`, `editor` | reading and changing a module |
//! | `host` | calls from the host, and the error for a call that cannot work |
//!
//! All but `host` are pure. Bridges are ordinary WebAssembly that is validated with the rest of the
//! module, so the sandbox does not depend on them.

mod devirtualization;
mod direct;
mod dispatcher;
mod editor;
mod host;
mod indirect;
mod outline;
mod signature;
#[cfg(test)]
mod tests;

pub use direct::add_bridges;
pub use host::{CallbackValues, explain_mismatch};
pub use indirect::bridge_indirect_calls;
