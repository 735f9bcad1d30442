//! Writes to open files. Data is buffered on this node, whereas lengths and times are committed to
//! the log immediately.

use std::sync::Arc;

use super::change::{Inode, TreeChange};
use super::error::FileError;
use super::file::FileCopy;
use super::mount::TreeMount;
use super::tree::MAX_FILE;
use crate::wire::consensus::SessionId;

/// A writer waits for a flush when a file has this many dirty bytes (backpressure).
const MAX_DIRTY: u64 = 32 << 20;
/// The corresponding limit for appended bytes.
const MAX_APPENDED: u64 = 64 << 10;

impl TreeMount {
    /// Writes bytes at an offset. Other nodes see them when the file is flushed.
    pub async fn write_file(
        self: &Arc<Self>,
        file: &Arc<FileCopy>,
        at: u64,
        bytes: &[u8],
    ) -> Result<(), FileError> {
        self.write(file, Some(at), bytes, None).await
    }

    /// Writes at an offset, or appends atomically if there is none. On an error nothing was
    /// written. `fence` is the session in which the writer holds locks; if they are lost, the write
    /// is rejected.
    pub async fn write(
        self: &Arc<Self>,
        file: &Arc<FileCopy>,
        at: Option<u64>,
        bytes: &[u8],
        fence: Option<SessionId>,
    ) -> Result<(), FileError> {
        let (len, must_flush) = {
            let copy = file.bytes.lock();
            // A write at an offset may overlap buffered appends, which have no offset yet.
            let appended = if at.is_some() { 1 } else { MAX_APPENDED };
            let is_large = copy.dirty.recent() >= MAX_DIRTY;
            let is_failing = copy.dirty.failure().is_some();
            (copy.len(), is_large || is_failing || copy.dirty.appended_len() >= appended)
        };
        let end = at.unwrap_or(len).checked_add(bytes.len() as u64);
        end.filter(|end| *end <= MAX_FILE).ok_or(FileError::TooBig)?;
        if must_flush {
            self.send_file(file).await?;
            let mut copy = file.bytes.lock();
            if self.is_over_share(&copy) {
                copy.thin();
            }
        }
        let written = file.bytes.lock().write(at, bytes, fence);
        if written != Err(FileError::Full) || self.is_private() {
            return written;
        }
        self.send_file(file).await?;
        self.drop_caches();
        file.bytes.lock().write(at, bytes, fence)
    }

    /// Truncates a file, or extends it with zeros. All nodes order this before any later write.
    pub async fn resize_file(
        self: &Arc<Self>,
        file: &Arc<FileCopy>,
        len: u64,
    ) -> Result<(), FileError> {
        if len > MAX_FILE {
            return Err(FileError::TooBig);
        }
        if self.is_private() {
            file.bytes.lock().resize(len);
            return Ok(());
        }
        let turn = file.flushing.clone().lock_owned().await;
        let (mount, file) = (self.clone(), file.clone());
        self.uninterrupted(async move {
            let _turn = turn;
            mount.truncate(&file, len).await
        })
        .await
    }

    /// Truncated dirty data is never stored, so truncation works even when the quota is exhausted.
    async fn truncate(&self, file: &Arc<FileCopy>, len: u64) -> Result<(), FileError> {
        self.settle(file).await?;
        let keeps_appends = {
            let bytes = file.bytes.lock();
            len > bytes.placed_len() && bytes.dirty.appended_len() > 0
        };
        if keeps_appends {
            self.flush_locked(file).await?;
        }
        let has_dropped = file.bytes.lock().drop_dirty_from(len, !keeps_appends);
        let result = self.change_one(TreeChange::Resize { file: file.number, len }).await;
        if let Some(why) = result.err().filter(|_| has_dropped) {
            // The writers must learn that their data is gone although the file was not truncated.
            file.bytes.lock().discard(why);
        }
        result.map(drop)
    }

    /// Extends a file with zeros if it is shorter than `len`. Never truncates what other nodes
    /// wrote.
    pub async fn grow_file(
        self: &Arc<Self>,
        file: &Arc<FileCopy>,
        len: u64,
    ) -> Result<(), FileError> {
        if self.is_private() {
            return if file.len() < len { self.resize_file(file, len).await } else { Ok(()) };
        }
        // Earlier appends go to the old end.
        self.send_file(file).await?;
        self.change_one(TreeChange::Grow { file: file.number, len }).await.map(drop)
    }

    /// Sets the access and modification times, in nanoseconds since the Unix epoch.
    pub async fn set_times(
        self: &Arc<Self>,
        entry: Inode,
        (accessed, modified): (Option<u64>, Option<u64>),
    ) -> Result<(), FileError> {
        let copy = self.state.lock().copies.get(&entry).cloned();
        // A later flush would set the modification time again.
        if let Some(copy) = &copy {
            self.send_file(copy).await?;
        }
        let kept = copy.as_ref().and_then(|copy| copy.bytes.lock().modified());
        let modified = modified.or(kept);
        self.change_one(TreeChange::Times { entry, accessed, modified }).await?;
        if let Some(copy) = copy {
            copy.bytes.lock().has_times();
        }
        Ok(())
    }
}
