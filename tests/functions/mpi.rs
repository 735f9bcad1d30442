//! Checks each MPI function against the standard, with all ranks in the test process.

mod coll;
mod comm;
mod env;
mod exits;
mod failure;
mod hostile;
mod kernels;
mod native;
mod nodes;
mod p2p;
mod restores;
mod rma;
mod tools;
mod topo;
mod types;
