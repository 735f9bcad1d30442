//! The changes to a tree, and the format of its log. A log is a sequence of records. Each record
//! consists of a header, an rkyv archive, and the inline file data of its changes.

use std::collections::BTreeSet;

use bytes::Bytes;
use faasm_wire::MalformedMessage;
use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::COMPACTED_PIECE;
use rkyv::{Archive, Deserialize, Serialize};

use crate::conditional::{ConditionalAction, ConditionalChange};
use crate::error::FileError;
use crate::locks::{FileLock, LockOwner};

/// Identifies a file, directory or symbolic link within a tree.
pub type Inode = u64;

pub const ROOT: Inode = 1;
/// The directory in the root where ranks request the parts of lazily uploaded files.
pub const LAZY_REQUEST_DIR: &str = ".faasm";
/// A record is appended to the log atomically, which limits its size.
pub const MAX_RECORD_SIZE: usize = 1 << 20;
/// The share of a record that inline file data may take.
pub const MAX_INLINE_DATA: usize = 768 << 10;
/// Format version in each record header. Version 2 added variants at the ends of the enums, so
/// version 1 records are read by the same types.
const VERSION: u32 = 2;
/// The header holds the version, the length of the archive and the length of the inline data.
const HEADER_LEN: usize = 12;

/// Identifies a piece: an immutable object that stores file data outside the log.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct PieceId {
    /// Milliseconds since the Unix epoch. An unreferenced piece is deleted only when it is old.
    pub created_ms: u64,
    pub random: u64,
    /// The length of the piece if it is a pack, and otherwise 0.
    pub pack_len: u32,
}

/// Where file data is stored.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum ByteSource {
    /// At this position of the log.
    Log(u64),
    /// At this offset of a piece.
    Piece(PieceId, u64),
}

impl ByteSource {
    pub fn skip(self, bytes: u64) -> Self {
        match self {
            Self::Log(at) => Self::Log(at + bytes),
            Self::Piece(piece, at) => Self::Piece(piece, at + bytes),
        }
    }
}

impl PieceId {
    /// Stands for file data that was damaged in a log when that was compacted. No such piece is
    /// stored, and reading it fails.
    pub const DAMAGED: Self = Self { created_ms: 1, random: u64::MAX, pack_len: 0 };

    /// A new id. `pack_len` is the length of a piece that holds several files, and otherwise 0.
    pub fn random(pack_len: u32) -> Self {
        let random = rand::random::<u64>() & !COMPACTED_PIECE;
        Self { created_ms: faasm_util::clock::now_ms(), random, pack_len }
    }

    /// Whether it holds a part of a job's lazily uploaded input.
    pub fn is_lazy(self) -> bool {
        self.created_ms == 0
    }

    /// The time up to which a pin must reach to cover these pieces.
    pub fn newest_ms(pieces: &BTreeSet<Self>) -> u64 {
        pieces.last().map_or(0, |piece| piece.created_ms)
    }

    /// A new id for a pack that compaction writes, which the quota does not reject.
    pub fn compacted(pack_len: u32) -> Self {
        let id = Self::random(pack_len);
        Self { random: id.random | COMPACTED_PIECE, ..id }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum NewEntry {
    Directory,
    File,
    /// A symbolic link to this path.
    Link(String),
}

/// A change to a tree. It is validated when it is applied, so it may fail because of a concurrent
/// change that precedes it in the log.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum TreeChange {
    /// Creates an entry, unless the name exists; returns its inode.
    Create { directory: Inode, name: String, kind: NewEntry, mode: u32 },
    /// Creates a hard link.
    Link { directory: Inode, name: String, file: Inode },
    /// Unlinks a name, or removes an empty directory.
    Remove { directory: Inode, name: String, is_directory: bool },
    /// Renames an entry, replacing any entry at the destination.
    Rename { from: (Inode, String), to: (Inode, String) },
    /// Writes data from a piece or, without one, the next `len` bytes of the record's inline data.
    Write { file: Inode, off: u64, len: u64, piece: Option<(PieceId, u64)> },
    /// Appends inline data to a file; returns its offset.
    Append { file: Inode, len: u64 },
    /// Truncates a file, or extends it with zeros.
    Resize { file: Inode, len: u64 },
    /// Sets the access and modification times, in nanoseconds since the Unix epoch.
    Times { entry: Inode, accessed: Option<u64>, modified: Option<u64> },
    /// Sets the permission bits, which the tree stores but does not enforce.
    Mode { entry: Inode, mode: u32 },
    /// These unlinked files are still open, so the next [`Reclaim`](Self::Reclaim) keeps them.
    Hold { files: Vec<Inode> },
    /// Acquires a lock, or fails if it conflicts with another owner's.
    Lock { file: Inode, lock: FileLock },
    /// Releases an owner's locks in a range.
    Unlock { file: Inode, owner: LockOwner, start: u64, end: u64 },
    /// Releases all locks of an owner or, without one, of an expired session.
    Release { session: SessionId, owner: Option<u64> },
    /// Writes several ranges of a file atomically; returns its new version.
    Patch(Box<FilePatch>),
    /// Atomically creates or replaces a whole file; returns its inode.
    Put(Box<PutFile>),
    /// Marks the end of the initial contents of a job's tree.
    Populated,
    /// Performs an action if a condition holds for an entry, and otherwise fails with
    /// [`FileError::Exists`].
    Conditional(Box<ConditionalChange>),
    /// Stores data that a node had buffered; returns the offset of appended data.
    WriteBack(Box<WriteBack>),
    /// Extends a file with zeros if it is shorter than this.
    Grow { file: Inode, len: u64 },
    /// Frees the unlinked files that were not held after this position of the log.
    Reclaim { before: u64 },
    /// Gives a name to an unlinked file, as `linkat` does for one that was opened with `O_TMPFILE`.
    /// Requires protocol version 13.
    LinkOrphan { directory: Inode, name: String, file: Inode },
}

// Released logs stay readable only while new variants leave these sizes unchanged.
const _: () = assert!(size_of::<ArchivedTreeChange>() == 72);
const _: () = assert!(size_of::<ArchivedTreeSnapshotItem>() == 72);

/// Buffered data of one file.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct WriteBack {
    pub file: Inode,
    /// The session in which the writer held file locks. The write is rejected if that session has
    /// been evicted.
    pub fence: Option<SessionId>,
    /// The piece that holds the data; `None` if the data is inline.
    pub piece: Option<PieceId>,
    pub target: WriteTarget,
}

/// Where buffered data goes in its file.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum WriteTarget {
    /// Offset and length of each range, in the order of the data.
    Ranges(Vec<(u64, u64)>),
    /// This many bytes go to the end of the file.
    End(u64),
}

impl WriteTarget {
    /// The total length of the data.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Ranges(ranges) => ranges.iter().fold(0, |sum, (_, len)| sum.saturating_add(*len)),
            Self::End(len) => *len,
        }
    }
}

/// An atomic write of several ranges, which succeeds only if the file has the expected version.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FilePatch {
    pub file: Inode,
    /// The expected version.
    pub version: u64,
    /// For each range: its offset in the file, its length, and its offset in the data.
    pub parts: Vec<(u64, u64, u64)>,
    /// The piece that holds the data; `None` if the data is inline.
    pub piece: Option<PieceId>,
    /// The new length of the file.
    pub len: u64,
}

/// Creates or replaces a file atomically: readers see either the old file or all of the new one.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PutFile {
    pub directory: Inode,
    pub name: String,
    /// Defaults to the mode of the file that is replaced.
    pub mode: Option<u32>,
    /// Defaults to the time of the record.
    pub modified: Option<u64>,
    pub condition: PutCondition,
    /// The consecutive parts of the file: the length of each and, unless it is inline, its piece
    /// and its offset in the piece.
    pub parts: Vec<(u64, Option<(PieceId, u64)>)>,
}

impl PutFile {
    fn has_inline_data(&self) -> bool {
        self.parts.iter().any(|(_, piece)| piece.is_none())
    }
}

/// The precondition of a [`PutFile`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum PutCondition {
    Any,
    /// The name must not exist.
    Absent,
    /// The name must exist.
    Exists,
    /// The name must refer to this inode at this version.
    Version(Inode, u64),
}

impl TreeChange {
    /// An upper bound on the bytes that the change takes in a record, excluding its inline data.
    pub fn cost(&self) -> usize {
        const FIXED_COST: usize = 96;
        let variable_cost = match self {
            Self::Create { name, kind: NewEntry::Link(target), .. } => name.len() + target.len(),
            Self::Create { name, .. } => name.len(),
            Self::Link { name, .. } | Self::LinkOrphan { name, .. } | Self::Remove { name, .. } => {
                name.len()
            }
            Self::Rename { from, to } => from.1.len() + to.1.len(),
            Self::Hold { files } => files.len() * size_of::<Inode>(),
            Self::Patch(patch) => patch.parts.len() * 32,
            Self::Put(put) => FIXED_COST + put.name.len() + put.parts.len() * 64,
            Self::WriteBack(write) => match &write.target {
                WriteTarget::Ranges(ranges) => 2 * FIXED_COST + ranges.len() * 16,
                WriteTarget::End(_) => 2 * FIXED_COST,
            },
            Self::Conditional(change) => change.cost(),
            _ => 0,
        };
        FIXED_COST + variable_cost
    }

    /// Whether an exhausted quota rejects the change. Only data in the log is metered: a piece was
    /// admitted when it was stored, and the number of entries has its own limit.
    pub fn is_metered(&self) -> bool {
        match self {
            Self::Create { kind, .. } => matches!(kind, NewEntry::Link(_)),
            Self::Link { .. } | Self::Append { .. } => true,
            Self::Write { piece, .. } => piece.is_none(),
            Self::Patch(patch) => patch.piece.is_none(),
            Self::WriteBack(write) => write.piece.is_none(),
            Self::Put(put) => put.has_inline_data(),
            Self::Conditional(change) => {
                matches!(&change.action, ConditionalAction::Put(put) if put.has_inline_data())
            }
            _ => false,
        }
    }
}

/// An item of the snapshot with which a compacted log begins.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum TreeSnapshotItem {
    /// The next inode number, and the time of the tree. Starts a snapshot.
    Next(Inode, u64),
    Entry(Inode, TreeSnapshotEntry, InodeAttributes),
    /// Entries of a directory: position, name and inode.
    DirectoryEntries(Inode, Vec<(u64, String, Inode)>),
    /// Extents of a file: offset, length and source.
    Extents(Inode, Vec<(u64, u64, ByteSource)>),
    Locks(Inode, Vec<FileLock>),
    /// The log position at which the initial contents were complete.
    Populated(u64),
    /// The last record of a sender: the sender, its sequence number, its time and its results.
    LastRecord(u32, u32, u64, Vec<Result<u64, FileError>>),
    /// An unlinked file, and the position of the log at which it was last known to be open.
    Orphan(Inode, u64),
    /// The newest session of a node whose locks another node released.
    Evicted(SessionId),
}

/// The type of an entry in a snapshot. Its contents follow in separate items.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum TreeSnapshotEntry {
    /// A directory, with its parent.
    Directory(Inode),
    /// A regular file, with its length.
    File(u64),
    /// A symbolic link, with its target.
    Link(String),
}

/// Times are in nanoseconds since the Unix epoch.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct InodeAttributes {
    /// The POSIX permission bits.
    pub mode: u32,
    /// The number of hard links.
    pub links: u32,
    /// `atime`, which reads do not update.
    pub accessed: u64,
    /// `mtime`.
    pub modified: u64,
    /// `ctime`.
    pub changed: u64,
    /// The log position of the last change to the content.
    pub version: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum TreeRecord {
    /// Changes that are applied in order; each succeeds or fails independently.
    Changes { id: u64, now: u64, changes: Vec<TreeChange> },
    /// A part of the snapshot with which the log begins.
    Snapshot(Vec<TreeSnapshotItem>),
    /// Ends the log. Later records in it are ignored, and the tree continues in the next log.
    Seal,
}

/// A decoded record, with offsets into the buffer from which it was decoded.
#[derive(Debug)]
pub struct DecodedTreeRecord {
    pub record: TreeRecord,
    pub inline_start: usize,
    pub end: usize,
}

impl TreeRecord {
    /// Encodes the record, followed by its inline data.
    pub fn encode(&self, inline_data: &[Bytes]) -> Bytes {
        let archive = faasm_wire::encode(self);
        let len: usize = inline_data.iter().map(Bytes::len).sum();
        let mut bytes = Vec::with_capacity(HEADER_LEN + archive.len() + len);
        let size = |len: usize| u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes();
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&size(archive.len()));
        bytes.extend_from_slice(&size(len));
        bytes.extend_from_slice(&archive);
        inline_data.iter().for_each(|part| bytes.extend_from_slice(part));
        bytes.into()
    }

    /// Decodes the record at the start of `bytes`. Returns `None` if it is incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Option<DecodedTreeRecord>, MalformedMessage> {
        let malformed = |reason: String| MalformedMessage { what: "file tree log", reason };
        let (words, _) = bytes.get(..HEADER_LEN).unwrap_or_default().as_chunks::<4>();
        let [version, archive, inline_len] = words else { return Ok(None) };
        let number = |word: &[u8; 4]| u32::from_le_bytes(*word) as usize;
        let found = u32::from_le_bytes(*version);
        if !(1..=VERSION).contains(&found) {
            return Err(malformed(format!(
                "unsupported format version {found}; this build reads versions 1 to {VERSION}"
            )));
        }
        let (archive, inline_len) = (number(archive), number(inline_len));
        if archive.saturating_add(inline_len) > MAX_RECORD_SIZE {
            let reason = format!("the record is too large ({archive} + {inline_len} bytes)");
            return Err(malformed(reason));
        }
        let (start, end) = (HEADER_LEN + archive, HEADER_LEN + archive + inline_len);
        if bytes.len() < end {
            return Ok(None);
        }
        let record = faasm_wire::decode("file tree record", &bytes[HEADER_LEN..start])?;
        Ok(Some(DecodedTreeRecord { record, inline_start: start, end }))
    }
}
