//! Handles of files that are open on this node, and their metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;

use super::change::{EntryFacts, Inode};
use super::copy::CopiedBytes;
use super::error::FileError;
use super::tree::{EntryKind, TreeEntry};

/// A file that is or was open on this node. It counts as open while anything other than its mount
/// holds a reference.
pub struct FileCopy {
    pub number: Inode,
    pub(super) bytes: Mutex<CopiedBytes>,
    /// Held during a flush or a truncation.
    pub(super) flushing: Arc<AsyncMutex<()>>,
    /// The number of maintenance ticks since it was last open.
    pub(super) idle: AtomicU32,
    /// The number of its [`FileWriter`]s.
    writers: AtomicUsize,
}

/// A claim on the unflushed data of a file, held by each open file that can write. Data that cannot
/// be stored is kept and retried until the last claim is dropped.
pub struct FileWriter {
    copy: Arc<FileCopy>,
    generation: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Folder,
    File,
    Link,
}

/// The result of `stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileAbout {
    pub number: Inode,
    pub kind: FileKind,
    /// For a symbolic link, the length of its target.
    pub size: u64,
    pub facts: EntryFacts,
}

impl FileAbout {
    pub fn of(number: Inode, entry: &TreeEntry) -> Self {
        let (kind, size) = match &entry.kind {
            EntryKind::Folder(_) => (FileKind::Folder, 0),
            EntryKind::File(extents) => (FileKind::File, extents.size),
            EntryKind::Link(target) => (FileKind::Link, target.len() as u64),
        };
        Self { number, kind, size, facts: entry.facts }
    }

    /// Adds the effects of this node's unflushed writes.
    pub(super) fn see(&mut self, copy: &CopiedBytes) {
        self.size = copy.len();
        if let Some(modified) = copy.modified() {
            self.facts.modified = self.facts.modified.max(modified);
            self.facts.changed = self.facts.changed.max(modified);
        }
    }
}

impl FileCopy {
    pub(super) fn new(number: Inode, bytes: CopiedBytes) -> Self {
        let (bytes, flushing) = (Mutex::new(bytes), Arc::default());
        Self { number, bytes, flushing, idle: AtomicU32::new(0), writers: AtomicUsize::new(0) }
    }

    pub fn len(&self) -> u64 {
        self.bytes.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether it has data that is not stored yet, including data that a flush is sending.
    pub fn is_unsent(&self) -> bool {
        !self.bytes.lock().dirty.is_empty()
    }

    /// The fast path of a read: returns the number of bytes, or `None` if I/O is needed.
    pub fn read_here(&self, at: u64, into: &mut [u8]) -> Option<usize> {
        let bytes = self.bytes.lock();
        let end = at.saturating_add(into.len() as u64);
        let needs_flush = end > bytes.placed_len() && bytes.dirty.appended_len() > 0;
        (!needs_flush && bytes.gaps(at..end).next().is_none()).then(|| bytes.read(at, into))
    }
}

impl FileWriter {
    /// Claims whatever is written to the file from now on.
    pub fn new(copy: Arc<FileCopy>) -> Self {
        let generation = {
            let bytes = copy.bytes.lock();
            copy.writers.fetch_add(1, Ordering::Relaxed);
            bytes.dirty.generation()
        };
        Self { copy, generation }
    }

    /// Fails if unflushed data of the file was discarded since the claim was made.
    pub fn check(&self) -> Result<(), FileError> {
        self.copy.bytes.lock().dirty.check(self.generation)
    }

    /// Call when the writer has stopped waiting for a flush and has reported this error, so that
    /// its data is discarded instead of appearing later.
    pub fn give_up(&self, why: FileError) {
        self.copy.bytes.lock().dirty.set_failure(Some(why));
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        let mut bytes = self.copy.bytes.lock();
        if self.copy.writers.fetch_sub(1, Ordering::Relaxed) == 1
            && let Some(why) = bytes.dirty.failure()
        {
            bytes.discard(why);
        }
    }
}
