//! Write-back: stores a file's dirty data on close, on sync, and periodically while it is open.

use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;

use super::TreeMount;
use super::applied::WriteReceipt;
use crate::cache::file::CachedFile;
use crate::change::{Inode, PieceId, TreeChange, WriteBack, WriteTarget};
use crate::error::FileError;
use crate::tree::FileTree;

/// Overwritten data up to this size is stored in the log, and larger data in a piece.
const MAX_INLINE_WRITE: u64 = 64 << 10;
/// The limit for appends, which are flushed in smaller batches. It is higher because a piece costs
/// a second round trip.
const MAX_INLINE_APPEND: u64 = 256 << 10;

impl TreeMount {
    /// Stores everything that was written to a file on this node before the call. On an error the
    /// data stays dirty for a later flush. Cancelling the call does not stop the flush.
    pub async fn flush_file(self: &Arc<Self>, file: &Arc<CachedFile>) -> Result<(), FileError> {
        let generation = {
            let cache = file.cache.lock();
            if cache.dirty.is_empty() {
                return Ok(());
            }
            cache.dirty.generation()
        };
        let guard = file.flushing.clone().lock_owned().await;
        self.uninterrupted(self.clone().flush_with_guard(file.clone(), guard)).await?;
        file.cache.lock().dirty.check(generation)
    }

    /// Flushes a file, or every file below a directory. Also fails if a writer of such a file has
    /// lost data, since the file is then incomplete although nothing is left to flush.
    pub async fn flush_subtree(self: &Arc<Self>, entry: Inode) -> Result<(), FileError> {
        let is_incomplete =
            |cached: &&Arc<CachedFile>| cached.is_dirty() || cached.check_writers().is_err();
        let incomplete: Vec<Arc<CachedFile>> = {
            let state = self.state.lock();
            let files = &state.cached_files;
            match state.replay.tree.directory(entry) {
                // Files do not know their directories; it is cheaper to flush them all.
                Ok(_) => files.values().filter(is_incomplete).cloned().collect(),
                Err(_) => files.get(&entry).cloned().into_iter().collect(),
            }
        };
        for file in incomplete {
            let flushed = self.flush_file(&file).await;
            if let Err(error) = flushed.and_then(|()| file.check_writers())
                && self.with_tree(|tree| contains(tree, entry, file.inode))
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Runs one flush while holding the file's `flushing` lock.
    pub(crate) async fn flush_with_guard(
        self: Arc<Self>,
        file: Arc<CachedFile>,
        _guard: OwnedMutexGuard<()>,
    ) -> Result<(), FileError> {
        self.flush_locked(&file).await
    }

    pub(crate) async fn flush_locked(&self, file: &Arc<CachedFile>) -> Result<(), FileError> {
        debug_assert!(file.flushing.try_lock().is_err(), "the caller holds the flush lock");
        let generation = file.cache.lock().dirty.generation();
        let result = self.store_batches(file, generation).await;
        let mut cache = file.cache.lock();
        match result {
            _ if cache.dirty.generation() != generation => return cache.dirty.check(generation),
            // No retry can succeed.
            Err(reason @ (FileError::NotFound | FileError::LockLost | FileError::TooLarge)) => {
                cache.discard(reason);
            }
            result => cache.dirty.set_failure(result.err()),
        }
        result
    }

    /// Waits until it is known whether a failed flush stored its last batch.
    pub(crate) async fn settle_last_flush(&self, file: &CachedFile) -> Result<(), FileError> {
        if file.cache.lock().dirty.failure() == Some(FileError::Unavailable) {
            self.commit_changes(Vec::new(), Vec::new(), None).await?;
        }
        Ok(())
    }

    async fn store_batches(
        &self,
        file: &Arc<CachedFile>,
        generation: u64,
    ) -> Result<(), FileError> {
        self.settle_last_flush(file).await?;
        file.cache.lock().dirty.begin_flush();
        loop {
            let target = {
                let cache = file.cache.lock();
                cache.dirty.check(generation)?;
                cache.dirty.next_batch()
            };
            let Some(target) = target else { return Ok(()) };
            self.store_batch(file, generation, target).await?;
        }
    }

    /// Stores one batch. When its record is applied, the batch stops being dirty.
    async fn store_batch(
        &self,
        file: &Arc<CachedFile>,
        generation: u64,
        target: WriteTarget,
    ) -> Result<(), FileError> {
        let log = self.shared_log()?;
        let is_append = matches!(target, WriteTarget::End(_));
        let is_inline =
            target.bytes() <= if is_append { MAX_INLINE_APPEND } else { MAX_INLINE_WRITE };
        let upload = if is_inline { None } else { Some(self.uploads.acquire().await) };
        let (data, fence) = {
            let cache = file.cache.lock();
            cache.dirty.check(generation)?;
            (cache.batch_data(&target), cache.dirty.fence())
        };
        let (piece, inline_data) = match is_inline {
            true => (None, vec![data]),
            false => {
                let piece = PieceId::random(0);
                let stored = log.put_piece(piece, vec![data]).await;
                stored.inspect_err(|_| log.delete_pieces(vec![piece]))?;
                (Some(piece), Vec::new())
            }
        };
        drop(upload);
        let write = WriteBack { file: file.inode, fence, piece, target: target.clone() };
        let receipt = WriteReceipt { cached: Arc::downgrade(file), generation, target };
        let change = TreeChange::WriteBack(Box::new(write));
        let results = self.commit_changes(vec![change], inline_data, Some(receipt)).await;
        if results.as_ref().is_err_and(|error| *error != FileError::Unavailable) {
            log.delete_pieces(piece.into_iter().collect());
        }
        results?.pop().unwrap_or(Err(FileError::Unavailable)).map(drop)
    }
}

/// Whether `file` is `entry` or lies below it.
fn contains(tree: &FileTree, entry: Inode, file: Inode) -> bool {
    let mut pending = vec![entry];
    while let Some(next) = pending.pop() {
        if next == file {
            return true;
        }
        if let Ok(names) = tree.directory(next) {
            pending.extend(names.after(0).map(|(_, _, child)| child));
        }
    }
    false
}
