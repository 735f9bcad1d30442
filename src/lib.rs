//! The internals of the `faasm` binary, which runs WebAssembly functions on a cluster.
//!
//! **This library is not a public API.** It is a separate target only so that the integration
//! tests, benchmarks and fuzzers can link to it, and anything in it may change in any commit. The
//! supported interfaces are the command line, the HTTP API and the SDKs in `sdk/`.
//!
//! Maintainers should start with `ARCHITECTURE.md`.
#![doc(hidden)]

pub use faasm_api as api;
pub use faasm_backup as backup;
pub use faasm_blobs as blobs;
pub use faasm_calls as calls;
pub use faasm_cli as cli;
pub use faasm_config as config;
pub use faasm_consensus as consensus;
pub use faasm_deploy as deploy;
pub use faasm_files as files;
pub use faasm_gateway as gateway;
pub use faasm_instance as instance;
pub use faasm_jobs as jobs;
pub use faasm_memory as memory;
pub use faasm_mpi as mpi;
pub use faasm_net as net;
pub use faasm_node as node;
pub use faasm_objects as objects;
pub use faasm_records as records;
pub use faasm_redundancy as redundancy;
pub use faasm_scheduler as scheduler;
pub use faasm_state as state;
pub use faasm_tar as tar;
pub use faasm_telemetry as telemetry;
pub use faasm_types::{errno, id};
pub use faasm_util::{budget, clock, rendezvous, tls};
pub use faasm_wire as wire;
