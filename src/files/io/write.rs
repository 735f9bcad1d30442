//! Writes to open files. Data is buffered on this node, whereas lengths and times are committed to
//! the log immediately.

use std::sync::Arc;

use faasm_wire::consensus::SessionId;

use crate::cache::file::CachedFile;
use crate::change::{Inode, TreeChange};
use crate::error::FileError;
use crate::mount::TreeMount;
use crate::tree::MAX_FILE_SIZE;

/// A writer waits for a flush when a file has this many dirty bytes (backpressure).
const MAX_DIRTY_BYTES: u64 = 32 << 20;
/// The corresponding limit for appended bytes.
const MAX_APPENDED_BYTES: u64 = 64 << 10;

impl TreeMount {
    /// Writes bytes at an offset. Other nodes see them when the file is flushed.
    pub async fn write_file(
        self: &Arc<Self>,
        file: &Arc<CachedFile>,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), FileError> {
        self.write(file, Some(offset), bytes, None).await
    }

    /// Writes at an offset, or appends atomically if there is none. On an error nothing was
    /// written. `fence` is the session in which the writer holds locks; if they are lost, the write
    /// is rejected.
    pub async fn write(
        self: &Arc<Self>,
        file: &Arc<CachedFile>,
        offset: Option<u64>,
        bytes: &[u8],
        fence: Option<SessionId>,
    ) -> Result<(), FileError> {
        let (len, must_flush) = {
            let cache = file.cache.lock();
            // A write at an offset may overlap buffered appends, which have no offset yet.
            let appended = if offset.is_some() { 1 } else { MAX_APPENDED_BYTES };
            let is_large = cache.dirty.bytes_since_flush() >= MAX_DIRTY_BYTES;
            let is_failing = cache.dirty.failure().is_some();
            (cache.len(), is_large || is_failing || cache.dirty.appended_len() >= appended)
        };
        let end = offset.unwrap_or(len).checked_add(bytes.len() as u64);
        end.filter(|end| *end <= MAX_FILE_SIZE).ok_or(FileError::TooLarge)?;
        if must_flush {
            self.flush_file(file).await?;
            let mut cache = file.cache.lock();
            if self.is_over_share(&cache) {
                cache.drop_clean();
            }
        }
        let written = file.cache.lock().write(offset, bytes, fence);
        if written != Err(FileError::NoSpace) || self.is_private() {
            return written;
        }
        self.flush_file(file).await?;
        self.drop_caches();
        file.cache.lock().write(offset, bytes, fence)
    }

    /// Truncates a file, or extends it with zeros. All nodes order this before any later write.
    pub async fn resize_file(
        self: &Arc<Self>,
        file: &Arc<CachedFile>,
        len: u64,
    ) -> Result<(), FileError> {
        if len > MAX_FILE_SIZE {
            return Err(FileError::TooLarge);
        }
        if self.is_private() {
            file.cache.lock().resize(len);
            return Ok(());
        }
        let guard = file.flushing.clone().lock_owned().await;
        let (mount, file) = (self.clone(), file.clone());
        self.uninterrupted(async move {
            let _guard = guard;
            mount.truncate(&file, len).await
        })
        .await
    }

    /// Truncated dirty data is never stored, so truncation works even when the quota is exhausted.
    async fn truncate(&self, file: &Arc<CachedFile>, len: u64) -> Result<(), FileError> {
        self.settle_last_flush(file).await?;
        let keeps_appends = {
            let cache = file.cache.lock();
            len > cache.len_without_appends() && cache.dirty.appended_len() > 0
        };
        if keeps_appends {
            self.flush_locked(file).await?;
        }
        let has_dropped = file.cache.lock().drop_dirty_from(len, !keeps_appends);
        let result = self.commit_change(TreeChange::Resize { file: file.inode, len }).await;
        if let Some(reason) = result.err().filter(|_| has_dropped) {
            // The writers must learn that their data is gone although the file was not truncated.
            file.cache.lock().discard(reason);
        }
        result.map(drop)
    }

    /// Extends a file with zeros to at least `len`. Never truncates what other nodes wrote.
    pub async fn grow_file(
        self: &Arc<Self>,
        file: &Arc<CachedFile>,
        len: u64,
    ) -> Result<(), FileError> {
        if self.is_private() {
            return if file.len() < len { self.resize_file(file, len).await } else { Ok(()) };
        }
        // Earlier appends go to the old end.
        self.flush_file(file).await?;
        self.commit_change(TreeChange::Grow { file: file.inode, len }).await.map(drop)
    }

    /// Sets the access and modification times, in nanoseconds since the Unix epoch.
    pub async fn set_times(
        self: &Arc<Self>,
        entry: Inode,
        (accessed, modified): (Option<u64>, Option<u64>),
    ) -> Result<(), FileError> {
        let cached = self.state.lock().cached_files.get(&entry).cloned();
        // A later flush would set the modification time again.
        if let Some(cached) = &cached {
            self.flush_file(cached).await?;
        }
        let unflushed = cached.as_ref().and_then(|cached| cached.cache.lock().modified());
        let modified = modified.or(unflushed);
        self.commit_change(TreeChange::Times { entry, accessed, modified }).await?;
        if let Some(cached) = cached {
            cached.cache.lock().clear_modified();
        }
        Ok(())
    }
}
