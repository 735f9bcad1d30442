//! The messages of `dlerror`.

use faasm_rewrite::libraries::DylinkError;
use faasm_util::plural::counted;

use crate::ModuleError;

#[derive(Debug, thiserror::Error)]
pub enum LibraryError {
    #[error(transparent)]
    Dylink(#[from] DylinkError),
    #[error(transparent)]
    Module(#[from] ModuleError),
    /// Each thread has its own function table, which would lack the entries that a library adds to
    /// another thread's.
    #[error(
        "a program built with -pthread or -fopenmp cannot load libraries; link the library \
         statically, or build the program without threads"
    )]
    ThreadedProgram,
    #[error("the library was built with -pthread or -fopenmp; rebuild it without threads")]
    ThreadedLibrary,
    #[error("the library defines its own memory or function table")]
    OwnMemoryOrTable,
    #[error("the program does not export its function table; link it with faasm-cc")]
    NoFunctionTable,
    #[error("no such library or symbol reference")]
    UnknownReference,
    #[error("no such library")]
    UnknownLibrary,
    #[error("the library is not loaded, or is already bound")]
    NotBindable,
    #[error("the node's guest memory budget is exhausted")]
    OutOfMemory,
    #[error("the function table is full")]
    TableFull,
    #[error("failed to grow the function table by {}", counted(*.0, "slot"))]
    TableGrowth(u32),
    #[error("the library is larger than the limit of {0} bytes")]
    TooLarge(usize),
    #[error(
        "too many libraries; the limit is {call} per call, and at most {user} for a user on a node"
    )]
    TooManyLibraries { call: usize, user: usize },
    #[error("the function's libraries use more than {0} symbols")]
    TooManySymbols(usize),
    #[error("undefined symbol: {0}")]
    Undefined(String),
    #[error("{0}: {1}")]
    Symbol(String, wasmtime::Error),
    #[error("{0:#}")]
    Engine(wasmtime::Error),
}
