//! Admission control for disk space and inodes. A reserve of both stays free, so that checkpoints
//! and operations that free space still succeed when client writes are rejected.

use std::time::{Duration, Instant};

use faasm_util::clock;

use super::ShardStore;

/// How long a measurement of free disk space is reused. Measuring for every write would take longer
/// than deciding it. The reserve covers what other writers use in the meantime.
const FREE_SPACE_TTL: Duration = Duration::from_millis(20);
/// Enough for a new checkpoint file in every shard, and for the files of the writes in flight. A
/// small file system keeps a quarter of its inodes instead.
const RESERVED_INODES: u64 = 512;

/// The most recent measurement, minus the writes since.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FreeSpace {
    pub measured_at: Option<Instant>,
    pub bytes: u64,
    /// The free inodes beyond the reserve.
    pub spare_inodes: u64,
}

impl ShardStore {
    /// Whether a client write of this size leaves the whole reserve free.
    pub fn has_space(&self, bytes: u64) -> bool {
        let free = self.free_space();
        free.bytes >= bytes.saturating_add(self.options.reserve) && free.spare_inodes > 0
    }

    /// The free space beyond the reserve.
    pub fn spare_bytes(&self) -> u64 {
        self.free_bytes().saturating_sub(self.options.reserve)
    }

    /// Whether replicating this many bytes from a primary leaves half of the reserve free.
    pub fn has_space_for_replication(&self, bytes: u64) -> bool {
        self.free_bytes() >= bytes.saturating_add(self.options.reserve / 2)
    }

    /// Whether logging this many bytes leaves a quarter of the reserve free. This applies even to
    /// operations that free space.
    pub fn has_log_space(&self, bytes: u64) -> bool {
        self.free_bytes() >= bytes.saturating_add(self.options.reserve / 4)
    }

    pub fn free_bytes(&self) -> u64 {
        self.free_space().bytes
    }

    /// The free inodes beyond the reserve, or `u64::MAX` if the file system has no limit.
    pub fn spare_inodes(&self) -> u64 {
        self.free_space().spare_inodes
    }

    fn free_space(&self) -> FreeSpace {
        let mut free = self.free_space.lock();
        let now = clock::now();
        if free.measured_at.is_none_or(|at| now.saturating_duration_since(at) >= FREE_SPACE_TTL) {
            *free = FreeSpace { measured_at: Some(now), ..FreeSpace::default() };
            if let Ok(space) = self.values_dir.space() {
                free.bytes = space.free_bytes;
                free.spare_inodes = match space.total_inodes {
                    0 => u64::MAX,
                    total => space.free_inodes.saturating_sub(RESERVED_INODES.min(total / 4)),
                };
            }
        }
        *free
    }

    /// Replaces the measurement of free disk space for the rest of a test.
    #[cfg(test)]
    pub fn assume_free_bytes(&self, bytes: u64) {
        let measured_at = Some(clock::now() + Duration::from_secs(3600));
        *self.free_space.lock() = FreeSpace { measured_at, bytes, spare_inodes: u64::MAX };
    }

    /// Deducts upcoming records from the estimate. Each of them may create a file.
    pub(super) fn deduct_space(&self, bytes: u64, records: u64) {
        let mut free = self.free_space.lock();
        free.bytes = free.bytes.saturating_sub(bytes);
        if free.spare_inodes > 0 && free.spare_inodes <= records {
            // Most records create no file, so only a measurement may end the admission of writes.
            free.measured_at = None;
        }
        free.spare_inodes = free.spare_inodes.saturating_sub(records);
    }
}
