//! Messages between the ranks of a world.
//!
//! A send and a receive meet in the inbox of the receiver; the side that comes second copies, once,
//! memory to memory. Ranks are those of the world here; contexts, sources and tags are what a
//! communicator makes of them.
//!
//! | file | what it does |
//! |---|---|
//! | `inbox`, `match_queue` | which receive takes which message; pure |
//! | `request` | a send, receive or collective that is not complete yet |
//! | `mailbox`, `message_ring` | short messages to a rank, without a lock |
//! | `copy` | bytes, memory to memory |
//! | `spinning` | how a rank waits before it sleeps |
//! | `world`, `endpoint` | a world on this node, and a rank's way to the others |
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

use bytes::Bytes;

pub use endpoint::RankEndpoint;
pub use message_ring::MOST as SHORT_MESSAGE;
pub use request::{RankRequest, RequestStatus};
pub use world::{RankTraffic, RankWorld, sum};
pub use worlds::Worlds;

use super::memory::RankMemory;
use super::types::Datatype;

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
