//! Applies committed records to the values of a shard.

use std::ops::Range;

use bytes::Bytes;
use faasm_wire::calls::records::RowChange;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, MAX_EXTENTS, ValueVersion, WriteId, WriteOutcome, chunk_hash};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::bounds::BoundsFile;
use super::change::{ShardChangeRecord, WriteEffect, batch_len};
use super::chunks::StoredChunks;
use super::decide::write_outcome;
use super::file_system::{ApplyFault, FileId, ShardFileSystem};
use super::snapshots::SNAPSHOT_PIN_MS;
use super::staged::{StageId, StagedBytes};
use super::table::{AppendedElements, KeyEntry, PartialPush, ShardValues, StoredValue};
use super::unapplied::{ValueSummary, value_after_write};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedRecord {
    /// The write's id and outcome, if the record is a write.
    pub outcome: Option<(WriteId, WriteOutcome)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyProgress {
    Done(AppliedRecord),
    /// One fragment of a large push was applied. Call again with the same record.
    Partial,
    /// The record must wait for the partially applied one.
    Blocked,
}

/// The encoded size of an [`ElementBound`].
pub const BOUND_BYTES: u64 = 32;

/// The position of one appended element.
pub struct ElementBound {
    /// Its offset in the value.
    pub off: u64,
    /// The total length of this element and all earlier ones.
    pub end: u64,
    /// The record that appended it.
    pub seq: u64,
}

impl ElementBound {
    /// Encodes the bound with a checksum.
    pub fn encode(&self) -> [u8; BOUND_BYTES as usize] {
        let mut bytes = [0; BOUND_BYTES as usize];
        let words = [self.off, self.end, self.seq];
        for (field, word) in bytes.chunks_exact_mut(8).zip(words) {
            field.copy_from_slice(&word.to_le_bytes());
        }
        let hash = xxh3_64(&bytes[..24]);
        bytes[24..].copy_from_slice(&hash.to_le_bytes());
        bytes
    }

    /// Returns `None` if the length or the checksum is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (words, _) = bytes.as_chunks::<8>();
        let [off, end, seq, hash] = words else { return None };
        let number = |word: &[u8; 8]| u64::from_le_bytes(*word);
        let intact = xxh3_64(bytes.get(..24)?) == number(hash);
        intact.then(|| Self { off: number(off), end: number(end), seq: number(seq) })
    }
}

pub(super) struct ValueRecord<'a> {
    pub seq: u64,
    id: WriteId,
    /// Whether the files may already reflect this record or later ones, so that mismatches are
    /// expected.
    pub is_replay: bool,
    /// Whether the record logs hashes, and marks what it finds damaged instead of failing.
    pub repairs: bool,
    /// The value's length after the write.
    pub len: u64,
    pub key: &'a StateKey,
    /// The value's version after the write.
    version: ValueVersion,
    effect: &'a WriteEffect,
    /// The payload.
    bytes: &'a Bytes,
    /// The ranges of the payload that no log has intact.
    pub lost: &'a [Range<usize>],
    /// The staged data that the record refers to.
    staged: Option<StageId>,
    now: u64,
}

impl ValueRecord<'_> {
    fn encode_bound(
        &self,
        file: u64,
        index: u64,
        bound: &ElementBound,
    ) -> [u8; BOUND_BYTES as usize] {
        if self.repairs {
            BoundsFile::new(self.key, file).encode(index, bound)
        } else {
            bound.encode()
        }
    }
}

impl ShardValues {
    /// The sequence number of the partially applied record, if any.
    pub fn partial_seq(&self) -> Option<u64> {
        self.partial.as_ref().map(|partial| partial.seq)
    }

    /// All records up to this one are applied, except a partially applied one.
    pub fn applied_through(&self) -> u64 {
        self.partial.as_ref().map_or(self.applied, |partial| partial.seq + partial.ahead.0)
    }

    /// Applies a committed record, unless it was applied before. An empty body is a no-op.
    pub fn apply(
        &mut self,
        epoch: u64,
        seq: u64,
        body: &Bytes,
        now: u64,
        files: &mut dyn ShardFileSystem,
    ) -> Result<ApplyProgress, ApplyFault> {
        let partial = self.partial_seq();
        let is_resumed = partial == Some(seq);
        let last = self.applied_through();
        if seq <= last && !is_resumed {
            return Ok(ApplyProgress::Done(AppliedRecord { outcome: None }));
        }
        if seq != last + 1 && !is_resumed {
            let reason = format!("cannot apply record {seq}: the last applied record is {last}");
            return Err(ApplyFault::Damaged(reason));
        }
        let ahead = self.partial.as_ref().map_or((0, 0), |partial| partial.ahead);
        let mut applied = AppliedRecord { outcome: None };
        if !body.is_empty() {
            let (change, bytes) = ShardChangeRecord::decode(body)
                .map_err(|error| ApplyFault::Damaged(error.to_string()))?;
            if !is_resumed && self.partial.as_ref().is_some_and(|partial| partial.blocks(&change)) {
                return Ok(ApplyProgress::Blocked);
            }
            let lost = ShardChangeRecord::lost_ranges(body);
            if !lost.is_empty() {
                // From here on, an overwrite must not explain a mismatch.
                self.unhashed_through = self.unhashed_through.min(seq - 1);
            }
            applied.outcome = self.apply_change(seq, &change, (&bytes, &lost), now, files)?;
            if self.partial_seq() == Some(seq) {
                return Ok(ApplyProgress::Partial);
            }
            self.untrack_applied(seq, &change);
        }
        match &mut self.partial {
            Some(partial) => partial.ahead = (partial.ahead.0 + 1, epoch),
            None if ahead.0 > 0 => (self.applied, self.epoch) = (seq + ahead.0, ahead.1),
            None => (self.applied, self.epoch) = (seq, epoch),
        }
        Ok(ApplyProgress::Done(applied))
    }

    fn apply_change(
        &mut self,
        seq: u64,
        change: &ShardChangeRecord,
        (bytes, lost): (&Bytes, &[Range<usize>]),
        now: u64,
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<(WriteId, WriteOutcome)>, ApplyFault> {
        match change {
            ShardChangeRecord::Fence { key, token } => {
                let mut entry = self.take(key);
                entry.token = entry.token.max(*token);
                entry.seq = entry.seq.max(seq);
                self.put(key, entry);
            }
            ShardChangeRecord::Write { id, key, token, version, effect } => {
                self.snapshots.expire_key(key, now);
                let staged = match effect {
                    WriteEffect::Push { staged, .. } => staged.map(|push| (id.session, push)),
                    WriteEffect::Stage { push, .. } | WriteEffect::Unstage { push } => {
                        Some((id.session, *push))
                    }
                    _ => None,
                };
                let (id, version) = (*id, *version);
                let is_replay = seq <= self.replay_through && self.failed_record != Some(seq);
                let repairs = self.repairs && seq > self.unhashed_through;
                let len = self.write_outcome_of(key, version, effect).len;
                let record = ValueRecord {
                    seq,
                    id,
                    is_replay,
                    repairs,
                    len,
                    key,
                    version,
                    effect,
                    bytes,
                    lost,
                    staged,
                    now,
                };
                self.damage.reconsider(|| StoredItem::Value(key.clone()));
                let mut partial_chunks = Vec::new();
                match effect {
                    WriteEffect::Stage { at, extents, .. } => {
                        self.apply_stage(&record, *at, extents, files)?
                    }
                    WriteEffect::Unstage { push } => self.unstage((id.session, *push), files),
                    _ => partial_chunks = self.apply_write(&record, *token, files)?,
                }
                if self.partial_seq() == Some(seq) {
                    return Ok(None);
                }
                let mut outcome = self.write_outcome_of(key, version, effect);
                outcome.partial_chunks = partial_chunks;
                if !(is_replay && self.sessions.contains(&id)) {
                    self.sessions.record(&id, outcome.clone());
                }
                return Ok(Some((id, outcome)));
            }
            ShardChangeRecord::Unstage { pushes } => {
                pushes.iter().for_each(|id| self.unstage(*id, files));
            }
            ShardChangeRecord::ForgetSessions { sessions } => {
                sessions.iter().for_each(|session| self.sessions.remove(*session));
            }
            ShardChangeRecord::Rows(change) => {
                self.rows.apply(seq, change, (bytes, lost.is_empty()), files)?;
                if let (RowChange::Put(row, _), [_, ..]) = (&**change, lost) {
                    self.damage.record(StoredItem::Call(row.call));
                }
            }
            ShardChangeRecord::Digest => self.record_digest(seq),
        }
        Ok(None)
    }

    fn write_outcome_of(
        &self,
        key: &StateKey,
        version: ValueVersion,
        effect: &WriteEffect,
    ) -> WriteOutcome {
        match effect {
            WriteEffect::Create { len } | WriteEffect::Push { len, .. } => {
                write_outcome(version, *len, 0)
            }
            WriteEffect::Stage { .. } | WriteEffect::Unstage { .. } => {
                write_outcome(version, self.value(key).map_or(0, |value| value.len), 0)
            }
            WriteEffect::Append { at, len, .. } => write_outcome(version, at + len, *at),
            WriteEffect::AppendBatch { at, lengths, .. } => {
                write_outcome(version, at + batch_len(lengths), *at)
            }
            WriteEffect::Clear | WriteEffect::Delete => write_outcome(version, 0, 0),
        }
    }

    fn apply_stage(
        &mut self,
        record: &ValueRecord<'_>,
        at: u64,
        extents: &[ByteExtent],
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let Some(id) = record.staged else { return Ok(()) };
        let bytes = record.bytes;
        let staged_len = self.staged.get(&id).map_or(0, StagedBytes::bytes);
        if staged_len < at && !record.is_replay {
            return Err(inconsistent(record, "staged data is missing"));
        }
        if staged_len < at {
            return Ok(());
        }
        let new = || StagedBytes::new(record.key.clone(), record.seq, record.now);
        let staged = self.staged.entry(id).or_insert_with(new);
        staged.last_write_ms = record.now;
        if !record.lost.is_empty() {
            return staged.write_damaged((at, extents), bytes, files);
        }
        staged.write((at, extents), (xxh3_128(bytes), bytes), record.repairs, files)
    }

    fn unstage(&mut self, id: StageId, files: &mut dyn ShardFileSystem) {
        if let Some(staged) = self.staged.remove(&id) {
            files.schedule_removal(FileId::Stage(staged.file));
            files.schedule_removal(FileId::Packed(staged.file));
            files.schedule_removal(FileId::StagedHashes(staged.file));
        }
    }

    fn apply_write(
        &mut self,
        record: &ValueRecord<'_>,
        token: Option<u64>,
        files: &mut dyn ShardFileSystem,
    ) -> Result<Vec<(u64, u128)>, ApplyFault> {
        let staged = record.staged;
        if self.keys.get(record.key).is_some_and(|entry| entry.seq >= record.seq) {
            staged.into_iter().for_each(|id| self.unstage(id, files));
            return Ok(Vec::new());
        }
        let mut entry = self.take(record.key);
        let result = self.write_entry(record, &mut entry, files);
        if result.is_ok() && self.partial_seq() == Some(record.seq) {
            self.put(record.key, entry);
            return Ok(Vec::new());
        }
        entry.token = entry.token.max(token.unwrap_or(0));
        entry.seq = record.seq;
        self.put(record.key, entry);
        let partial_chunks = result?;
        staged.into_iter().for_each(|id| self.unstage(id, files));
        Ok(partial_chunks)
    }

    fn write_entry(
        &mut self,
        record: &ValueRecord<'_>,
        entry: &mut KeyEntry,
        files: &mut dyn ShardFileSystem,
    ) -> Result<Vec<(u64, u128)>, ApplyFault> {
        let ValueRecord { seq, version, effect, .. } = *record;
        let creates = version.seq == seq && version.is_first();
        let same_generation =
            entry.value.as_ref().is_some_and(|v| v.version.generation == version.generation);
        if !creates && !same_generation {
            // The value was deleted or recreated before this replica was imported.
            if record.is_replay {
                return Ok(Vec::new());
            }
            return Err(inconsistent(record, "the value does not exist"));
        }
        if creates && entry.value.is_some() {
            return Err(inconsistent(record, "the value already exists"));
        }
        let fresh =
            matches!(effect, WriteEffect::Create { .. } | WriteEffect::Clear | WriteEffect::Delete)
                || matches!(
                    effect,
                    WriteEffect::Push { fresh: true, .. }
                        | WriteEffect::Append { fresh: true, .. }
                        | WriteEffect::AppendBatch { fresh: true, .. }
                );
        let previous = entry.value.as_ref().map(super::unapplied::summarize);
        let Some(summary) = value_after_write(previous, seq, version, effect) else {
            let old = entry.value.take();
            old.into_iter().for_each(|old| self.drop_value(record, old, files));
            return Ok(Vec::new());
        };
        let mut partial = self.begin_staged_push(record, previous, fresh);
        let existing =
            if fresh { partial.as_mut().and_then(|b| b.value.take()) } else { entry.value.take() };
        let mut value = existing.unwrap_or_else(|| StoredValue {
            version,
            len: 0,
            file: seq,
            elements: AppendedElements::default(),
            chunks: StoredChunks::new(seq),
        });
        let partial_chunks =
            match self.write_value(record, &mut value, (summary.len, partial.as_mut()), files) {
                Ok(Some(partial_chunks)) => Ok(partial_chunks),
                Ok(None) => {
                    let destination = match &mut partial {
                        Some(partial) if fresh => &mut partial.value,
                        _ => &mut entry.value,
                    };
                    *destination = Some(value);
                    self.partial = partial;
                    return Ok(Vec::new());
                }
                Err(fault) => Err(fault),
            };
        let old = entry.value.take();
        old.into_iter().for_each(|old| self.drop_value(record, old, files));
        if partial.is_some()
            && let Some(previous) = previous
        {
            let until = record.now + SNAPSHOT_PIN_MS;
            self.snapshots.set_pin_expiry(record.key, previous.version, until);
        }
        let old = value.elements.file;
        if old != 0 && old != summary.elements.file {
            files.schedule_removal(FileId::Bounds(old));
        }
        (value.version, value.len, value.elements) = (version, summary.len, summary.elements);
        entry.value = Some(value);
        partial_chunks
    }

    /// Starts or resumes a push of staged data. Returns `None` for other writes.
    fn begin_staged_push(
        &mut self,
        record: &ValueRecord<'_>,
        previous: Option<ValueSummary>,
        fresh: bool,
    ) -> Option<PartialPush> {
        let id = record.staged?;
        if self.partial_seq() == Some(record.seq) {
            return self.partial.take();
        }
        // Readers on the primary must see the old version until the whole push is applied.
        if let (Some(previous), false) = (previous, fresh)
            && self.pending_write(id.0, record.id.number).is_some()
        {
            self.snapshots.pin(record.key, (previous.version, previous.len), u64::MAX);
        }
        let (seq, key) = (record.seq, record.key.clone());
        let (fragments, partial_chunks, value, ahead) = (0, Vec::new(), None, (0, 0));
        Some(PartialPush { seq, key, id, fragments, partial_chunks, value, ahead })
    }

    fn drop_value(
        &mut self,
        record: &ValueRecord<'_>,
        old: StoredValue,
        files: &mut dyn ShardFileSystem,
    ) {
        let (file, bounds) = (old.file, old.elements.file);
        if bounds != 0 {
            files.schedule_removal(FileId::Bounds(bounds));
        }
        if !self.snapshots.retain_value(record.key, old, record.seq) {
            files.schedule_removal(FileId::Value(file));
        }
    }

    /// Writes a record's bytes, and returns the hashes of the partially written chunks. Returns
    /// `None` if staged fragments remain.
    fn write_value(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        (len, mut partial): (u64, Option<&mut PartialPush>),
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<Vec<(u64, u128)>>, ApplyFault> {
        let bytes = record.bytes;
        let mut partial_chunks = Vec::new();
        if len > 0 && !record.is_replay && !record.repairs {
            require_files(record, value, files)?;
        }
        if len < value.len && partial.as_ref().is_none_or(|partial| partial.fragments == 0) {
            self.shrink(record, value, len, files)?;
        }
        match record.effect {
            WriteEffect::Push { extents, .. } => {
                if let Some(partial) = &mut partial {
                    if !self.push_staged(record, value, partial, files)? {
                        return Ok(None);
                    }
                    partial_chunks = std::mem::take(&mut partial.partial_chunks);
                }
                let written = self.write_extents(record, value, (extents, bytes), files)?;
                partial_chunks.extend(written);
                self.mark_lost_chunks(record, value, extents);
            }
            WriteEffect::Append { at, index, preceding_bytes, len, .. } => {
                let extents = [ByteExtent { off: *at, len: *len }];
                self.write_extents(record, value, (&extents, bytes), files)?;
                self.mark_lost_chunks(record, value, &extents);
                let file = if *index == 0 { record.seq } else { value.elements.file };
                let bound = ElementBound { off: *at, end: preceding_bytes + len, seq: record.seq };
                files.write(
                    FileId::Bounds(file),
                    index * BOUND_BYTES,
                    &record.encode_bound(file, *index, &bound),
                )?;
            }
            WriteEffect::AppendBatch { at, index, preceding_bytes, lengths, .. } => {
                let extents = [ByteExtent { off: *at, len: batch_len(lengths) }];
                self.write_extents(record, value, (&extents, bytes), files)?;
                self.mark_lost_chunks(record, value, &extents);
                let file = if *index == 0 { record.seq } else { value.elements.file };
                let (mut bounds, mut done) = (Vec::new(), 0);
                for (index, len) in (*index..).zip(lengths) {
                    let off = at + done;
                    done += u64::from(*len);
                    let bound = ElementBound { off, end: preceding_bytes + done, seq: record.seq };
                    bounds.extend(record.encode_bound(file, index, &bound));
                }
                files.write(FileId::Bounds(file), index * BOUND_BYTES, &bounds)?;
            }
            _ => {}
        }
        partial_chunks.sort_unstable_by_key(|(chunk, _)| *chunk);
        partial_chunks.dedup_by_key(|(chunk, _)| *chunk);
        // The response must fit in one message. The client fetches chunks whose hash is omitted.
        partial_chunks.truncate(2 * MAX_EXTENTS);
        for (chunk, hash) in &mut partial_chunks {
            *hash = value.chunks.get(*chunk).map_or(0, |chunk| chunk.hash);
        }
        Ok(Some(partial_chunks))
    }
}

impl PartialPush {
    /// Whether a later record must wait until this push is fully applied.
    fn blocks(&self, change: &ShardChangeRecord) -> bool {
        match change {
            ShardChangeRecord::Write {
                effect: WriteEffect::Push { staged: Some(_), .. }, ..
            } => true,
            ShardChangeRecord::Write {
                id,
                effect: WriteEffect::Stage { push, .. } | WriteEffect::Unstage { push },
                ..
            } => self.id == (id.session, *push),
            ShardChangeRecord::Digest => true,
            ShardChangeRecord::Unstage { pushes } => pushes.contains(&self.id),
            ShardChangeRecord::ForgetSessions { .. } | ShardChangeRecord::Rows(_) => false,
            ShardChangeRecord::Write { key, .. } | ShardChangeRecord::Fence { key, .. } => {
                *key == self.key
            }
        }
    }
}

/// Fails if a write would create a file of the value anew. Putting the missing file back would then
/// undo that write.
fn require_files(
    record: &ValueRecord<'_>,
    value: &StoredValue,
    files: &dyn ShardFileSystem,
) -> Result<(), ApplyFault> {
    // Zeros need no file.
    let has_data = || value.chunks.iter_from(0).any(|(_, chunk)| chunk.hash != chunk_hash(&[]));
    let lacks_contents =
        value.chunks.count() > 0 && files.is_missing(FileId::Value(value.file)) && has_data();
    let extends_bounds = matches!(
        record.effect,
        WriteEffect::Append { index: 1.., .. } | WriteEffect::AppendBatch { index: 1.., .. }
    );
    if lacks_contents || (extends_bounds && files.is_missing(FileId::Bounds(value.elements.file))) {
        return Err(ApplyFault::Damaged(format!("a file of value {} is missing", record.key)));
    }
    Ok(())
}

pub(super) fn inconsistent(record: &ValueRecord<'_>, reason: &str) -> ApplyFault {
    let ValueRecord { seq, key, .. } = record;
    ApplyFault::Damaged(format!("record {seq} is inconsistent with value {key}: {reason}"))
}

/// The error for a part of a value that fails its checksum.
pub fn checksum_mismatch(key: &StateKey, what: &str) -> ApplyFault {
    ApplyFault::Damaged(format!("checksum mismatch in {what} of value {key}"))
}
