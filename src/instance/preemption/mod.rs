//! Preempts guests at safepoints, which are inserted into every module before it is compiled.
//!
//! This is the polling of managed runtimes, and replaces wasmtime's epoch interruption. A safepoint
//! compares the node's current tick with the one at which the instance last yielded, and calls the
//! host if they differ. Unlike an epoch check, it stores the live locals before that call and loads
//! them afterwards. No value then lives across the call, so Cranelift keeps a loop's values in
//! registers. Most functions also need no safepoint at their start.
//!
//! A guest cannot reach the check. The tick is in an added memory, and the other state in added
//! globals. The module is validated first, so none of its indices refers to these items, and none
//! of them is exported.
//!
//! | file | responsibility |
//! |---|---|
//! | `placement`, `call_costs`, `control` | where safepoints go, and why that bounds the time between them |
//! | `liveness` | which locals a safepoint saves |
//! | `function` | the code of a safepoint |
//! | `bulk` | `memory.copy` and `memory.fill` |
//! | `layout`, `rewrite` | the items that are added to the module |
//! | `clock`, `host` | the tick, and the imports through which safepoints reach the host |

mod bulk;
mod call_costs;
mod clock;
mod control;
mod function;
mod host;
mod layout;
mod liveness;
mod placement;
mod rewrite;
#[cfg(test)]
mod tests;

pub use clock::TickClock;
pub use host::add_imports;
pub use layout::IMPORT_MODULE;
pub use rewrite::add_safepoints;
