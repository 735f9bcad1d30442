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
//! last checkpoint and replays the log.
//!
//! # Failures
//! No failure changes or deletes a replica. Only `removal` does that, and it requires a proof.
//! - [`StoreError::Corrupt`]: one value or durable call is damaged, and `repair` restores it from
//!   other replicas. Before protocol version 14, the whole replica counts as damaged instead.
//! - [`StoreError::Replica`], [`OpenedShard::damage`] or [`OpenedShard::blank`]: the replica must
//!   be rebuilt from another.
//! - [`StoreError::Log`]: all replicas on the node go out of service, and the node stops. The next
//!   start recovers what is intact.
//! - [`StoreError::Full`] and [`StoreError::Io`]: the replica is intact. It goes out of service,
//!   and [`ShardStore::reload`] brings it back when the cause is gone. On a full disk, writes are
//!   normally rejected before they are logged; see `space`.
//!
//! # Rebuilding a replica
//! Call [`ShardStore::import_begin`]. Then alternate between [`ShardStore::export`] on the source
//! and [`ShardStore::import`] here, until there are no more requests. The replica is blank until
//! [`ShardStore::import_finish`], which can complete many imports at once. A damaged replica waits
//! in the `quarantine` until its replacement is complete.
//!
//! If no replica is left to rebuild from, [`offline`] salvages what it can.

mod capacity;
mod checkpoint;
mod checkpoint_file;
mod checkpoint_items;
mod diff;
mod diff_messages;
pub mod disk;
mod doubts;
mod error;
mod failed_record;
mod files;
mod held_chunks;
mod import;
mod import_hashes;
mod load;
mod local_read;
mod log;
pub mod offline;
mod old_rows;
mod open;
mod open_files;
mod quarantine;
mod read;
mod removal;
mod repair;
mod salvage;
mod scratch_files;
mod shard;
mod space;
#[cfg(test)]
mod test_access;
mod write;
mod write_back;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use faasm_wire::protocol::ClusterVersion;
use faasm_wire::state::shards::ShardId;
use parking_lot::{Mutex, MutexGuard};

pub use capacity::{MetadataCount, is_last_part};
pub use checkpoint::{CheckpointRun, CheckpointStep, CheckpointSummary, CompactedShards};
pub use diff::UnreplayedData;
use disk::{DiskFile, DiskPath};
pub use error::StoreError;
#[cfg(test)]
pub use log::test_access::ReadableHashes;
pub use log::{CheckedRecord, LogFileSizes, RecordPoint, SUMMARY_FILE, ShardRecord};
pub use quarantine::QuarantineRelease;
pub use removal::{DeletionProof, OldReplica};
pub use repair::{DamagedParts, VerifyFindings, VerifyScope};
pub use shard::OpenedShard;
use shard::{ShardLogState, StoredShard};
#[cfg(test)]
pub use test_access::unreadable_records;
pub use write::{AppliedBatch, LogWrite};

pub use crate::replica::{ReplicaDoubt, ReplicaTrust};

/// The subdirectories of a store.
const LOG_DIR: &str = "log";
const VALUES_DIR: &str = "values";

#[derive(Debug, Clone)]
pub struct StoreOptions {
    pub dir: DiskPath,
    pub version: ClusterVersion,
    /// The bytes of disk space to keep free.
    pub reserve: u64,
    /// The log size that triggers a checkpoint.
    pub log_bytes: u64,
    pub log_files: LogFileSizes,
    /// The id of a new log, for a simulation. Otherwise it is random, so that users cannot know it.
    pub new_log_id: Option<u64>,
    /// The bytes of records to apply in one turn of the driver.
    pub apply_bytes: usize,
    /// Whether the cluster has other nodes, from which a corrupt log can be recovered. Without them
    /// a corrupt log is an error.
    pub has_peers: bool,
    /// Whether the node has had a store before, so that an empty one means that it was lost.
    pub has_existed: bool,
    /// Whether the node has run with another store since it last ran with this one, which may
    /// therefore lack acknowledged writes.
    pub is_outdated: bool,
    /// The most value files to keep open.
    pub open_files: usize,
    /// Whether the directory is deleted when the node stops.
    pub is_temporary: bool,
}

impl StoreOptions {
    pub fn new(dir: PathBuf) -> Self {
        Self {
            dir: DiskPath::os(dir),
            version: ClusterVersion::default(),
            reserve: 256 << 20,
            log_bytes: 128 << 20,
            log_files: LogFileSizes::default(),
            new_log_id: None,
            apply_bytes: 1 << 20,
            has_peers: true,
            has_existed: false,
            is_outdated: false,
            open_files: 128,
            is_temporary: false,
        }
    }
}

/// The storage of all replicas on this node.
pub struct ShardStore {
    options: StoreOptions,
    log: log::ShardLog,
    doubts: Arc<doubts::StoredDoubts>,
    quarantine: Arc<quarantine::Quarantine>,
    open_files: Arc<open_files::OpenValueFiles>,
    /// Opened before the first write and kept open for `syncfs`, which is only certain to report
    /// write-back errors that happened after its descriptor was opened.
    values_dir: DiskFile,
    log_states: Vec<Mutex<ShardLogState>>,
    shards: Vec<Mutex<StoredShard>>,
    /// Held while the log is written.
    writer: Mutex<()>,
    /// The number of the latest checkpoint. The lock serialises the steps of checkpoints and the
    /// completion of imports. It is held during slow disk I/O, so latency-sensitive paths must not
    /// take it.
    checkpoints: Mutex<u64>,
    /// Whether a checkpoint is needed to repair or upgrade something.
    is_checkpoint_requested: AtomicBool,
    /// Whether a checkpoint may be in the format from before protocol version 14.
    has_old_checkpoints: AtomicBool,
    log_size_after_checkpoint: AtomicU64,
    free_space: Mutex<space::FreeSpace>,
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

    /// Locks a replica, or fails if it is out of service.
    fn lock_usable(&self, shard: ShardId) -> Result<MutexGuard<'_, StoredShard>, StoreError> {
        let mut replica = self.shard(shard)?.lock();
        if let Some(fault) = &replica.fault {
            return Err(fault.to_error(shard));
        }
        replica.values.repairs |= self.repairs();
        Ok(replica)
    }

    fn log_state(&self, shard: ShardId) -> Result<&Mutex<ShardLogState>, StoreError> {
        self.log_states.get(usize::from(shard.0)).ok_or_else(|| unknown_shard(shard))
    }

    /// Frees the log's write buffer, and closes files that were unused since the last call.
    pub fn release_idle_resources(&self) {
        self.log.free_buffer();
        self.open_files.close_idle();
    }

    pub fn is_temporary(&self) -> bool {
        self.options.is_temporary
    }

    /// Replaces what a replica must remember. [`Self::save_doubts`] makes it durable. Returns
    /// whether the replica has forgotten its witnesses.
    pub fn set_doubt(&self, shard: ShardId, doubt: ReplicaDoubt) -> bool {
        let has_forgotten =
            doubt.witnesses.is_empty() && !self.doubts.get(shard).witnesses.is_empty();
        self.doubts.set(shard, doubt);
        has_forgotten
    }

    pub fn save_doubts(&self) -> Result<(), StoreError> {
        self.doubts.save()
    }
}

fn unknown_shard(shard: ShardId) -> StoreError {
    StoreError::InvalidRequest(format!("{shard} does not exist"))
}

#[cfg(test)]
mod tests;
