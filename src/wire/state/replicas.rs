//! Messages between the replicas of a shard. The data of records and of diffs is the message's
//! body, at most [`MAX_BODY`] bytes.

use faasm_types::id::Incarnation;
use rkyv::{Archive, Deserialize, Serialize};

use crate::state::shards::ShardId;

/// Maximum size of a message's body, in bytes. It is also the maximum size of a record, so that any
/// record fits into a message.
pub const MAX_BODY: usize = (1 << 20) + (64 << 10);
/// Maximum number of records in one message.
pub const MAX_RECORDS: usize = 1 << 12;
/// Maximum number of messages in one [`ReplicaBatch`].
pub const MAX_BATCH: usize = 256;

/// The bits of a [`ReplicaEpoch`] below the shard's epoch: 24 for the node's incarnation, and 8 for
/// the attempts within it.
const RESTART_BITS: u32 = 32;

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
pub struct ReplicaEpoch(pub u64);

impl ReplicaEpoch {
    /// The epoch of a primary in this incarnation and attempt. Attempts count from 0.
    pub fn new(shard_epoch: u64, incarnation: Incarnation, attempt: u8) -> Self {
        let starts = (incarnation.0 << 8) & ((1 << RESTART_BITS) - 1);
        Self((shard_epoch << RESTART_BITS) | starts | u64::from(attempt))
    }

    pub fn shard_epoch(self) -> u64 {
        self.0 >> RESTART_BITS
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
    pub epoch: ReplicaEpoch,
    /// The record's sequence number, from 1. 0 is the position before the first record.
    pub seq: u64,
}

/// The header of a record.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaRecordHeader {
    /// The epoch of the primary that created it.
    pub epoch: ReplicaEpoch,
    /// The size of its data, in bytes.
    pub len: u32,
}

/// The state of a replica's log.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ReplicaLogStatus {
    /// Its last record.
    pub last: LogPoint,
    /// The sequence number up to which it knows the records to be committed.
    pub committed: u64,
    /// Its values are incomplete, so it needs a diff and cannot become the primary.
    pub needs_diff: bool,
}

/// A message between two replicas of a shard.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReplicaMessage {
    pub shard: ShardId,
    /// The primary's epoch, which followers echo.
    pub epoch: ReplicaEpoch,
    /// Chosen by the primary each time it restarts replication to a follower, and echoed by the
    /// follower, so that stale responses can be ignored.
    pub round: u64,
    pub kind: ReplicaMessageKind,
}

/// Ordered messages from the replicas on one node to those on another. The body is the
/// concatenation of their bodies.
#[derive(Archive, Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub struct ReplicaBatch {
    /// At most [`MAX_BATCH`].
    pub messages: Vec<ReplicaMessage>,
    /// The size of each message's body.
    pub body_lens: Vec<u32>,
}

/// The content of a [`ReplicaMessage`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ReplicaMessageKind {
    /// A new primary queries a replica's log. The response is [`ReplicaMessageKind::Position`].
    Probe,
    /// A new primary fetches records that it lacks. The response is [`ReplicaMessageKind::Tail`].
    Fetch(ReplicaLogStatus),
    /// Records that follow `prev`, with their data in the body. The response is
    /// [`ReplicaMessageKind::Ack`] once they are durable, or [`ReplicaMessageKind::Behind`]. If the
    /// last record is a write that came from the receiving node, the body may omit that write's
    /// data.
    Append {
        prev: LogPoint,
        records: Vec<ReplicaRecordHeader>,
        /// Everything up to here is committed.
        commit: u64,
        /// Every replica that the primary tracks has the log up to here, so it may be compacted.
        compact_through: u64,
    },
    /// Starts to bring a replica up to date with a diff against the primary's values as of `base`
    /// or later. The response is [`ReplicaMessageKind::DiffRequest`].
    BeginDiff { base: LogPoint },
    /// The requested part of the diff. The store defines the body.
    DiffPart { number: u64 },
    /// The response to [`ReplicaMessageKind::Probe`].
    Position(ReplicaLogStatus),
    /// The response to [`ReplicaMessageKind::Fetch`]: records that follow `prev`, with their data
    /// in the body.
    Tail { prev: LogPoint, records: Vec<ReplicaRecordHeader> },
    /// The response to [`ReplicaMessageKind::Fetch`] if the log does not reach back that far.
    TailGone,
    /// The follower's log matches the primary's and is durable up to this sequence number.
    Ack { through: u64 },
    /// The appended records do not connect to the follower's log.
    Behind(ReplicaLogStatus),
    /// Requests the next part of a diff. The store defines the body. The response is
    /// [`ReplicaMessageKind::DiffPart`].
    DiffRequest { number: u64 },
    /// A replica has started, or has not heard from the primary of this shard epoch for a while.
    Hello,
    /// The replica's disk has failed.
    Failed { reason: String },
}
