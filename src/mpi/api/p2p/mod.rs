//! Point-to-point communication, including partitioned communication, and request handles. These
//! files validate arguments and manage handles; the [engine](crate::engine) matches and
//! transfers the messages.
//!
//! | File | Responsibility |
//! |---|---|
//! | `table` | The handlers, by function name |
//! | [`status`] | The layout of `MPI_Status`, and its accessors |
//! | [`entry`] | The request behind a handle, and its progress |
//! | `check` | Validates the arguments of sends and receives |
//! | `send`, `receive`, `sendrecv`, `persistent` | Start requests |
//! | `fast_path` | The fast path for small messages within a node |
//! | `wait`, `test`, `completion`, `free`, `get_status` | Complete, free, cancel and query requests |
//! | `freed_receives` | Waits for freed receives in `MPI_Finalize` |
//! | `stoppable_barrier` | The barriers of a job with checkpoints, including that of `MPI_Finalize` |
//! | `probe` | Probes and matched receives |
//! | `tasks` | Background tasks that advance requests |
//! | `buffer` | Buffered sends |
//! | `generalized`, `partitioned` | Generalized requests; partitioned communication |

mod buffer;
mod check;
mod completion;
pub mod entry;
mod fast_path;
mod free;
mod freed_receives;
mod generalized;
mod get_status;
mod partitioned;
mod persistent;
mod probe;
mod receive;
mod send;
mod sendrecv;
pub mod status;
mod stoppable_barrier;
mod table;
mod tasks;
mod test;
mod wait;

use std::sync::Arc;

pub use buffer::{BufferOwner, drain};
pub use check::{CheckedReceive, check_buffer, describe_error};
pub use entry::{
    PersistentKind, PersistentOperation, RegisteredRequest, RequestEntry, RequestKind,
};
pub use fast_path::FAST_PATHS;
pub use freed_receives::wait_for_freed_receives;
pub use persistent::PersistentSend;
pub use stoppable_barrier::{has_stoppable_barriers, stoppable_barrier, wait_until_all_finalize};
pub use table::TABLE;
pub use tasks::RankTasks;

use super::super::comm::Communicator;
use super::super::constants as c;
use super::super::engine::RankRequest;
use super::super::error::{MpiError, Result};
use super::super::handles::HandleTable;
use crate::image::persist;

/// The value of the attribute `MPI_TAG_UB`. No internal message shares a context with the program's
/// messages, so no tags are reserved.
pub const TAG_UB: i32 = i32::MAX;

/// The maximum number of requests that a rank may hold, and the maximum length of a request array.
pub const MAX_REQUESTS: usize = 100_000;

/// A rank's requests, matched messages and attached buffers.
#[derive(Debug, Default)]
pub struct PointToPointApiState {
    requests: HandleTable<RegisteredRequest, 3>,
    /// Messages that a matching probe has removed from the queue.
    messages: HandleTable<probe::MatchedMessage, 4>,
    buffers: buffer::AttachedBuffers,
    /// Sends whose requests were freed before they were complete.
    orphans: Vec<Arc<RankRequest>>,
    tasks: RankTasks,
    /// The number of partitioned channels that this rank has opened as the sender.
    channels: u32,
    /// The communicator whose error handler receives the error of the current call, if that error
    /// belongs to a request. It is set just before the error is returned, and cleared when it is
    /// read.
    pub error_comm: Option<Arc<Communicator>>,
}

impl PointToPointApiState {
    /// Registers a request that belongs to no communicator, and returns its handle.
    pub fn insert(&mut self, entry: RequestEntry) -> Result<i32> {
        self.register(RegisteredRequest { entry, comm: None, kind: RequestKind::Other })
    }

    /// Registers a request whose errors go to the handler of `comm`, and returns its handle.
    pub fn insert_on(&mut self, comm: &Arc<Communicator>, entry: RequestEntry) -> Result<i32> {
        self.insert_message(comm, entry, RequestKind::Other)
    }

    /// Registers a request whose kind determines what cancelling or freeing it does.
    pub fn insert_message(
        &mut self,
        comm: &Arc<Communicator>,
        entry: RequestEntry,
        kind: RequestKind,
    ) -> Result<i32> {
        self.register(RegisteredRequest { entry, comm: Some(comm.clone()), kind })
    }

    /// Fails if the rank is at its request limit. Call it before starting an operation, which
    /// cannot be undone.
    pub fn check_capacity(&self) -> Result<()> {
        match self.requests.count() < MAX_REQUESTS {
            true => Ok(()),
            false => Err(too_many_requests()),
        }
    }

    fn register(&mut self, registered: RegisteredRequest) -> Result<i32> {
        self.check_capacity()?;
        self.requests.insert(registered).ok_or_else(too_many_requests)
    }

    pub fn request(&self, handle: i32) -> Result<&RegisteredRequest> {
        self.requests.get(handle).ok_or_else(|| invalid_request(handle))
    }

    fn request_mut(&mut self, handle: i32) -> Result<&mut RegisteredRequest> {
        self.requests.get_mut(handle).ok_or_else(|| invalid_request(handle))
    }

    /// Detaches the buffer of a communicator or session that is freed. Its pending messages are
    /// still delivered.
    pub fn release_buffer(&mut self, owner: BufferOwner) {
        for message in self.buffers.release(owner) {
            self.track_orphan(message);
        }
    }

    /// A matched message is in no inbox, so its sender could not be connected to it again.
    pub fn checkpoint_obstacle(&self) -> Option<&'static str> {
        (self.messages.count() > 0).then_some("has not received a message from MPI_Mprobe")
    }

    /// Tracks a send that no longer has a handle, so that `MPI_Finalize` can wait for it.
    fn track_orphan(&mut self, request: Arc<RankRequest>) {
        if self.orphans.len() >= 64 && self.orphans.len().is_power_of_two() {
            self.orphans.retain(|orphan| !orphan.is_done());
        }
        self.orphans.push(request);
    }
}

fn too_many_requests() -> MpiError {
    MpiError::new(c::MPI_ERR_OTHER, format!("too many requests (the maximum is {MAX_REQUESTS})"))
}

fn invalid_request(handle: i32) -> MpiError {
    MpiError::new(c::MPI_ERR_REQUEST, format!("invalid request {handle:#x}"))
}

persist! {
    struct PointToPointApiState { requests, messages, buffers, orphans, channels, error_comm }
    rebuilt { tasks }
}
