//! Environment: the beginning and end of MPI, errors and what handles them, hints, sessions, names.

pub mod classes;
mod errors;
mod failures;
pub mod handlers;
pub mod info;
mod memory;
mod names;
pub mod session;
mod start;

pub use handlers::{Errhandlers, raise};
pub use start::may_call;

use crate::mpi::dispatch::HandlerTable;

/// The calls.
pub const TABLES: &[HandlerTable] = &[
    errors::TABLE,
    failures::TABLE,
    handlers::TABLE,
    info::TABLE,
    memory::TABLE,
    names::TABLE,
    session::TABLE,
    start::TABLE,
];

/// What this section keeps of a rank.
#[derive(Debug, Default)]
pub struct EnvironmentCalls {
    /// Error classes and codes that the program added.
    pub classes: classes::ErrorClasses,
    /// Error handlers that it made.
    pub handlers: Errhandlers,
    /// Hints.
    pub infos: info::InfoObjects,
    /// Sessions.
    pub sessions: session::MpiSessions,
    /// Where memory really begins that was asked for with an alignment.
    pub aligned: std::collections::BTreeMap<u32, u32>,
    /// The level of threads that was agreed on.
    pub threads: i32,
    /// The thread that called `MPI_Init`, in a program with threads.
    pub main_thread: Option<u32>,
    /// Failed ranks that were acknowledged, by the communicator's context.
    pub acknowledged: std::collections::BTreeMap<u64, Vec<u32>>,
}
