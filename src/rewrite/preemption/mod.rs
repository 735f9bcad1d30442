//! Preempts guests at safepoints, which are inserted into every module before it is compiled.
//!
//! This replaces wasmtime's epoch interruption with reduction counting, as in Erlang's runtime. A
//! safepoint subtracts the work since the previous one from a budget. When that is exhausted, after
//! a few microseconds, it asks the host whether the time slice is over. Unlike an epoch check, it
//! stores the live locals before that call and loads them afterwards. No value then lives across
//! the call, so Cranelift keeps a loop's values in registers.
//!
//! Polling a word that the ticker writes would need an imported memory, and wasmtime does not map
//! the data of such a module copy-on-write.
//!
//! A guest cannot reach the check. The module is validated first, so none of its indices refers to
//! an added item, and the dynamic linker ignores the one export.
//!
//! | file | responsibility |
//! |---|---|
//! | `placement`, `call_costs` | where safepoints go, and what each one charges |
//! | `loops` | which locals a safepoint saves, and how a loop can be left |
//! | `function` | the code of a safepoint |
//! | `bulk` | `memory.copy` and `memory.fill` |
//! | `layout`, `rewrite` | the items that are added to the module |

mod bulk;
mod call_costs;
mod function;
mod layout;
mod loops;
mod placement;
mod rewrite;
#[cfg(test)]
mod tests;

pub use layout::{BUDGET_EXPORT, CHECK_IMPORT, IMPORT_MODULE, IMPORTS, YIELD_IMPORT};
pub(crate) use rewrite::add_safepoints;
