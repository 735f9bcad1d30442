//! Applies committed records to the values of a shard.

use bytes::Bytes;

use super::change::{ShardChangeRecord, WriteEffect};
use super::chunks::StoredChunks;
use super::decide::written;
use super::head::{ValueBrief, after};
use super::snapshots::SNAPSHOT_MS;
use super::staged::{StageId, StagedBytes};
use super::table::{AppendedElements, KeyEntry, PartialPush, ShardValues, StoredValue};
use crate::wire::shards::StateKey;
use crate::wire::state::{ByteExtent, MAX_EXTENTS, ValueVersion, WriteId, WriteOutcome};
use xxhash_rust::xxh3::xxh3_128;

/// Identifies a file of a shard by its kind and by the record that created it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum FileId {
    Value(u64),
    /// The [`ElementBound`]s of a value.
    Bounds(u64),
    /// Staged fragments, at their offsets in the value.
    Stage(u64),
    /// Staged fragments, stored consecutively.
    Packed(u64),
    /// The payloads of durable calls.
    Rows(u64),
}

/// A failure to apply a record or to read stored data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyFault {
    #[error("{0}")]
    Io(String),
    #[error("the disk is full")]
    Full,
    /// The data is corrupt or inconsistent.
    #[error("{0}")]
    Damaged(String),
}

pub trait ShardFileSystem {
    /// Fills `into`. A missing file, or a range past its end, reads as zeros.
    fn read(&self, file: FileId, off: u64, into: &mut [u8]) -> Result<(), ApplyFault>;
    /// Creates the file if it does not exist.
    fn write(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault>;
    /// Does nothing if the file does not exist or is already shorter.
    fn cut(&self, file: FileId, len: u64) -> Result<(), ApplyFault>;
    /// Adds a second name for a file. Returns false if hard links are unavailable.
    fn adopt(&mut self, file: FileId, name: FileId) -> Result<bool, ApplyFault>;
    /// Whether both names refer to the same inode.
    fn same(&self, one: FileId, other: FileId) -> bool;
    /// Removes the file once the next checkpoint is durable.
    fn doom(&mut self, file: FileId);
    /// Saves an overwritten chunk for readers, and returns its slot. Returns `None` if there is no
    /// capacity.
    fn keep(&self, bytes: &[u8]) -> Option<u64>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedRecord {
    /// The write's id and outcome, if the record is a write.
    pub written: Option<(WriteId, WriteOutcome)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyProgress {
    Done(AppliedRecord),
    /// One fragment of a large push was applied. Call again with the same record.
    Part,
    /// The record must wait for the partially applied one.
    Waits,
}

/// The encoded size of an [`ElementBound`].
pub const BOUND: u64 = 32;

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
    pub fn encode(&self) -> [u8; BOUND as usize] {
        let mut bytes = [0; BOUND as usize];
        let words = [self.off, self.end, self.seq];
        for (place, word) in bytes.chunks_exact_mut(8).zip(words) {
            place.copy_from_slice(&word.to_le_bytes());
        }
        let hash = xxhash_rust::xxh3::xxh3_64(&bytes[..24]);
        bytes[24..].copy_from_slice(&hash.to_le_bytes());
        bytes
    }

    /// Returns `None` if the length or the checksum is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (words, _) = bytes.as_chunks::<8>();
        let [off, end, seq, hash] = words else { return None };
        let number = |word: &[u8; 8]| u64::from_le_bytes(*word);
        let intact = xxhash_rust::xxh3::xxh3_64(bytes.get(..24)?) == number(hash);
        intact.then(|| Self { off: number(off), end: number(end), seq: number(seq) })
    }
}

pub(super) struct ValueRecord<'a> {
    pub seq: u64,
    id: WriteId,
    /// Whether the files may already reflect this record or later ones, so that mismatches are
    /// expected.
    pub lenient: bool,
    pub key: &'a StateKey,
    /// The value's version after the write.
    version: ValueVersion,
    does: &'a WriteEffect,
    /// The payload.
    bytes: &'a Bytes,
    /// The staged data that the record refers to.
    staged: Option<StageId>,
    now: u64,
}

impl ShardValues {
    /// The sequence number of the partially applied record, if any.
    pub fn partial(&self) -> Option<u64> {
        self.partial.as_ref().map(|partial| partial.seq)
    }

    /// All records up to this one are applied, except a partially applied one.
    pub fn reached(&self) -> u64 {
        self.partial.as_ref().map_or(self.applied, |partial| partial.seq + partial.ahead.0)
    }

    /// Applies a committed record, unless it was applied before. An empty body is a no-op.
    pub fn apply(
        &mut self,
        term: u64,
        seq: u64,
        body: &Bytes,
        now: u64,
        files: &mut dyn ShardFileSystem,
    ) -> Result<ApplyProgress, ApplyFault> {
        let partial = self.partial();
        let goes_on = partial == Some(seq);
        if seq <= self.reached() && !goes_on {
            return Ok(ApplyProgress::Done(AppliedRecord { written: None }));
        }
        if seq != self.reached() + 1 && !goes_on {
            let why =
                format!("cannot apply record {seq}: the last applied record is {}", self.reached());
            return Err(ApplyFault::Damaged(why));
        }
        let ahead = self.partial.as_ref().map_or((0, 0), |partial| partial.ahead);
        let mut applied = AppliedRecord { written: None };
        if !body.is_empty() {
            let (change, bytes) = ShardChangeRecord::decode(body)
                .map_err(|error| ApplyFault::Damaged(error.to_string()))?;
            if !goes_on && self.partial.as_ref().is_some_and(|partial| partial.holds_up(&change)) {
                return Ok(ApplyProgress::Waits);
            }
            applied.written = self.change(seq, &change, &bytes, now, files)?;
            if self.partial() == Some(seq) {
                return Ok(ApplyProgress::Part);
            }
            self.settle_head(seq, &change);
        }
        match &mut self.partial {
            Some(partial) => partial.ahead = (partial.ahead.0 + 1, term),
            None if ahead.0 > 0 => (self.applied, self.term) = (seq + ahead.0, ahead.1),
            None => (self.applied, self.term) = (seq, term),
        }
        Ok(ApplyProgress::Done(applied))
    }

    fn change(
        &mut self,
        seq: u64,
        change: &ShardChangeRecord,
        bytes: &Bytes,
        now: u64,
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<(WriteId, WriteOutcome)>, ApplyFault> {
        match change {
            ShardChangeRecord::Fence { key, token } => {
                let mut entry = self.take(key);
                entry.token = entry.token.max(*token);
                entry.seq = entry.seq.max(seq);
                self.put(key, entry);
                Ok(None)
            }
            ShardChangeRecord::Write { id, key, token, version, does } => {
                self.snapshots.expire_of(key, now);
                let staged = match does {
                    WriteEffect::Push { staged, .. } => staged.map(|push| (id.session, push)),
                    WriteEffect::Stage { push, .. } | WriteEffect::Unstage { push } => {
                        Some((id.session, *push))
                    }
                    _ => None,
                };
                let (version, lenient) = (*version, seq <= self.lenient);
                let record =
                    ValueRecord { seq, id: *id, lenient, key, version, does, bytes, staged, now };
                let mut parts = Vec::new();
                match does {
                    WriteEffect::Stage { at, extents, .. } => {
                        self.stage(&record, *at, extents, files)?
                    }
                    WriteEffect::Unstage { push } => self.unstage((id.session, *push), files),
                    _ => parts = self.write(&record, *token, files)?,
                }
                if self.partial() == Some(seq) {
                    return Ok(None);
                }
                let mut answer = self.answer(key, version, does);
                answer.parts = parts;
                if !(record.lenient && self.sessions.has(id)) {
                    self.sessions.keep(id, answer.clone());
                }
                Ok(Some((*id, answer)))
            }
            ShardChangeRecord::Unstage { pushes } => {
                for id in pushes {
                    self.unstage(*id, files);
                }
                Ok(None)
            }
            ShardChangeRecord::Forget { sessions } => {
                for session in sessions {
                    self.sessions.forget(*session);
                }
                Ok(None)
            }
            ShardChangeRecord::Rows(change) => {
                self.rows.apply(seq, change, bytes, files)?;
                Ok(None)
            }
        }
    }

    fn answer(&self, key: &StateKey, version: ValueVersion, does: &WriteEffect) -> WriteOutcome {
        let there = || self.keys.get(key).and_then(|entry| entry.value.as_ref());
        match does {
            WriteEffect::Create { len } | WriteEffect::Push { len, .. } => {
                written(version, *len, 0)
            }
            WriteEffect::Stage { .. } | WriteEffect::Unstage { .. } => {
                written(version, there().map_or(0, |value| value.len), 0)
            }
            WriteEffect::Append { at, len, .. } => written(version, at + len, *at),
            WriteEffect::Clear | WriteEffect::Delete => written(version, 0, 0),
        }
    }

    fn stage(
        &mut self,
        record: &ValueRecord<'_>,
        at: u64,
        extents: &[ByteExtent],
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let Some(id) = record.staged else { return Ok(()) };
        let bytes = record.bytes;
        let there = self.staged.get(&id).map_or(0, StagedBytes::bytes);
        if there < at && !record.lenient {
            return Err(inconsistent(record, "staged data is missing"));
        }
        if there < at {
            return Ok(());
        }
        let new = || StagedBytes::new(record.key.clone(), record.seq, record.now);
        let staged = self.staged.entry(id).or_insert_with(new);
        staged.since = record.now;
        staged.write((at, extents), (xxh3_128(bytes), bytes), files)
    }

    fn unstage(&mut self, id: StageId, files: &mut dyn ShardFileSystem) {
        if let Some(staged) = self.staged.remove(&id) {
            files.doom(FileId::Stage(staged.file));
            files.doom(FileId::Packed(staged.file));
        }
    }

    fn write(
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
        if result.is_ok() && self.partial() == Some(record.seq) {
            self.put(record.key, entry);
            return Ok(Vec::new());
        }
        entry.token = entry.token.max(token.unwrap_or(0));
        entry.seq = record.seq;
        self.put(record.key, entry);
        let parts = result?;
        staged.into_iter().for_each(|id| self.unstage(id, files));
        Ok(parts)
    }

    fn write_entry(
        &mut self,
        record: &ValueRecord<'_>,
        entry: &mut KeyEntry,
        files: &mut dyn ShardFileSystem,
    ) -> Result<Vec<(u64, u128)>, ApplyFault> {
        let ValueRecord { seq, version, does, .. } = *record;
        let makes = version.seq == seq && version.is_first();
        let same = entry.value.as_ref().is_some_and(|v| v.version.generation == version.generation);
        if !makes && !same {
            // The value was deleted or recreated before this replica was imported.
            return if record.lenient {
                Ok(Vec::new())
            } else {
                Err(inconsistent(record, "the value does not exist"))
            };
        }
        if makes && entry.value.is_some() {
            return Err(inconsistent(record, "the value already exists"));
        }
        let fresh =
            matches!(does, WriteEffect::Create { .. } | WriteEffect::Clear | WriteEffect::Delete)
                || matches!(
                    does,
                    WriteEffect::Push { fresh: true, .. } | WriteEffect::Append { fresh: true, .. }
                );
        let was = entry.value.as_ref().map(super::head::brief);
        let Some(brief) = after(was, seq, version, does) else {
            let old = entry.value.take();
            old.into_iter().for_each(|old| self.drop_value(record, old, files));
            return Ok(Vec::new());
        };
        let mut begun = self.begin(record, was, fresh);
        let there =
            if fresh { begun.as_mut().and_then(|b| b.value.take()) } else { entry.value.take() };
        let mut value = there.unwrap_or_else(|| StoredValue {
            version,
            len: 0,
            file: seq,
            elements: AppendedElements::default(),
            chunks: StoredChunks::new(seq),
        });
        let parts = match self.write_value(record, &mut value, (brief.len, begun.as_mut()), files) {
            Ok(Some(parts)) => Ok(parts),
            Ok(None) => {
                let place = match &mut begun {
                    Some(begun) if fresh => &mut begun.value,
                    _ => &mut entry.value,
                };
                *place = Some(value);
                self.partial = begun;
                return Ok(Vec::new());
            }
            Err(fault) => Err(fault),
        };
        let old = entry.value.take();
        old.into_iter().for_each(|old| self.drop_value(record, old, files));
        if begun.is_some()
            && let Some(was) = was
        {
            self.snapshots.let_go(record.key, was.version, record.now + SNAPSHOT_MS);
        }
        let old = value.elements.file;
        if old != 0 && old != brief.elements.file {
            files.doom(FileId::Bounds(old));
        }
        (value.version, value.len, value.elements) = (version, brief.len, brief.elements);
        entry.value = Some(value);
        parts
    }

    /// Starts or resumes a push of staged data. Returns `None` for other writes.
    fn begin(
        &mut self,
        record: &ValueRecord<'_>,
        was: Option<ValueBrief>,
        fresh: bool,
    ) -> Option<PartialPush> {
        let id = record.staged?;
        if self.partial() == Some(record.seq) {
            return self.partial.take();
        }
        // Readers on the primary must see the old version until the whole push is applied.
        if let (Some(was), false) = (was, fresh)
            && self.pending_write(id.0, record.id.number).is_some()
        {
            self.snapshots.hold(record.key, (was.version, was.len), u64::MAX);
        }
        let (seq, key) = (record.seq, record.key.clone());
        let (pieces, parts, value, ahead) = (0, Vec::new(), None, (0, 0));
        Some(PartialPush { seq, key, id, pieces, parts, value, ahead })
    }

    fn drop_value(
        &mut self,
        record: &ValueRecord<'_>,
        old: StoredValue,
        files: &mut dyn ShardFileSystem,
    ) {
        let (file, bounds) = (old.file, old.elements.file);
        if bounds != 0 {
            files.doom(FileId::Bounds(bounds));
        }
        if !self.snapshots.keep_all(record.key, old, record.seq) {
            files.doom(FileId::Value(file));
        }
    }

    /// Writes a record's bytes, and returns the hashes of the partially written chunks. Returns
    /// `None` if staged fragments remain.
    fn write_value(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        (len, mut begun): (u64, Option<&mut PartialPush>),
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<Vec<(u64, u128)>>, ApplyFault> {
        let bytes = record.bytes;
        let mut parts = Vec::new();
        if len < value.len && begun.as_ref().is_none_or(|begun| begun.pieces == 0) {
            self.shrink(record, value, len, files)?;
        }
        let whole = |off: u64, len: u64| ByteExtent { off, len };
        match record.does {
            WriteEffect::Push { extents, .. } => {
                if let Some(begun) = &mut begun {
                    if !self.push_staged(record, value, begun, files)? {
                        return Ok(None);
                    }
                    parts = std::mem::take(&mut begun.parts);
                }
                parts.append(&mut self.extents(record, value, (extents, bytes), files)?);
            }
            WriteEffect::Append { at, index, before, len, .. } => {
                let extents = [whole(*at, *len)];
                self.extents(record, value, (&extents, bytes), files)?;
                let file = if *index == 0 { record.seq } else { value.elements.file };
                let bound = ElementBound { off: *at, end: before + len, seq: record.seq };
                files.write(FileId::Bounds(file), index * BOUND, &bound.encode())?;
            }
            _ => {}
        }
        parts.sort_unstable_by_key(|(chunk, _)| *chunk);
        parts.dedup_by_key(|(chunk, _)| *chunk);
        // The response must fit in one message. The client fetches chunks whose hash is omitted.
        parts.truncate(2 * MAX_EXTENTS);
        for (chunk, hash) in &mut parts {
            *hash = value.chunks.get(*chunk).map_or(0, |chunk| chunk.hash);
        }
        Ok(Some(parts))
    }
}

impl PartialPush {
    /// Whether a later record must wait until this push is fully applied.
    fn holds_up(&self, change: &ShardChangeRecord) -> bool {
        match change {
            ShardChangeRecord::Write {
                does: WriteEffect::Push { staged: Some(_), .. }, ..
            } => true,
            ShardChangeRecord::Write {
                id,
                does: WriteEffect::Stage { push, .. } | WriteEffect::Unstage { push },
                ..
            } => self.id == (id.session, *push),
            ShardChangeRecord::Unstage { pushes } => pushes.contains(&self.id),
            ShardChangeRecord::Forget { .. } | ShardChangeRecord::Rows(_) => false,
            ShardChangeRecord::Write { key, .. } | ShardChangeRecord::Fence { key, .. } => {
                *key == self.key
            }
        }
    }
}

pub(super) fn inconsistent(record: &ValueRecord<'_>, why: &str) -> ApplyFault {
    ApplyFault::Damaged(format!(
        "record {} is inconsistent with value {}: {why}",
        record.seq, record.key
    ))
}

/// The error for a part of a value that fails its checksum.
pub fn damaged(key: &StateKey, what: &str) -> ApplyFault {
    ApplyFault::Damaged(format!("checksum mismatch in {what} of value {key}"))
}
