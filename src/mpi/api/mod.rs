//! Handlers for the MPI functions, with one directory per section of the standard. Each section
//! lists its handlers by name in a table. A test checks that every function has one.
//!
//! A handler receives its [arguments](crate::arguments) by name. Its error messages give only the
//! cause, because [`env::raise`] prefixes the function name and the error class.
//!
//! | File | Responsibility |
//! |---|---|
//! | [`dispatch`] | Links the imports, and runs the handler of each call |
//! | [`handler`], [`fast_path`] | The tables that bind functions to handlers and fast paths |
//! | [`context`] | What a handler acts on: the calling instance, its memory and its rank |
//! | [`rank`] | A rank's objects, with one field for the state of each section |
//! | [`environment`] | A rank's environment variables |
//! | [`attributes`], [`user_ops`] | The program's callbacks, which several sections run |
//! | [`lifecycle`], [`failures`] | Initialisation, finalisation and fault tolerance |
//! | [`parking`], [`saved`] | Where calls stop for a checkpoint; saving and restoring a rank |
//!
//! Every section uses `context`, through which it reaches the state of the others. Apart from that,
//! a section imports only from those before it:
//!
//! ```text
//! attributes ◄ types ◄ user_ops ◄ p2p ◄ env, coll, tools ◄ comm
//!   ◄ topo, dynamic, rma, io, failures ◄ lifecycle ◄ saved, dispatch
//! ```

mod attributes;
mod awaited;
pub mod coll;
pub mod comm;
pub mod context;
pub mod dispatch;
pub mod dynamic;
pub mod env;
mod environment;
mod failures;
mod fast_path;
mod handler;
pub mod io;
mod lifecycle;
pub mod p2p;
mod parking;
pub mod rank;
pub mod rma;
pub mod saved;
pub mod tools;
pub mod topo;
pub mod types;
mod user_ops;
