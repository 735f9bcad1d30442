//! Messages between the replicas of a shard. The data of records and of diffs is the message's
//! body, at most [`MAX_BODY`] bytes.

use rkyv::{Archive, Deserialize, Serialize};

use super::shards::ShardId;
use crate::id::Incarnation;

/// Maximum size of a message's body, in bytes. It is also the maximum size of a record, so that any
/// record fits into a message.
pub const MAX_BODY: usize = (1 << 20) + (64 << 10);
/// Maximum number of records in one message.
pub const MAX_RECORDS: usize = 1 << 12;
/// Maximum number of messages in one [`ReplicaBatch`].
pub const MAX_BATCH: usize = 256;
/// Maximum length of a failure's reason, in bytes.
pub const MAX_REASON: usize = 512;

/// The bits of a [`ReplicaEpoch`] below the shard's epoch: 24 for the node's incarnation, and 8 for
/// the attempts within it.
const START_BITS: u32 = 32;

/// The epoch of one primary, as it appears in the log. The high bits are the shard's epoch from
/// Raft. The low bits count the restarts of the primary's node, and its attempts after disk
/// failures.
///
/// A primary that restarts therefore has a new value even if the shard's epoch is unchanged, so no
/// two logs hold different records with the same epoch and sequence number.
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
    /// The epoch of a primary in this incarnation and attempt. Attempts count from 0.
    pub fn new(epoch: u64, start: Incarnation, attempt: u8) -> Self {
        let starts = (start.0 << 8) & ((1 << START_BITS) - 1);
        Self((epoch << START_BITS) | starts | u64::from(attempt))
    }

    pub fn epoch(self) -> u64 {
        self.0 >> START_BITS
    }

    pub fn attempt(self) -> u8 {
        self.0.to_le_bytes()[0]
    }
}

/// A position in a log. Of two logs, the one with the greater last position is more up to date.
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
    pub term: ReplicaTerm,
    /// The record's sequence number, from 1. 0 is the position before the first record.
    pub seq: u64,
}

/// The header of a record.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHead {
    /// The epoch of the primary that created it.
    pub term: ReplicaTerm,
    /// The size of its data, in bytes.
    pub len: u32,
}

/// The state of a replica's log.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct HeldLog {
    /// Its last record.
    pub last: LogPoint,
    /// The sequence number up to which it knows the records to be committed.
    pub known: u64,
    /// Its values are incomplete, so it needs a diff and cannot become the primary.
    pub blank: bool,
}

/// A message between two replicas of a shard.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReplicaMessage {
    pub shard: ShardId,
    /// The primary's epoch, which followers echo.
    pub term: ReplicaTerm,
    /// Chosen by the primary each time it restarts replication to a follower, and echoed by the
    /// follower, so that stale responses can be ignored.
    pub round: u64,
    pub what: ReplicaMessageKind,
}

/// Ordered messages from the replicas on one node to those on another. The body is the
/// concatenation of their bodies.
#[derive(Archive, Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub struct ReplicaBatch {
    /// At most [`MAX_BATCH`].
    pub all: Vec<ReplicaMessage>,
    /// The size of each message's body.
    pub lens: Vec<u32>,
}

/// The content of a [`ReplicaMessage`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ReplicaMessageKind {
    /// A new primary queries a replica's log. The response is [`ReplicaMessageKind::Position`].
    Probe,
    /// A new primary fetches records that it lacks. The response is [`ReplicaMessageKind::Tail`].
    Fetch(HeldLog),
    /// Records that follow `prev`, with their data in the body. The response is
    /// [`ReplicaMessageKind::Ack`] once they are durable, or [`ReplicaMessageKind::Behind`]. If the
    /// last record is a write that came from the receiving node, the body may omit that write's
    /// data.
    Append {
        prev: LogPoint,
        records: Vec<RecordHead>,
        /// Everything up to here is committed.
        commit: u64,
        /// Every replica that the primary tracks has the log up to here, so it may be compacted.
        keep: u64,
    },
    /// Starts to bring a replica up to date with a diff against the primary's values as of `base`
    /// or later. The response is [`ReplicaMessageKind::DiffRequest`].
    Begin { base: LogPoint },
    /// The requested part of the diff. The store defines the body.
    Part { number: u64 },
    /// The response to [`ReplicaMessageKind::Probe`].
    Position(HeldLog),
    /// The response to [`ReplicaMessageKind::Fetch`]: records that follow `prev`, with their data
    /// in the body.
    Tail { prev: LogPoint, records: Vec<RecordHead> },
    /// The response to [`ReplicaMessageKind::Fetch`] if the log does not reach back that far.
    TailGone,
    /// The follower's log matches the primary's and is durable up to this sequence number.
    Ack { through: u64 },
    /// The appended records do not connect to the follower's log.
    Behind(HeldLog),
    /// Requests the next part of a diff. The store defines the body. The response is
    /// [`ReplicaMessageKind::DiffPart`].
    Want { number: u64 },
    /// A replica has started, or has not heard from the primary of this shard epoch for a while.
    Hello,
    /// The replica's disk has failed.
    Failed { why: String },
}
