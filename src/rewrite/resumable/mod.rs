//! Lets a program unwind its stack into plain data, and rebuild it in any instance.
//!
//! This is Binaryen's Asyncify, with three differences: it supports exceptions, it saves only the
//! locals that are live at each call, and it jumps to that call instead of skipping the code before
//! it. A loop in which nothing can stop is left unchanged.
//!
//! A *stop point* is an MPI call, a wait for another thread or a poll, and a *site* is a call that may
//! reach one. To unwind, the host sets the global [`STATE_EXPORT`] and returns from a stop point. Each
//! function then passes its frame to the host and returns. To rewind, the host calls the same entry
//! point while the global is set. Each function takes its frame back and repeats its call, and the
//! last one clears the global and repeats the stop point with its original arguments.
//!
//! The result is stored, and is compiled like any other module. Saved frames therefore stay valid
//! when this pass, the later ones or the engine change. The functions that later passes put between
//! a site and its callee only forward arguments, so they are simply entered again.
//!
//! | file | responsibility |
//! |---|---|
//! | `polls` | which loops get a stop point |
//! | `sites` | which calls may stop |
//! | `reader`, `plan` | where a function is entered again |
//! | `liveness` | which locals it needs there |
//! | `writer` | the code that leaves and enters it |
//! | `frames` | passing values to the host and back |
//! | `passes` | the changes to the module as a whole |

mod frames;
mod liveness;
mod passes;
mod plan;
mod polls;
mod reader;
mod sites;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use passes::{add_imports, instrument, prepare};
pub(crate) use polls::add_polls;
pub use sites::PollScope;

// Stored modules contain these names, so they never change.

pub const IMPORT_MODULE: &str = "faasm:frames";
/// Pushes an `i64` to a stack that the host keeps for each thread. Returns 1 if that stack is
/// full. The function then completes its frame, and rewinds from there instead of returning.
pub const PUSH_IMPORT: &str = "push";
pub const POP_IMPORT: &str = "pop";
/// An `i32` global that is zero unless the stack is being unwound or rewound.
pub const STATE_EXPORT: &str = "faasm.frames.state";
pub const POLL_MODULE: &str = "faasm:polls";
/// A stop point without arguments, which a loop calls while [`POLL_EXPORT`] is set.
pub const POLL_IMPORT: &str = "poll";
/// An `i32` global. The modules that version 0.4 has stored lack it.
pub const POLL_EXPORT: &str = "faasm.polls.requested";
/// Marks a module with [`PollScope::Anywhere`].
pub const ANYWHERE_EXPORT: &str = "faasm.polls.anywhere";
/// Marks a C program, because pruning drops the section that names the compiler.
pub(crate) const FROM_C_EXPORT: &str = "faasm.from_c";
