//! Point-to-point messages between the ranks of a world, by the eager and rendezvous protocols of
//! MPICH and Open MPI.
//!
//! A message is matched with a receive in the receiver's inbox. An *eager* send hands over its
//! payload with its envelope and completes at once. A *rendezvous* send hands over only its
//! envelope, and completes when a receive has matched it and the payload has been transferred.
//! Ranks here are world ranks; a communicator supplies the context, the source and the tag.
//!
//! # The path of a send
//! [`RankEndpoint::send`] calls `send_local` or `send_remote`, which choose the protocol. Whichever
//! of the message and the receive reaches the inbox second calls `deliver`.
//!
//! | Receiver | Payload | Sending side | Receiving side |
//! |---|---|---|---|
//! | local | up to 96 B | `put_short`, into a ring | `take_direct`, or the next lock of the inbox |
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
//! # Bounded memory
//! A rendezvous payload stays in the sender's memory, and every other payload counts against a
//! limit. An inbox stops accepting local eager messages at 8 MiB. A remote sender has 32 to 256 KiB
//! of credit with each receiver, which the receiver's node enforces, and its own node buffers at
//! most 16 MiB for it. Beyond `inbox::MOST_QUEUED` unmatched envelopes or receives, an operation
//! fails with `MPI_ERR_NO_MEM`.
//!
//! # Files
//! | file | what it does |
//! |---|---|
//! | `inbox`, `match_queue` | which receive takes which message; pure |
//! | `request` | a send, receive or collective that is not complete yet |
//! | `mailbox`, `message_ring` | short messages to a rank, without a lock |
//! | `copy` | bytes, memory to memory |
//! | `spinning` | how a rank waits before it sleeps |
//! | `world`, `endpoint` | a world on this node, and a rank's way to the others |
//! | `local_send` | eager and rendezvous sends to a rank on this node |
//! | `remote_ranks`, `incoming`, `bulk` | ranks on other nodes: envelopes and credit; bytes of long messages |
//! | `failure` | ranks and nodes that are lost, revoked communicators, aborted jobs |
//! | `failed_collectives` | ranks that could not do their part in a collective |
//! | `worlds` | all worlds of this node |

mod bulk;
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
mod remote_ranks;
mod request;
mod spinning;
#[cfg(test)]
mod tests;
mod world;
mod worlds;

use std::sync::Arc;

use bytes::Bytes;

pub use endpoint::RankEndpoint;
pub use message_ring::MOST as SHORT_MESSAGE;
pub use request::{RankRequest, RequestStatus};
pub use world::{RankTraffic, RankWorld, sum};
pub use worlds::Worlds;

use super::memory::RankMemory;
use super::types::Datatype;
use crate::wire::mpi::RankRoute;

/// What a message carries beside its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope {
    /// The communicator's context.
    pub context: u64,
    /// The sender, by its rank in the group that the receiver sees.
    pub source: u32,
    /// Its tag.
    pub tag: i32,
}

/// What a receive or a probe takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MatchPattern {
    /// The communicator's context.
    pub context: u64,
    /// From whom; `None` from any.
    pub source: Option<u32>,
    /// The world's rank of that one; it may fail.
    pub world_source: Option<u32>,
    /// Which tag; `None` any.
    pub tag: Option<i32>,
}

impl MatchPattern {
    /// Whether it takes a message.
    pub fn takes(&self, envelope: &Envelope) -> bool {
        self.context == envelope.context
            && self.source.is_none_or(|source| source == envelope.source)
            && self.tag.is_none_or(|tag| tag == envelope.tag)
    }
}

/// Elements in a rank's memory.
#[derive(Debug, Clone)]
pub struct MemorySpan {
    /// Whose.
    pub memory: RankMemory,
    /// Where they begin.
    pub at: u64,
    /// How many.
    pub count: u64,
    /// Of which type.
    pub datatype: Datatype,
}

impl MemorySpan {
    /// Bytes of its elements.
    pub fn bytes(&self) -> u64 {
        self.datatype.size().saturating_mul(self.count)
    }
}

/// What is sent.
#[derive(Debug, Clone)]
pub enum SendPayload {
    /// Elements of the sender's memory, which it leaves alone until the request is complete.
    Guest(MemorySpan),
    /// Bytes of the host.
    Host(Bytes),
}

/// Where a message goes.
#[derive(Debug, Clone)]
pub enum SendTarget {
    /// Elements of the receiver's memory. A longer message is cut, which is an error.
    Guest(MemorySpan),
    /// Bytes of the host, at most so many; [`RankRequest::take_bytes`] gives them.
    Host(u64),
}

/// When a send is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendCompletion {
    /// When the buffer may be used again.
    Standard,
    /// When the receive has begun.
    Synchronous,
    /// As standard; it is an error if no receive was posted.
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

/// A message that a matching probe took out of the queue.
#[derive(Debug)]
pub struct ProbedMessage {
    pub(super) inner: inbox::UnexpectedMessage,
}

/// What a probe found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeResult {
    /// Who sent it, and how.
    pub envelope: Envelope,
    /// How many bytes it has.
    pub bytes: u64,
}
