//! Stops an MPI rank, saves it, and continues it in the same instance or in a new one.
//!
//! The rank runs a [resumable](faasm_rewrite::resumable) module. While a stop is requested, each of
//! its threads unwinds its stack at the next MPI call, wait or poll, and repeats that call afterwards. To
//! the program this is only a delay, so a stop can be abandoned at any time. A stopped rank has no
//! native state: its image is its memory, and a record of its frames and the host's resources.
//!
//! This module knows nothing about storage, and reaches the state of MPI through a [`RankSaver`].
//!
//! | file | responsibility |
//! |---|---|
//! | `coordinator` | when the ranks of a job are parked, with no message in flight |
//! | `interface` | what the job and MPI provide and receive |
//! | `pause` | the handle that stops the threads of a rank |
//! | `unwinder`, `entry` | a thread's frames, and what it does while it is stopped |
//! | `polls` | the stop points in loops and sleeps |
//! | `save`, `restore` | the host's resources, and which of them prevent a checkpoint |
//! | `memory` | the contents of the memory |
//! | `format` | the encoding of the record |

mod coordinator;
mod entry;
mod format;
mod interface;
mod memory;
mod pause;
mod polls;
mod restore;
mod save;
mod unwinder;

pub use coordinator::{StopCoordinator, StopProgress};
pub(crate) use entry::ThreadOrigin;
pub(crate) use format::{
    SavedThread, SavedThreadGroup, ThreadHostState, ThreadIdentity, deadline_after, time_until,
};
pub use interface::{PollGate, RankImage, RankSaver, SaveError, SavedMpi};
pub use memory::{MEMORY_CHUNK, StoppedMemory};
pub use pause::{RankPause, SavedRank, StoppedRank};
pub(crate) use polls::{request_poll, sleep_or_stop, take_sleep_deadline};
pub(crate) use unwinder::ThreadUnwinder;
pub use unwinder::unwind;

pub(crate) fn add_imports(
    linker: &mut wasmtime::Linker<crate::InstanceState>,
) -> wasmtime::Result<()> {
    unwinder::add_imports(linker)?;
    polls::add_import(linker)
}
