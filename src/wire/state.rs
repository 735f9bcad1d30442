//! The global tier of the state: requests to the primary (owner) of a key, and its responses.
//!
//! One request or response carries at most [`MAX_FRAGMENT`] bytes of a value in its body. Larger
//! transfers are split into fragments. A pull reads all fragments at the version of the first, and
//! a push stages its fragments and then commits them atomically.

pub mod repair;
pub mod replicas;
pub mod shards;

use std::time::Duration;

use faasm_types::id::NodeId;
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::calls::records::{CallRow, ListRows, RowRequest, RowResponse};
use crate::consensus::SessionId;
use crate::consensus::locks::LockProof;
use crate::state::repair::{RepairRequest, RepairResponse};
use crate::state::shards::{ShardSet, StateKey};

/// The size of a chunk, which is the unit of change detection, in bytes.
pub const CHUNK: u64 = 4 << 10;
/// Maximum number of bytes of a value in one message.
pub const MAX_FRAGMENT: usize = 1 << 20;
/// Maximum number of bytes staged for one push.
pub const MAX_STAGED: u64 = 16 << 30;
/// Maximum number of extents in one message. Together with [`MAX_FRAGMENT`] bytes of data, they fit
/// into one message between replicas.
pub const MAX_EXTENTS: usize = 1 << 11;
/// Maximum number of values in one page of a listing.
pub const MAX_LISTED: u32 = 1_000;
/// Maximum number of users in one usage request.
pub const MAX_USERS: usize = 1_000;
/// Maximum size of a value, in bytes.
pub const MAX_VALUE: u64 = 1 << 40;

/// The duration of the read lease that [`ValueOp::LeasedStat`] grants, counted from when the
/// request was sent. A write may have to wait for it to expire.
pub const READ_LEASE_DURATION: Duration = Duration::from_millis(10);

/// A version of a value.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct ValueVersion {
    /// Differs for each creation of a key.
    pub generation: u64,
    /// Increases with each change, even across generations.
    pub seq: u64,
}

impl ValueVersion {
    /// As [`PullOp::since`], it stands for a copy that is all zeros, so the response omits the
    /// chunks that were never written. Such a pull also renews the pin of an older version.
    pub const ZEROS: Self = Self { generation: u64::MAX, seq: 0 };

    /// Whether this version is the one with which the value was created.
    pub fn is_first(self) -> bool {
        self.generation & ((1 << 40) - 1) == self.seq
    }
}

/// Identifies a write to a shard, so that a retry is deduplicated even after a failover. The
/// numbers of a session's writes in flight are less than [`WRITE_WINDOW`] apart.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct WriteId {
    /// The writing node's session.
    pub session: SessionId,
    /// Counts the session's writes to the shard, from 1. Older nodes use one counter for all
    /// shards.
    pub number: u64,
    /// All lower numbers have received their responses, which the shard may therefore forget.
    pub acknowledged_below: u64,
}

/// How far a write's number may be ahead of the oldest write without a response.
pub const WRITE_WINDOW: u64 = 4_096;

/// A range of bytes of a value.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ByteExtent {
    pub off: u64,
    pub len: u64,
}

impl ByteExtent {
    /// The end offset, or `None` on overflow.
    pub fn end(&self) -> Option<u64> {
        self.off.checked_add(self.len)
    }
}

/// A request to the primary of `key`.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct OwnerRequest {
    pub key: StateKey,
    /// Set if the requesting call holds the key's global lock.
    pub proof: Option<LockProof>,
    pub op: ValueOp,
    /// The time within which the primary must respond, in milliseconds.
    pub wait_ms: u32,
}

/// An operation on one value.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ValueOp {
    /// Reads the metadata. The response is [`OwnerResponse::Stat`].
    Stat,
    /// Reads data. The response is [`OwnerResponse::Pulled`].
    Pull(PullOp),
    /// Reads up to [`MAX_FRAGMENT`] bytes, from offset `off`, of the first `limit` elements
    /// appended since the last clear. The response is [`OwnerResponse::Pulled`], whose extent is
    /// relative to the first element.
    Appended { limit: u64, off: u64, at: Option<ValueVersion> },
    /// Changes the value. The response is [`OwnerResponse::Written`].
    Write { id: WriteId, write: WriteOp },
    /// Reads the metadata of a file tree's value, with a read lease for `node`: no other node
    /// observes a newer version within [`READ_LEASE_DURATION`] of the request. The response is
    /// [`OwnerResponse::LeasedStat`].
    LeasedStat { node: NodeId },
    /// An operation on a durable call. The response is [`OwnerResponse::Row`].
    Row(Box<RowRequest>),
    /// Lists up to [`MAX_EXTENTS`] appended elements from index `first` on. The response is
    /// [`OwnerResponse::Pulled`] without a body: its extents are the elements' positions in the
    /// value, and its length is the number of all elements.
    ElementBounds { first: u64, at: Option<ValueVersion> },
}

/// Reads a range of a value at a single version.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PullOp {
    /// The whole range to read. The response covers as much of it as fits.
    pub range: ByteExtent,
    /// Restricts the response to chunks changed after this version, if it is of the current
    /// generation.
    pub since: Option<ValueVersion>,
    /// Ranges of chunks (first and count) to include even if they have not changed.
    pub extra_chunks: Vec<(u64, u64)>,
    /// The version to read at, from an earlier fragment. If it is no longer available, the response
    /// is [`OpRejection::Retry`].
    pub at: Option<ValueVersion>,
}

/// A change to one value. The body has the data of the extents, in order.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum WriteOp {
    /// Creates the value as this many zero bytes, or fails with [`OpRejection::Exists`].
    Create { len: u64 },
    /// Stages data for a later [`WriteOp::Push`]. `push` is the number of the first `Stage` write
    /// of that push. The data is discarded when the session ends, or 60 s after the last `Stage`,
    /// which may be empty.
    Stage { push: u64, extents: Vec<ByteExtent> },
    /// Atomically writes the body and any staged data.
    Push(PushOp),
    /// Appends one element, creating the value if necessary.
    Append,
    /// Discards all appended elements, which leaves the value empty.
    ClearAppended,
    /// Deletes the value if the precondition holds.
    Delete { condition: WriteCondition },
    /// Discards the data staged for this push.
    Unstage { push: u64 },
    /// Like `Append`, but allowed when the quota is exhausted. Only for the log of a file tree,
    /// whose records may be the removals that free the quota.
    AppendUnmetered,
    /// Atomically appends 1 to [`MAX_EXTENTS`] elements of these lengths. Requires protocol version
    /// 13.
    AppendBatch { lengths: Vec<u32> },
}

/// See [`WriteOp::Push`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PushOp {
    /// The `push` number of the staged data to commit.
    pub staged: Option<u64>,
    /// The extents of the body.
    pub extents: Vec<ByteExtent>,
    /// The new length. By default, the value grows as far as the extents require. With `create` and
    /// without `replace`, an existing value never shrinks.
    pub len: Option<u64>,
    /// Whether to create the value if it does not exist.
    pub create: bool,
    /// Whether to zero every byte that is not written.
    pub replace: bool,
    pub condition: WriteCondition,
}

/// The precondition of a write.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteCondition {
    /// The write is unconditional.
    Any,
    /// The value has this generation; otherwise [`OpRejection::Stale`].
    Generation(u64),
    /// The value has this version; otherwise [`OpRejection::Mismatch`].
    Version(ValueVersion),
    /// The value exists; otherwise [`OpRejection::Mismatch`].
    Exists,
    /// The value does not exist; otherwise [`OpRejection::Mismatch`].
    Missing,
}

/// The response to an [`OwnerRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum OwnerResponse {
    Stat(ValueStat),
    Pulled(PulledBytes),
    Written(WriteOutcome),
    Rejected(OpRejection),
    LeasedStat(ValueStat),
    /// The body has data from the call's spec or outcome.
    Row(Box<RowResponse>),
}

/// The metadata of a value.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ValueStat {
    pub version: ValueVersion,
    /// In bytes.
    pub len: u64,
    /// Elements appended since the last clear.
    pub appended: u64,
    /// The highest fencing token seen.
    pub token: u64,
}

/// Data of a value. The body has the data of the extents, in order.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PulledBytes {
    /// The version at which all the data was read.
    pub version: ValueVersion,
    /// The value's length at that version.
    pub len: u64,
    /// Whole chunks, except at the end of the value. Requested data before `next_offset` that no
    /// extent covers has not changed.
    pub extents: Vec<ByteExtent>,
    /// The offset up to which the range has been covered, and from which the next request
    /// continues.
    pub next_offset: u64,
}

/// The result of a successful write.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct WriteOutcome {
    /// The new version, or for a deletion the version that was deleted.
    pub version: ValueVersion,
    /// The value's length at that version.
    pub len: u64,
    /// The offset of an appended element.
    pub offset: u64,
    /// The partially written chunks, with the hashes of their new contents.
    pub partial_chunks: Vec<(u64, u128)>,
}

/// Why an operation was rejected.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum OpRejection {
    /// The value does not exist.
    Missing,
    /// The value already exists.
    Exists,
    /// The value was deleted, and may have been recreated.
    Stale,
    /// The write's precondition does not hold. The field is the current version, if the value
    /// exists.
    Mismatch(Option<ValueVersion>),
    /// The version to read or the staged data is no longer available, so the transfer must restart.
    Retry,
    /// Another call holds the write lock.
    Locked,
    /// The request's fencing token is out of date.
    LockLost,
    /// A read lock does not permit writes.
    ReadLock,
    /// The node is not the shard's primary. The sender should consult the shard table again.
    NotOwner,
    /// The write cannot be made durable now, for this reason. It may still take effect, so it must
    /// be retried with the same id.
    Unavailable(String),
    /// The disk is full.
    NoSpace,
    /// The user's quota is exhausted, or the value is too large.
    TooBig(String),
    /// The request is invalid; a correct node never sends it.
    Invalid(String),
    /// No running replica has an intact copy of a part of a value or a durable call. A value can
    /// still be listed, replaced and deleted. Requires protocol version 14.
    Damaged {
        /// Names the value or the call.
        reason: String,
        /// Whether every node was asked. Only then is this evidence that the part is lost.
        is_final: bool,
    },
}

/// Lists the values on the shards of which a node is the primary.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ListValues {
    /// Empty for all users.
    pub user: String,
    /// Only keys with this prefix.
    pub prefix: String,
    /// Only keys after this one, ordered by user and key.
    pub after: Option<StateKey>,
    pub limit: u32,
}

/// An entry of a listing.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ListedValue {
    pub key: StateKey,
    pub stat: ValueStat,
}

/// A request to a node's state service.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum StateNodeRequest {
    /// An operation for the primary of a key.
    Owner(OwnerRequest),
    List(ListValues),
    /// Queries whether the node has this value cached.
    Cached(StateKey),
    /// Exchanges storage usage. It has the bytes of up to [`MAX_USERS`] users on the sender's
    /// shards, and requests their bytes on the receiver's.
    Usage(Vec<(String, u64)>),
    /// Lists the durable calls on the node's shards.
    Rows(ListRows),
    /// Requires protocol version 14.
    Repair(Box<RepairRequest>),
    /// Queries how much more metadata fits into the node's memory. Requires protocol version 14.
    SpareMetadata,
}

/// The response to a [`StateNodeRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum StateNodeResponse {
    /// The response of the primary of a key.
    Owner(OwnerResponse),
    /// The values in order, and the shards that the listing covers.
    Listed {
        values: Vec<ListedValue>,
        shards: ShardSet,
    },
    /// If the value is cached: its resident bytes, and whether it is mapped.
    Cached(Option<(u64, bool)>),
    /// The bytes used by each of the requested users.
    Usage(Vec<u64>),
    /// The rows, and the shards that the listing covers.
    Rows(Vec<CallRow>, ShardSet),
    Repair(Box<RepairResponse>),
    /// In bytes.
    SpareMetadata(u64),
}

/// The hash of a chunk, which is padded with zeros to [`CHUNK`] bytes at the end of a value.
pub fn chunk_hash(bytes: &[u8]) -> u128 {
    const LEN: usize = CHUNK as usize;
    match bytes.len() {
        LEN => xxh3_128(bytes),
        len => {
            let mut whole = [0; LEN];
            let len = len.min(LEN);
            whole[..len].copy_from_slice(&bytes[..len]);
            xxh3_128(&whole)
        }
    }
}
