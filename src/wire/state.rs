//! The global tier of the state: what a node asks the owner of a key, and its answers.
//!
//! An operation is one request, with at most [`MAX_PIECE`] bytes of the value beside it. What is
//! larger goes piece by piece: a pull names the version that its first piece was read at, a push
//! stages its pieces and then commits them.
// rkyv's derive makes fields of its own for the variants below, without a word on them.

use std::time::Duration;

use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::consensus::SessionId;
use super::locks::LockProof;
use super::records::{CallRow, ListRows, RowAnswer, RowRequest};
use super::shards::{ShardSet, StateKey};
use crate::id::NodeId;

/// A chunk, in bytes: what changes are counted in.
pub const CHUNK: u64 = 4 << 10;
/// Most bytes of a value in one message.
pub const MAX_PIECE: usize = 1 << 20;
/// Most bytes that are held back for one push.
pub const MAX_STAGED: u64 = 16 << 30;
/// Most extents in one message: with [`MAX_PIECE`] bytes they are one message between copies.
pub const MAX_EXTENTS: usize = 1 << 11;
/// Most values that one answer lists.
pub const MAX_LISTED: u32 = 1_000;
/// Most users that one question is about.
pub const MAX_USERS: usize = 1_000;
/// Longest value, in bytes.
pub const MAX_VALUE: u64 = 1 << 40;

/// How long after a question the answer to [`ValueOp::Watch`] can be relied on. A change may have to wait for that.
pub const PROMISE: Duration = Duration::from_millis(10);

/// A version of a value.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct ValueVersion {
    /// Differs for each creation of a key.
    pub generation: u64,
    /// Grows with each change, also from one generation to the next.
    pub seq: u64,
}

impl ValueVersion {
    /// Whether the value was made by the change that gave it this version.
    pub fn is_first(self) -> bool {
        self.generation & ((1 << 40) - 1) == self.seq
    }
}

/// Names a write among those to its shard, so that a repeat is recognised, also by a new owner.
/// Numbers of a session grow; those under way are less than [`WRITE_WINDOW`] apart.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct WriteId {
    /// The writing node's session.
    pub session: SessionId,
    /// Grows with each write of the session to the shard, from 1. Older nodes count their writes to
    /// all shards in one.
    pub number: u64,
    /// Every lower number is answered: what was kept of those may be forgotten.
    pub settled: u64,
}

/// How far a write may be ahead of the first that is not answered.
pub const WRITE_WINDOW: u64 = 4_096;

/// A range of bytes of a value.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ByteExtent {
    /// From here.
    pub off: u64,
    /// So many bytes.
    pub len: u64,
}

impl ByteExtent {
    /// The end; `None` when it is not a number.
    pub fn end(&self) -> Option<u64> {
        self.off.checked_add(self.len)
    }
}

/// What a node asks the owner of `key`.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct OwnerRequest {
    /// Of which value.
    pub key: StateKey,
    /// The asking call holds the key's global lock.
    pub proof: Option<LockProof>,
    /// What.
    pub op: ValueOp,
    /// Longest that the owner may take, in milliseconds.
    pub wait_ms: u32,
}

/// An operation on one value.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ValueOp {
    /// What there is. Answered by [`OwnerAnswer::Stat`].
    Stat,
    /// Bytes. Answered by [`OwnerAnswer::Pulled`].
    Pull(PullOp),
    /// The first `most` elements appended since the last clear, at most [`MAX_PIECE`] bytes from
    /// `off` on of them. Answered by [`OwnerAnswer::Pulled`], its extent counted from the first.
    Appended { most: u64, off: u64, at: Option<ValueVersion> },
    /// A change. Answered by [`OwnerAnswer::Written`].
    Write { id: WriteId, write: WriteOp },
    /// What there is of a value of files, which nobody else hears to be newer within [`PROMISE`] of the question by
    /// this node. Answered by [`OwnerAnswer::Watched`].
    Watch { node: NodeId },
    /// About an accepted call. Answered by [`OwnerAnswer::Row`].
    Row(Box<RowRequest>),
}

/// Bytes of a value, as of one version.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PullOp {
    /// The whole of what is wanted; the answer has what fits.
    pub range: ByteExtent,
    /// Only chunks that changed after this version, if it is of this generation.
    pub since: Option<ValueVersion>,
    /// These chunks also (first chunk and number), whether they changed or not.
    pub also: Vec<(u64, u64)>,
    /// Read as of this version: that of an earlier piece. [`OpRefusal::Again`] when it is too old.
    pub at: Option<ValueVersion>,
}

/// A change of one value. The bytes are beside the message, one extent after the other.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum WriteOp {
    /// Makes it, zeros of this length. [`OpRefusal::Exists`].
    Create { len: u64 },
    /// Holds bytes back until [`WriteOp::Push`] names them, by the number of the first such write
    /// of this push. Given up when the session ends, or 60 s after the last, which may have none.
    Stage { push: u64, extents: Vec<ByteExtent> },
    /// Writes these bytes, and those staged, all at once.
    Push(PushOp),
    /// Appends one element; makes the value if there is none.
    Append,
    /// Forgets what was appended: the value has no bytes from then on.
    ClearAppended,
    /// Removes it.
    Delete { only: WriteCondition },
    /// Gives up what was held back for this push.
    Unstage { push: u64 },
    /// Like `Append`, but allowed when the quota is exhausted. Only for the log of a file tree,
    /// whose records may be the removals that free the quota.
    AppendUnmetered,
}

/// See [`WriteOp::Push`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PushOp {
    /// What was staged before under this number.
    pub staged: Option<u64>,
    /// The bytes beside the message.
    pub extents: Vec<ByteExtent>,
    /// The length from then on; else it grows as far as the extents need. With `create` and without
    /// `replace`, a value that is there already does not get shorter.
    pub len: Option<u64>,
    /// Makes the value if there is none.
    pub create: bool,
    /// Every byte that is not written is zero from then on.
    pub replace: bool,
    /// What must be there.
    pub only: WriteCondition,
}

/// What must be there for a write to be done.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteCondition {
    /// Anything.
    Any,
    /// This generation; else [`OpRefusal::Stale`].
    Generation(u64),
    /// This version; else [`OpRefusal::Mismatch`].
    Version(ValueVersion),
    /// Any value; else [`OpRefusal::Mismatch`].
    Exists,
    /// None; else [`OpRefusal::Mismatch`].
    Missing,
}

/// The answer to an [`OwnerRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum OwnerAnswer {
    /// To [`ValueOp::Stat`].
    Stat(ValueStat),
    /// To [`ValueOp::Pull`] and [`ValueOp::Appended`].
    Pulled(PulledBytes),
    /// To [`ValueOp::Write`].
    Written(WriteOutcome),
    /// Not done.
    Refused(OpRefusal),
    /// To [`ValueOp::Watch`].
    Watched(ValueStat),
    /// To [`ValueOp::Row`]; bytes of the call are beside it.
    Row(Box<RowAnswer>),
}

/// What there is of a value.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ValueStat {
    /// Now.
    pub version: ValueVersion,
    /// In bytes.
    pub len: u64,
    /// Elements appended since the last clear.
    pub appended: u64,
    /// The highest fencing token seen.
    pub token: u64,
}

/// Bytes of a value; they are beside the message, one extent after the other.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PulledBytes {
    /// All the bytes are as of this version.
    pub version: ValueVersion,
    /// The value's length then.
    pub len: u64,
    /// What is here: whole chunks, but for the end of the value. What was asked for and lies
    /// before the end of `done` and is not here has not changed.
    pub extents: Vec<ByteExtent>,
    /// The range is dealt with up to here; ask again from here on.
    pub done: u64,
}

/// What came of a write.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct WriteOutcome {
    /// The value from then on; of a deletion, what was deleted.
    pub version: ValueVersion,
    /// Its length.
    pub len: u64,
    /// Where an appended element lies.
    pub at: u64,
    /// The chunks that were written in part, and the hash of what they hold now.
    pub parts: Vec<(u64, u128)>,
}

/// Why an operation was not done.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum OpRefusal {
    /// There is no such value.
    Missing,
    /// There is one already.
    Exists,
    /// It was deleted, and perhaps made again.
    Stale,
    /// The condition of the write does not hold; the value is at this version, if there is one.
    Mismatch(Option<ValueVersion>),
    /// The version to read at is too old.
    Again,
    /// A call holds the write lock, and this is not by it.
    Locked,
    /// The lock was lost: a later holder was here.
    LockLost,
    /// A read lock allows no writes.
    ReadLock,
    /// The node does not own the shard; look at the table again.
    NotOwner,
    /// It cannot be made durable now, and why. It may or may not be done later: repeat it under
    /// the same number.
    Unavailable(String),
    /// The disk is full.
    NoSpace,
    /// The user's quota is used up, or the value too long.
    TooBig(String),
    /// What no honest node asks.
    Invalid(String),
}

/// Lists values on the shards that a node owns.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ListValues {
    /// Whose; all users' when empty.
    pub user: String,
    /// Keys that begin so.
    pub prefix: String,
    /// Keys behind this one, in order of (user, key).
    pub after: Option<StateKey>,
    /// At most so many.
    pub most: u32,
}

/// One value in a list.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ListedValue {
    /// Its name.
    pub key: StateKey,
    /// What there is.
    pub stat: ValueStat,
}

/// A question to a node.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum NodeQuestion {
    /// To the owner of a key.
    Ask(OwnerRequest),
    /// To a node that owns shards.
    List(ListValues),
    /// Whether the node holds a local copy of a key.
    Copy(StateKey),
    /// What these users have on the node's shards, and what they have on the asker's, in bytes; at
    /// most [`MAX_USERS`].
    Usage(Vec<(String, u64)>),
    /// Accepted calls on the node's shards.
    Rows(ListRows),
}

/// The answer to a [`NodeQuestion`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum NodeAnswer {
    /// To [`NodeQuestion::Ask`].
    Answer(OwnerAnswer),
    /// To [`NodeQuestion::List`]: in order, and of which shards.
    Listed { values: Vec<ListedValue>, shards: ShardSet },
    /// To [`NodeQuestion::Copy`]: bytes resident, if there is a copy, and whether it is mapped.
    Copy(Option<(u64, bool)>),
    /// To [`NodeQuestion::Usage`]: bytes, of each.
    Usage(Vec<u64>),
    /// To [`NodeQuestion::Rows`], and of which shards.
    Rows(Vec<CallRow>, ShardSet),
}

/// The hash of a chunk: of [`CHUNK`] bytes, those past the end of the value being zeros.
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
