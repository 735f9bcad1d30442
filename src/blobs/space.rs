//! Disk space accounting. The blob store may use the free space of its disk, minus a reserve for
//! other data and minus the writes in flight.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::runtime::Handle;

use super::BlobError;
use super::blocking::blocking;

/// The space that a file needs in addition to its blob: the header, the directory entry and
/// rounding to blocks.
const OVERHEAD: u64 = 8 << 10;

/// Cheap to clone.
#[derive(Clone)]
pub struct DiskSpace {
    dir: PathBuf,
    reserve: u64,
    writing: Arc<AtomicU64>,
    runtime: Handle,
}

pub enum SpaceAnswer {
    Yes(PendingWrite),
    /// The shortfall in bytes, and a message that explains it.
    Lacks(u64, String),
}

/// Disk space for a write in flight, which is released when this is dropped.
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
    /// Accounts for the file system that contains `dir`.
    pub fn new(dir: PathBuf, reserve: u64, runtime: Handle) -> Self {
        Self { dir, reserve, writing: Arc::default(), runtime }
    }

    /// Tries to reserve space for a blob of `len` bytes.
    pub async fn take(&self, len: u64) -> Result<SpaceAnswer, BlobError> {
        let dir = self.dir.clone();
        let stat = move || {
            rustix::fs::statvfs(&dir)
                .map_err(|e| BlobError::Io(format!("statvfs of {} failed: {e}", dir.display())))
        };
        let bytes = len.saturating_add(OVERHEAD);
        let before = self.writing.fetch_add(bytes, Ordering::SeqCst);
        let writing = PendingWrite { bytes, of: self.writing.clone() };
        let disk = blocking(&self.runtime, stat).await?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let missing = lacking(free, self.reserve, before, bytes);
        if missing == 0 {
            return Ok(SpaceAnswer::Yes(writing));
        }
        let why = format!(
            "the disk of {} has {} MiB free, and {} MiB are reserved for the node itself (setting \
             blobs.reserve_bytes)",
            self.dir.display(),
            free >> 20,
            self.reserve >> 20,
        );
        Ok(SpaceAnswer::Lacks(missing, why))
    }
}

/// The number of bytes by which a write exceeds the available space.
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
        let Ok(SpaceAnswer::Yes(writing)) = space.take(1000).await else {
            panic!("the disk is full")
        };
        assert_eq!(space.writing.load(Ordering::SeqCst), 1000 + OVERHEAD);
        drop(writing);
        assert!(matches!(space.take(u64::MAX).await, Ok(SpaceAnswer::Lacks(..))));
        assert_eq!(space.writing.load(Ordering::SeqCst), 0);
    }
}
