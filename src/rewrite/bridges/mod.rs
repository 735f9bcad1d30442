//! Repairs calls whose type differs from that of the function. C leaves such calls undefined, but
//! they work on x86-64 and much code relies on that. WebAssembly traps instead, so this module
//! generates adapters (*bridges*) that pass the arguments as native code would.
//!
//! | file | responsibility |
//! |---|---|
//! | `direct` | calls to a function whose declaration differs from its definition |
//! | `indirect`, `dispatcher` | calls through a function pointer of another type |
//! | `devirtualization` | direct calls in place of calls through a pointer of the right type |
//!
//! Bridges are ordinary WebAssembly that is validated with the rest of the module, so the sandbox
//! does not depend on them.

mod devirtualization;
mod direct;
mod dispatcher;
mod indirect;
#[cfg(test)]
mod tests;

pub(crate) use direct::bridge_direct_calls;
pub use dispatcher::{BRIDGE_PREFIX, FAILED_POINTER, NAME_EXPORT_PREFIX};
pub(crate) use indirect::{bridge_indirect_calls, is_from_c};
