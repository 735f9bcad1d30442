//! The importing side of a diff, which rebuilds a replica.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{CHUNK, chunk_hash};

use super::checkpoint::FullCheckpointSize;
use super::checkpoint_file;
use super::checkpoint_items::{ChunkMetadata, KeyMetadata, StageMetadata};
use super::diff::{MAX_PAGES, bound_pages, frame, page_offset, unframe};
use super::diff_messages::{DiffPageRange, DiffPart, DiffRequest, DiffRow, UnverifiedRows};
use super::disk::{DiskFile, DiskPath, OpenMode};
use super::error::io_fault;
use super::files::{file_name, list_files, read_at};
use super::load::remove_unused_files;
use super::log::{RecordPoint, ShardLogMetadata};
use super::removal::OldReplica;
use super::shard::StoredShard;
use super::{ShardStore, StoreError, old_rows};
use crate::values::{
    ApplyFault, BOUND_BYTES, BOUNDS_PER_PAGE, BoundsFile, FIRST_IMPORTED_FILE, FileId, KeyEntry,
    LoggedHash, ShardFileSystem, ShardValues, StageId, StagedBytes, StoredRow,
};

#[derive(Debug, Default)]
pub struct StoreImport {
    base: RecordPoint,
    /// The quarantined directories of the shard. Their intact chunks are copied instead of fetched,
    /// so replicas that are damaged in different values can still rebuild each other.
    quarantined: Vec<DiskPath>,
    /// The values that are complete so far.
    pub(super) values: ShardValues,
    /// The last key listed.
    last_key: Option<StateKey>,
    /// Whether more keys remain to be listed.
    has_more_keys: bool,
    /// The key whose chunk list is incomplete, and where the list continues.
    listing: Option<(StateKey, u64)>,
    /// Incomplete keys, each with its number of missing pages.
    missing: BTreeMap<StateKey, (KeyEntry, u64)>,
    /// The pages still to request.
    page_requests: VecDeque<DiffPageRange>,
    /// Keys to list again, because the listed version is no longer available.
    keys_to_relist: VecDeque<StateKey>,
    /// The number of row fragments written.
    row_fragments: u64,
    /// Whether the exporter has sent chunks that records without logged hashes had overwritten.
    has_unhashed_chunks: bool,
    /// Whether the exporter has sent chunks that do not match their hashes.
    has_unverified_chunks: bool,
    /// Whether all data has been received.
    complete: bool,
    /// The length of the import's checkpoint, once it is written.
    checkpoint_len: Option<u64>,
}

impl ShardStore {
    /// Starts to rebuild a replica as of record `base` or later, and returns the first request for
    /// [`export`](Self::export). The replica is blank, with an empty log, until the import
    /// finishes.
    pub fn import_begin(&self, shard: ShardId, base: RecordPoint) -> Result<Bytes, StoreError> {
        self.prepare_imports(&[(shard, OldReplica::Outdated)])?;
        let quarantined = self.quarantined_directories(shard)?;
        let mut replica = self.shard(shard)?.lock();
        // A staging file may be a hard link to a value's file, so it must not be reused.
        let mut staged = list_files(replica.files.dir())
            .map_err(|error| StoreError::from_io("failed to list a shard's files", &error))?;
        staged.retain(|id| !matches!(id, FileId::Value(_) | FileId::Bounds(_)));
        replica.files.remove(&staged);
        replica.reset();
        replica.import =
            Some(StoreImport { base, quarantined, has_more_keys: true, ..StoreImport::default() });
        Ok(frame(&DiffRequest::Staged(None), &[]))
    }

    /// Imports a part from [`export`](Self::export), and returns the next request. After `None`,
    /// call [`import_finish`](Self::import_finish).
    pub fn import(&self, shard: ShardId, part: &Bytes) -> Result<Option<Bytes>, StoreError> {
        let malformed = |error: faasm_wire::MalformedMessage| StoreError::Replica {
            shard,
            reason: error.to_string(),
        };
        let (head, bytes) = unframe(part).map_err(malformed)?;
        let part: DiffPart = faasm_wire::decode("shard diff part", &head).map_err(malformed)?;
        if !self.has_space_for_replication(bytes.len() as u64) {
            return Err(StoreError::Full);
        }
        let mut replica = self.lock_usable(shard)?;
        let StoredShard { import, files, .. } = &mut *replica;
        let not_started =
            || StoreError::InvalidRequest(format!("no import of {shard} is in progress"));
        let import = import.as_mut().ok_or_else(not_started)?;
        import.values.repairs |= self.repairs();
        if let DiffPart::UnverifiedPages { hashes, .. } = &part {
            import.has_unverified_chunks = true;
            // The commit that completes the import makes them durable.
            for hash in hashes.iter().map(|&(chunk, seq, hash)| LoggedHash { seq, chunk, hash }) {
                self.log.pending_hashes().add(shard, hash);
                import.values.last_hashed = import.values.last_hashed.max(hash.seq);
                import.values.logged_hashes.insert(hash);
            }
        }
        let next = import.import_part(part, &bytes, files);
        let next = next.map_err(|fault| StoreError::from_fault(shard, &fault))?;
        import.complete = next.is_none();
        Ok(next.map(|request| frame(&request, &[])))
    }

    /// Makes complete imports durable with one sync, and restarts each log after its base. Returns
    /// the replicas that failed, and skips imports that were restarted. This can be slow, but does
    /// not block other replicas.
    pub fn import_finish(
        &self,
        shards: &[ShardId],
    ) -> Result<Vec<(ShardId, StoreError)>, StoreError> {
        let _guard = self.checkpoints.lock();
        let mut failed = Vec::new();
        for shard in shards {
            if let Err(error) = self.write_import(*shard) {
                failed.push((*shard, error));
            }
        }
        self.sync_values()?;
        // Hold the locks until the log marks the replicas as complete, so that a concurrent restart
        // of an import is not overwritten.
        let mut replicas = self.lock_shards(shards)?;
        let metadata = |replica: &StoredShard| {
            let import = replica.import.as_ref()?;
            let checkpoint = Some((1, import.checkpoint_len?, import.base.1));
            Some(ShardLogMetadata { base: import.base, checkpoint, ..ShardLogMetadata::default() })
        };
        replicas.retain(|(_, replica)| metadata(replica).is_some());
        let logs: Vec<_> = replicas.iter().map(|(id, replica)| (*id, metadata(replica))).collect();
        // The records after the base may have been acknowledged in this replica's name.
        self.doubts.suspect(logs.iter().map(|(shard, _)| *shard));
        self.doubts.save()?;
        self.reset_logs(&logs)?;
        for (_, replica) in &mut replicas {
            let import = replica.import.take().expect("only replicas with an import are retained");
            let len = import.checkpoint_len.expect("only imports with a checkpoint are retained");
            replica.values = import.values;
            replica.full_checkpoint = FullCheckpointSize::new(len, &replica.values);
            replica.values.rows.finish_loading();
            replica.values.has_guarded_checkpoint = replica.values.is_guarded();
            remove_unused_files(replica, Some(1), true);
            if replica.values.damage.is_empty()
                && let Err(error) = old_rows::directory(replica.files.dir()).remove_tree()
            {
                tracing::warn!(%error, "failed to remove the old payloads of durable calls");
            }
        }
        Ok(failed)
    }

    /// Writes the checkpoint of a complete import.
    fn write_import(&self, shard: ShardId) -> Result<(), StoreError> {
        let failed = |fault| StoreError::from_fault(shard, &fault);
        let replica = self.shard(shard)?;
        let unverified_base = (replica.lock().import.as_ref())
            .and_then(|import| import.has_unverified_chunks.then_some(import.base.1));
        let hashes =
            unverified_base.map(|base| self.quarantined_hashes(shard, base)).transpose()?;
        let StoredShard { import, files, .. } = &mut *replica.lock();
        let Some(import) = import.as_mut().filter(|import| import.complete) else { return Ok(()) };
        files.flush().map_err(failed)?;
        (import.values.epoch, import.values.applied) = import.base;
        if import.has_unhashed_chunks {
            import.values.unhashed_through = import.values.replay_through;
        }
        if let Some(hashes) = hashes {
            self.add_own_hashes(shard, &hashes, &mut import.values)?;
        }
        let written = checkpoint_file::write(files.dir(), (1, 0), &mut import.values, true);
        let written = written.map_err(|error| io_fault("failed to write a checkpoint", &error));
        import.checkpoint_len = Some(written.map_err(failed)?);
        Ok(())
    }
}

impl StoreImport {
    /// Imports a part, and returns the next request.
    fn import_part(
        &mut self,
        part: DiffPart,
        bytes: &Bytes,
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<DiffRequest>, ApplyFault> {
        let may_differ = !matches!(part, DiffPart::Pages { .. });
        self.has_unhashed_chunks |= matches!(part, DiffPart::UnreplayedPages { .. });
        self.values.repairs |=
            matches!(part, DiffPart::UnverifiedPages { .. } | DiffPart::UnverifiedRows(_));
        match part {
            DiffPart::Staged { rows, next } => {
                self.import_staged(rows, bytes, files)?;
                if next.is_some() {
                    return Ok(Some(DiffRequest::Staged(next)));
                }
            }
            DiffPart::Keys { keys, more, next } => {
                self.last_key =
                    keys.last().map(|(row, _)| row.key.clone()).or(self.last_key.take());
                self.has_more_keys = next;
                let last = self.last_key.clone();
                for (row, chunks) in keys {
                    let more = more.filter(|_| last.as_ref() == Some(&row.key));
                    self.import_key(row, &chunks, 0, more, files)?;
                }
            }
            DiffPart::Key { row: None, .. } => self.listing = None,
            DiffPart::Key { row: Some((row, chunks)), first, more } => {
                self.import_key(row, &chunks, first, more, files)?;
            }
            DiffPart::Pages { ranges, unavailable }
            | DiffPart::UnreplayedPages { ranges, unavailable }
            | DiffPart::UnverifiedPages { ranges, unavailable, .. } => {
                self.import_pages(&ranges, may_differ, bytes, files)?;
                self.relist(unavailable);
            }
            DiffPart::Sessions { rows, next, applied } => {
                for row in rows {
                    let (id, session) = row.into_session();
                    self.values.sessions.all.insert(id, session);
                }
                self.values.replay_through = self.values.replay_through.max(applied);
                return Ok(Some(match next {
                    Some(next) => DiffRequest::Sessions(Some(next)),
                    None => DiffRequest::Rows(None),
                }));
            }
            DiffPart::Rows { rows, next, applied } => {
                self.values.replay_through = self.values.replay_through.max(applied);
                self.import_rows(rows, &[], bytes, files)?;
                return Ok(next.map(|next| DiffRequest::Rows(Some(next))));
            }
            DiffPart::UnverifiedRows(part) => {
                let UnverifiedRows { rows, next, applied, hashes } = *part;
                self.values.replay_through = self.values.replay_through.max(applied);
                self.import_rows(rows, &hashes, bytes, files)?;
                return Ok(next.map(|next| DiffRequest::Rows(Some(next))));
            }
        }
        Ok(Some(self.next_request()))
    }

    /// Imports rows. A row that spans parts continues from the previous part, or restarts if it has
    /// changed. `hashes` is empty if all fragments are intact.
    fn import_rows(
        &mut self,
        rows: Vec<DiffRow>,
        mut hashes: &[u64],
        bytes: &Bytes,
        files: &dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let mut rest: &[u8] = bytes;
        for DiffRow { row, seq, first, fragments } in rows {
            let known = self.values.rows.get(row.call).filter(|known| known.seq == seq);
            let mut stored = match known.filter(|_| first > 0) {
                Some(known) => known.clone(),
                None => StoredRow { row, seq, spec: Vec::new(), outcome: Vec::new() },
            };
            for (is_spec, len) in fragments {
                let data = take_payload(&mut rest, len)?;
                self.row_fragments += 1;
                let file = FIRST_IMPORTED_FILE | self.row_fragments;
                let mut fragment = self.values.rows.append_fragment(file, data, files)?;
                if let Some(hash) = hashes.split_off_first().filter(|hash| **hash != fragment.hash)
                {
                    fragment.hash = *hash;
                    self.values.damage.record(StoredItem::Call(stored.row.call));
                }
                if is_spec { &mut stored.spec } else { &mut stored.outcome }.push(fragment);
                // Register the fragment now, because a segment without live fragments is removed
                // when the next one starts.
                self.values.rows.put(stored.clone());
            }
            self.values.rows.put(stored);
        }
        Ok(())
    }

    fn next_request(&mut self) -> DiffRequest {
        if let Some((key, from)) = &self.listing {
            let version = self.missing.get(key).and_then(|(entry, _)| entry.value.as_ref());
            let at = version.map(|value| (value.version, *from));
            return DiffRequest::Key { key: key.clone(), at };
        }
        let mut ranges = Vec::new();
        let mut capacity = MAX_PAGES;
        while capacity > 0
            && let Some(mut range) = self.page_requests.pop_front()
        {
            let (first, count) = range.pages;
            if count > capacity {
                let rest =
                    DiffPageRange { pages: (first + capacity, count - capacity), ..range.clone() };
                self.page_requests.push_front(rest);
                range.pages.1 = capacity;
            }
            capacity -= range.pages.1;
            ranges.push(range);
        }
        if !ranges.is_empty() {
            return DiffRequest::Pages(ranges);
        }
        if let Some(key) = self.keys_to_relist.pop_front() {
            return DiffRequest::Key { key, at: None };
        }
        if self.has_more_keys {
            return DiffRequest::Keys(self.last_key.clone());
        }
        DiffRequest::Sessions(None)
    }

    fn import_staged(
        &mut self,
        rows: Vec<(StageMetadata, u64)>,
        bytes: &Bytes,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let mut rest: &[u8] = bytes;
        for (row, first) in rows {
            let (key, file) = (row.key.clone(), row.file);
            let (id, staged): (StageId, _) = row.into_staged(0);
            let existing =
                self.values.staged.entry(id).or_insert_with(|| StagedBytes::new(key, file, 0));
            for (number, fragment) in (first..).zip(staged.fragments()) {
                let data = take_payload(&mut rest, fragment.bytes())?;
                // Ignore fragments of a push that was applied in the meantime. Its value is
                // imported later.
                if number == existing.fragments().len() as u64 {
                    existing.import(fragment, data, self.values.repairs, files)?;
                }
            }
        }
        Ok(())
    }

    /// Imports a key or more of its chunk list, and queues requests for the chunks that differ
    /// locally.
    fn import_key(
        &mut self,
        row: KeyMetadata,
        chunks: &[ChunkMetadata],
        first: u64,
        more: Option<u64>,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let key = row.key.clone();
        self.listing = more.map(|from| (key.clone(), from));
        let is_continuation = first > 0;
        let (mut entry, mut pages) = match self.missing.remove(&key) {
            Some(old) if is_continuation => old,
            _ => {
                self.page_requests.retain(|range| range.key != key);
                (row.into_entry().1, 0)
            }
        };
        checkpoint_file::add_chunks(&mut entry, chunks);
        let Some(value) = &entry.value else {
            self.values.put(&key, entry);
            return Ok(());
        };
        let (file, version) = (FileId::Value(value.file), value.version);
        let mut request_pages = |bounds: Option<u64>, page: u64, count: u64| {
            pages += count;
            match self.page_requests.back_mut() {
                Some(last)
                    if last.key == key
                        && last.bounds == bounds
                        && last.pages.0 + last.pages.1 == page =>
                {
                    last.pages.1 += count;
                }
                _ => {
                    let range =
                        DiffPageRange { key: key.clone(), version, bounds, pages: (page, count) };
                    self.page_requests.push_back(range);
                }
            }
        };
        // A file that cannot be opened only means that its chunks are fetched.
        let open = |dir: &DiskPath| dir.join(file_name(file)).open(OpenMode::Read).ok();
        let quarantined: Vec<DiskFile> = self.quarantined.iter().filter_map(open).collect();
        for (at, _, hash) in chunks {
            if !reuse_chunk(files, (file, imported_offset(*at)?), *hash, &quarantined)? {
                request_pages(None, *at, 1);
            }
        }
        let elements = value.elements;
        if !is_continuation && elements.count > 0 {
            request_pages(Some(elements.file), 0, bound_pages(elements.count));
        }
        if pages == 0 && more.is_none() {
            self.values.put(&key, entry);
        } else {
            self.missing.insert(key, (entry, pages));
        }
        Ok(())
    }

    fn import_pages(
        &mut self,
        ranges: &[DiffPageRange],
        may_differ: bool,
        bytes: &Bytes,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let mut rest: &[u8] = bytes;
        for range in ranges {
            let data = take_payload(&mut rest, imported_offset(range.pages.1)?)?;
            let Some((entry, pages)) = self.missing.get_mut(&range.key) else { continue };
            let Some(value) = entry.value.as_ref().filter(|v| v.version == range.version) else {
                continue;
            };
            let off = imported_offset(range.pages.0)?;
            let is_intact = match range.bounds {
                Some(file) => {
                    let end = value.elements.count.saturating_mul(BOUND_BYTES);
                    let data = &data[..end.saturating_sub(off).min(data.len() as u64) as usize];
                    files.write(FileId::Bounds(file), off, data)?;
                    let first = range.pages.0 * BOUNDS_PER_PAGE;
                    BoundsFile::new(&range.key, file).decode(first, data).all(|it| it.is_some())
                }
                None => {
                    files.write(FileId::Value(value.file), off, data)?;
                    (range.pages.0..).zip(data.chunks(CHUNK as usize)).all(|(at, page)| {
                        value.chunks.get(at).is_some_and(|chunk| chunk.hash == chunk_hash(page))
                    })
                }
            };
            if !is_intact && !may_differ {
                return Err(ApplyFault::Damaged("checksum mismatch in an imported page".into()));
            }
            if !is_intact {
                self.values.damage.record(StoredItem::Value(range.key.clone()));
            }
            *pages = pages.saturating_sub(range.pages.1);
            let listed = self.listing.as_ref().is_some_and(|(key, _)| *key == range.key);
            if *pages == 0
                && !listed
                && let Some((entry, _)) = self.missing.remove(&range.key)
            {
                self.values.put(&range.key, entry);
            }
        }
        Ok(())
    }

    fn relist(&mut self, unavailable: Vec<StateKey>) {
        for key in unavailable {
            self.missing.remove(&key);
            self.page_requests.retain(|range| range.key != key);
            if !self.keys_to_relist.contains(&key) {
                self.keys_to_relist.push_back(key);
            }
        }
    }
}

/// Whether this node has the chunk with this hash. Copies it into place if it is quarantined.
fn reuse_chunk(
    files: &dyn ShardFileSystem,
    (file, off): (FileId, u64),
    hash: u128,
    quarantined: &[DiskFile],
) -> Result<bool, ApplyFault> {
    let mut page = [0; CHUNK as usize];
    match files.read(file, off, &mut page) {
        Ok(()) if chunk_hash(&page) == hash => return Ok(true),
        // Overwriting a chunk also repairs one that cannot be read.
        Ok(()) | Err(ApplyFault::Damaged(_)) => {}
        Err(fault) => return Err(fault),
    }
    for old in quarantined {
        if read_at(Some(&**old), off, &mut page).is_ok() && chunk_hash(&page) == hash {
            return files.write(file, off, &page).map(|()| true);
        }
    }
    Ok(false)
}

/// Removes and returns the first `len` bytes of a payload.
fn take_payload<'a>(rest: &mut &'a [u8], len: u64) -> Result<&'a [u8], ApplyFault> {
    let data = rest.split_off(..usize::try_from(len).unwrap_or(usize::MAX));
    data.ok_or_else(|| ApplyFault::Damaged("the shard diff is truncated".into()))
}

fn imported_offset(page: u64) -> Result<u64, ApplyFault> {
    page_offset(page).ok_or_else(|| ApplyFault::Damaged("an imported page range overflows".into()))
}
