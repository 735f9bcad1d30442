//! Writes a new log from what is readable of a damaged one.
//!
//! The new log starts at each shard's checkpoint, so damage to older records loses nothing. A later
//! record that is unreadable gets a placeholder with its epoch, by which another replica can supply
//! it.

use std::collections::BTreeMap;
use std::io;

use faasm_wire::state::shards::ShardId;
use protobuf::Message;
use raft::eraftpb::Entry;
use raft_engine::LogBatch;

use super::batches::{Batch, BatchItem, LogFileContents};
use super::inspection::DamagedLog;
use super::layout::{
    EngineEntries, KEY_COMMITS, KEY_LOG_ID, KEY_METADATA, KEY_SUMMARY, NODE_REGION, hash_region,
    lost_record, region, shard_of, shard_of_hashes, to_record,
};
use super::summary::LogSummary;
use super::{FORMAT, KEY_FORMAT, LogOptions, open_engine};
use crate::store::disk::DiskPath;

/// The bytes of entries after which a batch is written.
const BATCH_BYTES: usize = 4 << 20;

/// The contents of the new log.
pub struct SalvagedLog {
    summary: LogSummary,
    records: BTreeMap<(ShardId, u64), Entry>,
    hashes: BTreeMap<ShardId, Vec<Entry>>,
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
        let mut salvaged = Self { summary, records: BTreeMap::new(), hashes: BTreeMap::new() };
        for name in &damaged.files {
            let file = LogFileContents::read(dir, name)?;
            file.batches(Some(salvaged.summary.log_id)).for_each(|batch| salvaged.add(&batch));
        }
        Ok(salvaged)
    }

    fn add(&mut self, batch: &Batch<'_>) {
        let Some(bytes) = batch.entries else { return };
        for (region, item) in &batch.items {
            let BatchItem::Entries { positions, .. } = item else { continue };
            let encoded = positions.iter().filter_map(|position| bytes.get(position.clone()));
            for entry in encoded.filter_map(|encoded| Entry::parse_from_bytes(encoded).ok()) {
                self.add_entry(*region, entry);
            }
        }
    }

    fn add_entry(&mut self, region: u64, entry: Entry) {
        let Some(shard) = shard_of(region).or(shard_of_hashes(region)) else { return };
        let expected = &self.summary.shards[usize::from(shard.0)];
        let Some(metadata) = &expected.metadata else { return };
        if shard_of(region).is_none() {
            if entry.term > metadata.base.1 {
                let hashes = self.hashes.entry(shard).or_default();
                hashes.push(Entry { index: hashes.len() as u64 + 1, ..entry });
            }
        } else if (metadata.base.1 + 1..=expected.last).contains(&entry.index)
            // The epoch tells a record from one that was truncated.
            && entry.term == metadata.epoch_at(entry.index)
            && to_record(entry.clone()).is_some()
        {
            self.records.insert((shard, entry.index), entry);
        }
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
        let log_id = self.summary.log_id.to_be_bytes();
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
                let found = self.records.remove(&(shard, seq));
                add(
                    region(shard),
                    found.unwrap_or_else(|| lost_record((metadata.epoch_at(seq), seq))),
                )?;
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
