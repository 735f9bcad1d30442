//! Supplies parts to other replicas, and restores damaged parts from theirs.
//!
//! Every part is verified by the replica that uses it, so it may come from a replica that lags, is
//! damaged elsewhere, or is in the quarantine.

use bytes::{Bytes, BytesMut};
use faasm_types::id::CallId;
use faasm_wire::state::repair::{
    MAX_FETCHED_CHUNKS, PartCopy, StoredItem, StoredParts, WantedChunk,
};
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{CHUNK, chunk_hash};
use xxhash_rust::xxh3::xxh3_64;

use super::verify::DamagedParts;
use crate::store::diff::{page_offset, read_row_fragment};
use crate::store::disk::{DiskPath, OpenMode, if_found, is_medium_error};
use crate::store::error::io_fault;
use crate::store::files::{file_name, read_at};
use crate::store::shard::StoredShard;
use crate::store::{ShardStore, StoreError, old_rows};
use crate::values::{
    ApplyFault, BOUND_BYTES, BOUNDS_PER_PAGE, BoundsFile, ChunkCopy, FileId, Restoration,
    ShardFileSystem, read_unless_damaged,
};

const CHUNK_LEN: usize = CHUNK as usize;

/// The bytes of a part and, for a chunk, the record that wrote it.
pub(super) type FoundPart = Option<(Vec<u8>, u64)>;

impl ShardStore {
    /// Answers a [`Fetch`](faasm_wire::state::repair::RepairRequest::Fetch). `written` is `None` if
    /// the shard is not assigned to this node, whose replica then never catches up. For a damaged
    /// record, it is also `None` if the replica is not in sync.
    pub fn copies(
        &self,
        shard: ShardId,
        parts: &StoredParts,
        written: Option<u64>,
    ) -> Result<(Vec<PartCopy>, Bytes), StoreError> {
        let is_catching_up = match (written, self.lock_replayed(shard)) {
            // The lookup itself fails if this replica can do better later.
            _ if matches!(parts, StoredParts::DamagedRecord { .. }) => false,
            (None, _) => false,
            (Some(written), Ok(replica)) => replica.values.applied < written,
            // A damaged replica will be restored or rebuilt.
            (Some(_), Err(_)) => !self.log_state(shard)?.lock().metadata.blank,
        };
        let mut dirs = vec![self.shard(shard)?.lock().files.dir().clone()];
        dirs.extend(self.quarantined_directories(shard)?);
        let found = match parts {
            StoredParts::Chunks { key, file, chunks } => {
                let find = |chunk| self.find_chunk(shard, (key, *file), chunk, &dirs);
                chunks.iter().take(MAX_FETCHED_CHUNKS).map(find).collect()
            }
            StoredParts::Bounds { file, page } => {
                vec![self.find_bounds(shard, *file, *page, &dirs)]
            }
            StoredParts::RowFragment { call, hash } => {
                vec![self.find_fragment(shard, *call, *hash, &dirs)]
            }
            StoredParts::Record { epoch, seq } => vec![self.find_record(shard, (*epoch, *seq))],
            StoredParts::DamagedRecord { epoch, seq } => {
                vec![self.find_damaged_record(shard, (*epoch, *seq), written.is_some())]
            }
        };
        let mut body = BytesMut::new();
        let describe = |found: Result<FoundPart, StoreError>| match found {
            // The requester verifies bounds, and would take those that are yet to come for damaged.
            Ok(Some(_)) if is_catching_up && matches!(parts, StoredParts::Bounds { .. }) => {
                PartCopy::Unknown
            }
            Ok(Some((bytes, seq))) => {
                body.extend_from_slice(&bytes);
                PartCopy::Found { len: bytes.len() as u32, seq }
            }
            Ok(None) | Err(StoreError::Replica { .. }) if !is_catching_up => PartCopy::Lacking,
            Ok(None) | Err(_) => PartCopy::Unknown,
        };
        let copies = found.into_iter().map(describe).collect();
        Ok((copies, body.freeze()))
    }

    /// Looks for the wanted contents in `dirs`, and then takes the current ones.
    fn find_chunk(
        &self,
        shard: ShardId,
        (key, file): (&StateKey, u64),
        wanted: &WantedChunk,
        dirs: &[DiskPath],
    ) -> Result<FoundPart, StoreError> {
        let Some(off) = page_offset(wanted.index) else { return Ok(None) };
        let mut bytes = vec![0; CHUNK_LEN];
        for dir in dirs {
            read_page(dir, FileId::Value(file), off, &mut bytes)?;
            if chunk_hash(&bytes) == wanted.hash {
                return Ok(Some((bytes, 0)));
            }
        }
        let mut replica = self.lock_usable(shard)?;
        if replica.values.is_being_pushed(key) {
            return Err(StoreError::InvalidRequest("the value is being written".into()));
        }
        let value = replica.values.value(key).filter(|value| value.file == file);
        let Some(chunk) = value.and_then(|value| value.chunks.get(wanted.index)) else {
            return Ok(None);
        };
        read_unless_damaged(&replica.files, FileId::Value(file), off, &mut bytes)
            .map_err(|fault| StoreError::from_fault(shard, &fault))?;
        if chunk_hash(&bytes) == chunk.hash {
            return Ok(Some((bytes, chunk.seq)));
        }
        replica.values.damage.record_if_new(StoredItem::Value(key.clone()));
        Ok(None)
    }

    /// Takes the current page, or else the first in `dirs` that has been written.
    fn find_bounds(
        &self,
        shard: ShardId,
        file: u64,
        page: u64,
        dirs: &[DiskPath],
    ) -> Result<FoundPart, StoreError> {
        let Some(off) = page_offset(page) else { return Ok(None) };
        let mut bytes = vec![0; CHUNK_LEN];
        read_unless_damaged(
            &self.shard(shard)?.lock().files,
            FileId::Bounds(file),
            off,
            &mut bytes,
        )
        .map_err(|fault| StoreError::from_fault(shard, &fault))?;
        for dir in dirs {
            if bytes.iter().all(|byte| *byte == 0) {
                read_page(dir, FileId::Bounds(file), off, &mut bytes)?;
            }
        }
        Ok(Some((bytes, 0)))
    }

    /// Takes the current fragment, or else one that a replica in `dirs` has left behind.
    fn find_fragment(
        &self,
        shard: ShardId,
        call: CallId,
        hash: u64,
        dirs: &[DiskPath],
    ) -> Result<FoundPart, StoreError> {
        match self.read_current_fragment(shard, call, hash) {
            Ok(None) | Err(StoreError::Replica { .. }) => {}
            found => return found,
        }
        for dir in dirs.iter().flat_map(|dir| [dir.clone(), old_rows::directory(dir)]) {
            let found = old_rows::find(&dir, call, hash);
            if let Some(bytes) = found.map_err(|error| search_failed(&dir, &error))? {
                return Ok(Some((bytes, 0)));
            }
        }
        Ok(None)
    }

    fn read_current_fragment(
        &self,
        shard: ShardId,
        call: CallId,
        hash: u64,
    ) -> Result<FoundPart, StoreError> {
        let mut replica = self.lock_usable(shard)?;
        let row = replica.values.rows.get(call);
        let fragment = row.and_then(|stored| stored.fragments().find(|it| it.hash == hash));
        match fragment.map(|fragment| read_row_fragment(&replica.files, fragment)).transpose() {
            Ok(bytes) => Ok(bytes.map(|bytes| (bytes, 0))),
            Err(ApplyFault::Damaged(_)) => {
                replica.values.damage.record_if_new(StoredItem::Call(call));
                Ok(None)
            }
            Err(fault) => Err(StoreError::from_fault(shard, &fault)),
        }
    }

    /// Restores pages from the copies that one replica has sent, and makes that durable. Each copy
    /// has its position in `damaged`, and the record that wrote it.
    pub fn restore(
        &self,
        shard: ShardId,
        damaged: &DamagedParts,
        copies: &[(usize, u64, Bytes)],
    ) -> Result<Vec<Restoration>, StoreError> {
        let failed = |fault| StoreError::from_fault(shard, &fault);
        let mut replica = self.lock_replayed(shard)?;
        let mut results = Vec::new();
        let mut changed = None;
        for (position, seq, bytes) in copies {
            let (result, file) =
                restore_page(&mut replica, damaged, (*position, *seq), bytes).map_err(failed)?;
            changed = file.or(changed);
            results.push(result);
        }
        let Some(file) = changed else { return Ok(results) };
        replica.files.uncache(file).map_err(failed)?;
        let file = replica.files.reader(file).map_err(failed)?;
        drop(replica);
        file.map_or(Ok(()), |file| file.sync_data())
            .map_err(|error| failed(io_fault("failed to sync a repaired file", &error)))?;
        Ok(results)
    }
}

/// Reads a page of a file in `dir`. One that is missing or unreadable is zeros.
fn read_page(dir: &DiskPath, file: FileId, off: u64, into: &mut [u8]) -> Result<(), StoreError> {
    let opened = if_found(dir.join(file_name(file)).open(OpenMode::Read));
    match opened.and_then(|opened| read_at(opened.as_deref(), off, into)) {
        Err(error) if is_medium_error(&error) => into.fill(0),
        read => read.map_err(|error| search_failed(dir, &error))?,
    }
    Ok(())
}

pub(super) fn search_failed(dir: &DiskPath, error: &std::io::Error) -> StoreError {
    StoreError::from_io(&format!("failed to look for a copy in {dir}"), error)
}

/// Returns the result, and the file if it was written.
fn restore_page(
    replica: &mut StoredShard,
    damaged: &DamagedParts,
    (position, seq): (usize, u64),
    bytes: &[u8],
) -> Result<(Restoration, Option<FileId>), ApplyFault> {
    let page = <&[u8; CHUNK_LEN]>::try_from(bytes);
    match (&damaged.parts, &damaged.item, page) {
        (StoredParts::Chunks { key, file, .. }, _, Ok(bytes)) => {
            let copy = ChunkCopy { index: damaged.pages[position], seq, bytes };
            let result = replica.values.restore_chunk((key, *file), copy, &replica.files)?;
            Ok((result, (result == Restoration::Restored).then_some(FileId::Value(*file))))
        }
        (StoredParts::Bounds { file, page }, StoredItem::Value(key), Ok(bytes)) => {
            restore_bounds(replica, (key, *file), *page, bytes)
        }
        (StoredParts::RowFragment { call, hash }, ..) if xxh3_64(bytes) == *hash => {
            let row = replica.values.rows.get(*call);
            let fragment = row.and_then(|it| it.fragments().nth(damaged.pages[position] as usize));
            let Some(fragment) = fragment.filter(|fragment| fragment.hash == *hash) else {
                return Ok((Restoration::Unneeded, None));
            };
            replica.files.write(FileId::Rows(fragment.file), fragment.off, bytes)?;
            Ok((Restoration::Restored, Some(FileId::Rows(fragment.file))))
        }
        _ => Ok((Restoration::Unusable, None)),
    }
}

/// Replaces the damaged bounds of a page by those that are intact in `copy`.
fn restore_bounds(
    replica: &StoredShard,
    (key, file): (&StateKey, u64),
    page: u64,
    copy: &[u8; CHUNK_LEN],
) -> Result<(Restoration, Option<FileId>), ApplyFault> {
    let value = replica.values.value(key).filter(|value| value.elements.file == file);
    let Some(count) = value.map(|value| value.elements.count) else {
        return Ok((Restoration::Unneeded, None));
    };
    let bounds = BoundsFile::new(key, file);
    let mut own = [0; CHUNK_LEN];
    read_unless_damaged(&replica.files, FileId::Bounds(file), page * CHUNK, &mut own)?;
    if bounds.is_page_intact(page, count, &own) {
        return Ok((Restoration::Unneeded, None));
    }
    let pairs = own.chunks_mut(BOUND_BYTES as usize).zip(copy.chunks(BOUND_BYTES as usize));
    for (index, (own, copy)) in (page * BOUNDS_PER_PAGE..count).zip(pairs) {
        let is_intact = |bound: &[u8]| bounds.decode(index, bound).all(|bound| bound.is_some());
        if !is_intact(own) && is_intact(copy) {
            own.copy_from_slice(copy);
        }
    }
    replica.files.write(FileId::Bounds(file), page * CHUNK, &own)?;
    let is_intact = bounds.is_page_intact(page, count, &own);
    let result = if is_intact { Restoration::Restored } else { Restoration::Unusable };
    Ok((result, Some(FileId::Bounds(file))))
}
