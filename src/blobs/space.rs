//! Disk space accounting. The blob store may use the free space of its disk, minus a reserve for
//! other data and minus the writes in flight.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::runtime::Handle;

use super::BlobError;
use super::blocking::blocking;

/// The space that a file needs besides its blob: the header, directory entry and block rounding.
const FILE_OVERHEAD: u64 = 8 << 10;

/// Cheap to clone.
#[derive(Clone)]
pub struct DiskSpace {
    dir: PathBuf,
    reserve: u64,
    in_flight: Arc<AtomicU64>,
    runtime: Handle,
}

pub enum SpaceResult {
    Reserved(SpaceReservation),
    /// The shortfall in bytes, and a message that explains it.
    Insufficient(u64, String),
}

/// Disk space for a write in flight, which is released when this is dropped.
pub struct SpaceReservation {
    bytes: u64,
    in_flight: Arc<AtomicU64>,
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        self.in_flight.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

impl DiskSpace {
    /// Accounts for the file system that contains `dir`.
    pub fn new(dir: PathBuf, reserve: u64, runtime: Handle) -> Self {
        Self { dir, reserve, in_flight: Arc::default(), runtime }
    }

    /// Tries to reserve space for a blob of `len` bytes.
    pub async fn try_reserve(&self, len: u64) -> Result<SpaceResult, BlobError> {
        let dir = self.dir.clone();
        let stat = move || {
            rustix::fs::statvfs(&dir)
                .map_err(|e| BlobError::Io(format!("statvfs of {} failed: {e}", dir.display())))
        };
        let bytes = len.saturating_add(FILE_OVERHEAD);
        let in_flight = self.in_flight.fetch_add(bytes, Ordering::SeqCst);
        let reservation = SpaceReservation { bytes, in_flight: self.in_flight.clone() };
        let disk = blocking(&self.runtime, stat).await?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let missing = shortfall(free, self.reserve, in_flight, bytes);
        if missing == 0 {
            return Ok(SpaceResult::Reserved(reservation));
        }
        let reason = format!(
            "the disk of {} has {} MiB free, and {} MiB are reserved for the node itself (setting \
             blobs.reserve_bytes)",
            self.dir.display(),
            free >> 20,
            self.reserve >> 20,
        );
        Ok(SpaceResult::Insufficient(missing, reason))
    }
}

/// The number of bytes by which a write exceeds the available space.
fn shortfall(free: u64, reserve: u64, in_flight: u64, bytes: u64) -> u64 {
    reserve.saturating_add(in_flight).saturating_add(bytes).saturating_sub(free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_and_writes_in_flight_are_not_available() {
        assert_eq!(shortfall(100, 50, 20, 30), 0);
        assert_eq!(shortfall(100, 50, 20, 31), 1);
        assert_eq!(shortfall(10, 50, 0, 0), 40);
        assert_eq!(shortfall(u64::MAX, u64::MAX, u64::MAX, u64::MAX), 0);
    }

    #[tokio::test]
    async fn a_reservation_counts_until_it_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpace::new(dir.path().to_owned(), 0, Handle::current());
        let Ok(SpaceResult::Reserved(reservation)) = space.try_reserve(1000).await else {
            panic!("the disk is full")
        };
        assert_eq!(space.in_flight.load(Ordering::SeqCst), 1000 + FILE_OVERHEAD);
        drop(reservation);
        assert!(matches!(space.try_reserve(u64::MAX).await, Ok(SpaceResult::Insufficient(..))));
        assert_eq!(space.in_flight.load(Ordering::SeqCst), 0);
    }
}
