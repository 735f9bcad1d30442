//! The interface through which records reach the files of a shard.

use faasm_wire::state::CHUNK;

/// Identifies a file of a shard by its kind and by the record that created it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum FileId {
    Value(u64),
    /// The element bounds of a value.
    Bounds(u64),
    /// Staged fragments, at their offsets in the value.
    Stage(u64),
    /// Staged fragments, stored consecutively.
    Packed(u64),
    /// The hashes of the chunks that are staged in place.
    StagedHashes(u64),
    /// The payloads of durable calls.
    Rows(u64),
}

/// A failure to apply a record or to read stored data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyFault {
    /// An error that says nothing about the data, such as a lack of descriptors or permissions.
    #[error("{0}")]
    Io(String),
    #[error("the disk is full")]
    Full,
    /// The data is corrupt or inconsistent.
    #[error("{0}")]
    Damaged(String),
}

pub trait ShardFileSystem {
    /// Fills `into`. A missing file, or a range past its end, reads as zeros.
    fn read(&self, file: FileId, off: u64, into: &mut [u8]) -> Result<(), ApplyFault>;
    /// Creates the file if it does not exist.
    fn write(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault>;
    /// Writes a whole chunk, which must not reach the disk before its hash has been logged.
    fn write_hashed(&self, file: FileId, hash: LoggedHash, chunk: &[u8]) -> Result<(), ApplyFault> {
        self.write(file, hash.chunk * CHUNK, chunk)
    }
    /// Does nothing if the file does not exist or is already shorter.
    fn truncate(&self, file: FileId, len: u64) -> Result<(), ApplyFault>;
    /// Adds a second name for a file. Returns false if hard links are unavailable.
    fn hard_link(&mut self, file: FileId, name: FileId) -> Result<bool, ApplyFault>;
    /// Whether the file certainly does not exist, so that a write would create it.
    fn is_missing(&self, file: FileId) -> bool;
    /// Whether both names refer to the same inode.
    fn is_same_file(&self, one: FileId, other: FileId) -> bool;
    /// Removes the file once the next checkpoint is durable.
    fn schedule_removal(&mut self, file: FileId);
    /// Saves an overwritten chunk for readers, and returns its slot. Returns `None` if there is no
    /// capacity.
    fn retain_chunk(&self, bytes: &[u8]) -> Option<u64>;
}

/// The hash that a chunk has after a record has overwritten a part of it.
///
/// It is durable in the local log before the write reaches the file. A replay that finds the chunk
/// ahead of its checkpoint can therefore tell whether the bytes that no record overwrites are
/// intact. PostgreSQL's full-page writes serve the same purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoggedHash {
    pub seq: u64,
    pub chunk: u64,
    pub hash: u128,
}
