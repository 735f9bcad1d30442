//! On-disk storage for this node's shard replicas: a write-ahead log, value files and checkpoints.
//!
//! All methods block, and may be called from any thread. [`ShardStore::write`] logs the records of
//! many shards with one fsync (group commit), and [`ShardStore::apply`] applies them to the value
//! files once they are committed. Reads never wait for an fsync. [`values`](crate::values)
//! defines what operations and records mean.
//!
//! # Checkpoints
//! [`ShardStore::checkpoint`] makes the values durable and compacts the log. Call it when
//! [`ShardStore::needs_checkpoint`] returns true, every minute, and at shutdown. Recovery loads the
//! last checkpoint and replays the log. Chunks that the replay writes partially are hashed again
//! rather than verified.
//!
//! # Failures
//! - [`StoreError::Replica`], [`OpenedShard::damage`] or [`OpenedShard::blank`]: the replica must
//!   be [wiped](ShardStore::wipe) and rebuilt from another.
//! - [`StoreError::Log`]: all replicas on the node go out of service, and the node stops. The next
//!   start recovers what is intact.
//! - [`StoreError::Full`]: the replica is intact and must not be wiped, because the other disks may
//!   be full too. It goes out of service, and resumes from [`ShardStore::shard_status`] when there
//!   is space. Writes are normally rejected before they are logged: `reserve` bytes stay free, half
//!   of them for operations that free space.
//! - [`OpenedShard::is_new`]: the disk has no trace of the shard. If the store [is
//!   new](ShardStore::is_new) but the node is not, the disk was lost, and the node's replicas must
//!   be wiped as blank.
//!
//! # Rebuilding a replica
//! Call [`ShardStore::import_begin`]. Then alternate between [`ShardStore::export`] on the source
//! and [`ShardStore::import`] here, until there are no more requests. The replica is blank until
//! [`ShardStore::import_finish`], which can complete many imports at once.

mod checkpoint;
mod checkpoint_file;
mod diff;
mod error;
mod files;
mod import;
mod local_read;
mod log;
mod log_files;
mod open;
mod read;
mod shard;
mod write;
mod write_back;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use faasm_wire::shards::ShardId;
use parking_lot::{Mutex, MutexGuard};

pub use checkpoint::CompactedShards;
pub use diff::UnreplayedData;
pub use error::StoreError;
pub use log::{RecordPoint, ShardRecord};
pub use shard::OpenedShard;
use shard::{ShardLogState, StoredShard};
pub use write::{AppliedBatch, LogWrite};

/// How long a measurement of free disk space is reused. Measuring for every write would take longer
/// than deciding it. The reserve covers what other writers use in the meantime.
const FREE_SPACE_TTL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone)]
pub struct StoreOptions {
    pub dir: PathBuf,
    /// The bytes of disk space to keep free.
    pub reserve: u64,
    /// The log size that triggers a checkpoint.
    pub log_bytes: u64,
    /// Whether the cluster has other nodes, from which a corrupt log can be recovered. Without them
    /// a corrupt log is an error, and nothing is wiped.
    pub has_peers: bool,
    /// Whether the directory is deleted when the node stops.
    pub is_temporary: bool,
}

impl StoreOptions {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir, reserve: 256 << 20, log_bytes: 128 << 20, has_peers: true, is_temporary: false }
    }
}

/// The storage of all replicas on this node.
pub struct ShardStore {
    options: StoreOptions,
    is_new: bool,
    log: log::ShardLog,
    /// Opened before the first write and kept open for `syncfs`, which is only certain to report
    /// write-back errors that happened after its descriptor was opened.
    values_dir: std::fs::File,
    log_states: Vec<Mutex<ShardLogState>>,
    shards: Vec<Mutex<StoredShard>>,
    /// Held while the log is written.
    writer: Mutex<()>,
    /// Serialises checkpoints and the completion of imports. It is held during slow disk I/O, so
    /// latency-sensitive paths must not take it.
    checkpoints: Mutex<()>,
    log_size_after_checkpoint: AtomicU64,
    /// When free disk space was last measured, and the estimate in bytes.
    free_space: Mutex<(Option<Instant>, u64)>,
}

impl ShardStore {
    fn shard(&self, shard: ShardId) -> Result<&Mutex<StoredShard>, StoreError> {
        self.shards.get(usize::from(shard.0)).ok_or_else(|| unknown_shard(shard))
    }

    /// Whether the log has failed. Only a restart of the node can determine what is durable.
    pub fn has_failed(&self) -> bool {
        self.log.has_failed()
    }

    /// Locks several replicas in ascending order, to avoid deadlock.
    fn lock_shards(
        &self,
        shards: &[ShardId],
    ) -> Result<Vec<(ShardId, MutexGuard<'_, StoredShard>)>, StoreError> {
        let shards: BTreeSet<ShardId> = shards.iter().copied().collect();
        shards.into_iter().map(|shard| Ok((shard, self.shard(shard)?.lock()))).collect()
    }

    /// Locks a replica, or fails if it is damaged.
    fn lock_usable(&self, shard: ShardId) -> Result<MutexGuard<'_, StoredShard>, StoreError> {
        let replica = self.shard(shard)?.lock();
        match &replica.damage {
            Some(reason) => Err(StoreError::Replica { shard, reason: reason.clone() }),
            None => Ok(replica),
        }
    }

    fn log_state(&self, shard: ShardId) -> Result<&Mutex<ShardLogState>, StoreError> {
        self.log_states.get(usize::from(shard.0)).ok_or_else(|| unknown_shard(shard))
    }

    /// Frees the log's write buffer, and closes files that were unused since the last call. Skips
    /// replicas that are locked.
    pub fn release_idle_resources(&self) {
        self.log.free_buffer();
        let replicas = self.shards.iter().filter_map(Mutex::try_lock);
        replicas.for_each(|replica| replica.files.close_idle());
    }

    /// Whether a client write of this size leaves the whole reserve free.
    pub fn has_space(&self, bytes: u64) -> bool {
        self.free_bytes() >= bytes.saturating_add(self.options.reserve)
    }

    pub fn is_temporary(&self) -> bool {
        self.options.is_temporary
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

    /// The most recent measurement of free disk space, minus the writes since.
    pub fn free_bytes(&self) -> u64 {
        let mut free = self.free_space.lock();
        let now = Instant::now();
        if free.0.is_none_or(|since| now.saturating_duration_since(since) >= FREE_SPACE_TTL) {
            let stat = rustix::fs::statvfs(&self.options.dir);
            *free = (Some(now), stat.map_or(0, |stat| stat.f_bavail * stat.f_frsize));
        }
        free.1
    }

    /// Replaces the measurement of free disk space for the rest of a test.
    #[cfg(test)]
    pub fn assume_free_bytes(&self, bytes: u64) {
        *self.free_space.lock() = (Some(Instant::now() + Duration::from_secs(3600)), bytes);
    }

    /// Deducts an upcoming write from the estimate of free space.
    fn deduct_space(&self, bytes: u64) {
        let mut free = self.free_space.lock();
        free.1 = free.1.saturating_sub(bytes);
    }
}

fn unknown_shard(shard: ShardId) -> StoreError {
    StoreError::InvalidRequest(format!("{shard} does not exist"))
}

#[cfg(test)]
mod tests;
