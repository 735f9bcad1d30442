//! Writing, reading and applying the logs of shards.

use faasm_wire::state::shards::ShardId;

use super::error::ReplicaFault;
use super::failed_record::FailedRecordChange;
use super::log::{LogStep, ShardLogMetadata, ShardRecord};
use super::shard::ShardLogState;
use super::{ShardStore, StoreError};
use crate::values::{AppliedRecord, ApplyFault, ApplyProgress};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogWrite {
    Append(ShardId, Vec<ShardRecord>),
    /// Removes all records after this one.
    Truncate(ShardId, u64),
}

/// The result of one [`ShardStore::apply_batch`].
#[derive(Debug, Default)]
pub struct AppliedBatch {
    /// The records that this batch completed.
    pub applied: Vec<(u64, AppliedRecord)>,
    /// All records up to this one are applied, except `partial`.
    pub applied_through: u64,
    /// The partially applied record, if any.
    pub partial: Option<u64>,
}

/// The fixed cost of applying a record, in equivalent bytes.
const RECORD_COST: usize = 512;
/// The most chunks that wait for the next commit: 8 MiB. Beyond this, they get a commit of their own.
const MAX_HELD_CHUNKS: usize = 2_048;

impl LogWrite {
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Append(shard, _) | Self::Truncate(shard, _) => *shard,
        }
    }
}

impl ShardStore {
    /// Performs the writes in order and makes them durable. This takes one fsync, unless a shard
    /// appears twice.
    pub fn write(&self, writes: &[LogWrite]) -> Result<(), StoreError> {
        let records = || {
            writes.iter().flat_map(|write| match write {
                LogWrite::Append(_, records) => records.as_slice(),
                LogWrite::Truncate(..) => &[],
            })
        };
        let bytes: usize = records().map(|record| record.body.len() + 64).sum();
        // Empty records are always accepted. A primary starts its epoch with one, and could not
        // even serve reads without it.
        if records().any(|record| !record.body.is_empty()) && !self.has_log_space(bytes as u64) {
            return Err(StoreError::Full);
        }
        // The data is written twice: to the log, and to the value files.
        self.deduct_space(2 * bytes as u64, records().count() as u64);
        let has_hashes = self.log.pending_hashes().count() > 0;
        let mut at = 0;
        // A second write to a shard depends on the metadata of the first, so it starts a new
        // commit.
        while let Some(first) = writes.get(at) {
            let mut end = at + 1;
            let mut seen = vec![first.shard()];
            while let Some(next) = writes.get(end).filter(|next| !seen.contains(&next.shard())) {
                seen.push(next.shard());
                end += 1;
            }
            self.commit_group(&writes[at..end])?;
            at = end;
        }
        if has_hashes {
            self.release_committed_chunks();
        }
        Ok(())
    }

    /// Commits writes to distinct shards with one fsync.
    fn commit_group(&self, writes: &[LogWrite]) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let mut updates: Vec<Option<ShardLogMetadata>> = Vec::with_capacity(writes.len());
        for write in writes {
            let log_state = self.log_state(write.shard())?.lock();
            updates.push(updated_metadata(&log_state, write)?);
        }
        let mut steps = Vec::new();
        for (write, metadata) in writes.iter().zip(&updates) {
            if let Some(metadata) = metadata {
                steps.push(LogStep::Metadata(write.shard(), metadata));
            }
            if let LogWrite::Append(shard, records) = write {
                steps.push(LogStep::Entries(*shard, records));
            }
        }
        self.log.commit(&steps)?;
        for (write, metadata) in writes.iter().zip(updates) {
            let mut log_state = self.log_state(write.shard())?.lock();
            if let Some(metadata) = metadata {
                log_state.metadata = metadata;
            }
            log_state.is_new = false;
            match write {
                LogWrite::Append(_, records) => log_state.push(records),
                LogWrite::Truncate(_, after) => {
                    log_state.last = log_state.last.min(*after);
                    log_state.retain_tail(|seq| seq <= *after);
                }
            }
        }
        Ok(())
    }

    /// Reads up to `bytes` bytes of the log, but at least one record. Returns nothing if the log
    /// does not contain `from`.
    pub fn read_log(
        &self,
        shard: ShardId,
        from: u64,
        bytes: usize,
    ) -> Result<Vec<ShardRecord>, StoreError> {
        let last = {
            let log_state = self.log_state(shard)?.lock();
            if from <= log_state.metadata.base.1 || from > log_state.last {
                return Ok(Vec::new());
            }
            log_state.last
        };
        match self.log.read(shard, from, last + 1, bytes) {
            // The values have what these records have written.
            Err(StoreError::Replica { reason, .. })
                if self.repairs() && from <= self.lock_usable(shard)?.values.applied =>
            {
                self.discard_records(shard, last)?;
                Err(StoreError::InvalidRequest(reason))
            }
            Err(StoreError::Replica { .. }) => self.read_records(shard, from, last + 1, 0),
            read => read,
        }
    }

    /// Commits the pending hashes, unless another commit has done that.
    pub(super) fn commit_hashes(&self) -> Result<(), StoreError> {
        if self.log.pending_hashes().count() == 0 {
            return Ok(());
        }
        let _writer = self.writer.lock();
        self.log.commit(&[])
    }

    /// Writes the chunks that have been waiting for a commit. Call this every few seconds.
    pub fn release_held_chunks(&self) -> Result<(), StoreError> {
        self.commit_hashes()?;
        self.release_committed_chunks();
        Ok(())
    }

    /// Repeats the failed changes to the files that name failed records. Call this every few seconds.
    pub fn save_failed_records(&self) {
        for mut replica in self.shards.iter().filter_map(|replica| replica.try_lock()) {
            // The first failure has been logged.
            let _retried = replica.save_failed_record();
        }
    }

    fn release_committed_chunks(&self) {
        for replica in self.shards.iter().filter_map(|replica| replica.try_lock()) {
            // The chunks stay held, and the next record or checkpoint reports the error.
            let _retried = replica.files.release_held();
        }
    }

    fn read_records(
        &self,
        shard: ShardId,
        from: u64,
        end: u64,
        bytes: usize,
    ) -> Result<Vec<ShardRecord>, StoreError> {
        self.log.read(shard, from, end, bytes).inspect_err(|error| {
            if let (StoreError::Replica { reason, .. }, Ok(replica)) = (error, self.shard(shard)) {
                replica.lock().fault = Some(ReplicaFault::Damaged(reason.clone()));
            }
        })
    }

    /// Applies the committed records up to `through`, and returns their results.
    pub fn apply(
        &self,
        shard: ShardId,
        through: u64,
        now: u64,
    ) -> Result<Vec<(u64, AppliedRecord)>, StoreError> {
        let mut all = Vec::new();
        loop {
            let batch = self.apply_batch(shard, through, now)?;
            all.extend(batch.applied);
            if batch.partial.is_none() && batch.applied_through >= through {
                return Ok(all);
            }
        }
    }

    /// Like [`Self::apply`], but stops after a few milliseconds of work.
    pub fn apply_batch(
        &self,
        shard: ShardId,
        through: u64,
        now: u64,
    ) -> Result<AppliedBatch, StoreError> {
        let mut batch = AppliedBatch::default();
        let limit = self.options.apply_bytes;
        let mut work = 0;
        // A separate statement, so that the shard's lock is released before the block below.
        let partial = self.lock_usable(shard)?.partial_record.clone();
        if let Some(record) = partial {
            // The record's own size does not include the staged fragment that it writes.
            work = limit / 2;
            if let RecordProgress::Done = self.apply_one(shard, &record, now, &mut batch)? {
                // End the batch, so that blocked readers are served before the next large push
                // starts.
                work = limit;
            }
        }
        let mut is_blocked = false;
        while !is_blocked && work < limit {
            let from = self.lock_usable(shard)?.values.applied_through() + 1;
            if from > through {
                break;
            }
            for record in self.records_to_apply(shard, from, through)? {
                work += record.body.len() + RECORD_COST;
                match self.apply_one(shard, &record, now, &mut batch)? {
                    RecordProgress::Done => {}
                    RecordProgress::Partial => work = limit,
                    RecordProgress::Blocked => is_blocked = true,
                }
                if is_blocked || work >= limit {
                    break;
                }
            }
        }
        let applied = {
            let replica = self.lock_usable(shard)?;
            (batch.applied_through, batch.partial) =
                (replica.values.applied_through(), replica.values.partial_seq());
            assert_eq!(
                replica.partial_record.as_ref().map(|record| record.seq),
                batch.partial,
                "the store and the values disagree on the partially applied record"
            );
            replica.values.applied
        };
        self.log_state(shard)?.lock().retain_tail(|seq| seq > applied);
        Ok(batch)
    }

    fn records_to_apply(
        &self,
        shard: ShardId,
        from: u64,
        through: u64,
    ) -> Result<Vec<ShardRecord>, StoreError> {
        let (records, last) = {
            let log_state = self.log_state(shard)?.lock();
            (log_state.cached_records(from, through), log_state.last)
        };
        if through > last {
            let reason =
                format!("cannot apply record {through} of {shard}: the log ends at record {last}");
            return Err(StoreError::InvalidRequest(reason));
        }
        match records {
            Some(records) => Ok(records),
            None => self.read_records(shard, from, through + 1, self.options.apply_bytes),
        }
    }

    fn apply_one(
        &self,
        shard: ShardId,
        record: &ShardRecord,
        now: u64,
        batch: &mut AppliedBatch,
    ) -> Result<RecordProgress, StoreError> {
        let mut replica = self.lock_usable(shard)?;
        let stored = &mut *replica;
        stored.save_failed_record().map_err(|error| {
            StoreError::from_io("failed to record that a replica is repaired", &error)
        })?;
        if self.log.pending_hashes().count().max(stored.files.held_chunks()) >= MAX_HELD_CHUNKS {
            self.release_held_chunks()?;
            stored.files.release_held().map_err(|fault| StoreError::from_fault(shard, &fault))?;
        }
        let applied =
            stored.values.apply(record.epoch, record.seq, &record.body, now, &mut stored.files);
        let progress = match applied {
            Ok(progress) => progress,
            Err(fault @ ApplyFault::Damaged(_)) => {
                if record.seq > stored.values.replay_through {
                    stored.failed_record_change = Some(FailedRecordChange::Write(record.seq));
                }
                if let Err(error) = stored.save_failed_record() {
                    tracing::error!(%shard, %error, "failed to record that a replica is damaged; it will be retried");
                }
                return Err(stored.record_fault(shard, &fault));
            }
            Err(fault @ (ApplyFault::Full | ApplyFault::Io(_))) => {
                return Err(match self.roll_back(shard, stored, now) {
                    Err(damage @ StoreError::Replica { .. }) => damage,
                    Ok(()) | Err(_) => StoreError::from_fault(shard, &fault),
                });
            }
        };
        Ok(match progress {
            ApplyProgress::Done(applied) => {
                if stored.values.failed_record.take_if(|seq| *seq == record.seq).is_some() {
                    stored.failed_record_change = Some(FailedRecordChange::Remove);
                }
                if let Err(error) = stored.save_failed_record() {
                    tracing::warn!(%shard, %error, "failed to record that a replica is repaired; it will be retried");
                }
                stored.partial_record.take_if(|partial| partial.seq == record.seq);
                batch.applied.push((record.seq, applied));
                RecordProgress::Done
            }
            ApplyProgress::Partial => {
                stored.partial_record.get_or_insert_with(|| record.clone());
                RecordProgress::Partial
            }
            ApplyProgress::Blocked => RecordProgress::Blocked,
        })
    }
}

enum RecordProgress {
    Done,
    Partial,
    Blocked,
}

/// Validates a write, and returns the new log metadata if the write changes it.
fn updated_metadata(
    log_state: &ShardLogState,
    write: &LogWrite,
) -> Result<Option<ShardLogMetadata>, StoreError> {
    let mut metadata = log_state.metadata.clone();
    let invalid = |reason: String| Err(StoreError::InvalidRequest(reason));
    match write {
        LogWrite::Append(shard, records) => {
            metadata.end = None;
            let (mut last, mut epoch) = (log_state.last, metadata.epoch_at(log_state.last));
            for record in records {
                if record.seq != last + 1 || record.epoch < epoch {
                    let found = (record.epoch, record.seq);
                    return invalid(format!(
                        "cannot append record {found:?} to the log of {shard} after record \
                         {:?}",
                        (epoch, last)
                    ));
                }
                if record.epoch > epoch
                    || (metadata.epoch_starts.is_empty() && last == metadata.base.1)
                {
                    metadata.epoch_starts.push((record.epoch, record.seq));
                }
                (last, epoch) = (record.seq, record.epoch);
            }
        }
        LogWrite::Truncate(shard, after) => {
            if *after < metadata.base.1 {
                return invalid(format!(
                    "cannot truncate the log of {shard} to record {after}, which is compacted"
                ));
            }
            if *after < log_state.last {
                metadata.end = Some(*after);
                metadata.epoch_starts.retain(|(_, first)| *first <= *after);
            }
        }
    }
    Ok((metadata != log_state.metadata).then_some(metadata))
}
