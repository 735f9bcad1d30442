//! The MPI environment: error handling, info objects, sessions, memory allocation and version
//! queries.

pub mod classes;
mod error_subject;
mod errors;
pub mod handlers;
pub mod info;
mod memory;
mod names;
pub mod session;

pub use handlers::{Errhandlers, raise};

use crate::api::handler::HandlerTable;
use crate::image::persist;

pub const TABLES: &[HandlerTable] =
    &[errors::TABLE, handlers::TABLE, info::TABLE, memory::TABLE, names::TABLE, session::TABLE];

/// A rank's state for the functions of this section.
#[derive(Debug, Default)]
pub struct EnvironmentApiState {
    /// User-defined error classes and codes.
    pub classes: classes::ErrorClasses,
    pub handlers: Errhandlers,
    pub infos: info::InfoObjects,
    pub sessions: session::MpiSessions,
    /// Maps each aligned address from `MPI_Alloc_mem` to the start of its allocation.
    pub aligned_allocations: std::collections::BTreeMap<u32, u32>,
    /// The provided level of thread support.
    pub thread_level: i32,
    /// The thread that called `MPI_Init`, in a program with threads.
    pub main_thread: Option<u32>,
    /// The failed world ranks that the program has acknowledged, by communicator context.
    pub acknowledged: std::collections::BTreeMap<u64, Vec<u32>>,
}

persist! {
    struct EnvironmentApiState {
        classes, handlers, infos, sessions, aligned_allocations, thread_level, main_thread,
        acknowledged,
    }
}
