//! How much the blob store may still write: what the disk has free, less a reserve for everything
//! else that is on it, less the writes under way.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::runtime::Handle;

use super::BlobError;
use super::blocking::blocking;

/// Bytes that a file takes beside its own: header, directory entry, rounding to blocks.
const OVERHEAD: u64 = 8 << 10;

/// The space on one disk. Cheap to clone.
#[derive(Clone)]
pub struct DiskSpace {
    dir: PathBuf,
    reserve: u64,
    writing: Arc<AtomicU64>,
    runtime: Handle,
}

/// What came of asking for space.
pub enum SpaceAnswer {
    /// There is room; it is returned when dropped, after the write.
    Yes(PendingWrite),
    /// So many bytes are missing, and why.
    Lacks(u64, String),
}

/// Bytes about to be written.
pub struct PendingWrite {
    bytes: u64,
    of: Arc<AtomicU64>,
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.of.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

impl DiskSpace {
    /// Of the disk that has this directory.
    pub fn new(dir: PathBuf, reserve: u64, runtime: Handle) -> Self {
        Self { dir, reserve, writing: Arc::default(), runtime }
    }

    /// Asks for room for a blob of `len` bytes.
    pub async fn take(&self, len: u64) -> Result<SpaceAnswer, BlobError> {
        let dir = self.dir.clone();
        let stat = move || {
            rustix::fs::statvfs(&dir).map_err(|e| BlobError::Io(format!("{}: {e}", dir.display())))
        };
        let bytes = len.saturating_add(OVERHEAD);
        let before = self.writing.fetch_add(bytes, Ordering::SeqCst);
        let writing = PendingWrite { bytes, of: self.writing.clone() };
        let disk = blocking(&self.runtime, stat).await?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let lacking = lacking(free, self.reserve, before, bytes);
        if lacking == 0 {
            return Ok(SpaceAnswer::Yes(writing));
        }
        let why = format!(
            "{} MiB of the disk with {} are free, and {} are held back for the node itself (option \
             blobs.reserve_bytes)",
            free >> 20,
            self.dir.display(),
            self.reserve >> 20,
        );
        Ok(SpaceAnswer::Lacks(lacking, why))
    }
}

/// Bytes that are missing for a write of `bytes` beside others of `before`.
fn lacking(free: u64, reserve: u64, before: u64, bytes: u64) -> u64 {
    reserve.saturating_add(before).saturating_add(bytes).saturating_sub(free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_and_the_writes_under_way_are_left_alone() {
        assert_eq!(lacking(100, 50, 20, 30), 0);
        assert_eq!(lacking(100, 50, 20, 31), 1);
        assert_eq!(lacking(10, 50, 0, 0), 40);
        assert_eq!(lacking(u64::MAX, u64::MAX, u64::MAX, u64::MAX), 0);
    }

    #[tokio::test]
    async fn what_is_being_written_counts_until_it_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpace::new(dir.path().to_owned(), 0, Handle::current());
        let Ok(SpaceAnswer::Yes(writing)) = space.take(1000).await else { panic!("no room") };
        assert_eq!(space.writing.load(Ordering::SeqCst), 1000 + OVERHEAD);
        drop(writing);
        assert!(matches!(space.take(u64::MAX).await, Ok(SpaceAnswer::Lacks(..))));
        assert_eq!(space.writing.load(Ordering::SeqCst), 0);
    }
}
