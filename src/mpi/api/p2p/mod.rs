//! Point-to-point messages and requests: two chapters of the standard, "Point-to-point
//! communication" and "Partitioned point-to-point communication".
//!
//! | part | what it does |
//! |---|---|
//! | [`status`] | `MPI_Status` in a program's memory, and the calls about it |
//! | [`entry`] | what a request handle names, and how it ends |
//! | `check` | arguments of sends and receives, in the standard's order of errors |
//! | `send`, `receive`, `both`, `persistent` | what begins a request |
//! | `short` | short messages within a node, which need no request |
//! | `wait`, `test`, `finish`, `free`, `look` | what ends it, or looks at it |
//! | `probe` | messages before they are received |
//! | `tasks` | what goes on while the program computes |
//! | `buffer` | buffered sends and their buffers |
//! | `generalized`, `partitioned` | requests of the program's own; messages in parts |

mod both;
mod buffer;
mod check;
pub mod entry;
mod finish;
mod free;
mod generalized;
mod look;
mod partitioned;
mod persistent;
mod probe;
mod receive;
mod send;
mod short;
pub mod status;
mod table;
mod tasks;
mod test;
mod wait;

use std::sync::Arc;

pub use buffer::{BufferOwner, drain};
pub use entry::{HeldRequest, RequestEntry, RequestKind, Restartable};
pub use short::{ShortPath, short_path};
pub use table::TABLE;

use super::super::comm::Communicator;
use super::super::constants as c;
use super::super::engine::RankRequest;
use super::super::error::{MpiError, Result, error};
use super::super::handles::HandleTable;

/// The attribute `MPI_TAG_UB`: the largest tag of a message. Nothing else shares a context with the
/// program's messages, so that is every number that an `int` can be.
pub const TAG_UB: i32 = i32::MAX;

/// Most requests that a rank may have at once, and longest array of them.
pub const MAX_REQUESTS: usize = 100_000;

/// What this section keeps of a rank.
#[derive(Debug)]
pub struct PointToPointCalls {
    requests: HandleTable<HeldRequest>,
    live: usize,
    /// Messages that a matching probe took.
    messages: HandleTable<probe::MatchedMessage>,
    /// Where buffered sends go.
    buffers: buffer::AttachedBuffers,
    /// Sends whose requests were freed before they were complete.
    orphans: Vec<Arc<RankRequest>>,
    /// What goes on by itself.
    tasks: tasks::RankTasks,
    /// Channels of partitioned messages.
    channels: u32,
    /// The communicator of the request whose error a call is about to return: its handler gets the
    /// error. Set only before such an error, and cleared when read.
    pub blame: Option<Arc<Communicator>>,
}

impl Default for PointToPointCalls {
    fn default() -> Self {
        Self {
            requests: HandleTable::new(3),
            live: 0,
            messages: HandleTable::new(4),
            buffers: buffer::AttachedBuffers::default(),
            orphans: Vec::new(),
            tasks: tasks::RankTasks::default(),
            channels: 0,
            blame: None,
        }
    }
}

impl PointToPointCalls {
    /// Takes in a request of no communicator; its handle.
    pub fn insert(&mut self, entry: RequestEntry) -> Result<i32> {
        self.hold(HeldRequest { entry, comm: None, kind: RequestKind::Other })
    }

    /// Takes in a request; its errors go to the handler of `comm`.
    pub fn insert_on(&mut self, comm: &Arc<Communicator>, entry: RequestEntry) -> Result<i32> {
        self.hold(HeldRequest { entry, comm: Some(comm.clone()), kind: RequestKind::Other })
    }

    /// Takes in a request of a message.
    fn insert_message(
        &mut self,
        comm: &Arc<Communicator>,
        entry: RequestEntry,
        kind: RequestKind,
    ) -> Result<i32> {
        self.hold(HeldRequest { entry, comm: Some(comm.clone()), kind })
    }

    /// Whether there is room for one more request: asked before anything begins.
    pub fn has_room(&self) -> Result<()> {
        match self.live < MAX_REQUESTS {
            true => Ok(()),
            false => error(c::MPI_ERR_OTHER, format!("there are {MAX_REQUESTS} requests already")),
        }
    }

    fn hold(&mut self, held: HeldRequest) -> Result<i32> {
        self.has_room()?;
        let full = || MpiError::new(c::MPI_ERR_OTHER, "there are too many requests");
        let handle = self.requests.insert(held).ok_or_else(full)?;
        self.live += 1;
        Ok(handle)
    }

    /// The request of a handle.
    pub fn request(&self, handle: i32) -> Result<&HeldRequest> {
        self.requests.get(handle).ok_or_else(|| no_request(handle))
    }

    fn request_mut(&mut self, handle: i32) -> Result<&mut HeldRequest> {
        self.requests.get_mut(handle).ok_or_else(|| no_request(handle))
    }

    fn remove(&mut self, handle: i32) -> Option<HeldRequest> {
        let held = self.requests.remove(handle)?;
        self.live -= 1;
        Some(held)
    }

    /// A communicator or session is gone, and its buffer with it; what is in that goes on.
    pub fn release(&mut self, owner: BufferOwner) {
        for message in self.buffers.release(owner) {
            self.orphan(message);
        }
    }

    /// Keeps a freed send in mind until it is complete.
    fn orphan(&mut self, request: Arc<RankRequest>) {
        if self.orphans.len() >= 64 && self.orphans.len().is_power_of_two() {
            self.orphans.retain(|orphan| !orphan.is_done());
        }
        self.orphans.push(request);
    }
}

fn no_request(handle: i32) -> MpiError {
    MpiError::new(c::MPI_ERR_REQUEST, format!("{handle:#x} is no request"))
}
