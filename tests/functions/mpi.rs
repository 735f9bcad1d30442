//! Programs of MPI, on ranks that are all in one process: what the standard says, call by call.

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
mod rma;
mod tools;
mod topo;
mod types;
