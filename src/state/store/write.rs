//! Writing, reading and applying the logs of shards.

use super::log::{LogStep, ShardNote, ShardRecord};
use super::shard::ShardOutline;
use super::{ShardStore, StoreError};
use crate::state::values::{AppliedRecord, ApplyFault, ApplyProgress};
use crate::wire::shards::ShardId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogWrite {
    Append(ShardId, Vec<ShardRecord>),
    /// Removes all records after this one.
    Truncate(ShardId, u64),
}

/// The result of one [`ShardStore::apply_batch`].
#[derive(Debug, Default)]
pub struct ApplyTurn {
    /// The records that this batch completed.
    pub applied: Vec<(u64, AppliedRecord)>,
    /// All records up to this one are applied, except `partial`.
    pub reached: u64,
    /// The partially applied record, if any.
    pub part: Option<u64>,
}

/// The bytes applied in one batch. Other shards wait during a batch.
const APPLY_SLICE: usize = 1 << 20;
/// The fixed cost of applying a record, in equivalent bytes.
const RECORD_COST: usize = 512;

impl LogWrite {
    fn shard(&self) -> ShardId {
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
        self.spend(2 * bytes as u64);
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
            self.write_some(&writes[at..end])?;
            at = end;
        }
        Ok(())
    }

    /// Commits writes to distinct shards with one fsync.
    fn write_some(&self, writes: &[LogWrite]) -> Result<(), StoreError> {
        let _writer = self.writer.lock();
        let mut notes: Vec<Option<ShardNote>> = Vec::with_capacity(writes.len());
        for write in writes {
            let outline = self.outline(write.shard())?.lock();
            notes.push(changed(&outline, write)?);
        }
        let mut steps = Vec::new();
        for (write, note) in writes.iter().zip(&notes) {
            if let Some(note) = note {
                steps.push(LogStep::Note(write.shard(), note));
            }
            if let LogWrite::Append(shard, records) = write {
                steps.push(LogStep::Entries(*shard, records));
            }
        }
        self.log.commit(&steps)?;
        for (write, note) in writes.iter().zip(notes) {
            let mut outline = self.outline(write.shard())?.lock();
            if let Some(note) = note {
                outline.note = note;
            }
            outline.is_new = false;
            match write {
                LogWrite::Append(_, records) => outline.push(records),
                LogWrite::Truncate(_, after) => {
                    outline.last = outline.last.min(*after);
                    outline.drop_tail(|seq| seq <= *after);
                }
            }
        }
        Ok(())
    }

    /// Reads up to `bytes` bytes of the log, but at least one record. Returns nothing if the log
    /// does not contain `from`.
    pub fn log_read(
        &self,
        shard: ShardId,
        from: u64,
        bytes: usize,
    ) -> Result<Vec<ShardRecord>, StoreError> {
        let last = {
            let outline = self.outline(shard)?.lock();
            if from <= outline.note.before.1 || from > outline.last {
                return Ok(Vec::new());
            }
            outline.last
        };
        self.records(shard, from, last + 1, bytes)
    }

    fn records(
        &self,
        shard: ShardId,
        from: u64,
        end: u64,
        bytes: usize,
    ) -> Result<Vec<ShardRecord>, StoreError> {
        self.log.read(shard, from, end, bytes).inspect_err(|error| {
            if let (StoreError::Copy { why, .. }, Ok(copy)) = (error, self.shard(shard)) {
                copy.lock().damage = Some(why.clone());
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
            let turn = self.apply_some(shard, through, now)?;
            all.extend(turn.applied);
            if turn.part.is_none() && turn.reached >= through {
                return Ok(all);
            }
        }
    }

    /// Like [`Self::apply`], but stops after a few milliseconds of work.
    pub fn apply_some(
        &self,
        shard: ShardId,
        through: u64,
        now: u64,
    ) -> Result<ApplyTurn, StoreError> {
        let mut turn = ApplyTurn::default();
        let mut done = 0;
        // A separate statement, so that the shard's lock is released before the block below.
        let long = self.usable(shard)?.long.clone();
        if let Some(record) = long {
            // The record's own size does not include the staged fragment that it writes.
            done = APPLY_SLICE / 2;
            if let RecordProgress::Done = self.apply_one(shard, &record, now, &mut turn)? {
                // End the batch, so that blocked readers are served before the next large push
                // starts.
                done = APPLY_SLICE;
            }
        }
        let mut waits = false;
        while !waits && done < APPLY_SLICE {
            let from = self.usable(shard)?.values.reached() + 1;
            if from > through {
                break;
            }
            for record in self.records_to_apply(shard, from, through)? {
                done += record.body.len() + RECORD_COST;
                match self.apply_one(shard, &record, now, &mut turn)? {
                    RecordProgress::Done => {}
                    RecordProgress::Part => done = APPLY_SLICE,
                    RecordProgress::Waits => waits = true,
                }
                if waits || done >= APPLY_SLICE {
                    break;
                }
            }
        }
        let applied = {
            let copy = self.usable(shard)?;
            (turn.reached, turn.part) = (copy.values.reached(), copy.values.partial());
            debug_assert_eq!(
                copy.long.as_ref().map(|record| record.seq),
                turn.part,
                "the store and the values disagree on the partially applied record"
            );
            copy.values.applied
        };
        self.outline(shard)?.lock().drop_tail(|seq| seq > applied);
        Ok(turn)
    }

    fn records_to_apply(
        &self,
        shard: ShardId,
        from: u64,
        through: u64,
    ) -> Result<Vec<ShardRecord>, StoreError> {
        let (records, last) = {
            let outline = self.outline(shard)?.lock();
            (outline.from(from, through), outline.last)
        };
        if through > last {
            let why =
                format!("cannot apply record {through} of {shard}: the log ends at record {last}");
            return Err(StoreError::Misuse(why));
        }
        match records {
            Some(records) => Ok(records),
            None => self.records(shard, from, through + 1, APPLY_SLICE),
        }
    }

    fn apply_one(
        &self,
        shard: ShardId,
        record: &ShardRecord,
        now: u64,
        turn: &mut ApplyTurn,
    ) -> Result<RecordProgress, StoreError> {
        let mut copy = self.usable(shard)?;
        let of = &mut *copy;
        let applied = of.values.apply(record.term, record.seq, &record.body, now, &mut of.files);
        let progress = match applied {
            Ok(progress) => progress,
            Err(ApplyFault::Full) => return Err(self.fall_back(shard, of, now)),
            Err(fault) => return Err(of.failed(shard, &fault)),
        };
        Ok(match progress {
            ApplyProgress::Done(applied) => {
                of.long.take_if(|long| long.seq == record.seq);
                turn.applied.push((record.seq, applied));
                RecordProgress::Done
            }
            ApplyProgress::Part => {
                if of.long.is_none() {
                    of.long = Some(record.clone());
                }
                RecordProgress::Part
            }
            ApplyProgress::Waits => RecordProgress::Waits,
        })
    }
}

enum RecordProgress {
    Done,
    Part,
    Waits,
}

/// Validates a write, and returns the new log metadata if the write changes it.
fn changed(outline: &ShardOutline, write: &LogWrite) -> Result<Option<ShardNote>, StoreError> {
    let mut note = outline.note.clone();
    let misuse = |why: String| Err(StoreError::Misuse(why));
    match write {
        LogWrite::Append(shard, records) => {
            note.end = None;
            let (mut last, mut term) = (outline.last, outline.term(outline.last));
            for record in records {
                if record.seq != last + 1 || record.term < term {
                    let found = (record.term, record.seq);
                    return misuse(format!(
                        "cannot append record {found:?} to the log of {shard} after record \
                         {:?}",
                        (term, last)
                    ));
                }
                if record.term > term || (note.starts.is_empty() && last == note.before.1) {
                    note.starts.push((record.term, record.seq));
                }
                (last, term) = (record.seq, record.term);
            }
        }
        LogWrite::Truncate(shard, after) => {
            if *after < note.before.1 {
                return misuse(format!(
                    "cannot truncate the log of {shard} to record {after}, which is compacted"
                ));
            }
            if *after < outline.last {
                note.end = Some(*after);
                note.starts.retain(|(_, first)| *first <= *after);
            }
        }
    }
    Ok((note != outline.note).then_some(note))
}
