//! Builds the newest consistent state from the remains of a replica: its checkpoint, the records
//! that follow it without a gap, and the values that then match their checksums.

use std::collections::BTreeSet;

use bytes::Bytes;
use faasm_types::id::CallId;
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{CHUNK, chunk_hash};

use super::diff::read_row_fragment;
use super::disk::{DiskPath, if_found};
use super::error::{ReplicaFault, ShardLoadError};
use super::files::list_files;
use super::load::{prepare_replay, read_log_state, read_values};
use super::log::{ShardLog, ShardRecord};
use super::repair::applied_blocks::fill_from_files;
use super::{StoreError, checkpoint_file, failed_record};
use crate::values::{
    ApplyFault, ApplyProgress, BOUND_BYTES, BoundsFile, FileId, KeyEntry, ShardChangeRecord,
    ShardFileSystem, ShardValues, StoredValue, WriteEffect, clear_tail,
};

/// The bytes of records, and the number of element bounds, that are read at once.
const READ_BYTES: usize = 1 << 20;
const READ_BOUNDS: u64 = 4_096;

/// What is wrong with a replica, and what a salvage keeps of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SalvageReport {
    /// Why the replica may lack writes, beyond the values and calls that are listed.
    pub problems: Vec<String>,
    /// The epoch of the last record that is kept.
    pub epoch: u64,
    /// The last record that is kept.
    pub last: u64,
    /// The number of values that are kept.
    pub values: usize,
    /// The values that fail their checksums.
    pub lost_values: BTreeSet<StateKey>,
    /// The durable calls and schedules that fail their checksums.
    pub lost_calls: BTreeSet<CallId>,
    /// The number of values that were created or replaced by records that are lost.
    pub unnamed_values: usize,
}

impl SalvageReport {
    pub fn is_intact(&self) -> bool {
        self.problems.is_empty() && self.lost_values.is_empty() && self.lost_calls.is_empty()
    }
}

pub(super) struct ReplicaRemains<'a> {
    pub shard: ShardId,
    pub log: Option<&'a ShardLog>,
    pub dir: &'a DiskPath,
}

impl ReplicaRemains<'_> {
    /// Replays the log on `files`, and removes the values that are damaged from the result.
    pub fn salvage(
        &self,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(ShardValues, SalvageReport), StoreError> {
        let mut report = SalvageReport::default();
        let (mut values, last) = self.load(&mut report)?;
        // The files may reflect any number of later records.
        values.replay_through = u64::MAX;
        if let Some(log) = self.log {
            prepare_replay(&mut values, log, self.shard)?;
        }
        values.failed_record =
            failed_record::read(self.dir).map_err(|error| self.inaccessible(self.dir, &error))?;
        self.replay(&mut values, last, files, &mut report)?;
        values.replay_through = 0;
        values.unhashed_through = 0;
        // The sessions that staged data have ended.
        values.staged.clear();
        verify(&mut values, files, &mut report)
            .map_err(|fault| StoreError::from_fault(self.shard, &fault))?;
        report.epoch = values.epoch;
        report.last = values.applied;
        report.values = values.keys.values().filter(|entry| entry.value.is_some()).count();
        if !report.problems.is_empty() || self.log.is_none_or(ShardLog::was_truncated) {
            let (used, ..) = values.files_in_use();
            let is_unnamed = |file: &&FileId| matches!(file, FileId::Value(seq) if *seq > values.applied && !used.contains(seq));
            report.unnamed_values = self.listed(list_files)?.iter().filter(is_unnamed).count();
        }
        Ok((values, report))
    }

    /// Lists the directory, which may be missing.
    fn listed<T>(
        &self,
        list: fn(&DiskPath) -> std::io::Result<Vec<T>>,
    ) -> Result<Vec<T>, StoreError> {
        let found = self
            .dir
            .has_entries()
            .and_then(|has_files| if has_files { list(self.dir) } else { Ok(Vec::new()) });
        found.map_err(|error| self.inaccessible(self.dir, &error))
    }

    fn inaccessible(&self, path: &DiskPath, error: &std::io::Error) -> StoreError {
        let reason = format!("failed to read {path}: {error}");
        StoreError::from_fault(self.shard, &ApplyFault::Io(reason))
    }

    /// Returns the values of the best checkpoint, and the last record of the log.
    fn load(&self, report: &mut SalvageReport) -> Result<(ShardValues, u64), StoreError> {
        let Some(log) = self.log else { return Ok((self.newest_checkpoint(report)?, 0)) };
        let mut last = log.span(self.shard).map_or(0, |(_, last)| last);
        let loaded: Result<_, ShardLoadError> = read_log_state(log, self.shard).and_then(|state| {
            last = state.last;
            Ok((read_values(&state, self.dir, 0)?.values, state.metadata.blank))
        });
        let problem = match loaded.map_err(ReplicaFault::from) {
            Ok((values, false)) => return Ok((values, last)),
            Ok((_, true)) => "its log was lost, or its rebuild is unfinished".to_owned(),
            Err(fault) => fault.damage().ok_or_else(|| fault.to_error(self.shard))?,
        };
        report.problems.push(problem);
        Ok((self.newest_checkpoint(report)?, last))
    }

    /// The newest checkpoint file that is complete, or else what is left of the oldest one.
    fn newest_checkpoint(&self, report: &mut SalvageReport) -> Result<ShardValues, StoreError> {
        let mut found = checkpoint_file::SalvagedCheckpoint::default();
        for number in self.listed(checkpoint_file::numbers)?.into_iter().rev() {
            for path in checkpoint_file::paths(self.dir, number) {
                let bytes =
                    if_found(path.read()).map_err(|error| self.inaccessible(&path, &error))?;
                let Some(copy) =
                    bytes.map(|bytes| checkpoint_file::salvage(self.dir, number, &bytes))
                else {
                    continue;
                };
                if !found.is_complete || (copy.is_complete && copy.rank() > found.rank()) {
                    found = copy;
                }
            }
            if found.is_complete {
                break;
            }
        }
        if found.gaps > 0 {
            let problem = "a part of its checkpoint is unreadable, so values may be missing or old";
            report.problems.push(problem.to_owned());
        }
        Ok(found.values)
    }

    /// What is left of an unreadable record.
    fn damaged_record(&self, log: &ShardLog, seq: u64) -> Result<Option<ShardRecord>, StoreError> {
        let mut record = match log.damaged_record(self.shard, seq) {
            Ok(Some(record)) => record,
            Ok(None) | Err(StoreError::Replica { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        fill_from_files(self.dir, &mut record)
            .map_err(|error| self.inaccessible(self.dir, &error))?;
        Ok(Some(record.into_record()))
    }

    fn replay(
        &self,
        values: &mut ShardValues,
        last: u64,
        files: &mut dyn ShardFileSystem,
        report: &mut SalvageReport,
    ) -> Result<(), StoreError> {
        let Some(log) = self.log else { return Ok(()) };
        let mut bytes = READ_BYTES;
        while values.applied < last {
            let next = values.applied + 1;
            let records = match log.read(self.shard, next, last + 1, bytes) {
                // Single records can be read up to the damaged one.
                Err(StoreError::Replica { .. }) if bytes > 0 => {
                    bytes = 0;
                    continue;
                }
                Err(StoreError::Replica { .. }) => Vec::from_iter(self.damaged_record(log, next)?),
                records => records?,
            };
            for record in &records {
                if record.seq == values.applied + 1 && record.epoch >= values.epoch {
                    apply(values, record, files, &mut report.lost_values)
                        .map_err(|fault| StoreError::from_fault(self.shard, &fault))?;
                }
            }
            if values.applied < next {
                report.problems.push(format!("record {next} of {last} is unreadable"));
                break;
            }
        }
        Ok(())
    }
}

/// Applies a record. If it does not fit its value, that value is lost.
fn apply(
    values: &mut ShardValues,
    record: &ShardRecord,
    files: &mut dyn ShardFileSystem,
    lost: &mut BTreeSet<StateKey>,
) -> Result<(), ApplyFault> {
    let write = match ShardChangeRecord::decode(&record.body) {
        Ok((ShardChangeRecord::Write { key, effect, .. }, _)) => Some((key, effect)),
        Ok(_) | Err(_) => None,
    };
    if let Some((key, WriteEffect::Append { at, .. } | WriteEffect::AppendBatch { at, .. })) =
        &write
        && values.keys.get(key).is_some_and(|entry| entry.seq < record.seq)
        && values.value(key).is_some_and(|value| value.len != *at)
    {
        remove_value(values, key);
    }
    loop {
        match values.apply(record.epoch, record.seq, &record.body, 0, files) {
            Ok(ApplyProgress::Partial) => {}
            Ok(ApplyProgress::Done(_)) => break,
            Ok(ApplyProgress::Blocked) => unreachable!("each record is applied completely"),
            Err(ApplyFault::Damaged(_)) => {
                write.iter().for_each(|(key, _)| remove_value(values, key));
                values.apply(record.epoch, record.seq, &Bytes::new(), 0, files)?;
                break;
            }
            Err(fault) => return Err(fault),
        }
    }
    match write {
        None | Some((_, WriteEffect::Stage { .. } | WriteEffect::Unstage { .. })) => {}
        Some((key, effect)) if effect == WriteEffect::Delete || values.value(&key).is_some() => {
            lost.remove(&key);
        }
        Some((key, _)) => {
            lost.insert(key);
        }
    }
    Ok(())
}

/// Keeps the key's fencing token.
fn remove_value(values: &mut ShardValues, key: &StateKey) {
    let entry = values.take(key);
    values.put(key, KeyEntry { value: None, ..entry });
}

/// Removes the values and rows that do not match their checksums.
fn verify(
    values: &mut ShardValues,
    files: &dyn ShardFileSystem,
    report: &mut SalvageReport,
) -> Result<(), ApplyFault> {
    let unless_damaged = |checked: Result<bool, ApplyFault>| match checked {
        Err(ApplyFault::Damaged(_)) => Ok(false),
        checked => checked,
    };
    for (key, entry) in &values.keys {
        if let Some(value) = &entry.value
            && !unless_damaged(is_intact(key, value, files))?
        {
            report.lost_values.insert(key.clone());
        }
    }
    report.lost_values.iter().for_each(|key| remove_value(values, key));
    for stored in values.rows.iter_after(None) {
        for fragment in stored.fragments() {
            if !unless_damaged(read_row_fragment(files, fragment).map(|_| true))? {
                report.lost_calls.insert(stored.row.call);
            }
        }
    }
    report.lost_calls.iter().for_each(|call| values.rows.remove(*call));
    Ok(())
}

/// Verifies a value, after removing what lost records have appended to its last chunk.
fn is_intact(
    key: &StateKey,
    value: &StoredValue,
    files: &dyn ShardFileSystem,
) -> Result<bool, ApplyFault> {
    let file = FileId::Value(value.file);
    let mut contents = [0; CHUNK as usize];
    for (at, chunk) in value.chunks.iter_from(0) {
        files.read(file, at * CHUNK, &mut contents)?;
        if chunk_hash(&contents) != chunk.hash {
            if !clear_tail(&mut contents, at, value.len, chunk.hash) {
                return Ok(false);
            }
            files.write(file, at * CHUNK, &contents)?;
        }
    }
    let elements = value.elements;
    for first in (0..elements.count).step_by(READ_BOUNDS as usize) {
        let mut bounds =
            vec![0; ((elements.count - first).min(READ_BOUNDS) * BOUND_BYTES) as usize];
        files.read(FileId::Bounds(elements.file), first * BOUND_BYTES, &mut bounds)?;
        if BoundsFile::new(key, elements.file).decode(first, &bounds).any(|bound| bound.is_none()) {
            return Ok(false);
        }
    }
    Ok(true)
}
