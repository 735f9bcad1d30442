//! The fixtures of the integration tests: clusters, clients and guests. Skips and seeds are in
//! `faasm-harness`, which does not depend on the runtime.
//!
//! | Module | Provides |
//! |---|---|
//! | [`instances`], [`global_tier`] | An instance pool and state, without a cluster |
//! | [`ranks`], [`mpi_nodes`], [`reordering`] | MPI jobs in the test process |
//! | [`cluster`] | A cluster in the test process |
//! | [`processes`], [`users`] | A cluster of processes, and its users |
//! | [`elastic`] | A cluster of processes that nodes join and leave |
//! | [`netns`] | A cluster in network namespaces, for network faults |
//! | [`client`], [`raw_peer`] | Clients for HTTP and for the protocol between nodes |
//! | [`actors`] | Clients of actors |
//! | [`guests`], [`abi`], [`go`], [`modules`] | Compiled and generated modules |
//! | [`fanout`] | Fan-outs, and where their children run |
//! | [`commands`], [`wait`] | Running programs, and polling for a condition |

pub mod abi;
pub mod actors;
pub mod client;
pub mod cluster;
pub mod commands;
pub mod elastic;
pub mod fanout;
pub mod global_tier;
pub mod go;
mod guest_cache;
pub mod guests;
pub mod instances;
pub mod modules;
pub mod mpi_nodes;
pub mod netns;
pub mod processes;
pub mod ranks;
pub mod raw_peer;
pub mod reordering;
pub mod users;
pub mod wait;

// The unit tests of `faasm-state` also include `global_tier`, so it imports this from its parent.
use faasm::state::global;
