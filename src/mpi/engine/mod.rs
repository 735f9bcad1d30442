//! Point-to-point messages between the ranks of a world, by the eager and rendezvous protocols of
//! MPICH and Open MPI.
//!
//! A message is matched with a receive in the receiver's inbox. An *eager* send hands over its
//! payload with its envelope and completes at once. A *rendezvous* send hands over only its
//! envelope, and completes when a receive has matched it and the payload has been transferred.
//! Ranks here are *world ranks*, which are the [job ranks](faasm_wire::mpi::processes) of a job that
//! spawns. A communicator supplies the context, the source and the tag.
//!
//! # The path of a send
//! [`RankEndpoint::send`] calls `send_local` or `send_remote`, which choose the protocol. Whichever
//! of the message and the receive reaches the inbox second calls `deliver`.
//!
//! | Receiver | Payload | Sending side | Receiving side |
//! |---|---|---|---|
//! | local | up to 96 B | `try_send_short`, into a ring | `take_direct`, or the next lock of the inbox |
//! | local | up to 64 KiB | `send_local_eager` | `copy` |
//! | local | larger | `send_local_rendezvous` | `receive_local_rendezvous` |
//! | remote | up to 16 KiB | `send_remote_eager` | `accept_eager`, then `copy` |
//! | remote | the same, without credit | `send_remote_buffered` | as for a rendezvous |
//! | remote | larger | `send_remote_rendezvous` | `accept_rendezvous`, then `receive_remote_rendezvous` |
//!
//! A send that finds no buffer space uses the next row for its receiver. A synchronous send always
//! waits for its receive: locally it is a rendezvous, and a remote eager one is acknowledged.
//!
//! # Differences from MPICH and Open MPI
//! - The ranks of a node share an address space. A local rendezvous therefore needs no handshake
//!   and is a single copy, as is a send whose receive is already posted.
//! - In a remote rendezvous, the receiver opens a QUIC stream for the payload, which serves as the
//!   clear-to-send message. A large payload does not block the envelopes that follow it.
//! - The host makes progress, so a transfer continues while both ranks compute.
//! - Eager sends between nodes use credit-based flow control. Without credit, the sender's node
//!   buffers a small payload, and forwards it when credit returns or a receive requests it.
//!
//! # Ordering
//! MPI requires that the messages from one rank to another do not overtake each other. Matching
//! depends only on envelopes, and those reach the inbox in the order of their sends, whatever the
//! protocol. A local send enqueues its envelope before it returns, and locking the inbox first
//! drains the rings into it. Between two nodes, all envelopes travel on one ordered stream, and if
//! that breaks, the job treats the other node as lost. A payload that arrives later is attached to
//! its envelope, which keeps its position.
//!
//! # Exits
//! The exit of a rank fails whatever still waits for it, so it must follow everything that the rank
//! owes. It travels on the ordered stream, and the rule for every other message is to queue it
//! before completing the request that lets the rank continue. `MPI_Finalize` waits for the rest.
//!
//! # Bounded memory
//! A rendezvous payload stays in the sender's memory, and every other payload counts against a
//! limit. An inbox stops accepting local eager messages at 8 MiB. A remote sender has 32 to 256 KiB
//! of credit with each receiver, which the receiver's node enforces, and its own node buffers at
//! most 16 MiB for it. Beyond `inbox::MAX_QUEUED` unmatched envelopes or receives, an operation
//! fails with `MPI_ERR_NO_MEM`.
//!
//! # Files
//! | module | responsibility |
//! |---|---|
//! | `endpoint` | a rank's interface to the engine |
//! | `world`, `worlds` | one job's state on this node; the table of all jobs |
//! | `spawned` | the ranks that spawns have added to a world |
//! | `sent` | traffic counters |
//! | `request` | completion of sends, receives and collectives |
//! | `inbox`, `match_queue` | matching: the posted-receive and unexpected-message queues |
//! | `mailbox`, `message_ring` | the fast path for short messages |
//! | `local_send` | eager and rendezvous sends to a rank on this node |
//! | `remote_ranks` | sends to other nodes, and flow control |
//! | `incoming` | validation and handling of messages from other nodes |
//! | `bulk` | the payload streams of remote rendezvous |
//! | `copy` | copies of payloads between memories |
//! | `windows`, `window_table` | messages and failures of one-sided communication |
//! | `shared_memory`, `cells` | the state through which collectives on one node exchange data |
//! | `poller` | busy-polling before a rank sleeps |
//! | `failure` | failed ranks and nodes, revoked communicators and aborted jobs |
//! | `failed_collectives` | propagation of one rank's error in a collective |
//! | `stop`, `saved` | checkpoints: what is still in progress; a rank's queues |

mod bulk;
pub(crate) mod cells;
mod copy;
mod endpoint;
mod failed_collectives;
mod failure;
mod inbox;
mod incoming;
mod local_send;
mod mailbox;
mod match_queue;
mod message_ring;
mod poller;
mod remote_ranks;
mod request;
mod saved;
mod sent;
pub(crate) mod shared_memory;
mod spawned;
mod stop;
#[cfg(test)]
mod tests;
mod window_table;
mod windows;
mod world;
mod worlds;

use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::mpi::RankRoute;

use super::memory::RankMemory;
use super::types::Datatype;
pub use endpoint::RankEndpoint;
pub use inbox::{MAX_LOCAL_EAGER_BYTES, MAX_QUEUED};
pub(crate) use incoming::malformed;
pub use local_send::MAX_LOCAL_EAGER;
pub use message_ring::{CachePadded, MAX_SHORT_MESSAGE};
pub use request::{RankRequest, RequestPeer, RequestStatus};
pub(crate) use saved::SavedEndpoint;
pub(crate) use window_table::RegisteredWindow;
pub use world::{RankTraffic, RankWorld};
pub use worlds::Worlds;

/// The fields by which a message is matched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope {
    pub context: u64,
    /// The sender's rank, as the receiver's communicator numbers it.
    pub source: u32,
    pub tag: i32,
}

/// The envelopes that a receive or a probe matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MatchPattern {
    pub context: u64,
    /// `None` is `MPI_ANY_SOURCE`.
    pub source: Option<u32>,
    /// The world rank of the source, whose failure fails the receive.
    pub world_source: Option<u32>,
    /// `None` is `MPI_ANY_TAG`.
    pub tag: Option<i32>,
}

impl MatchPattern {
    pub fn matches(&self, envelope: &Envelope) -> bool {
        self.context == envelope.context
            && self.source.is_none_or(|source| source == envelope.source)
            && self.tag.is_none_or(|tag| tag == envelope.tag)
    }
}

/// A buffer in a rank's memory: `count` elements of a datatype.
#[derive(Debug, Clone)]
pub struct MemorySpan {
    pub memory: RankMemory,
    pub address: u64,
    pub count: u64,
    pub datatype: Datatype,
}

impl MemorySpan {
    /// Returns the packed size in bytes.
    pub fn bytes(&self) -> u64 {
        self.datatype.size().saturating_mul(self.count)
    }
}

/// The data of a send.
#[derive(Debug, Clone)]
pub enum SendPayload {
    /// A buffer in the sender's memory, which must not change until the request completes.
    Guest(MemorySpan),
    /// Bytes in host memory.
    Host(Bytes),
}

/// The destination of a receive.
#[derive(Debug, Clone)]
pub enum ReceiveTarget {
    /// A buffer in the receiver's memory. A larger message is truncated, with `MPI_ERR_TRUNCATE`.
    Guest(MemorySpan),
    /// At most this many bytes of host memory, which [`RankRequest::take_bytes`] returns.
    Host(u64),
}

/// The send mode, which determines when a send completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendCompletion {
    /// Completes when the buffer may be reused.
    Standard,
    /// Completes when a receive has matched the message.
    Synchronous,
    /// The program promises that the receive is already posted. Handled like a standard send.
    Ready,
}

/// A send that is being started, without its payload.
#[derive(Debug, Clone, Copy)]
struct SendOperation<'a> {
    route: RankRoute,
    envelope: Envelope,
    /// Whether the send may complete only after a receive has matched it.
    is_synchronous: bool,
    /// Completed when the sender may reuse its buffer.
    request: &'a Arc<RankRequest>,
}

/// A message that a matched probe (`MPI_Mprobe`) has removed from the inbox.
#[derive(Debug)]
pub struct ProbedMessage {
    pub(super) inner: inbox::UnexpectedMessage,
}

/// The envelope and the size of a message that a probe found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeResult {
    pub envelope: Envelope,
    pub bytes: u64,
}
