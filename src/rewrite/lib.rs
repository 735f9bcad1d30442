//! Rewrites WebAssembly modules before they are compiled. Pure.
//!
//! [`rewrite`] validates a module and applies an ordered list of passes. Each pass reads the index
//! of the module and describes its changes to the editor. The rest of the interface is what the
//! host must know about the result, such as the names of the added imports and exports.
//!
//! | module | responsibility |
//! |---|---|
//! | `pipeline` | the order of the passes, and the version of their output |
//! | `index`, `validation`, `control`, `accesses` | reading a module |
//! | `editor`, `patch`, `offsets` | changing a module |
//! | `lines`, `line_table` | the source lines of the code |
//! | `exports` | the exports that the host looks up |
//! | `bridges`, `signature` | calls whose type differs from that of the function |
//! | `libraries` | preparing shared libraries for dynamic linking |
//! | `pruning` | dead code elimination |
//! | `snapshots` | which programs support snapshots, and access to their globals |
//! | `stack_checks` | overflow checks for the C stack |
//! | `null_checks` | traps for null pointers |
//! | `threads` | host calls in place of the instructions that block a thread |
//! | `pool_selection` | which programs may use the warm pool, whose free slots keep pages resident |
//! | `preemption` | safepoints |
//! | `resumable` | unwinding and rewinding the stack, for the checkpoints of MPI jobs |
//! | `lowering` | wasm32 in place of wasm64, which the compiler driver uses for a 64-bit `long` |

#[cfg(test)]
mod access_examples;
mod accesses;
pub mod bridges;
mod control;
mod editor;
mod error;
pub mod exports;
#[cfg(test)]
mod generator;
mod index;
pub mod libraries;
mod line_table;
pub mod lines;
pub mod lowering;
mod null_checks;
mod offsets;
mod patch;
mod pipeline;
mod pool_selection;
pub mod preemption;
mod pruning;
pub mod resumable;
mod signature;
pub mod snapshots;
mod stack_checks;
pub mod threads;
mod validation;

pub use error::RewriteError;
pub use line_table::{LineTable, SourceLine};
pub use pipeline::{ModuleProperties, TRANSFORM_VERSION, make_resumable, rewrite};
pub use pool_selection::MAX_WARM_TABLE_ELEMENTS;
pub use signature::{Scalar, Signature};
pub use stack_checks::RED_ZONE;
