//! What the copies of a shard say to each other. The bytes of records and of differences travel
//! beside the message, at most [`MAX_BODY`] of them.
// rkyv's derive makes fields of its own for the variants below, without a word on them.

use rkyv::{Archive, Deserialize, Serialize};

use super::shards::ShardId;
use crate::id::Incarnation;

/// Most bytes beside one message; also the longest record, so that any record fits a message.
pub const MAX_BODY: usize = (1 << 20) + (64 << 10);
/// Most records in one message.
pub const MAX_RECORDS: usize = 1 << 12;
/// Most messages in one [`ReplicaBatch`].
pub const MAX_BATCH: usize = 256;
/// Longest text of a failure, in bytes.
pub const MAX_REASON: usize = 512;

/// Bits of a term below the epoch: 24 for the starts of a node, and 8 for its attempts in one
/// start.
const START_BITS: u32 = 32;

/// The reign of one owner: the shard's epoch and, below it, how often the owning node had started,
/// and started again after its disk failed. So a node that begins again in its own epoch has a new
/// term, and no two logs hold different records of the same term at the same place.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
)]
pub struct ReplicaTerm(pub u64);

impl ReplicaTerm {
    /// The term of an owner in this attempt, from 0.
    pub fn new(epoch: u64, start: Incarnation, attempt: u8) -> Self {
        let starts = (start.0 << 8) & ((1 << START_BITS) - 1);
        Self((epoch << START_BITS) | starts | u64::from(attempt))
    }

    /// The shard's epoch.
    pub fn epoch(self) -> u64 {
        self.0 >> START_BITS
    }

    /// The owner's attempt.
    pub fn attempt(self) -> u8 {
        self.0.to_le_bytes()[0]
    }
}

/// A place in a log: a record's term and number. Of two logs the one with the greater last point
/// has more.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
)]
pub struct LogPoint {
    /// Of the record.
    pub term: ReplicaTerm,
    /// Its number, from 1; 0 is before the first.
    pub seq: u64,
}

/// A record, without its bytes.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHead {
    /// Who made it.
    pub term: ReplicaTerm,
    /// How many bytes it has.
    pub len: u32,
}

/// How much of the log a copy has.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct HeldLog {
    /// Its last record.
    pub last: LogPoint,
    /// Up to here it knows the records to be committed.
    pub known: u64,
    /// Its values are not whole: it needs a difference, and can own nothing.
    pub blank: bool,
}

/// A message between two copies of a shard.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReplicaMessage {
    /// Which shard.
    pub shard: ShardId,
    /// The owner's term: its own, or repeated to it.
    pub term: ReplicaTerm,
    /// Drawn by the owner whenever it starts again with a copy, and repeated to it: answers to what
    /// went before are told apart by it.
    pub round: u64,
    /// What is said.
    pub what: ReplicaMessageKind,
}

/// What the copies on one node say to those on another at once, in order. The bytes beside it are
/// those of all messages, one after the other.
#[derive(Archive, Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub struct ReplicaBatch {
    /// At most [`MAX_BATCH`].
    pub all: Vec<ReplicaMessage>,
    /// How many bytes each has beside it.
    pub lens: Vec<u32>,
}

/// See [`ReplicaMessage`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ReplicaMessageKind {
    /// The new owner asks what a copy has. Answered by [`ReplicaMessageKind::Position`].
    Probe,
    /// The new owner asks for records that it lacks. Answered by [`ReplicaMessageKind::Tail`].
    Fetch(HeldLog),
    /// Records behind `prev`, whose bytes are the body. Answered by [`ReplicaMessageKind::Ack`]
    /// when they are durable, or [`ReplicaMessageKind::Behind`]. If the last record is of a write of
    /// the receiving node, the body may end before the bytes of that write.
    Append {
        prev: LogPoint,
        records: Vec<RecordHead>,
        /// Everything up to here is committed.
        commit: u64,
        /// Every copy that counts has the log up to here: it may be compacted.
        keep: u64,
    },
    /// The copy is to be made whole by a difference: the owner's values as of this point or later.
    /// Answered by [`ReplicaMessageKind::Want`].
    Begin { base: LogPoint },
    /// What was wanted; the body is the store's.
    Part { number: u64 },
    /// To [`ReplicaMessageKind::Probe`].
    Position(HeldLog),
    /// To [`ReplicaMessageKind::Fetch`]: records behind `prev`, whose bytes are the body.
    Tail { prev: LogPoint, records: Vec<RecordHead> },
    /// To [`ReplicaMessageKind::Fetch`]: the log does not reach back that far.
    TailGone,
    /// Up to here the copy's log is that of the owner, and durable.
    Ack { through: u64 },
    /// The copy's log does not fit what came.
    Behind(HeldLog),
    /// What a copy needs next; the body is the store's. Answered by [`ReplicaMessageKind::Part`].
    Want { number: u64 },
    /// A copy has begun, or has not heard of the owner of this term's epoch for a while.
    Hello,
    /// The copy's disk failed.
    Failed { why: String },
}
