//! What the log stores in the engine: its regions, keys and entries.

use bytes::Bytes;
use faasm_wire::state::shards::{SHARDS, ShardId};
use raft::eraftpb::Entry;
use raft_engine::MessageExt;
use rkyv::{Archive, Deserialize, Serialize};

use super::trailer::CheckedRecord;

pub const KEY_METADATA: &[u8] = b"shard";
/// The number of the last commit. Logs of earlier releases do not have it.
pub const KEY_COMMITS: &[u8] = b"commits";
/// A random number that every commit repeats, from protocol version 14 on. Users cannot know it, so
/// it tells a real commit from a value that looks like one.
pub const KEY_LOG_ID: &[u8] = b"id";
/// The [`LogSummary`](super::summary::LogSummary) as of the last checkpoint.
pub const KEY_SUMMARY: &[u8] = b"summary";
/// The engine region for keys that belong to no shard.
pub const NODE_REGION: u64 = 1_000;
const FIRST_HASH_REGION: u64 = 2_000;
/// The context of an entry that stands for a record which this log has lost.
const LOST_RECORD: &[u8] = b"lost";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardRecord {
    /// The epoch of the primary that created the record.
    pub epoch: u64,
    pub seq: u64,
    /// Empty for a no-op.
    pub body: Bytes,
}

/// A record's epoch and sequence number.
pub type RecordPoint = (u64, u64);

/// The metadata that the engine stores with a shard's records.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardLogMetadata {
    /// The last compacted record. The log starts after it.
    pub base: RecordPoint,
    /// The first record of each epoch in the log.
    pub epoch_starts: Vec<RecordPoint>,
    /// The last valid record, if the engine still holds later ones that were truncated.
    pub end: Option<u64>,
    /// The checkpoint's file number, valid length and last applied record.
    pub checkpoint: Option<(u64, u64, u64)>,
    /// Whether the values are incomplete.
    pub blank: bool,
}

impl ShardLogMetadata {
    /// The metadata of a replica that must be rebuilt.
    pub const BLANK: Self =
        Self { base: (0, 0), epoch_starts: Vec::new(), end: None, checkpoint: None, blank: true };

    pub fn epoch_at(&self, seq: u64) -> u64 {
        let start = self.epoch_starts.iter().rfind(|(_, first)| *first <= seq);
        start.map_or(self.base.0, |(epoch, _)| *epoch)
    }

    /// The last record that the checkpoint includes.
    pub fn checkpointed(&self) -> u64 {
        self.checkpoint.map_or(0, |(_, _, applied)| applied)
    }

    /// The end of a log whose last entry in the engine is `last_entry`.
    pub fn last(&self, last_entry: u64) -> u64 {
        self.end.unwrap_or(last_entry).min(last_entry).max(self.base.1)
    }

    /// Moves the base of a log that ends at `last` to `through`.
    pub fn compact(&mut self, through: u64, last: u64) {
        assert!(through <= last, "a checkpoint is ahead of its log");
        self.base = (self.epoch_at(through), through);
        let next = self.epoch_starts.iter().skip(1).map(|(_, first)| *first);
        let removed = next.take_while(|first| *first <= through + 1).count();
        self.epoch_starts.drain(..removed);
        if last == through {
            self.epoch_starts.clear();
        }
    }
}

pub struct EngineEntries;

impl MessageExt for EngineEntries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// Adds a trailer if the log has an id.
pub fn to_entry(shard: ShardId, record: &ShardRecord, log_id: Option<u64>) -> Entry {
    let context =
        log_id.map(|id| CheckedRecord::new(shard, record).trailer(id)).unwrap_or_default();
    Entry {
        term: record.epoch,
        index: record.seq,
        data: record.body.clone(),
        context,
        ..Entry::new()
    }
}

/// Returns `None` for a lost record.
pub fn to_record(entry: Entry) -> Option<ShardRecord> {
    let record = ShardRecord { epoch: entry.term, seq: entry.index, body: entry.data };
    (entry.context != LOST_RECORD).then_some(record)
}

/// The placeholder of a lost record. `remains` is an encoded [`CheckedRecord`], or empty.
pub fn lost_record((epoch, seq): RecordPoint, remains: Bytes) -> Entry {
    let context = Bytes::from_static(LOST_RECORD);
    Entry { term: epoch, index: seq, data: remains, context, ..Entry::new() }
}

/// What a placeholder has of its record.
pub fn remains_of(entry: &Entry) -> Option<CheckedRecord> {
    (entry.context == LOST_RECORD).then(|| CheckedRecord::decode(&entry.data))?
}

/// The region of a shard's records and metadata.
pub fn region(shard: ShardId) -> u64 {
    u64::from(shard.0) + 1
}

pub fn hash_region(shard: ShardId) -> u64 {
    u64::from(shard.0) + FIRST_HASH_REGION
}

/// The inverse of [`region`].
pub fn shard_of(region: u64) -> Option<ShardId> {
    shard_from(region, 1)
}

/// The inverse of [`hash_region`].
pub fn shard_of_hashes(region: u64) -> Option<ShardId> {
    shard_from(region, FIRST_HASH_REGION)
}

fn shard_from(region: u64, first: u64) -> Option<ShardId> {
    let number = u16::try_from(region.checked_sub(first)?).ok()?;
    (number < SHARDS).then_some(ShardId(number))
}
