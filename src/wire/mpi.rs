//! MPI traffic between nodes. All messages of a job between two nodes share one ordered stream,
//! which preserves MPI's non-overtaking order. The data of a rendezvous message has its own stream.

pub mod processes;
pub mod rma;

use faasm_types::id::{CallId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::mpi::processes::SpawnedRank;

/// Maximum number of ranks that a job runs at once.
pub const MAX_RANKS: u32 = 4096;
/// Maximum size of an eager message, whose data travels with its envelope, in bytes.
pub const MAX_EAGER: usize = 16 << 10;
/// Maximum length of the reason for an abort, in bytes.
pub const MAX_ABORT_REASON: usize = 1 << 10;

/// Assigns a call its rank in an MPI job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct RankAssignment {
    /// The job's root call.
    pub world: CallId,
    pub attempt: u32,
    /// The rank in its `MPI_COMM_WORLD`.
    pub rank: u32,
    /// The node of each rank in that communicator.
    pub nodes: Vec<NodeId>,
    /// The value of `MPI_UNIVERSE_SIZE`.
    pub universe: u32,
    pub spawned: Option<Box<SpawnedRank>>,
}

impl RankAssignment {
    /// The assignment of an initial rank, in a universe without spare slots.
    pub fn new(world: CallId, attempt: u32, rank: u32, nodes: Vec<NodeId>) -> Self {
        let universe = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
        Self { world, attempt, rank, nodes, universe, spawned: None }
    }

    /// The number that identifies the rank among all that its job has started.
    pub fn job_rank(&self) -> u32 {
        self.spawned.as_ref().map_or(0, |spawned| spawned.first).saturating_add(self.rank)
    }
}

/// Identifies one attempt of a job.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct WorldId {
    /// The job's root call.
    pub world: CallId,
    pub attempt: u32,
}

/// The sender and the receiver of a message, as job ranks.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RankRoute {
    pub from: u32,
    pub to: u32,
}

/// The envelope by which a message is matched with a receive.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct MpiEnvelope {
    /// The communicator's context.
    pub context: u64,
    /// The sender's rank in the communicator.
    pub source: u32,
    pub tag: i32,
}

/// A message between the MPI engines of two nodes.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct MpiMessage {
    pub world: WorldId,
    pub kind: MpiMessageKind,
}

/// The content of an [`MpiMessage`]. A *message number* identifies a send on its sender.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MpiMessageKind {
    /// An eager message, whose data is the body. The number is 0 unless the sender waits for
    /// `Received`.
    Eager(RankRoute, MpiEnvelope, u64),
    /// Announces a rendezvous message by its size and number. The data stays with the sender.
    RequestToSend(RankRoute, MpiEnvelope, u64, u64),
    /// The message with this number was received.
    Received(RankRoute, u64),
    /// The receiver had no capacity for the message with this number.
    Rejected(RankRoute, u64),
    /// Returns flow control credit for this many bytes of eager messages.
    Credit(RankRoute, u64),
    /// The sender cancels the message with this number.
    Cancel(RankRoute, u64),
    /// The message was cancelled before it was received.
    Cancelled(RankRoute, u64),
    /// This rank has exited, and whether it called `MPI_Finalize`.
    RankExited(u32, bool),
    /// The job is aborted with this code and reason.
    Abort(i32, String),
    /// The communicator with this context is revoked.
    Revoke(u64),
    /// The sender has no ranks of this job.
    NoLocalRanks,
    /// A rank failed in a collective. The fields are the rank, the context, the tag and the error
    /// class.
    CollectiveFailed(u32, u64, i32, i32),
    /// The body is the data of an announced message, sent unrequested now that there is credit for
    /// it.
    DeferredData(RankRoute, u64),
    /// One-sided operations, or the reply to them.
    Rma(RankRoute, crate::mpi::rma::RmaMessage),
}

/// Opens a bulk stream on which the receiver pulls the data of a rendezvous message.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct MpiPull {
    pub world: WorldId,
    /// From the receiver to the sender.
    pub route: RankRoute,
    /// The message number.
    pub number: u64,
    /// The number of bytes to transfer, at most.
    pub max_bytes: u64,
}
