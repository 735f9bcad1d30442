//! Writes a new log from what is readable of a damaged one.
//!
//! The new log starts at each shard's checkpoint, so damage to older records loses nothing. A later
//! record that is unreadable gets a placeholder with its epoch, by which another replica can supply
//! it. The placeholder also holds whatever is left of the record.

use std::collections::BTreeMap;
use std::io;

use faasm_wire::state::shards::ShardId;
use protobuf::Message;
use raft::eraftpb::Entry;
use raft_engine::LogBatch;

use super::batches::{Batch, BatchItem, LogFileContents};
use super::inspection::DamagedLog;
use super::layout::{
    EngineEntries, KEY_COMMITS, KEY_LOG_ID, KEY_METADATA, KEY_SUMMARY, NODE_REGION, RecordPoint,
    ShardRecord, hash_region, lost_record, region, shard_of, shard_of_hashes, to_entry, to_record,
};
use super::summary::LogSummary;
use super::trailer::CheckedRecord;
use super::{FORMAT, KEY_FORMAT, LogOptions, open_engine};
use crate::store::disk::DiskPath;

/// The bytes of entries after which a batch is written.
const BATCH_BYTES: usize = 4 << 20;

/// The contents of the new log.
pub struct SalvagedLog {
    pub(super) summary: LogSummary,
    pub(super) records: BTreeMap<(ShardId, u64), ShardRecord>,
    /// The needed records whose payloads are partly damaged.
    remains: BTreeMap<(ShardId, u64), CheckedRecord>,
    pub(super) hashes: BTreeMap<ShardId, Vec<Entry>>,
}

impl SalvagedLog {
    /// Reads the files of the damaged log in `dir`.
    pub fn read(dir: &DiskPath, damaged: DamagedLog) -> io::Result<Self> {
        let mut summary = damaged.expected;
        for shard in &mut summary.shards {
            if let Some(metadata) = &mut shard.metadata {
                metadata.end = None;
                if metadata.checkpointed() > metadata.base.1 {
                    metadata.compact(metadata.checkpointed(), shard.last);
                }
            }
        }
        summary.commit += 1;
        let log_id = summary.log_id;
        let mut salvaged = Self {
            summary,
            records: BTreeMap::new(),
            remains: BTreeMap::new(),
            hashes: BTreeMap::new(),
        };
        for name in &damaged.files {
            let file = LogFileContents::read(dir, name)?;
            file.batches(Some(log_id)).for_each(|batch| salvaged.add(&batch));
        }
        for name in damaged.files.iter().rev() {
            if salvaged.lost_records().next().is_none() {
                break;
            }
            let file = LogFileContents::read(dir, name)?;
            CheckedRecord::find_all(&file.bytes, log_id).for_each(|it| salvaged.add_checked(it));
        }
        Ok(salvaged)
    }

    fn add(&mut self, batch: &Batch<'_>) {
        for (region, item) in &batch.items {
            let BatchItem::Entries { positions, .. } = item else { continue };
            let encoded = positions.iter().filter_map(|at| batch.entries.get(at.clone()));
            for entry in encoded.filter_map(|encoded| Entry::parse_from_bytes(encoded).ok()) {
                if let Some(shard) = shard_of(*region) {
                    self.add_record(shard, entry, batch.is_intact);
                } else if let Some(shard) = shard_of_hashes(*region) {
                    self.add_hashes(shard, entry, batch.is_intact);
                }
            }
        }
    }

    fn is_needed(&self, shard: ShardId, (epoch, seq): RecordPoint) -> bool {
        let Some(expected) = self.summary.shards.get(usize::from(shard.0)) else { return false };
        expected.metadata.as_ref().is_some_and(|metadata| {
            // The epoch tells a record from one that was truncated.
            (metadata.base.1 + 1..=expected.last).contains(&seq) && epoch == metadata.epoch_at(seq)
        })
    }

    fn add_record(&mut self, shard: ShardId, entry: Entry, is_verified: bool) {
        let trailer = entry.context.clone();
        if let Some(record) = to_record(entry)
            && self.is_needed(shard, (record.epoch, record.seq))
            && (is_verified || CheckedRecord::new(shard, &record).matches(&trailer))
        {
            self.records.insert((shard, record.seq), record);
        }
    }

    /// A damaged hash does no harm, because it matches no chunk.
    fn add_hashes(&mut self, shard: ShardId, entry: Entry, is_verified: bool) {
        let metadata = &self.summary.shards[usize::from(shard.0)].metadata;
        let last = self.summary.shards[usize::from(shard.0)].last;
        let term = if is_verified { entry.term } else { last };
        if metadata.as_ref().is_some_and(|metadata| term > metadata.base.1) {
            let hashes = self.hashes.entry(shard).or_default();
            let index = hashes.len() as u64 + 1;
            hashes.push(Entry { term, index, data: entry.data, ..Entry::new() });
        }
    }

    fn add_checked(&mut self, mut checked: CheckedRecord) {
        let id = (checked.shard, checked.point.1);
        if !self.is_needed(checked.shard, checked.point) || self.records.contains_key(&id) {
            return;
        }
        if let Some(other) = self.remains.remove(&id) {
            checked.merge(&other);
        }
        if checked.is_intact() {
            self.records.insert(id, checked.into_record());
        } else {
            self.remains.insert(id, checked);
        }
    }

    /// Whether a part of a lost record is left.
    #[cfg(test)]
    pub fn has_remains(&self, record: &(ShardId, u64)) -> bool {
        self.remains.contains_key(record)
    }

    /// The records that are needed but unreadable.
    pub fn lost_records(&self) -> impl Iterator<Item = (ShardId, u64)> {
        let needed = self.summary.iter().flat_map(|(shard, expected)| {
            let base = expected.metadata.as_ref().map_or(0, |metadata| metadata.base.1);
            (base + 1..=expected.last).map(move |seq| (shard, seq))
        });
        needed.filter(|record| !self.records.contains_key(record))
    }

    /// Creates the log in `dir`, durably.
    pub fn write(mut self, dir: &DiskPath, options: &LogOptions) -> raft_engine::Result<()> {
        let engine = open_engine(dir, options)?;
        let id = self.summary.log_id;
        let log_id = id.to_be_bytes();
        let mut batch = LogBatch::default();
        let mut add = |region, entry| -> raft_engine::Result<()> {
            batch.add_entries::<EngineEntries>(region, &[entry])?;
            if batch.approximate_size() >= BATCH_BYTES {
                batch.put(NODE_REGION, KEY_LOG_ID.to_vec(), log_id.to_vec())?;
                engine.write(&mut batch, false)?;
            }
            Ok(())
        };
        for (shard, expected) in self.summary.iter() {
            let Some(metadata) = &expected.metadata else { continue };
            for seq in metadata.base.1 + 1..=expected.last {
                let entry = match self.records.remove(&(shard, seq)) {
                    Some(record) => to_entry(shard, &record, Some(id)),
                    None => {
                        let remains = self.remains.remove(&(shard, seq)).map(|it| it.encode(id));
                        lost_record((metadata.epoch_at(seq), seq), remains.unwrap_or_default())
                    }
                };
                add(region(shard), entry)?;
            }
            for entry in self.hashes.remove(&shard).unwrap_or_default() {
                add(hash_region(shard), entry)?;
            }
        }
        for (shard, expected) in self.summary.iter() {
            if let Some(metadata) = &expected.metadata {
                batch.put(
                    region(shard),
                    KEY_METADATA.to_vec(),
                    faasm_wire::encode(metadata).to_vec(),
                )?;
            }
        }
        for (key, value) in [
            (KEY_FORMAT, &[FORMAT][..]),
            (KEY_LOG_ID, &log_id),
            (KEY_COMMITS, &self.summary.commit.to_be_bytes()),
            (KEY_SUMMARY, &faasm_wire::encode(&self.summary)),
        ] {
            batch.put(NODE_REGION, key.to_vec(), value.to_vec())?;
        }
        engine.write(&mut batch, true).map(drop)
    }
}
