//! The in-memory state of one stored replica: its log and its values.

use std::collections::VecDeque;

use faasm_wire::state::shards::{ShardId, StateKey};

use super::StoreError;
use super::checkpoint::FullCheckpointSize;
use super::error::ReplicaFault;
use super::failed_record::FailedRecordChange;
use super::files::ShardFiles;
use super::import::StoreImport;
use super::log::{RecordPoint, ShardLogMetadata, ShardRecord};
use crate::replica::ReplicaDoubt;
use crate::values::{ApplyFault, ShardValues, StoredValue};

/// The most bytes of unapplied records to cache. This exceeds what can be in flight to a follower
/// awaiting commit. Evicted records are read from disk.
const MAX_TAIL_BYTES: usize = 8 << 20;

/// How long a chunk list is kept for an importer that fetches it in parts.
pub const EXPORT_TIMEOUT_MS: u64 = 30_000;

/// The state of a shard on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenedShard {
    /// The last compacted record. The log starts after it.
    pub base: RecordPoint,
    /// The first record of each epoch in the log.
    pub epoch_starts: Vec<RecordPoint>,
    /// The last record in the log, or the base if the log is empty.
    pub last: u64,
    /// The last record that the values reflect.
    pub applied: u64,
    /// Whether the values are incomplete, because of corruption or an unfinished import.
    pub blank: bool,
    /// Whether the disk has no trace of the shard.
    pub is_new: bool,
    /// A description of the corruption, if any.
    pub damage: Option<String>,
    pub doubt: ReplicaDoubt,
}

/// The bounds of a shard's log, and a cache of its unapplied records.
#[derive(Debug, Default)]
pub struct ShardLogState {
    /// As last committed to the engine.
    pub metadata: ShardLogMetadata,
    pub last: u64,
    /// The most recent unapplied records.
    pub tail: VecDeque<ShardRecord>,
    pub tail_bytes: usize,
    /// No other replica needs the records up to this one.
    pub compactable: u64,
    /// Whether the disk has no trace of the shard.
    pub is_new: bool,
    /// Incremented when the replica is reset, to invalidate a checkpoint in progress.
    pub generation: u64,
}

impl ShardLogState {
    pub fn push(&mut self, records: &[ShardRecord]) {
        for record in records {
            assert_eq!(record.seq, self.last + 1, "an append left a gap in the log");
            self.last = record.seq;
            self.tail_bytes += record.body.len();
            self.tail.push_back(record.clone());
        }
        while self.tail_bytes > MAX_TAIL_BYTES
            && let Some(record) = self.tail.pop_front()
        {
            self.tail_bytes -= record.body.len();
        }
    }

    /// Evicts the cached records that `keep` rejects.
    pub fn retain_tail(&mut self, keep: impl Fn(u64) -> bool) {
        self.tail.retain(|record| keep(record.seq));
        self.tail_bytes = self.tail.iter().map(|record| record.body.len()).sum();
    }

    /// The records `seq..=through`, if the first is cached.
    pub fn cached_records(&self, seq: u64, through: u64) -> Option<Vec<ShardRecord>> {
        let first = self.tail.front()?.seq;
        let skip = usize::try_from(seq.checked_sub(first)?).ok()?;
        let count = usize::try_from((through + 1).checked_sub(seq)?).ok()?;
        let records: Vec<_> = self.tail.iter().skip(skip).take(count).cloned().collect();
        (!records.is_empty()).then_some(records)
    }
}

#[derive(Debug)]
pub struct StoredShard {
    pub values: ShardValues,
    pub files: ShardFiles,
    /// The failure that makes the replica unusable, if any.
    pub(super) fault: Option<ReplicaFault>,
    pub full_checkpoint: FullCheckpointSize,
    /// Set if the log may not have committed the last checkpoint, or if its file is damaged.
    pub needs_full_checkpoint: bool,
    /// The partially applied record.
    pub partial_record: Option<ShardRecord>,
    pub(super) failed_record_change: Option<FailedRecordChange>,
    pub import: Option<StoreImport>,
    /// Values whose chunks are being listed for an importer, each with an expiry time.
    pub exports: Vec<(StateKey, StoredValue, u64)>,
}

impl StoredShard {
    pub fn new(files: ShardFiles) -> Self {
        Self {
            values: ShardValues::default(),
            files,
            fault: None,
            full_checkpoint: FullCheckpointSize::default(),
            needs_full_checkpoint: false,
            partial_record: None,
            failed_record_change: None,
            import: None,
            exports: Vec::new(),
        }
    }

    /// Clears all in-memory state, including snapshots and buffered writes.
    pub fn reset(&mut self) {
        self.values.snapshots.clear();
        self.files.retained().free(&mut self.values.snapshots.freed_slots);
        self.files.discard_pending();
        self.values = ShardValues::default();
        self.fault = None;
        (self.full_checkpoint, self.needs_full_checkpoint) = (FullCheckpointSize::default(), false);
        (self.partial_record, self.import) = (None, None);
        self.failed_record_change = None;
        self.exports.clear();
    }

    /// Performs the pending change to the file that names a failed record, if there is one.
    pub(super) fn save_failed_record(&mut self) -> std::io::Result<()> {
        if let Some(change) = self.failed_record_change {
            change.perform(self.files.dir())?;
            self.failed_record_change = None;
        }
        Ok(())
    }

    /// Marks the replica as damaged if the fault is evidence of that. Returns the error to report.
    pub fn record_fault(&mut self, shard: ShardId, fault: &ApplyFault) -> StoreError {
        if let ApplyFault::Damaged(reason) = fault {
            self.fault = Some(ReplicaFault::Damaged(reason.clone()));
        }
        StoreError::from_fault(shard, fault)
    }
}
