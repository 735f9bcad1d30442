//! Write-back: stores a file's dirty data when the file is closed or synchronised, and periodically
//! while it is open.

use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;

use super::applied::WriteReceipt;
use super::change::{Inode, PieceId, TreeChange, WriteBack, WriteTarget};
use super::error::FileError;
use super::file::FileCopy;
use super::mount::TreeMount;
use super::tree::FileTree;

/// Overwritten data up to this size is stored in the log, and larger data in a piece.
const MAX_INLINE: u64 = 64 << 10;
/// The limit for appends, which are flushed in smaller batches. It is higher because a piece costs
/// a second round trip.
const MAX_INLINE_APPEND: u64 = 256 << 10;

impl TreeMount {
    /// Stores everything that was written to a file on this node before the call. On an error the
    /// data stays dirty, and a later flush tries again. Cancelling the call does not stop the
    /// flush.
    pub async fn send_file(self: &Arc<Self>, file: &Arc<FileCopy>) -> Result<(), FileError> {
        let generation = {
            let bytes = file.bytes.lock();
            if bytes.dirty.is_empty() {
                return Ok(());
            }
            bytes.dirty.generation()
        };
        let turn = file.flushing.clone().lock_owned().await;
        self.uninterrupted(self.clone().flush(file.clone(), turn)).await?;
        file.bytes.lock().dirty.check(generation)
    }

    /// Flushes a file, or every file below a directory.
    pub async fn send_below(self: &Arc<Self>, entry: Inode) -> Result<(), FileError> {
        let dirty: Vec<Arc<FileCopy>> = {
            let state = self.state.lock();
            match state.followed.tree.folder(entry) {
                // Files do not know their directories; it is cheaper to flush them all.
                Ok(_) => state.copies.values().filter(|copy| copy.is_unsent()).cloned().collect(),
                Err(_) => state.copies.get(&entry).cloned().into_iter().collect(),
            }
        };
        for file in dirty {
            if let Err(error) = self.send_file(&file).await
                && self.look(|tree| contains(tree, entry, file.number))
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Runs one flush while holding the file's `flushing` lock.
    pub(super) async fn flush(
        self: Arc<Self>,
        file: Arc<FileCopy>,
        _turn: OwnedMutexGuard<()>,
    ) -> Result<(), FileError> {
        self.flush_locked(&file).await
    }

    pub(super) async fn flush_locked(&self, file: &Arc<FileCopy>) -> Result<(), FileError> {
        debug_assert!(file.flushing.try_lock().is_err(), "the caller holds the flush lock");
        let generation = file.bytes.lock().dirty.generation();
        let result = self.store_batches(file, generation).await;
        let mut bytes = file.bytes.lock();
        match result {
            _ if bytes.dirty.generation() != generation => return bytes.dirty.check(generation),
            // No retry can succeed.
            Err(why @ (FileError::Missing | FileError::LockLost | FileError::TooBig)) => {
                bytes.discard(why);
            }
            result => bytes.dirty.set_failure(result.err()),
        }
        result
    }

    /// Waits until it is known whether a failed flush stored its last batch.
    pub(super) async fn settle(&self, file: &FileCopy) -> Result<(), FileError> {
        if file.bytes.lock().dirty.failure() == Some(FileError::Unavailable) {
            self.change(Vec::new(), Vec::new(), None).await?;
        }
        Ok(())
    }

    async fn store_batches(&self, file: &Arc<FileCopy>, generation: u64) -> Result<(), FileError> {
        self.settle(file).await?;
        file.bytes.lock().dirty.begin_flush();
        loop {
            let target = {
                let bytes = file.bytes.lock();
                bytes.dirty.check(generation)?;
                bytes.dirty.next_batch()
            };
            let Some(target) = target else { return Ok(()) };
            self.store(file, generation, target).await?;
        }
    }

    /// Stores one batch. When its record is applied, the batch stops being dirty.
    async fn store(
        &self,
        file: &Arc<FileCopy>,
        generation: u64,
        target: WriteTarget,
    ) -> Result<(), FileError> {
        let log = self.keeper()?;
        let is_append = matches!(target, WriteTarget::End(_));
        let is_inline = target.bytes() <= if is_append { MAX_INLINE_APPEND } else { MAX_INLINE };
        let upload = if is_inline { None } else { Some(self.uploads.acquire().await) };
        let (data, fence) = {
            let bytes = file.bytes.lock();
            bytes.dirty.check(generation)?;
            (bytes.batch_data(&target), bytes.dirty.fence())
        };
        let (piece, beside) = match is_inline {
            true => (None, vec![data]),
            false => {
                let piece = PieceId::random(0);
                log.put(piece, vec![data]).await.inspect_err(|_| log.forget(vec![piece]))?;
                (Some(piece), Vec::new())
            }
        };
        drop(upload);
        let write = WriteBack { file: file.number, fence, piece, target: target.clone() };
        let receipt = WriteReceipt { copy: Arc::downgrade(file), generation, target };
        let change = TreeChange::WriteBack(Box::new(write));
        let mut results =
            self.change(vec![change], beside, Some(receipt)).await.inspect_err(|error| {
                if *error != FileError::Unavailable {
                    log.forget(piece.into_iter().collect());
                }
            })?;
        results.pop().unwrap_or(Err(FileError::Unavailable)).map(drop)
    }
}

/// Whether `file` is `entry` or lies below it.
fn contains(tree: &FileTree, entry: Inode, file: Inode) -> bool {
    let mut pending = vec![entry];
    while let Some(next) = pending.pop() {
        if next == file {
            return true;
        }
        if let Ok(names) = tree.folder(next) {
            pending.extend(names.after(0).map(|(_, _, child)| child));
        }
    }
    false
}
