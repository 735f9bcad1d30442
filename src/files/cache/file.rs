//! Handles of files that are open on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;

use super::FileCache;
use crate::change::Inode;
use crate::error::FileError;
use crate::metadata::FileMetadata;

/// A file that is or was open on this node. It counts as open while anything other than its mount
/// holds a reference.
pub struct CachedFile {
    pub inode: Inode,
    pub(crate) cache: Mutex<FileCache>,
    /// Held during a flush or a truncation.
    pub(crate) flushing: Arc<AsyncMutex<()>>,
    /// The number of maintenance ticks since it was last open.
    pub(crate) idle_ticks: AtomicU32,
}

/// A claim on the unflushed data of a file, held by each open file that can write. Data that cannot
/// be stored is kept and retried until the last claim is dropped.
pub struct FileWriter {
    file: Arc<CachedFile>,
    generation: AtomicU64,
    /// The error that the program got from its last write or sync.
    reported: Mutex<Option<FileError>>,
}

impl FileMetadata {
    /// Adds the effects of this node's unflushed writes.
    pub(crate) fn include_unflushed(&mut self, cache: &FileCache) {
        self.size = cache.len();
        if let Some(modified) = cache.modified() {
            self.attributes.modified = self.attributes.modified.max(modified);
            self.attributes.changed = self.attributes.changed.max(modified);
        }
    }
}

impl CachedFile {
    pub(crate) fn new(inode: Inode, cache: FileCache) -> Self {
        let (cache, flushing) = (Mutex::new(cache), Arc::default());
        Self { inode, cache, flushing, idle_ticks: AtomicU32::new(0) }
    }

    pub fn len(&self) -> u64 {
        self.cache.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether it has data that is not stored yet, including data that a flush is sending.
    pub fn is_dirty(&self) -> bool {
        !self.cache.lock().dirty.is_empty()
    }

    /// Whether any of its dirty data was written under a lock.
    pub fn has_locked_writes(&self) -> bool {
        self.cache.lock().dirty.has_locked_writes()
    }

    /// Fails as long as any [`FileWriter`] may have lost data.
    pub fn check_writers(&self) -> Result<(), FileError> {
        self.cache.lock().dirty.check_writers()
    }

    /// The fast path of a read: returns the number of bytes, or `None` if I/O is needed.
    pub fn try_read_cached(&self, offset: u64, buffer: &mut [u8]) -> Option<usize> {
        let cache = self.cache.lock();
        let end = offset.saturating_add(buffer.len() as u64);
        let needs_flush = end > cache.len_without_appends() && cache.dirty.appended_len() > 0;
        (!needs_flush && cache.gaps(offset..end).next().is_none())
            .then(|| cache.read(offset, buffer))
    }
}

impl FileWriter {
    /// Claims whatever is written to the file from now on.
    pub fn new(file: Arc<CachedFile>) -> Self {
        let generation = file.cache.lock().dirty.add_writer();
        Self { file, generation: generation.into(), reported: Mutex::default() }
    }

    /// Fails if unflushed data of the file was discarded since the claim was made.
    pub fn check(&self) -> Result<(), FileError> {
        self.file.cache.lock().dirty.check(self.generation.load(Ordering::Relaxed))
    }

    /// Records the result that the program gets from a write or a sync.
    pub fn note_result(&self, result: Result<(), FileError>) {
        *self.reported.lock() = result.err();
    }

    /// Call when the writer has stopped waiting for a flush and has reported this error, so that
    /// its data is discarded instead of appearing later.
    pub fn abandon_flush(&self, reason: FileError) {
        self.file.cache.lock().dirty.set_failure(Some(reason));
    }

    /// Call before a lock is released. Discards data that was written under a lock and has failed to
    /// be flushed, because a later flush could overwrite what the next holder writes. This writer
    /// stays usable if its program already knows of the failure, as a database that rolls back does.
    pub fn discard_locked_writes(&self) {
        let mut cache = self.file.cache.lock();
        if let Some(reason) = cache.dirty.failure().filter(|_| cache.dirty.has_locked_writes()) {
            let generation = self.generation.load(Ordering::Relaxed);
            let was_intact = cache.dirty.check(generation).is_ok();
            cache.discard(reason);
            if was_intact && self.reported.lock().take() == Some(reason) {
                cache.dirty.remove_writer(generation);
                self.generation.store(cache.dirty.add_writer(), Ordering::Relaxed);
            }
        }
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        let mut cache = self.file.cache.lock();
        if cache.dirty.remove_writer(self.generation.load(Ordering::Relaxed))
            && let Some(reason) = cache.dirty.failure()
        {
            cache.discard(reason);
        }
    }
}
