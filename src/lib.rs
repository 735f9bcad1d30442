//! A runtime that runs WebAssembly functions on a cluster of equal nodes.
#![warn(missing_docs)]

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
pub mod handles;
pub mod id;
pub mod instance;
pub mod jobs;
pub mod memfd;
pub mod monitor;
pub mod mpi;
pub mod net;
pub mod node;
pub mod quota;
pub mod ranges;
pub mod records;
pub mod rendezvous;
pub mod scheduler;
pub mod state;
pub mod telemetry;
pub mod wire;
