//! Changes of a tree, and how its log holds them: records, one behind the other. Each has a head that
//! says how long it is, an archive, and behind that the bytes that files get by it.
// rkyv's derive makes fields of its own for the variants below, without a word on them.

use bytes::Bytes;
use rkyv::{Archive, Deserialize, Serialize};

use super::conditional::{ConditionalAction, ConditionalChange};
use super::error::FileError;
use super::locks::{FileLock, LockOwner};
use crate::wire::consensus::SessionId;
use crate::wire::shards::COMPACTED_PIECE;
use crate::wire::{self, MalformedMessage};

/// Names a file, a folder or a link of a tree, whatever its path is.
pub type Inode = u64;

/// The folder that has no other above it.
pub const ROOT: Inode = 1;
/// The folder, below the root, in which parts of late files are noted that somebody waits for.
pub const WANTED: &str = ".faasm";
/// Most bytes of a record: it is appended as one element.
pub const MAX_RECORD: usize = 1 << 20;
/// Of those, what the bytes of files may take.
pub const MAX_BESIDE: usize = 768 << 10;
/// Format version in each record header. Version 2 added variants at the ends of the enums, so
/// version 1 records are read by the same types.
const VERSION: u32 = 2;
/// The bytes of a head: version, length of the archive, length of what is behind it.
const HEAD: usize = 12;

/// Bytes of files that lie outside of the log.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct PieceId {
    /// When it was made, in milliseconds since 1970: what is old and used by no file can go.
    pub made_ms: u64,
    /// Drawn at random.
    pub random: u64,
    /// How long it is, if it holds bytes of several files; else 0.
    pub pack: u32,
}

/// Where bytes of a file are.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum ByteSource {
    /// In the log, from this place on.
    Log(u64),
    /// In a piece, from this byte on.
    Piece(PieceId, u64),
}

impl ByteSource {
    /// The source of the byte that lies this far after the first.
    pub fn skip(self, bytes: u64) -> Self {
        match self {
            Self::Log(at) => Self::Log(at + bytes),
            Self::Piece(piece, at) => Self::Piece(piece, at + bytes),
        }
    }
}

impl PieceId {
    /// A new id. `pack` is the length of a piece that holds several files, and otherwise 0.
    pub fn random(pack: u32) -> Self {
        let random = rand::random::<u64>() & !COMPACTED_PIECE;
        Self { made_ms: crate::clock::now_ms(), random, pack }
    }

    /// A new id for a pack that compaction writes, which the quota does not reject.
    pub fn compacted(pack: u32) -> Self {
        let id = Self::random(pack);
        Self { random: id.random | COMPACTED_PIECE, ..id }
    }
}

/// What is made.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum NewEntry {
    /// An empty folder.
    Folder,
    /// An empty file.
    File,
    /// A symbolic link to this path.
    Link(String),
}

/// A change of a tree. What names an entry by its folder and name fails if others were faster.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum TreeChange {
    /// Makes an entry where none is; gives its number.
    Make { folder: Inode, name: String, what: NewEntry, mode: u32 },
    /// Gives a file one more name.
    Link { folder: Inode, name: String, file: Inode },
    /// Removes a name, or an empty folder.
    Remove { folder: Inode, name: String, is_folder: bool },
    /// Gives an entry another name, in place of what has that.
    Rename { from: (Inode, String), to: (Inode, String) },
    /// Writes bytes: those beside the record that were not taken by a change before, or of a piece.
    Write { file: Inode, off: u64, len: u64, piece: Option<(PieceId, u64)> },
    /// Writes bytes beside the record behind the end of a file; gives the place.
    Append { file: Inode, len: u64 },
    /// Cuts a file, or lengthens it with zeros.
    Resize { file: Inode, len: u64 },
    /// Sets when it was read and written last, in nanoseconds since 1970.
    Times { entry: Inode, accessed: Option<u64>, modified: Option<u64> },
    /// Sets who may do what, which nothing here looks at.
    Mode { entry: Inode, mode: u32 },
    /// These unlinked files are still open, so the next [`Reclaim`](Self::Reclaim) keeps them.
    Hold { files: Vec<Inode> },
    /// Takes a lock, or fails since somebody else has one there.
    Lock { file: Inode, lock: FileLock },
    /// Releases what somebody has locked in a range.
    Unlock { file: Inode, owner: LockOwner, start: u64, end: u64 },
    /// Releases all that an owner has, or all that is held in a session that is over.
    Release { session: SessionId, owner: Option<u64> },
    /// Writes parts of a file, all of them or none; gives its new version.
    Patch(Box<FilePatch>),
    /// Puts a whole file where a name is; gives its number.
    Put(Box<PutFile>),
    /// The tree has all that it begins with.
    Filled,
    /// Performs an action if a condition holds for an entry; fails with [`FileError::Exists`] if it does not.
    Conditional(Box<ConditionalChange>),
    /// Stores data that a node had buffered; returns the offset of appended data.
    WriteBack(Box<WriteBack>),
    /// Extends a file with zeros if it is shorter than this.
    Grow { file: Inode, len: u64 },
    /// Frees the unlinked files that were not held after this position of the log.
    Reclaim { before: u64 },
}

// Released logs stay readable only while new variants leave these sizes unchanged.
const _: () = assert!(size_of::<ArchivedTreeChange>() == 72);
const _: () = assert!(size_of::<ArchivedImageItem>() == 72);

/// Buffered data of one file.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct WriteBack {
    /// The file that was written.
    pub file: Inode,
    /// The session in which the writer held file locks. If it was evicted, the write is rejected.
    pub fence: Option<SessionId>,
    /// The piece that holds the data; without one, the data follows the record.
    pub piece: Option<PieceId>,
    /// Where in the file the data goes.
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

/// Parts of a file that are written all at once, if nobody was faster.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FilePatch {
    /// Which file.
    pub file: Inode,
    /// Its version must be this one.
    pub version: u64,
    /// Of each part: its place, its length, and where it begins in the bytes of all.
    pub parts: Vec<(u64, u64, u64)>,
    /// The bytes are in this piece, else beside the record.
    pub piece: Option<PieceId>,
    /// How long the file is from then on.
    pub len: u64,
}

/// A file that comes whole: others see what was there before, or all of it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct PutFile {
    /// Into this folder.
    pub folder: Inode,
    /// With this name, in place of what has it.
    pub name: String,
    /// Who may do what; as before if it is not said.
    pub mode: Option<u32>,
    /// When it was written last; now if it is not said.
    pub modified: Option<u64>,
    /// Only if this is so.
    pub only: PutCondition,
    /// Its bytes, part behind part: the length of each, and where it is if it is not beside the record.
    pub parts: Vec<(u64, Option<(PieceId, u64)>)>,
}

impl PutFile {
    fn has_inline_data(&self) -> bool {
        self.parts.iter().any(|(_, piece)| piece.is_none())
    }
}

/// What must be there for a file to be put.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum PutCondition {
    /// Anything but a folder, or nothing.
    Any,
    /// Nothing.
    Missing,
    /// Something.
    Exists,
    /// This file, last changed at this place of the log.
    Is(Inode, u64),
}

impl TreeChange {
    /// What it takes of a record, about, and never less.
    pub fn cost(&self) -> usize {
        const EACH: usize = 96;
        EACH + match self {
            Self::Make { name, what: NewEntry::Link(target), .. } => name.len() + target.len(),
            Self::Make { name, .. } | Self::Link { name, .. } | Self::Remove { name, .. } => {
                name.len()
            }
            Self::Rename { from, to } => from.1.len() + to.1.len(),
            Self::Hold { files } => files.len() * size_of::<Inode>(),
            Self::Patch(patch) => patch.parts.len() * 32,
            Self::Put(put) => EACH + put.name.len() + put.parts.len() * 64,
            Self::WriteBack(write) => match &write.target {
                WriteTarget::Ranges(ranges) => 2 * EACH + ranges.len() * 16,
                WriteTarget::End(_) => 2 * EACH,
            },
            Self::Conditional(change) => change.cost(),
            _ => 0,
        }
    }

    /// Whether an exhausted quota rejects the change. Only changes that store data in the log are
    /// metered: a piece was admitted when it was stored, and the number of entries has its own limit.
    pub fn is_metered(&self) -> bool {
        match self {
            Self::Make { what, .. } => matches!(what, NewEntry::Link(_)),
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

/// A part of a whole tree, as a new log begins with it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ImageItem {
    /// The number of the next entry, and the time of the tree.
    Next(Inode, u64),
    /// An entry: its number, what it is, and what is known of it.
    Entry(Inode, EntryImage, EntryFacts),
    /// Names of a folder: place in the order, name, entry.
    Names(Inode, Vec<(u64, String, Inode)>),
    /// Where bytes of a file are: place, length, source.
    Parts(Inode, Vec<(u64, u64, ByteSource)>),
    /// The locks on a file.
    Locks(Inode, Vec<FileLock>),
    /// The place in the log at which the tree had all that it began with.
    Filled(u64),
    /// The last record of somebody: sender, number, time, and what came of it.
    Last(u32, u32, u64, Vec<Result<u64, FileError>>),
    /// An unlinked file, and the position of the log at which it was last known to be open.
    Orphan(Inode, u64),
    /// The newest session of a node whose locks another node released.
    Evicted(SessionId),
}

/// What an entry is, without what is in it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum EntryImage {
    /// A folder, and the one above it.
    Folder(Inode),
    /// A file of this length.
    File(u64),
    /// A link.
    Link(String),
}

/// What is known of an entry beside its content. Times are in nanoseconds since 1970.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EntryFacts {
    /// Who may do what, as in POSIX.
    pub mode: u32,
    /// How many names it has.
    pub links: u32,
    /// When it was read last, as far as somebody said so.
    pub accessed: u64,
    /// When its content changed last.
    pub modified: u64,
    /// When anything of it changed last.
    pub changed: u64,
    /// The place in the log where its content changed last.
    pub version: u64,
}

/// What a record of a log says.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum TreeRecord {
    /// Changes, in this order; each is done or fails on its own.
    Changes { id: u64, now: u64, changes: Vec<TreeChange> },
    /// A part of the tree with which the log begins.
    Image(Vec<ImageItem>),
    /// What is behind counts for nothing: the tree goes on in the next log.
    Seal,
}

/// A record that was read, and where its bytes are in what it was read from.
#[derive(Debug)]
pub struct ReadRecord {
    /// What it says.
    pub record: TreeRecord,
    /// Where the bytes beside it begin.
    pub beside: usize,
    /// Where it ends.
    pub end: usize,
}

impl TreeRecord {
    /// Its bytes, with those of files behind it.
    pub fn encode(&self, beside: &[Bytes]) -> Bytes {
        let archive = wire::encode(self);
        let len: usize = beside.iter().map(Bytes::len).sum();
        let mut bytes = Vec::with_capacity(HEAD + archive.len() + len);
        let size = |len: usize| u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes();
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&size(archive.len()));
        bytes.extend_from_slice(&size(len));
        bytes.extend_from_slice(&archive);
        beside.iter().for_each(|part| bytes.extend_from_slice(part));
        bytes.into()
    }

    /// Reads the record that bytes begin with; `None` when more of it is to come.
    pub fn decode(bytes: &[u8]) -> Result<Option<ReadRecord>, MalformedMessage> {
        let bad = |why: String| MalformedMessage { what: "log of a tree of files", why };
        let (words, _) = bytes.get(..HEAD).unwrap_or_default().as_chunks::<4>();
        let [version, archive, beside] = words else { return Ok(None) };
        let number = |word: &[u8; 4]| u32::from_le_bytes(*word) as usize;
        let found = u32::from_le_bytes(*version);
        if !(1..=VERSION).contains(&found) {
            return Err(bad(format!("format version {found}; this build reads 1 to {VERSION}")));
        }
        let (archive, beside) = (number(archive), number(beside));
        if archive.saturating_add(beside) > MAX_RECORD {
            return Err(bad(format!("a record of {archive} and {beside} bytes")));
        }
        let (start, end) = (HEAD + archive, HEAD + archive + beside);
        if bytes.len() < end {
            return Ok(None);
        }
        let record = wire::decode("record of a tree", bytes.get(HEAD..start).unwrap_or_default())?;
        Ok(Some(ReadRecord { record, beside: start, end }))
    }
}
