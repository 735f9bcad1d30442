//! The MPI implementation. An MPI program runs as a job, and each of its ranks is a function
//! instance.
//!
//! A rank calls MPI through the imports `env.MPI_*`. [`dispatch`] decodes each call with the table
//! of the standard's functions and passes it to a handler in [`api`]. The handler acts on the
//! caller's [`MpiRank`](rank::MpiRank), and reaches the other ranks through the [`engine`].
//!
//! | module | responsibility |
//! |---|---|
//! | [`abi`], [`constants`] | the signatures and constants of the standard |
//! | [`dispatch`], [`context`], [`error`] | from an import to its handler, and error handling |
//! | [`api`] | the handlers, grouped by chapter of the standard |
//! | [`rank`], [`handles`], [`hints`] | a rank's objects: communicators, datatypes, requests |
//! | [`memory`] | thread-safe access to a rank's memory |
//! | [`environment`] | a rank's environment variables |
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
//! | [`metrics`] | metric names |

pub mod abi;
pub mod agree;
pub mod api;
pub mod attributes;
pub mod coll;
pub mod context;
#[rustfmt::skip]
pub mod constants;
pub mod comm;
pub mod context_ids;
pub mod dispatch;
pub mod engine;
pub mod environment;
pub mod error;
pub mod exchange;
pub mod group;
pub mod handles;
pub mod handoff;
pub mod hints;
pub mod io;
pub mod memory;
pub mod metrics;
pub mod ops;
pub mod polling;
pub mod rank;
pub mod rma;
pub mod topology;
pub mod types;
