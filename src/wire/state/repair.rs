//! Requests with which the replicas of a shard verify and repair their data. All of them require
//! protocol version 14.

use rkyv::{Archive, Deserialize, Serialize};

use super::shards::{ShardId, StateKey};
use faasm_types::id::CallId;

/// The most chunks in one [`StoredParts::Chunks`].
pub const MAX_FETCHED_CHUNKS: usize = 224;
/// The most items in one list of damaged data.
pub const MAX_LISTED_DAMAGE: usize = 256;

/// A request to any node that has a replica of the shard.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RepairRequest {
    /// Asks for parts that no record after `written` has changed. The response is
    /// [`RepairResponse::Copies`].
    Fetch { shard: ShardId, parts: StoredParts, written: u64 },
    /// Verifies the next slice of the replica, and repairs it. The response is
    /// [`RepairResponse::Verified`].
    Verify { shard: ShardId, from: VerifyPosition },
    /// Asks the primary to log a record at which each replica computes its digest. The response is
    /// [`RepairResponse::DigestRecord`].
    StartDigest { shard: ShardId },
    /// The response is [`RepairResponse::Digest`].
    Digest { shard: ShardId, seq: u64 },
    /// Tells a replica that its digest at this record differs from that of a majority, so that it
    /// must be rebuilt. The response is [`RepairResponse::Done`].
    Outvoted { shard: ShardId, seq: u64 },
    /// Lists the damaged data on the node. The response is [`RepairResponse::Damage`].
    ListDamage,
}

/// The response to a [`RepairRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RepairResponse {
    /// One entry for each requested part. The body has the intact ones, in order.
    Copies(Vec<PartCopy>),
    Verified(VerifiedSlice),
    /// The sequence number of the record.
    DigestRecord(u64),
    /// `None` if the replica has no digest for that record.
    Digest(Option<u128>),
    /// Up to [`MAX_LISTED_DAMAGE`] items for which no intact copy was found.
    Damage(Vec<StoredItem>),
    Done,
    /// The replica cannot perform the request now, for this reason.
    Unavailable(String),
}

/// The data that a replica needs from another. Each kind is named so that any copy is correct,
/// however far its replica lags.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum StoredParts {
    /// Chunks of the value file that record `file` created.
    Chunks { key: StateKey, file: u64, chunks: Vec<WantedChunk> },
    /// One page of the element bounds that record `file` created.
    Bounds { file: u64, page: u64 },
    /// The fragment with this hash in the payload of a durable call.
    RowFragment { call: CallId, hash: u64 },
    /// A record of the log.
    Record { epoch: u64, seq: u64 },
    /// What is left of a record that the other replica has lost too.
    DamagedRecord { epoch: u64, seq: u64 },
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct WantedChunk {
    pub index: u64,
    /// The hash of the wanted contents. A replica that lacks them sends its current ones.
    pub hash: u128,
}

/// What a replica has of one requested part.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartCopy {
    /// `len` bytes of the body. For a chunk, `seq` is the record that last wrote it, or 0 if it was
    /// found by its hash.
    Found { len: u32, seq: u64 },
    /// The replica has no intact copy.
    Lacking,
    /// The replica cannot tell yet, because it is catching up or its files are inaccessible.
    Unknown,
}

/// The unit in which damage is reported.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum StoredItem {
    Value(StateKey),
    /// A durable call or a schedule.
    Call(CallId),
}

impl std::fmt::Display for StoredItem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            // The keys of file trees and actors start with a NUL.
            Self::Value(key) => write!(f, "value {}/{}", key.user, key.key.escape_debug()),
            Self::Call(call) => write!(f, "durable call {call}"),
        }
    }
}

/// Where the verification of a replica continues.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum VerifyPosition {
    /// The checkpoint and the log.
    Start,
    /// The first item that is not before `item`. Of `item` itself, the pages before `page` are done.
    At { item: StoredItem, page: u64 },
}

/// The result of verifying a slice of one replica.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct VerifiedSlice {
    /// `None` at the end of the replica.
    pub next: Option<VerifyPosition>,
    pub bytes: u64,
    /// The number of chunks, pages, fragments and files that were repaired.
    pub repaired: u64,
    /// Up to [`MAX_LISTED_DAMAGE`] items that remain damaged on this replica.
    pub damaged: Vec<StoredItem>,
    /// Whether every node was asked for what remains damaged, and none has a copy.
    pub is_final: bool,
}
