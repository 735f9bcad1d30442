//! Functions, libraries and MPI programs on instances in the test process, without a cluster.

mod abi;
mod build;
mod builds;
mod driver;
mod files;
mod libraries;
mod linux;
mod math;
mod mpi;
mod sanitizers;
mod sdk;
mod shared_state;
mod sockets;
mod threads;
mod toolchain;
