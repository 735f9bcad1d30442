//! One-sided communication (remote memory access), in the unified memory model.
//!
//! The rank that issues an operation is its *origin*, and the rank whose memory it accesses is its
//! *target*. The target's program takes no part:
//!
//! - On one node, the origin copies the data itself, and the operation is complete when its call
//!   returns.
//! - Between nodes, operations are active messages, as in MPICH's CH3 device: the origin sends them
//!   in batches, and the data plane of the target's node applies them. A lock request travels with
//!   the first operation of its epoch. Unlike CH3, the origin flattens the target's datatype into
//!   strided segments, so that each batch is self-contained, bounded and easy to validate.
//!
//! All batches from an origin to a target are applied in order, which gives accumulates the
//! strongest ordering of the standard. All atomic operations on a target hold the same mutex,
//! whichever node they come from.
//!
//! | module | responsibility |
//! |---|---|
//! | `window` | one rank's part of a window |
//! | `epochs` | which calls the synchronisation so far allows |
//! | `operation`, `action`, `buffer` | an operation, its effect on the data, and where that is |
//! | `local` | operations on a target on this node |
//! | `channel`, `outgoing`, `batching` | the origin's side between nodes: flow control and batches |
//! | `exposure`, `arbiter`, `received` | the target's side: its memory, its lock and batches |
//! | `locks`, `regions` | the lock queue; the address ranges of a window |
//! | `lock_all` | taking the locks of all targets without deadlock |
//! | `counter` | a counter and a lock for the runtime's own use |
//! | `error` | errors, and violations of the protocol |

mod action;
mod arbiter;
mod batching;
mod buffer;
mod channel;
mod counter;
mod epochs;
mod error;
mod exposure;
mod local;
mod lock_all;
mod locks;
mod operation;
mod outgoing;
mod received;
mod regions;
#[cfg(test)]
mod tests;
mod window;

pub use buffer::TypedBuffer;
pub use counter::{CounterLock, SharedCounter};
pub use epochs::{Epochs, LockState};
pub use error::{rma_error, wait_for_all};
pub use local::{LocalOperation, SLICE_BYTES};
pub use operation::Operation;
pub use outgoing::Completion;
pub use window::{Link, Window, WindowSetup};
