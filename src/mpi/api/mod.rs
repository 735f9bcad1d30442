//! Handlers for the MPI functions, with one directory per section of the standard. Each section
//! lists its handlers by name in a table. A test checks that every function has one.
//!
//! A handler accesses its arguments by their position in the function's C signature. Its error
//! messages give only the cause, because [`env::raise`] prefixes the function name and the error
//! class.

mod borrowed_rank;
pub mod coll;
pub mod comm;
pub mod dynamic;
pub mod env;
pub mod io;
pub mod p2p;
pub mod rma;
pub mod tools;
pub mod topo;
pub mod types;

use super::dispatch::HandlerTable;

/// The handler tables of all sections except `env` and `tools`, which have their own lists.
pub const TABLES: &[HandlerTable] = &[
    p2p::TABLE,
    types::TABLE,
    comm::TABLE,
    topo::TABLE,
    dynamic::TABLE,
    coll::TABLE,
    coll::OP_TABLE,
    rma::TABLE,
    io::TABLE,
];
