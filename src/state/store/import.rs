//! The importing side of a diff, which rebuilds a replica.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::diff::{
    DiffPart, DiffRequest, MAX_PAGES, RowPieces, WantedPages, bound_pages, frame, unframe,
};
use super::log::{RecordPoint, ShardNote};
use super::meta::{self, ChunkRow, KeyRow, StageRow};
use super::shard::StoredShard;
use super::{ShardStore, StoreError};
use crate::state::values::{
    ApplyFault, BOUND, ElementBound, FileId, IMPORTED, KeyEntry, ShardFileSystem, ShardValues,
    StageId, StagedBytes, StoredRow,
};
use crate::wire;
use crate::wire::shards::{ShardId, StateKey};
use crate::wire::state::{CHUNK, chunk_hash};

#[derive(Debug)]
pub struct StoreImport {
    base: RecordPoint,
    /// The values that are complete so far.
    values: ShardValues,
    /// The last key listed.
    after: Option<StateKey>,
    /// Whether more keys remain to be listed.
    more: bool,
    /// The key whose chunk list is incomplete, and where the list continues.
    listing: Option<(StateKey, u64)>,
    /// Incomplete keys, each with its number of missing pages.
    missing: BTreeMap<StateKey, (KeyEntry, u64)>,
    /// The pages still to request.
    wants: VecDeque<WantedPages>,
    /// Keys to list again, because the listed version is no longer available.
    again: VecDeque<StateKey>,
    /// The number of row fragments written.
    pieces: u64,
    /// Whether all data has been received.
    whole: bool,
    /// The length of the import's checkpoint, once it is written.
    written: Option<u64>,
}

impl ShardStore {
    /// Starts to rebuild a replica as of record `base` or later, and returns the first request for
    /// [`export`](Self::export). The replica is blank, with an empty log, until the import
    /// finishes.
    pub fn import_begin(&self, shard: ShardId, base: RecordPoint) -> Result<Bytes, StoreError> {
        let mut copy = self.shard(shard)?.lock();
        self.blank(&[shard])?;
        std::fs::create_dir_all(copy.files.dir()).map_err(|error| {
            StoreError::copy(
                shard,
                &super::files::fault("failed to create the shard's directory", &error),
            )
        })?;
        // Older checkpoints refer to records that are no longer in the log.
        super::open::remove_metas(&copy, None);
        // A staging file may be a hard link to a value's file, so it must not be reused.
        let all = copy.files.list().map_err(|error| {
            StoreError::copy(
                shard,
                &super::files::fault("failed to list the shard's files", &error),
            )
        })?;
        let staged = all
            .into_iter()
            .filter(|file| matches!(file, FileId::Stage(_) | FileId::Packed(_) | FileId::Rows(_)));
        copy.files.remove(&staged.collect::<Vec<_>>());
        copy.forget();
        copy.import = Some(StoreImport {
            base,
            values: ShardValues::default(),
            after: None,
            more: true,
            listing: None,
            missing: BTreeMap::new(),
            wants: VecDeque::new(),
            again: VecDeque::new(),
            pieces: 0,
            whole: false,
            written: None,
        });
        Ok(frame(&DiffRequest::Staged(None), &[]))
    }

    /// Imports a part from [`export`](Self::export), and returns the next request. After `None`,
    /// call [`import_finish`](Self::import_finish).
    pub fn import(&self, shard: ShardId, part: &Bytes) -> Result<Option<Bytes>, StoreError> {
        let bad =
            |error: wire::MalformedMessage| StoreError::Copy { shard, why: error.to_string() };
        let (head, bytes) = unframe(part).map_err(bad)?;
        let part: DiffPart = wire::decode("shard diff part", &head).map_err(bad)?;
        if !self.has_space_for_others(bytes.len() as u64) {
            return Err(StoreError::Full);
        }
        let mut copy = self.usable(shard)?;
        let StoredShard { import, files, .. } = &mut *copy;
        let none = || StoreError::Misuse(format!("no import of {shard} is in progress"));
        let import = import.as_mut().ok_or_else(none)?;
        let next = import.eat(part, &bytes, files);
        let next = next.map_err(|fault| StoreError::copy(shard, &fault))?;
        import.whole = next.is_none();
        Ok(next.map(|request| frame(&request, &[])))
    }

    /// Makes complete imports durable with one sync, and restarts each log after its base. Returns
    /// the replicas that failed, and skips imports that were restarted. This can be slow, but does
    /// not block other replicas.
    pub fn import_finish(
        &self,
        shards: &[ShardId],
    ) -> Result<Vec<(ShardId, StoreError)>, StoreError> {
        let _one = self.checkpoints.lock();
        let mut failed = Vec::new();
        for shard in shards {
            let written = write_import(&mut self.shard(*shard)?.lock());
            failed.extend(written.err().map(|fault| (*shard, StoreError::copy(*shard, &fault))));
        }
        self.sync_values()?;
        // Hold the locks until the log marks the replicas as complete, so that a concurrent restart
        // of an import is not overwritten.
        let mut copies = self.hold(shards)?;
        let mut logs = Vec::new();
        for (shard, copy) in &mut copies {
            let Some(import) = copy.import.take_if(|import| import.written.is_some()) else {
                continue;
            };
            copy.whole = import.written.expect("only imports with a checkpoint are taken");
            let meta = Some((1, copy.whole, import.base.1));
            let note = ShardNote { before: import.base, meta, ..ShardNote::default() };
            logs.push((*shard, Some(note)));
            copy.values = import.values;
            copy.values.rows.loaded();
            super::open::remove_others(copy, Some(1), true);
        }
        self.begin_logs(&logs)?;
        Ok(failed)
    }
}

/// Writes the checkpoint of a complete import.
fn write_import(copy: &mut StoredShard) -> Result<(), ApplyFault> {
    let dir = copy.files.dir().to_owned();
    let StoredShard { import, files, .. } = copy;
    let Some(import) = import.as_mut().filter(|import| import.whole) else { return Ok(()) };
    files.flush()?;
    (import.values.term, import.values.applied) = import.base;
    let written = meta::write(&dir, (1, 0), &mut import.values, true);
    let written =
        written.map_err(|error| super::files::fault("failed to write a checkpoint", &error))?;
    import.written = Some(written);
    Ok(())
}

impl StoreImport {
    /// Imports a part, and returns the next request.
    fn eat(
        &mut self,
        part: DiffPart,
        bytes: &Bytes,
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<DiffRequest>, ApplyFault> {
        match part {
            DiffPart::Staged { rows, next } => {
                self.staged(rows, bytes, files)?;
                if next.is_some() {
                    return Ok(Some(DiffRequest::Staged(next)));
                }
            }
            DiffPart::Keys { keys, more, next } => {
                self.after = keys.last().map(|(row, _)| row.key.clone()).or(self.after.take());
                self.more = next;
                let last = self.after.clone();
                for (row, chunks) in keys {
                    let more = more.filter(|_| last.as_ref() == Some(&row.key));
                    self.key(row, &chunks, 0, more, files)?;
                }
            }
            DiffPart::Key { row: None, .. } => self.listing = None,
            DiffPart::Key { row: Some((row, chunks)), first, more } => {
                self.key(row, &chunks, first, more, files)?;
            }
            DiffPart::Pages { got, gone } => self.pages(&got, gone, bytes, files)?,
            DiffPart::Sessions { rows, next, applied } => {
                for row in rows {
                    let (id, session) = row.session();
                    self.values.sessions.all.insert(id, session);
                }
                self.values.lenient = self.values.lenient.max(applied);
                return Ok(Some(match next {
                    Some(next) => DiffRequest::Sessions(Some(next)),
                    None => DiffRequest::Rows(None),
                }));
            }
            DiffPart::Rows { rows, next, applied } => {
                self.values.lenient = self.values.lenient.max(applied);
                self.rows(rows, bytes, files)?;
                return Ok(next.map(|next| DiffRequest::Rows(Some(next))));
            }
        }
        Ok(Some(self.next()))
    }

    /// Imports rows. A row that spans parts continues from the previous part, or restarts if it has
    /// changed.
    fn rows(
        &mut self,
        rows: Vec<RowPieces>,
        bytes: &Bytes,
        files: &dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let mut rest: &[u8] = bytes;
        for RowPieces { row, seq, first, pieces } in rows {
            let known = self.values.rows.get(row.call).filter(|known| known.seq == seq);
            let mut stored = match known.filter(|_| first > 0) {
                Some(known) => known.clone(),
                None => StoredRow { row, seq, order: Vec::new(), end: Vec::new() },
            };
            for (of_order, len) in pieces {
                let len = usize::try_from(len).unwrap_or(usize::MAX);
                let (mine, behind) = rest.split_at_checked(len).ok_or_else(cut_off)?;
                rest = behind;
                self.pieces += 1;
                let place = self.values.rows.write(IMPORTED | self.pieces, mine, files)?;
                if of_order { &mut stored.order } else { &mut stored.end }.push(place);
                // Register the fragment now, because a segment without live fragments is removed
                // when the next one starts.
                self.values.rows.put(stored.clone());
            }
            self.values.rows.put(stored);
        }
        Ok(())
    }

    fn next(&mut self) -> DiffRequest {
        if let Some((key, from)) = &self.listing {
            let version = self.missing.get(key).and_then(|(entry, _)| entry.value.as_ref());
            let at = version.map(|value| (value.version, *from));
            return DiffRequest::Key { key: key.clone(), at };
        }
        let mut wants = Vec::new();
        let mut room = MAX_PAGES;
        while room > 0
            && let Some(mut want) = self.wants.pop_front()
        {
            let (first, count) = want.pages;
            if count > room {
                let rest = WantedPages { pages: (first + room, count - room), ..want.clone() };
                self.wants.push_front(rest);
                want.pages.1 = room;
            }
            room -= want.pages.1;
            wants.push(want);
        }
        if !wants.is_empty() {
            return DiffRequest::Pages(wants);
        }
        if let Some(key) = self.again.pop_front() {
            return DiffRequest::Key { key, at: None };
        }
        if self.more {
            return DiffRequest::Keys(self.after.clone());
        }
        DiffRequest::Sessions(None)
    }

    fn staged(
        &mut self,
        rows: Vec<(StageRow, u64)>,
        bytes: &Bytes,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let mut rest: &[u8] = bytes;
        for (row, first) in rows {
            let (key, file) = (row.key.clone(), row.file);
            let (id, staged): (StageId, _) = row.staged(0);
            let there =
                self.values.staged.entry(id).or_insert_with(|| StagedBytes::new(key, file, 0));
            for (number, piece) in (first..).zip(staged.pieces()) {
                let len = usize::try_from(piece.bytes()).unwrap_or(usize::MAX);
                let (mine, behind) = rest.split_at_checked(len).ok_or_else(cut_off)?;
                rest = behind;
                // Ignore fragments of a push that was applied in the meantime. Its value is
                // imported later.
                if number == there.pieces().len() as u64 {
                    there.import(piece, mine, files)?;
                }
            }
        }
        Ok(())
    }

    /// Imports a key or more of its chunk list, and queues requests for the chunks that differ
    /// locally.
    fn key(
        &mut self,
        row: KeyRow,
        chunks: &[ChunkRow],
        first: u64,
        more: Option<u64>,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let key = row.key.clone();
        self.listing = more.map(|from| (key.clone(), from));
        let same = first > 0;
        let (mut entry, mut pages) = match self.missing.remove(&key) {
            Some(old) if same => old,
            _ => {
                self.wants.retain(|want| want.key != key);
                (row.entry().1, 0)
            }
        };
        meta::add(&mut entry, chunks);
        let Some(value) = &entry.value else {
            self.values.put(&key, entry);
            return Ok(());
        };
        let (file, version) = (FileId::Value(value.file), value.version);
        let mut want = |bounds: Option<u64>, page: u64, count: u64| {
            pages += count;
            match self.wants.back_mut() {
                Some(last)
                    if last.key == key
                        && last.bounds == bounds
                        && last.pages.0 + last.pages.1 == page =>
                {
                    last.pages.1 += count;
                }
                _ => {
                    let key = key.clone();
                    self.wants.push_back(WantedPages {
                        key,
                        version,
                        bounds,
                        pages: (page, count),
                    });
                }
            }
        };
        let mut page = [0; CHUNK as usize];
        for (at, _, hash) in chunks {
            files.read(file, at * CHUNK, &mut page)?;
            if chunk_hash(&page) != *hash {
                want(None, *at, 1);
            }
        }
        let elements = value.elements;
        if !same && elements.count > 0 {
            want(Some(elements.file), 0, bound_pages(elements.count));
        }
        if pages == 0 && more.is_none() {
            self.values.put(&key, entry);
        } else {
            self.missing.insert(key, (entry, pages));
        }
        Ok(())
    }

    fn pages(
        &mut self,
        got: &[WantedPages],
        gone: Vec<StateKey>,
        bytes: &Bytes,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let mut rest: &[u8] = bytes;
        for want in got {
            let len = usize::try_from(want.pages.1 * CHUNK).unwrap_or(usize::MAX);
            let (mine, behind) = rest.split_at_checked(len).ok_or_else(cut_off)?;
            rest = behind;
            let Some((entry, pages)) = self.missing.get_mut(&want.key) else { continue };
            let Some(value) = entry.value.as_ref().filter(|v| v.version == want.version) else {
                continue;
            };
            let off = want.pages.0 * CHUNK;
            match want.bounds {
                Some(file) => {
                    let mine = bounds(mine, value.elements.count * BOUND, off)?;
                    files.write(FileId::Bounds(file), off, mine)?;
                }
                None => {
                    for (at, page) in (want.pages.0..).zip(mine.chunks(CHUNK as usize)) {
                        let hash = value.chunks.get(at).map(|chunk| chunk.hash);
                        if hash != Some(chunk_hash(page)) {
                            return Err(ApplyFault::Damaged(
                                "checksum mismatch in an imported chunk".into(),
                            ));
                        }
                    }
                    files.write(FileId::Value(value.file), off, mine)?;
                }
            }
            *pages = pages.saturating_sub(want.pages.1);
            let listed = self.listing.as_ref().is_some_and(|(key, _)| *key == want.key);
            if *pages == 0
                && !listed
                && let Some((entry, _)) = self.missing.remove(&want.key)
            {
                self.values.put(&want.key, entry);
            }
        }
        for key in gone {
            self.missing.remove(&key);
            self.wants.retain(|want| want.key != key);
            if !self.again.contains(&key) {
                self.again.push_back(key);
            }
        }
        Ok(())
    }
}

/// Trims a page range of a bounds file to the file's length `end`, and verifies it.
fn bounds(bytes: &[u8], end: u64, off: u64) -> Result<&[u8], ApplyFault> {
    let len = usize::try_from(end.saturating_sub(off)).unwrap_or(usize::MAX);
    let bytes = &bytes[..len.min(bytes.len())];
    if bytes.chunks(BOUND as usize).any(|one| ElementBound::decode(one).is_none()) {
        return Err(ApplyFault::Damaged("checksum mismatch in imported element bounds".into()));
    }
    Ok(bytes)
}

fn cut_off() -> ApplyFault {
    ApplyFault::Damaged("the shard diff is truncated".into())
}
