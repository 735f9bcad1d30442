//! Functions, their libraries and MPI programs, on instances of this process: no cluster.

#[path = "../common/alone.rs"]
mod alone;
#[path = "../common/guests.rs"]
mod guests;
use faasm_harness as harness;
#[path = "../common/linked.rs"]
mod linked;
#[path = "../common/global.rs"]
#[allow(dead_code)]
mod memory;
#[path = "../common/ranks.rs"]
mod ranks;
#[path = "../common/reordering.rs"]
mod reordering;

mod builds;
mod driver;
mod files;
mod libraries;
mod linux;
mod math;
mod mpi;
mod sdk;
mod shared_state;
mod sockets;
mod threads;
mod toolchain;

// `memory` is shared with the unit tests of the state, and finds this module through its parent.
use faasm::state::global;
