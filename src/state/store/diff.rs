//! Diffs, which rebuild a replica that the log cannot catch up. This file has the messages and the
//! exporting side.
//!
//! The importer requests staged data, then values, then write outcomes, then the rows of durable
//! calls. It fetches only chunks whose hashes differ from what it has. The exporter keeps accepting
//! writes, so each value is consistent only with its own version. Replaying the log from the diff's
//! base record makes the replica consistent as a whole.

use bytes::{Bytes, BytesMut};
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::meta::{ChunkRow, KeyRow, SessionRow, StageRow};
use super::shard::StoredShard;
use super::{ShardStore, StoreError};
use crate::id::CallId;
use crate::state::values::{
    ApplyFault, BOUND, ChunkSource, FileId, RowPlace, SNAPSHOT_MS, ShardFileSystem, StageId,
    StoredValue,
};
use crate::wire::consensus::SessionId;
use crate::wire::records::CallRow;
use crate::wire::shards::{ShardId, StateKey};
use crate::wire::state::{CHUNK, ValueVersion};
use crate::wire::{self, MalformedMessage, WireEncode};

/// Nothing more is added to a part of this size.
const FULL: usize = 900 << 10;
/// The most pages in one request.
pub const MAX_PAGES: u64 = 224;
/// The approximate encoded size of a [`ChunkMetadata`].
const ROW: usize = 40;
/// The most keys in one part, because each pins a version.
const MAX_KEYS: usize = 4_096;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum DiffRequest {
    /// Staged data, starting at this push and fragment.
    Staged(Option<(StageId, u64)>),
    /// The keys after this one.
    Keys(Option<StateKey>),
    /// One key. With `at`, continues its chunk list from that index if the version is still
    /// available.
    Key {
        key: StateKey,
        at: Option<(ValueVersion, u64)>,
    },
    Pages(Vec<WantedPages>),
    /// The write outcomes of the sessions after this one.
    Sessions(Option<SessionId>),
    /// Rows, starting at this call and fragment. The last number is the record that had last
    /// changed that row.
    Rows(Option<(CallId, u64, u64)>),
}

/// A range of a value or of its element bounds, in pages of [`CHUNK`] bytes.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct WantedPages {
    pub key: StateKey,
    pub version: ValueVersion,
    /// The bounds file to read instead of the value.
    pub bounds: Option<u64>,
    /// The first page and the number of pages.
    pub pages: (u64, u64),
}

/// The response to a [`DiffRequest`]. Its payload follows it in the frame.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum DiffPart {
    /// Staged pushes, each with the index of its first fragment in this part.
    Staged { rows: Vec<(StageRow, u64)>, next: Option<(StageId, u64)> },
    /// Keys in order. `more` is where the last key's chunk list continues, and `next` is whether
    /// more keys follow.
    Keys { keys: Vec<(KeyRow, Vec<ChunkRow>)>, more: Option<u64>, next: bool },
    /// One key with its chunks from `first` on, or no entry if it was deleted.
    Key { row: Option<(KeyRow, Vec<ChunkRow>)>, first: u64, more: Option<u64> },
    /// The ranges in the payload, and the keys whose requested version is no longer available.
    Pages { got: Vec<WantedPages>, gone: Vec<StateKey> },
    /// Write outcomes, and the exporter's last applied record.
    Sessions { rows: Vec<SessionRow>, next: Option<SessionId>, applied: u64 },
    /// Rows, and the position at which to continue.
    Rows { rows: Vec<RowPieces>, next: Option<(CallId, u64, u64)>, applied: u64 },
}

/// A row with some of its fragments.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct RowPieces {
    pub row: CallRow,
    pub seq: u64,
    /// The index of the first of these fragments.
    pub first: u64,
    /// For each fragment, whether it belongs to the spec rather than the outcome, and its
    /// length.
    pub pieces: Vec<(bool, u64)>,
}

/// Encodes a length-prefixed header, followed by the payload.
pub fn frame(head: &impl WireEncode, bytes: &[u8]) -> Bytes {
    let head = wire::encode(head);
    let len = u32::try_from(head.len()).unwrap_or(u32::MAX);
    [&len.to_le_bytes(), head.as_slice(), bytes].concat().into()
}

/// Splits a frame into its encoded header and its payload.
pub fn unframe(bytes: &Bytes) -> Result<(Bytes, Bytes), MalformedMessage> {
    let short = || MalformedMessage { what: "shard diff", why: "truncated".into() };
    let (len, rest) = bytes.split_first_chunk::<4>().ok_or_else(short)?;
    let len = u32::from_le_bytes(*len) as usize;
    if len > rest.len() {
        return Err(short());
    }
    Ok((bytes.slice(4..4 + len), bytes.slice(4 + len..)))
}

impl ShardStore {
    /// Builds the part that another replica's [`import_begin`](Self::import_begin) or
    /// [`import`](Self::import) requested.
    pub fn export(&self, shard: ShardId, request: &Bytes, now: u64) -> Result<Bytes, StoreError> {
        let malformed = |error: MalformedMessage| StoreError::Misuse(error.to_string());
        let (head, _) = unframe(request).map_err(malformed)?;
        let request: DiffRequest = wire::decode("shard diff request", &head).map_err(malformed)?;
        if self.outline(shard)?.lock().note.blank {
            return Err(StoreError::Misuse(format!(
                "cannot export {shard}: the replica is incomplete"
            )));
        }
        let mut bytes = BytesMut::new();
        let part = match request {
            DiffRequest::Staged(from) => self.export_staged(shard, from, &mut bytes)?,
            DiffRequest::Keys(after) => export_keys(&mut *self.usable(shard)?, after.as_ref(), now),
            DiffRequest::Key { key, at } => {
                let mut copy = self.usable(shard)?;
                match at {
                    Some((version, from)) => export_more(&mut copy, &key, version, from, now),
                    None => export_key(&mut copy, &key, now),
                }
            }
            DiffRequest::Pages(wants) => self.export_pages(shard, wants, &mut bytes)?,
            DiffRequest::Sessions(after) => export_sessions(&*self.usable(shard)?, after),
            DiffRequest::Rows(from) => export_rows(&*self.usable(shard)?, from, &mut bytes)
                .map_err(|fault| StoreError::copy(shard, &fault))?,
        };
        Ok(frame(&part, &bytes))
    }

    fn export_staged(
        &self,
        shard: ShardId,
        from: Option<(StageId, u64)>,
        bytes: &mut BytesMut,
    ) -> Result<DiffPart, StoreError> {
        let copy = self.usable(shard)?;
        let start = from.map(|(id, _)| id);
        let mut rows = Vec::new();
        let mut size = 0;
        for (id, staged) in &copy.values.staged {
            if start.is_some_and(|start| *id < start) {
                continue;
            }
            let first = from.filter(|(start, _)| start == id).map_or(0, |(_, first)| first);
            let mut row = StageRow::of(*id, staged);
            row.pieces.clear();
            for (number, piece) in (0..).zip(staged.pieces()) {
                let len = piece.bytes();
                if number >= first {
                    let more =
                        usize::try_from(len).unwrap_or(usize::MAX) + piece.extents.len() * 16;
                    if size > 0 && size + more > FULL {
                        rows.push((row, first));
                        return Ok(DiffPart::Staged { rows, next: Some((*id, number)) });
                    }
                    size += more;
                    let some = staged
                        .read(piece, &copy.files)
                        .map_err(|fault| StoreError::copy(shard, &fault))?;
                    bytes.extend_from_slice(&some);
                    row.pieces.push((piece.extents.clone(), piece.hash));
                }
            }
            rows.push((row, first));
        }
        Ok(DiffPart::Staged { rows, next: None })
    }

    fn export_pages(
        &self,
        shard: ShardId,
        wants: Vec<WantedPages>,
        bytes: &mut BytesMut,
    ) -> Result<DiffPart, StoreError> {
        let (mut got, mut gone) = (Vec::new(), Vec::new());
        let mut pages = 0_u64;
        for want in wants {
            pages = pages.saturating_add(want.pages.1);
            if pages > MAX_PAGES {
                return Err(StoreError::Misuse(format!("a request exceeds {MAX_PAGES} pages")));
            }
            let before = bytes.len();
            if self.export_want(shard, &want, bytes)? {
                got.push(want);
            } else {
                bytes.truncate(before);
                gone.push(want.key);
            }
        }
        Ok(DiffPart::Pages { got, gone })
    }

    /// Appends the requested pages to `bytes`. Returns false if they are no longer available.
    fn export_want(
        &self,
        shard: ShardId,
        want: &WantedPages,
        bytes: &mut BytesMut,
    ) -> Result<bool, StoreError> {
        let mut page = [0; CHUNK as usize];
        for at in want.pages.0..want.pages.0.saturating_add(want.pages.1) {
            if let Some(file) = want.bounds {
                let copy = self.usable(shard)?;
                let value = copy.values.keys.get(&want.key).and_then(|entry| entry.value.as_ref());
                if value.is_none_or(|value| value.elements.file != file) {
                    return Ok(false);
                }
                copy.files
                    .read(FileId::Bounds(file), at * CHUNK, &mut page)
                    .map_err(|fault| StoreError::copy(shard, &fault))?;
            } else {
                let source = {
                    let copy = self.usable(shard)?;
                    let value = copy.values.value_at(&want.key, want.version);
                    value.and_then(|value| {
                        copy.values.source(&want.key, value, at, want.version.seq)
                    })
                };
                let Some(source @ (ChunkSource::File(..) | ChunkSource::Kept(..))) = source else {
                    return Ok(false);
                };
                if !self.read_chunk(shard, &want.key, want.version, (at, source), &mut page)? {
                    return Ok(false);
                }
            }
            bytes.extend_from_slice(&page);
        }
        Ok(true)
    }
}

/// The number of pages that the bounds of `count` elements occupy.
pub fn bound_pages(count: u64) -> u64 {
    (count * BOUND).div_ceil(CHUNK)
}

type ListedChunks = (KeyRow, Vec<ChunkRow>);

/// Lists a key with as many chunks as fit in `capacity` bytes, and returns where the list
/// continues.
fn key_part(
    copy: &mut StoredShard,
    key: &StateKey,
    room: usize,
    now: u64,
) -> Option<(ListedChunks, Option<u64>)> {
    let entry = copy.values.keys.get(key)?;
    let row = KeyRow::of(key, entry);
    let Some(value) = &entry.value else { return Some(((row, Vec::new()), None)) };
    let (rows, more) = rows(value, 0, room);
    let (version, len) = (value.version, value.len);
    if more.is_some() {
        let value = value.clone();
        copy.exports.retain(|(_, _, until)| *until > now);
        copy.exports.push((key.clone(), value, now + super::shard::EXPORT_MS));
    }
    copy.values.snapshots.hold(key, (version, len), now + SNAPSHOT_MS);
    Some(((row, rows), more))
}

fn rows(value: &StoredValue, from: u64, room: usize) -> (Vec<ChunkRow>, Option<u64>) {
    let most = (room / ROW).max(1);
    let mut all = value.chunks.iter_from(from).map(|(at, chunk)| (at, chunk.seq, chunk.hash));
    let rows = all.by_ref().take(most).collect();
    (rows, all.next().map(|(at, ..)| at))
}

fn export_keys(copy: &mut StoredShard, after: Option<&StateKey>, now: u64) -> DiffPart {
    use std::ops::Bound::{Excluded, Unbounded};
    let from = after.map_or(Unbounded, Excluded);
    let names: Vec<StateKey> = copy
        .values
        .keys
        .range::<StateKey, _>((from, Unbounded))
        .map(|(key, _)| key.clone())
        .take(MAX_KEYS + 1)
        .collect();
    let mut keys = Vec::new();
    let mut size = 0;
    for name in names.iter().take(MAX_KEYS) {
        let base = 256 + name.key.len() + name.user.len();
        let chunks = copy.values.keys.get(name).and_then(|entry| entry.value.as_ref());
        let chunks = chunks.map_or(0, |value| value.chunks.count() as usize * ROW);
        if size > 0 && size + base + chunks.min(FULL / 2) > FULL {
            return DiffPart::Keys { keys, more: None, next: true };
        }
        let room = FULL.saturating_sub(size + base);
        if let Some((row, more)) = key_part(copy, name, room, now) {
            size += base + row.1.len() * ROW;
            keys.push(row);
            if more.is_some() {
                return DiffPart::Keys { keys, more, next: true };
            }
        }
    }
    DiffPart::Keys { keys, more: None, next: names.len() > MAX_KEYS }
}

fn export_key(copy: &mut StoredShard, key: &StateKey, now: u64) -> DiffPart {
    match key_part(copy, key, FULL, now) {
        Some((row, more)) => DiffPart::Key { row: Some(row), first: 0, more },
        None => DiffPart::Key { row: None, first: 0, more: None },
    }
}

fn export_more(
    copy: &mut StoredShard,
    key: &StateKey,
    version: ValueVersion,
    from: u64,
    now: u64,
) -> DiffPart {
    let kept = copy
        .exports
        .iter_mut()
        .find(|(name, value, until)| name == key && value.version == version && *until > now);
    let Some((_, value, until)) = kept else { return export_key(copy, key, now) };
    *until = now + super::shard::EXPORT_MS;
    let (chunks, more) = rows(value, from, FULL);
    let (version, len) = (value.version, value.len);
    let entry = crate::state::values::KeyEntry { value: Some(value.clone()), ..Default::default() };
    let row = KeyRow::of(key, &entry);
    // Keep the version readable while its chunks are being listed.
    if copy.values.snapshots.held(key, version, now).is_some() {
        copy.values.snapshots.hold(key, (version, len), now + SNAPSHOT_MS);
    }
    DiffPart::Key { row: Some((row, chunks)), first: from, more }
}

fn export_sessions(copy: &StoredShard, after: Option<SessionId>) -> DiffPart {
    let (mut rows, mut size) = (Vec::new(), 0);
    let all = copy.values.sessions.all.iter();
    let applied = copy.values.applied;
    for (id, session) in all.filter(|(id, _)| after.is_none_or(|after| **id > after)) {
        let row = SessionRow::of(*id, session);
        let parts: usize = row.answers.iter().map(|(_, written)| written.parts.len()).sum();
        let more = 64 + row.answers.len() * 80 + parts * 32;
        if size > 0 && size + more > FULL {
            let next = rows.last().map(|row: &SessionRow| row.session);
            return DiffPart::Sessions { rows, next, applied };
        }
        size += more;
        rows.push(row);
    }
    DiffPart::Sessions { rows, next: None, applied }
}

/// Exports rows from the position `from`. Skips that row if it was removed, and restarts it if it
/// has changed.
fn export_rows(
    copy: &StoredShard,
    from: Option<(CallId, u64, u64)>,
    bytes: &mut BytesMut,
) -> Result<DiffPart, ApplyFault> {
    let applied = copy.values.applied;
    let begun = from.and_then(|(call, ..)| copy.values.rows.get(call));
    let behind = copy.values.rows.after(from.map(|(call, ..)| call));
    let (mut rows, mut size) = (Vec::new(), 0);
    for stored in begun.into_iter().chain(behind) {
        let (call, seq) = (stored.row.call, stored.seq);
        let same = from.filter(|(of, _, as_of)| (*of, *as_of) == (call, seq));
        let first = same.map_or(0, |(_, piece, _)| piece);
        let mut part = RowPieces { row: stored.row.clone(), seq, first, pieces: Vec::new() };
        size += 256 + part.row.user.len() + part.row.name.len();
        let order = stored.order.iter().map(|place| (true, place));
        let all = order.chain(stored.end.iter().map(|place| (false, place)));
        for (number, (of_order, place)) in (0..).zip(all).skip(first as usize) {
            if size > 0
                && size + place.len as usize > FULL
                && !(rows.is_empty() && part.pieces.is_empty())
            {
                rows.push(part);
                return Ok(DiffPart::Rows { rows, next: Some((call, number, seq)), applied });
            }
            bytes.extend_from_slice(&read_row(&copy.files, place)?);
            part.pieces.push((of_order, place.len));
            size += place.len as usize + 16;
        }
        rows.push(part);
        if size >= FULL {
            // This row is complete, so the next part starts after it.
            return Ok(DiffPart::Rows { rows, next: Some((call, u64::MAX, seq)), applied });
        }
    }
    Ok(DiffPart::Rows { rows, next: None, applied })
}

/// Reads and verifies one fragment of a row.
pub fn read_row(files: &dyn ShardFileSystem, place: &RowPlace) -> Result<Vec<u8>, ApplyFault> {
    let mut bytes = vec![0; usize::try_from(place.len).unwrap_or(usize::MAX)];
    files.read(FileId::Rows(place.file), place.off, &mut bytes)?;
    match xxh3_64(&bytes) == place.hash {
        true => Ok(bytes),
        false => {
            Err(ApplyFault::Damaged("checksum mismatch in the payload of a durable call".into()))
        }
    }
}
