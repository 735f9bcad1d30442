//! Diffs, which rebuild a replica that the log cannot catch up. This file has the exporting side.
//!
//! The importer requests staged data, then values, then write outcomes, then the rows of durable
//! calls. It fetches only chunks whose hashes differ from what it has. The exporter keeps accepting
//! writes, so each value is consistent only with its own version. Replaying the log from the diff's
//! base record makes the replica consistent as a whole.
//!
//! A restarted primary can export before it has replayed its log, when its files may be ahead of
//! their checksums; see [`UnreplayedData`].
//!
//! Damaged data is withheld until the exporter has tried to repair it, because a replica that is
//! being replaced may have the last intact copy. After that it is sent as it is, with its checksum.

use std::ops::Bound::{Excluded, Unbounded};

use bytes::{Bytes, BytesMut};
use faasm_types::id::CallId;
use faasm_wire::consensus::SessionId;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{CHUNK, ValueVersion, chunk_hash};
use faasm_wire::{MalformedMessage, WireEncode};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::checkpoint_items::{ChunkMetadata, KeyMetadata, StageMetadata, WriterSessionMetadata};
use super::diff_messages::{DiffPageRange, DiffPart, DiffRequest, DiffRow, UnverifiedRows};
use super::shard::{EXPORT_TIMEOUT_MS, StoredShard};
use super::{ShardStore, StoreError};
use crate::values::{
    ApplyFault, BOUND_BYTES, BoundsFile, ChunkSource, DamageState, FileId, RowFragment,
    SNAPSHOT_PIN_MS, ShardFileSystem, StageId, StagedBytes, StoredValue, checksum_mismatch,
    read_unless_damaged,
};

/// Nothing more is added to a part of this size.
const MAX_PART_BYTES: usize = 900 << 10;
/// The most pages in one request.
pub const MAX_PAGES: u64 = 224;
/// The most logged hashes that accompany the pages. With them, a part still fits into a message.
const MAX_HASHES: usize = 1_024;
/// The approximate encoded size of a [`ChunkMetadata`].
const CHUNK_METADATA_BYTES: usize = 40;
/// The most keys in one part, because each pins a version.
const MAX_KEYS: usize = 4_096;

/// What an exporter that has not replayed its log does with data that differs from its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreplayedData {
    /// Rejects the request, which the importer repeats.
    Withhold,
    /// Sends the data as it is, because the log cannot be committed without the importer. The
    /// importer keeps the listed checksums, and then replays the log as if it had crashed itself.
    Send,
}

/// Encodes a length-prefixed header, followed by the payload.
pub fn frame(header: &impl WireEncode, bytes: &[u8]) -> Bytes {
    let header = faasm_wire::encode(header);
    let len = u32::try_from(header.len()).unwrap_or(u32::MAX);
    [&len.to_le_bytes(), header.as_slice(), bytes].concat().into()
}

/// Splits a frame into its encoded header and its payload.
pub fn unframe(bytes: &Bytes) -> Result<(Bytes, Bytes), MalformedMessage> {
    let truncated = || MalformedMessage { what: "shard diff", reason: "truncated".into() };
    let (len, rest) = bytes.split_first_chunk::<4>().ok_or_else(truncated)?;
    let len = u32::from_le_bytes(*len) as usize;
    if len > rest.len() {
        return Err(truncated());
    }
    Ok((bytes.slice(4..4 + len), bytes.slice(4 + len..)))
}

impl ShardStore {
    /// Builds the part that another replica's [`import_begin`](Self::import_begin) or
    /// [`import`](Self::import) requested.
    pub fn export(
        &self,
        shard: ShardId,
        request: &Bytes,
        unreplayed: UnreplayedData,
        now: u64,
    ) -> Result<Bytes, StoreError> {
        let malformed = |error: MalformedMessage| StoreError::InvalidRequest(error.to_string());
        let (header, _) = unframe(request).map_err(malformed)?;
        let request: DiffRequest =
            faasm_wire::decode("shard diff request", &header).map_err(malformed)?;
        if self.log_state(shard)?.lock().metadata.blank {
            let reason = format!("cannot export {shard}: the replica is incomplete");
            return Err(StoreError::InvalidRequest(reason));
        }
        let ahead_through = self.ahead_through(shard)?;
        let unreplayed = ahead_through.map(|_| unreplayed);
        let reflected =
            |replica: &StoredShard| replica.values.applied.max(ahead_through.unwrap_or(0));
        let mut bytes = BytesMut::new();
        let part = match request {
            DiffRequest::Staged(from) => self.export_staged(shard, from, unreplayed, &mut bytes)?,
            DiffRequest::Keys(after) => {
                export_keys(&mut *self.lock_usable(shard)?, after.as_ref(), now)
            }
            DiffRequest::Key { key, at } => {
                let mut replica = self.lock_usable(shard)?;
                match at {
                    Some((version, from)) => {
                        export_more_chunks(&mut replica, &key, version, from, now)
                    }
                    None => export_key(&mut replica, &key, now),
                }
            }
            DiffRequest::Pages(requested) => {
                self.export_pages(shard, requested, unreplayed, &mut bytes)?
            }
            DiffRequest::Sessions(after) => {
                let replica = self.lock_usable(shard)?;
                export_sessions(&replica, after, reflected(&replica))
            }
            DiffRequest::Rows(from) => {
                let mut replica = self.lock_usable(shard)?;
                let mut damaged = Vec::new();
                let part = export_rows(&replica, from, &mut bytes, &mut damaged);
                let part = part.map_err(|fault| replica.record_fault(shard, &fault))?;
                require_repair_attempt(&mut replica, damaged, unreplayed)?;
                part
            }
        };
        Ok(frame(&part, &bytes))
    }

    /// The last record that the files may reflect, if it has not been replayed yet.
    pub(super) fn ahead_through(&self, shard: ShardId) -> Result<Option<u64>, StoreError> {
        let last = self.log_state(shard)?.lock().last;
        let values = &self.lock_usable(shard)?.values;
        Ok(Some(values.replay_through.min(last)).filter(|through| values.applied < *through))
    }

    /// Here and below, `unreplayed` is `None` once the log has been replayed.
    fn export_staged(
        &self,
        shard: ShardId,
        from: Option<(StageId, u64)>,
        unreplayed: Option<UnreplayedData>,
        bytes: &mut BytesMut,
    ) -> Result<DiffPart, StoreError> {
        let mut replica = self.lock_usable(shard)?;
        let start = from.map(|(id, _)| id);
        let mut rows = Vec::new();
        let mut size = 0;
        for (id, staged) in &replica.values.staged {
            if start.is_some_and(|start| *id < start) {
                continue;
            }
            let first = from.filter(|(start, _)| start == id).map_or(0, |(_, first)| first);
            let mut row = StageMetadata::new(*id, staged);
            row.fragments.clear();
            for (number, fragment) in (0..).zip(staged.fragments()) {
                let len = fragment.bytes();
                if number >= first {
                    let more =
                        usize::try_from(len).unwrap_or(usize::MAX) + fragment.extents.len() * 16;
                    if size > 0 && size + more > MAX_PART_BYTES {
                        rows.push((row, first));
                        return Ok(DiffPart::Staged { rows, next: Some((*id, number)) });
                    }
                    size += more;
                    let data = staged.read(fragment, &replica.files);
                    let data = data.map_err(|fault| StoreError::from_fault(shard, &fault))?;
                    // The importer computes the checksums of the chunks from these bytes.
                    let mut hash = xxh3_128(&data);
                    if hash != fragment.hash {
                        match unreplayed {
                            Some(UnreplayedData::Withhold) => return Err(withheld()),
                            _ if replica.values.is_guarded() => hash = fragment.hash,
                            Some(UnreplayedData::Send) if has_become_value(&replica, staged) => {}
                            _ => {
                                let fault = checksum_mismatch(&staged.key, "the staged data");
                                return Err(replica.record_fault(shard, &fault));
                            }
                        }
                    }
                    bytes.extend_from_slice(&data);
                    row.fragments.push((fragment.extents.clone(), hash));
                }
            }
            rows.push((row, first));
        }
        Ok(DiffPart::Staged { rows, next: None })
    }

    fn export_pages(
        &self,
        shard: ShardId,
        requested: Vec<DiffPageRange>,
        unreplayed: Option<UnreplayedData>,
        bytes: &mut BytesMut,
    ) -> Result<DiffPart, StoreError> {
        let (mut ranges, mut unavailable) = (Vec::new(), Vec::new());
        let mut pages = 0_u64;
        let mut damaged = Vec::new();
        for range in requested {
            pages = pages.saturating_add(range.pages.1);
            if pages > MAX_PAGES {
                let reason = format!("a request exceeds {MAX_PAGES} pages");
                return Err(StoreError::InvalidRequest(reason));
            }
            let end = range.pages.0.checked_add(range.pages.1).and_then(page_offset);
            end.ok_or_else(|| StoreError::InvalidRequest("a page range overflows".into()))?;
            let before = bytes.len();
            match self.export_range(shard, &range, unreplayed, bytes)? {
                ExportedRange::Verified => ranges.push(range),
                ExportedRange::Unverified => {
                    damaged.push(StoredItem::Value(range.key.clone()));
                    ranges.push(range);
                }
                ExportedRange::Unavailable => {
                    bytes.truncate(before);
                    unavailable.push(range.key);
                }
            }
        }
        if damaged.is_empty() {
            return Ok(DiffPart::Pages { ranges, unavailable });
        }
        let mut replica = self.lock_usable(shard)?;
        require_repair_attempt(&mut replica, damaged, unreplayed)?;
        Ok(if unreplayed.is_none() || replica.values.is_guarded() {
            let is_sent = |chunk: u64| {
                ranges.iter().any(|it| (it.pages.0..it.pages.0 + it.pages.1).contains(&chunk))
            };
            let newest_first =
                replica.values.logged_hashes.iter().rev().filter(|it| is_sent(it.chunk));
            let hashes =
                newest_first.map(|it| (it.chunk, it.seq, it.hash)).take(MAX_HASHES).collect();
            DiffPart::UnverifiedPages { ranges, unavailable, hashes }
        } else {
            DiffPart::UnreplayedPages { ranges, unavailable }
        })
    }

    /// Appends the requested pages to `bytes`.
    fn export_range(
        &self,
        shard: ShardId,
        range: &DiffPageRange,
        unreplayed: Option<UnreplayedData>,
        bytes: &mut BytesMut,
    ) -> Result<ExportedRange, StoreError> {
        let failed = |fault| StoreError::from_fault(shard, &fault);
        let mut page = [0; CHUNK as usize];
        let mut is_intact = true;
        for at in range.pages.0..range.pages.0.saturating_add(range.pages.1) {
            if let Some(file) = range.bounds {
                let mut replica = self.lock_usable(shard)?;
                let elements = replica.values.value(&range.key).map(|value| value.elements);
                let Some(elements) = elements.filter(|elements| elements.file == file) else {
                    return Ok(ExportedRange::Unavailable);
                };
                read_unless_damaged(&replica.files, FileId::Bounds(file), at * CHUNK, &mut page)
                    .map_err(failed)?;
                is_intact &=
                    BoundsFile::new(&range.key, file).is_page_intact(at, elements.count, &page);
                if !is_intact && !replica.values.repairs {
                    let fault = checksum_mismatch(&range.key, "the element bounds");
                    return Err(replica.record_fault(shard, &fault));
                }
            } else {
                let source = self.lock_usable(shard)?.values.locate(&range.key, range.version, at);
                let Some(source @ (ChunkSource::File(..) | ChunkSource::Retained(..))) = source
                else {
                    return Ok(ExportedRange::Unavailable);
                };
                if let (Some(_), ChunkSource::File(file, hash)) = (unreplayed, source) {
                    let replica = self.lock_usable(shard)?;
                    read_unless_damaged(&replica.files, FileId::Value(file), at * CHUNK, &mut page)
                        .map_err(failed)?;
                    is_intact &= chunk_hash(&page) == hash;
                } else {
                    match self.read_chunk(shard, &range.key, range.version, (at, source), &mut page)
                    {
                        Ok(true) => {}
                        Ok(false) => return Ok(ExportedRange::Unavailable),
                        Err(StoreError::Corrupt { .. }) => is_intact = false,
                        Err(error) => return Err(error),
                    }
                }
            }
            bytes.extend_from_slice(&page);
        }
        Ok(if is_intact { ExportedRange::Verified } else { ExportedRange::Unverified })
    }
}

enum ExportedRange {
    Verified,
    /// Some pages differ from their checksums.
    Unverified,
    /// The version is no longer available.
    Unavailable,
}

/// Fails unless data of these items may be sent although it differs from its checksums.
fn require_repair_attempt(
    replica: &mut StoredShard,
    damaged: Vec<StoredItem>,
    unreplayed: Option<UnreplayedData>,
) -> Result<(), StoreError> {
    match unreplayed {
        Some(UnreplayedData::Withhold) if !damaged.is_empty() => Err(withheld()),
        Some(_) => Ok(()),
        None => {
            let states = damaged.into_iter().map(|item| replica.values.damage.record(item));
            match states.filter(|state| *state == DamageState::Found).count() {
                0 => Ok(()),
                _ => Err(StoreError::InvalidRequest("damaged data is being repaired".into())),
            }
        }
    }
}

fn withheld() -> StoreError {
    StoreError::InvalidRequest("the log has not been replayed yet".into())
}

/// Whether a record that awaits its replay had made the staging file a value's file, which later
/// records may have modified.
fn has_become_value(replica: &StoredShard, staged: &StagedBytes) -> bool {
    (replica.values.applied + 1..=replica.values.replay_through)
        .any(|seq| replica.files.is_same_file(FileId::Stage(staged.file), FileId::Value(seq)))
}

/// The byte offset of a page, or `None` if it is not a valid file offset.
pub fn page_offset(page: u64) -> Option<u64> {
    page.checked_mul(CHUNK).filter(|off| i64::try_from(*off).is_ok())
}

/// The number of pages that the bounds of `count` elements occupy.
pub fn bound_pages(count: u64) -> u64 {
    count.saturating_mul(BOUND_BYTES).div_ceil(CHUNK)
}

type ListedChunks = (KeyMetadata, Vec<ChunkMetadata>);

/// Lists a key with as many chunks as fit in `capacity` bytes, and returns where the list
/// continues.
fn list_key(
    replica: &mut StoredShard,
    key: &StateKey,
    capacity: usize,
    now: u64,
) -> Option<(ListedChunks, Option<u64>)> {
    let entry = replica.values.keys.get(key)?;
    let row = KeyMetadata::new(key, entry);
    let Some(value) = &entry.value else { return Some(((row, Vec::new()), None)) };
    let (rows, more) = list_chunks(value, 0, capacity);
    let (version, len) = (value.version, value.len);
    if more.is_some() {
        let value = value.clone();
        replica.exports.retain(|(_, _, until)| *until > now);
        replica.exports.push((key.clone(), value, now + EXPORT_TIMEOUT_MS));
    }
    replica.values.snapshots.pin(key, (version, len), now + SNAPSHOT_PIN_MS);
    Some(((row, rows), more))
}

fn list_chunks(
    value: &StoredValue,
    from: u64,
    capacity: usize,
) -> (Vec<ChunkMetadata>, Option<u64>) {
    let max_chunks = (capacity / CHUNK_METADATA_BYTES).max(1);
    let mut all = value.chunks.iter_from(from).map(|(at, chunk)| (at, chunk.seq, chunk.hash));
    let rows = all.by_ref().take(max_chunks).collect();
    (rows, all.next().map(|(at, ..)| at))
}

fn export_keys(replica: &mut StoredShard, after: Option<&StateKey>, now: u64) -> DiffPart {
    let from = after.map_or(Unbounded, Excluded);
    let entries = replica.values.keys.range::<StateKey, _>((from, Unbounded));
    let names: Vec<StateKey> = entries.map(|(key, _)| key.clone()).take(MAX_KEYS + 1).collect();
    let mut keys = Vec::new();
    let mut size = 0;
    for name in names.iter().take(MAX_KEYS) {
        let base = 256 + name.key.len() + name.user.len();
        let value = replica.values.value(name);
        let chunks = value.map_or(0, |value| value.chunks.count() as usize * CHUNK_METADATA_BYTES);
        if size > 0 && size + base + chunks.min(MAX_PART_BYTES / 2) > MAX_PART_BYTES {
            return DiffPart::Keys { keys, more: None, next: true };
        }
        let capacity = MAX_PART_BYTES.saturating_sub(size + base);
        if let Some((row, more)) = list_key(replica, name, capacity, now) {
            size += base + row.1.len() * CHUNK_METADATA_BYTES;
            keys.push(row);
            if more.is_some() {
                return DiffPart::Keys { keys, more, next: true };
            }
        }
    }
    DiffPart::Keys { keys, more: None, next: names.len() > MAX_KEYS }
}

fn export_key(replica: &mut StoredShard, key: &StateKey, now: u64) -> DiffPart {
    match list_key(replica, key, MAX_PART_BYTES, now) {
        Some((row, more)) => DiffPart::Key { row: Some(row), first: 0, more },
        None => DiffPart::Key { row: None, first: 0, more: None },
    }
}

fn export_more_chunks(
    replica: &mut StoredShard,
    key: &StateKey,
    version: ValueVersion,
    from: u64,
    now: u64,
) -> DiffPart {
    let mut exports = replica.exports.iter_mut();
    let listing = exports
        .find(|(name, value, until)| name == key && value.version == version && *until > now);
    let Some((_, value, until)) = listing else { return export_key(replica, key, now) };
    *until = now + EXPORT_TIMEOUT_MS;
    let (chunks, more) = list_chunks(value, from, MAX_PART_BYTES);
    let (version, len) = (value.version, value.len);
    let entry = crate::values::KeyEntry { value: Some(value.clone()), ..Default::default() };
    let row = KeyMetadata::new(key, &entry);
    // Keep the version readable while its chunks are being listed.
    if replica.values.snapshots.pinned_len(key, version, now).is_some() {
        replica.values.snapshots.pin(key, (version, len), now + SNAPSHOT_PIN_MS);
    }
    DiffPart::Key { row: Some((row, chunks)), first: from, more }
}

fn export_sessions(replica: &StoredShard, after: Option<SessionId>, applied: u64) -> DiffPart {
    let (mut rows, mut size) = (Vec::new(), 0);
    let all = replica.values.sessions.all.iter();
    for (id, session) in all.filter(|(id, _)| after.is_none_or(|after| **id > after)) {
        let row = WriterSessionMetadata::new(*id, session);
        let parts: usize =
            row.outcomes.iter().map(|(_, outcome)| outcome.partial_chunks.len()).sum();
        let more = 64 + row.outcomes.len() * 80 + parts * 32;
        if size > 0 && size + more > MAX_PART_BYTES {
            let next = rows.last().map(|row: &WriterSessionMetadata| row.session);
            return DiffPart::Sessions { rows, next, applied };
        }
        size += more;
        rows.push(row);
    }
    DiffPart::Sessions { rows, next: None, applied }
}

/// Exports rows from the position `from`, and adds those that are damaged to `damaged`. Skips the
/// row at that position if it was removed, and restarts it if it has changed.
fn export_rows(
    replica: &StoredShard,
    from: Option<(CallId, u64, u64)>,
    bytes: &mut BytesMut,
    damaged: &mut Vec<StoredItem>,
) -> Result<DiffPart, ApplyFault> {
    let resumed = from.and_then(|(call, ..)| replica.values.rows.get(call));
    let following = replica.values.rows.iter_after(from.map(|(call, ..)| call));
    let (mut rows, mut hashes) = (Vec::new(), Vec::new());
    let mut size = 0;
    let mut next = None;
    'rows: for stored in resumed.into_iter().chain(following) {
        let (call, seq) = (stored.row.call, stored.seq);
        let resume_at = from.filter(|(of, _, as_of)| (*of, *as_of) == (call, seq));
        let first = resume_at.map_or(0, |(_, fragment, _)| fragment);
        let mut part = DiffRow { row: stored.row.clone(), seq, first, fragments: Vec::new() };
        size += 256 + part.row.user.len() + part.row.name.len();
        for (number, fragment) in (0..).zip(stored.fragments()).skip(first as usize) {
            if size + fragment.len as usize > MAX_PART_BYTES
                && !(rows.is_empty() && part.fragments.is_empty())
            {
                rows.push(part);
                next = Some((call, number, seq));
                break 'rows;
            }
            match read_row_fragment(&replica.files, fragment) {
                Err(ApplyFault::Damaged(_)) if replica.values.repairs => {
                    damaged.push(StoredItem::Call(call));
                    bytes.resize(bytes.len() + fragment.len as usize, 0);
                }
                read => bytes.extend_from_slice(&read?),
            }
            hashes.push(fragment.hash);
            part.fragments.push((number < stored.spec.len() as u64, fragment.len));
            size += fragment.len as usize + 24;
        }
        rows.push(part);
        if size >= MAX_PART_BYTES {
            // This row is complete, so the next part starts after it.
            next = Some((call, u64::MAX, seq));
            break;
        }
    }
    let applied = replica.values.applied;
    Ok(if damaged.is_empty() {
        DiffPart::Rows { rows, next, applied }
    } else {
        DiffPart::UnverifiedRows(Box::new(UnverifiedRows { rows, next, applied, hashes }))
    })
}

/// Reads and verifies one fragment of a row.
pub fn read_row_fragment(
    files: &dyn ShardFileSystem,
    fragment: &RowFragment,
) -> Result<Vec<u8>, ApplyFault> {
    let mut bytes = vec![0; usize::try_from(fragment.len).unwrap_or(usize::MAX)];
    files.read(FileId::Rows(fragment.file), fragment.off, &mut bytes)?;
    if xxh3_64(&bytes) == fragment.hash {
        return Ok(bytes);
    }
    Err(ApplyFault::Damaged("checksum mismatch in the payload of a durable call".into()))
}
