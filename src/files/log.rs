//! The storage that a tree needs: a log that orders records for all nodes, and pieces that hold
//! large file data. Compaction replaces a log with a smaller one that begins with a snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::BlobHash;
use faasm_wire::consensus::SessionId;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::change::PieceId;
use crate::error::FileError;

/// An operation on the storage of a tree.
pub type StorageFuture<'a, T> = BoxFuture<'a, Result<T, FileError>>;

/// The length of a log and, if a read lease was granted, the time at which the lease expires. No
/// append is acknowledged before then.
pub type LeasedLogLength = (u64, Option<Instant>);

/// The storage that a pin keeps. It excludes what is written later, so a pin retains about as much
/// as the tree had, however often its files are overwritten.
#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinnedStorage {
    pub log: u64,
    /// The pieces whose ids have at most this time. It comes from the ids, not from a clock.
    pub pieces_until_ms: u64,
}

/// A change to a pin; see [`PinnedTree`](crate::PinnedTree).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TreePinChange {
    /// Creates the pin, which keeps all storage until its first renewal.
    Acquire {
        lease: Duration,
    },
    /// Restarts the lease, or fails with [`FileError::NotFound`] if it has expired.
    Renew(PinnedStorage),
    Release,
}

/// Stores the logs and pieces of one tree. Positions continue from one log to the next, and a log
/// is identified by its starting position. Every operation has a timeout.
pub trait TreeLog: Send + Sync + 'static {
    /// The size in bytes below which the log is not compacted for its growth alone.
    fn min_compaction_size(&self) -> u64;

    /// The newest known log. If there is a newer one, this log ends with a seal.
    fn newest(&self) -> StorageFuture<'_, u64>;

    /// The length of a log, or `None` if it does not exist.
    fn len(&self, log: u64) -> StorageFuture<'_, Option<u64>>;

    /// Like [`len`](Self::len), but also requests a read lease.
    fn len_with_lease(&self, log: u64) -> StorageFuture<'_, Option<LeasedLogLength>>;

    /// Reads up to `max` bytes of a log; at least one, unless the offset is at the end.
    fn read(&self, log: u64, off: u64, max: u64) -> StorageFuture<'_, Bytes>;

    /// Durably appends a record and returns its offset, or `None` if the log no longer exists. The
    /// user's quota can reject only a metered record.
    fn append(&self, log: u64, record: Bytes, is_metered: bool) -> StorageFuture<'_, Option<u64>>;

    /// Atomically creates the log that follows a sealed one, and deletes the old one after a delay.
    /// Returns false if another node has created it first.
    fn create_next(&self, old: u64, new: u64, snapshot: Vec<Bytes>) -> StorageFuture<'_, bool>;

    /// Stores a new piece.
    fn put_piece(&self, piece: PieceId, bytes: Vec<Bytes>) -> StorageFuture<'_, ()>;

    /// Reads up to `max` bytes of a piece; at least one, unless the offset is at the end.
    fn read_piece(&self, piece: PieceId, off: u64, max: u64) -> StorageFuture<'_, Bytes>;

    /// Deletes pieces in the background, once no pin keeps them. A reader that misses one refreshes
    /// its tree.
    fn delete_pieces(&self, pieces: Vec<PieceId>);

    /// Durably changes a pin. Any node that knows its id may do so, and the quota does not apply.
    fn change_pin(&self, id: u64, change: TreePinChange) -> StorageFuture<'_, ()>;

    /// Expires pins, and deletes the unused storage that no pin keeps any more. At least `elapsed`
    /// must have passed since the previous call.
    fn collect_unpinned(&self, elapsed: Duration) -> StorageFuture<'_, ()>;

    /// Whether [`collect_unpinned`](Self::collect_unpinned) may have anything to do.
    fn may_have_pins(&self) -> bool;

    /// A handle whose [`read`](Self::read) serves the logs that this one has read so far, for as
    /// long as they exist.
    fn fork_reader(&self) -> Arc<dyn TreeLog>;

    /// This node's current session, in which it acquires locks.
    fn session(&self) -> Option<SessionId>;

    /// The same, even while its lease has lapsed. Such a session may be renewed, with its locks.
    fn latest_session(&self) -> Option<SessionId>;

    fn is_session_expired(&self, session: SessionId) -> bool;
}

/// What [`TreeCheckpoints`](crate::TreeCheckpoints) needs of one attempt's storage. The attempts of
/// a job share one pin, which only the latest can change.
pub trait RollbackStorage: Send + Sync + 'static {
    /// Creates the attempt's first log, unless it exists.
    fn create_log(&self, log: u64, records: Bytes) -> StorageFuture<'_, ()>;

    /// Pins these pieces and the lazy input, and deletes all other storage of earlier attempts in
    /// the background. This attempt must not have stored a piece yet.
    fn take_over<'a>(&'a self, pieces: &'a BTreeSet<PieceId>) -> StorageFuture<'a, ()>;

    /// Sets the pin's [`PinnedStorage::pieces_until_ms`].
    fn pin(&self, pieces_until_ms: u64) -> StorageFuture<'_, ()>;

    /// The pieces whose deletion the pin has prevented.
    fn deferred_pieces(&self) -> StorageFuture<'_, Vec<PieceId>>;

    /// Deletes some of those despite the pin.
    fn delete_deferred(&self, pieces: Vec<PieceId>) -> StorageFuture<'_, ()>;
}

/// A per-user cache of the data that was uploaded for jobs, addressed by hash, from which later
/// jobs can reuse it. It is bounded in size, and entries expire after some hours. Other users can
/// neither read the entries nor detect them.
pub trait ContentCache: Send + Sync + 'static {
    /// Stores data and returns its name, or `None` if the cache is full.
    fn insert(&self, hash: BlobHash, bytes: Bytes) -> StorageFuture<'_, Option<String>>;

    /// The name of the data with this hash, if it is cached.
    fn find(&self, hash: BlobHash) -> StorageFuture<'_, Option<String>>;

    /// Reads up to `max` bytes; at least one, unless the offset is at the end. Fails with
    /// [`FileError::NotFound`] if the entry has expired.
    fn read<'a>(&'a self, name: &'a str, off: u64, max: u64) -> StorageFuture<'a, Bytes>;
}
