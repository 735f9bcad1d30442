//! A rank's side of the protocol that stops a job for a checkpoint.
//! [`StopCoordinator`](faasm_instance::checkpoint::StopCoordinator) is the launcher's side.
//!
//! A rank has stopped when it is parked before an MPI call or at a poll, or sleeps in a call that can be
//! repeated, such as a receive. It is never saved inside a collective.
//!
//! | module | responsibility |
//! |---|---|
//! | `rank` | decides which calls may proceed, and whether the rank has stopped; pure |
//! | `gate` | parks and wakes the calls |
//! | `sim` | the simulation of both sides, with random programs |

mod gate;
mod rank;
#[cfg(test)]
mod sim;

pub use gate::{GatedCall, StopGate};
pub use rank::{CallClass, CallPhase};
