//! The internals of the `faasm` binary, which runs WebAssembly functions on a cluster.
//!
//! **This library is not a public API.** It is a separate target only so that the integration
//! tests, benchmarks and fuzzers can link to it, and anything in it may change in any commit. The
//! supported interfaces are the command line, the HTTP API and the SDKs in `sdk/`.
//!
//! Maintainers should start with `ARCHITECTURE.md`.
// rustdoc does not check all links of hidden items, so `scripts/check` sets `internal_docs`.
#![cfg_attr(not(internal_docs), doc(hidden))]
#![allow(rustdoc::private_intra_doc_links)]

pub mod actor;
pub mod api;
pub mod backoff;
pub mod blobs;
pub mod budget;
pub mod busy_poll;
pub mod call_service;
pub mod calls;
pub mod certs;
pub mod cli;
pub mod clock;
pub mod config;
pub mod consensus;
pub mod coop;
pub mod errno;
pub mod files;
pub mod gateway;
pub mod gc;
pub mod handles;
pub mod id;
pub mod instance;
pub mod jobs;
pub mod memfd;
pub mod memory;
pub mod monitor;
pub mod mpi;
pub mod net;
pub mod node;
pub mod plural;
pub mod quota;
pub mod ranges;
pub mod records;
pub mod redundancy;
pub mod rendezvous;
pub mod scheduler;
pub mod state;
pub mod telemetry;
pub mod wire;

#[cfg(test)]
#[path = "../tests/common/harness.rs"]
mod harness;
