//! One copy: the outline of its log, and its values.

use std::collections::VecDeque;

use super::StoreError;
use super::files::ShardFiles;
use super::import::StoreImport;
use super::log::{RecordPoint, ShardNote, ShardRecord};
use crate::state::values::{ApplyFault, ShardValues, StoredValue};
use crate::wire::shards::{ShardId, StateKey};

/// Most bytes of records that are kept in memory until they are applied: more than can be under way to a copy
/// and wait for their commit, as the others are read from the disk.
const MAX_TAIL: usize = 8 << 20;

/// How long a list of chunks is kept for the copy that asks for it, in milliseconds.
pub const EXPORT_MS: u64 = 30_000;

/// What was found of a shard on the disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenedShard {
    /// The log begins behind this record.
    pub before: RecordPoint,
    /// Where each term in the log begins, in order.
    pub starts: Vec<RecordPoint>,
    /// The last record in the log; `before`'s when it is empty.
    pub last: u64,
    /// The values hold the records up to here.
    pub applied: u64,
    /// The values are not whole: damaged, or an import was not finished.
    pub blank: bool,
    /// Nothing was there.
    pub is_new: bool,
    /// What was found to be damaged.
    pub damage: Option<String>,
}

/// The log of a shard, without the records that are applied.
#[derive(Debug, Default)]
pub struct ShardOutline {
    /// As in the engine.
    pub note: ShardNote,
    /// The last record.
    pub last: u64,
    /// The last records, if they are not too many.
    pub tail: VecDeque<ShardRecord>,
    /// Bytes of those.
    pub tail_bytes: usize,
    /// What the log need not keep for others.
    pub free: u64,
    /// The disk knew nothing of it.
    pub is_new: bool,
    /// How often the copy was started again: results from before do not apply to it.
    pub life: u64,
}

impl ShardOutline {
    /// Notes records that are appended.
    pub fn push(&mut self, records: &[ShardRecord]) {
        for record in records {
            self.last = record.seq;
            self.tail_bytes += record.body.len();
            self.tail.push_back(record.clone());
        }
        while self.tail_bytes > MAX_TAIL
            && let Some(record) = self.tail.pop_front()
        {
            self.tail_bytes -= record.body.len();
        }
    }

    /// Forgets records that are applied or cut off.
    pub fn drop_tail(&mut self, keep: impl Fn(u64) -> bool) {
        self.tail.retain(|record| keep(record.seq));
        self.tail_bytes = self.tail.iter().map(|record| record.body.len()).sum();
    }

    /// The records from this one on, if they are in memory.
    pub fn from(&self, seq: u64, through: u64) -> Option<Vec<ShardRecord>> {
        let first = self.tail.front()?.seq;
        let skip = usize::try_from(seq.checked_sub(first)?).ok()?;
        let count = usize::try_from((through + 1).checked_sub(seq)?).ok()?;
        let records: Vec<_> = self.tail.iter().skip(skip).take(count).cloned().collect();
        (!records.is_empty()).then_some(records)
    }

    /// The term of a record.
    pub fn term(&self, seq: u64) -> u64 {
        let starts = self.note.starts.iter().rev();
        starts
            .clone()
            .find(|(_, first)| *first <= seq)
            .map_or(self.note.before.0, |(term, _)| *term)
    }
}

/// The values of a shard, and their files.
#[derive(Debug)]
pub struct StoredShard {
    /// Without their bytes.
    pub values: ShardValues,
    /// Their bytes.
    pub files: ShardFiles,
    /// Why the copy cannot be used any more, if so.
    pub damage: Option<String>,
    /// How long the last whole checkpoint was.
    pub whole: u64,
    /// Whether the log may not mention the last checkpoint. Then the next one is complete.
    pub unnoted: bool,
    /// The record that is applied in part.
    pub long: Option<ShardRecord>,
    /// How the copy is being made whole.
    pub import: Option<StoreImport>,
    /// Values whose chunks are being listed for another copy, and until when.
    pub exports: Vec<(StateKey, StoredValue, u64)>,
}

impl StoredShard {
    /// With nothing in it.
    pub fn new(files: ShardFiles) -> Self {
        Self {
            values: ShardValues::default(),
            files,
            damage: None,
            whole: 0,
            unnoted: false,
            long: None,
            import: None,
            exports: Vec::new(),
        }
    }

    /// Forgets the values, who reads them, and what was to be written of them.
    pub fn forget(&mut self) {
        self.values.snapshots.clear();
        self.files.kept().free(&mut self.values.snapshots.freed);
        self.files.forget();
        (self.values, self.damage) = (ShardValues::default(), None);
        (self.whole, self.unnoted) = (0, false);
        (self.long, self.import) = (None, None);
        self.exports.clear();
    }

    /// Something went wrong with it: if it was more than a want of room, it cannot be used.
    pub fn failed(&mut self, shard: ShardId, fault: &ApplyFault) -> StoreError {
        if *fault != ApplyFault::Full {
            self.damage = Some(fault.to_string());
        }
        StoreError::copy(shard, fault)
    }
}
