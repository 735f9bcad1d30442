//! The MPI implementation. An MPI program runs as a job, and each of its ranks is a function
//! instance.
//!
//! A rank calls MPI through the imports `env.MPI_*`. [`dispatch`] passes each call to its handler
//! in [`api`], which acts on the caller's [`MpiRank`](api::rank::MpiRank), and reaches the other
//! ranks through the [`engine`]. [`api::rma`] traces one call, `MPI_Put`, through all layers.
//!
//! | module | responsibility |
//! |---|---|
//! | [`abi`], [`constants`] | the signatures and constants of the standard |
//! | [`arguments`], [`error`] | the named arguments of each function; the errors of calls |
//! | [`attach`] | turns a function instance into a rank |
//! | [`api`] | the handlers, grouped by chapter of the standard |
//! | [`handles`], [`hints`] | tables of handles; info hints |
//! | [`memory`] | thread-safe access to a rank's memory |
//! | [`group_layout`] | the nodes that the ranks of a group are on |
//! | [`group`], [`comm`], [`attributes`], [`topology`] | groups, communicators and their properties |
//! | [`exchange`] | the metadata exchange that creates a communicator |
//! | [`agree`] | fault-tolerant agreement |
//! | [`context_ids`] | the contexts that are reserved for internal messages |
//! | [`types`] | datatypes: layout, packing and decoding |
//! | [`engine`] | point-to-point messages: matching, transfer and failures |
//! | [`coll`], [`ops`] | collectives and reduction operations |
//! | [`rma`] | one-sided communication |
//! | [`io`] | files: views, data representations and collective buffering |
//! | [`handoff`], [`polling`] | scheduling of woken ranks, and of ranks that test in a loop |
//! | [`stop`], [`image`] | checkpoints: where a rank stops; the encoding of its state |
//! | [`metrics`] | metric names |

pub mod abi;
mod agree;
mod api;
mod arguments;
mod attach;
mod attributes;
mod coll;
mod comm;
pub mod constants;
mod context_ids;
pub mod engine;
mod error;
mod exchange;
mod group;
mod group_layout;
mod handles;
mod handoff;
mod hints;
mod image;
mod io;
mod memory;
pub mod metrics;
mod ops;
mod polling;
mod rma;
mod stop;
mod topology;
mod types;

pub use api::dispatch;
pub use attach::new_rank_state;
pub use exchange::encode_list;
