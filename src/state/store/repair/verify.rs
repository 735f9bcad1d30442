//! Compares a replica's data with its checksums, one slice at a time.
//!
//! An item consists of *pages*: the chunks of a value and then the pages of its element bounds, or
//! the fragments of a durable call. Chunks are read without the shard's lock, and only those that
//! differ are read again with it.

use faasm_types::id::CallId;
use faasm_wire::state::repair::{
    MAX_FETCHED_CHUNKS, StoredItem, StoredParts, VerifyPosition, WantedChunk,
};
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{CHUNK, chunk_hash};

use crate::store::diff::{bound_pages, read_row_fragment};
use crate::store::disk::OpenMode;
use crate::store::files::{file_name, read_at};
use crate::store::shard::StoredShard;
use crate::store::{ShardStore, StoreError};
use crate::values::{
    ApplyFault, BoundsFile, FileId, ShardFileSystem, ShardValues, clear_tail, read_unless_damaged,
};

/// The page of a value that stands for the first page of its element bounds. No chunk has this index.
pub const FIRST_BOUNDS_PAGE: u64 = 1 << 40;
/// A slice ends once it has read this many bytes, or found this much damage.
const SLICE_BYTES: u64 = 2 << 20;
const MAX_SLICE_DAMAGE: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerifyScope {
    /// Stops at the end of the first item.
    Item,
    Replica,
}

/// Pages of one item that fail their checksums.
#[derive(Debug, Clone)]
pub struct DamagedParts {
    pub item: StoredItem,
    pub pages: Vec<u64>,
    /// How to ask for them, in the same order.
    pub parts: StoredParts,
    /// No later record has changed them.
    pub written: u64,
}

#[derive(Debug, Default)]
pub struct VerifyFindings {
    /// `None` at the end of the scope.
    pub next: Option<VerifyPosition>,
    pub bytes: u64,
    /// The chunks that were damaged only beyond the end of their values, and are repaired.
    pub repaired: u64,
    pub damaged: Vec<DamagedParts>,
}

impl ShardStore {
    /// Verifies the next slice of the values and rows, reading from the disk rather than from the
    /// page cache. Records the items that are damaged.
    pub fn verify(
        &self,
        shard: ShardId,
        from: &VerifyPosition,
        scope: VerifyScope,
    ) -> Result<VerifyFindings, StoreError> {
        let mut findings = VerifyFindings::default();
        let mut next = match from {
            VerifyPosition::Start => following_item(&self.lock_replayed(shard)?.values, None),
            VerifyPosition::At { item, page } => Some((item.clone(), *page)),
        };
        while let Some((item, page)) = next {
            if findings.bytes >= SLICE_BYTES || findings.damaged.len() >= MAX_SLICE_DAMAGE {
                findings.next = Some(VerifyPosition::At { item, page });
                break;
            }
            let next_page = match &item {
                StoredItem::Value(key) if page < FIRST_BOUNDS_PAGE => {
                    self.verify_chunks(shard, key, page, &mut findings)?
                }
                StoredItem::Value(key) => {
                    verify_bounds(&mut *self.lock_replayed(shard)?, key, page, &mut findings)
                        .map_err(|fault| StoreError::from_fault(shard, &fault))?
                }
                StoredItem::Call(call) => {
                    verify_fragment(&mut *self.lock_replayed(shard)?, *call, page, &mut findings)
                        .map_err(|fault| StoreError::from_fault(shard, &fault))?
                }
            };
            next = match (next_page, scope) {
                (Some(page), _) => Some((item, page)),
                (None, VerifyScope::Item) => None,
                (None, VerifyScope::Replica) => {
                    // An item without data also takes time.
                    findings.bytes += 1;
                    following_item(&self.lock_replayed(shard)?.values, Some(&item))
                }
            };
        }
        Ok(findings)
    }

    /// Verifies some chunks from index `first` on, and returns the page at which to continue.
    fn verify_chunks(
        &self,
        shard: ShardId,
        key: &StateKey,
        first: u64,
        findings: &mut VerifyFindings,
    ) -> Result<Option<u64>, StoreError> {
        let (file, path, chunks) = {
            let replica = self.lock_replayed(shard)?;
            let Some(value) = replica.values.value(key) else { return Ok(None) };
            let chunks: Vec<_> = value.chunks.iter_from(first).take(MAX_FETCHED_CHUNKS).collect();
            (value.file, replica.files.dir().join(file_name(FileId::Value(value.file))), chunks)
        };
        let Some((last, _)) = chunks.last() else { return Ok(Some(FIRST_BOUNDS_PAGE)) };
        // The second read reports any error.
        let opened = path.open(OpenMode::Read).ok();
        let mut suspects = Vec::new();
        for run in chunks.chunk_by(|(one, _), (next, _)| one + 1 == *next) {
            let off = run[0].0 * CHUNK;
            let mut bytes = vec![0; run.len() * CHUNK as usize];
            opened.iter().for_each(|opened| opened.evict(off, bytes.len() as u64));
            let is_read = read_at(opened.as_deref(), off, &mut bytes).is_ok();
            let pages = run.iter().zip(bytes.chunks(CHUNK as usize));
            let differing =
                pages.filter(|((_, chunk), page)| !is_read || chunk_hash(page) != chunk.hash);
            suspects.extend(differing.map(|((index, _), _)| *index));
            findings.bytes += bytes.len() as u64;
        }
        if !suspects.is_empty() {
            confirm_damage(&mut *self.lock_replayed(shard)?, (key, file), &suspects, findings)
                .map_err(|fault| StoreError::from_fault(shard, &fault))?;
        }
        Ok(Some(last + 1))
    }
}

/// The first page of the item after `after`, or of the first item.
fn following_item(values: &ShardValues, after: Option<&StoredItem>) -> Option<(StoredItem, u64)> {
    use std::ops::Bound::{Excluded, Unbounded};
    let (key, call) = match after {
        None => (values.keys.keys().next(), None),
        Some(StoredItem::Value(key)) => {
            let mut later = values.keys.range::<StateKey, _>((Excluded(key), Unbounded));
            (later.next().map(|(key, _)| key), None)
        }
        Some(StoredItem::Call(call)) => (None, Some(*call)),
    };
    let row =
        || values.rows.iter_after(call).next().map(|stored| StoredItem::Call(stored.row.call));
    Some((key.cloned().map(StoredItem::Value).or_else(row)?, 0))
}

/// Reads chunks again that have differed from their hashes, possibly because they were being written.
fn confirm_damage(
    replica: &mut StoredShard,
    (key, file): (&StateKey, u64),
    suspects: &[u64],
    findings: &mut VerifyFindings,
) -> Result<(), ApplyFault> {
    let StoredShard { values, files, .. } = replica;
    let Some(value) = values.value(key).filter(|value| value.file == file) else { return Ok(()) };
    files.uncache(FileId::Value(file))?;
    let mut wanted = Vec::new();
    let mut written = 0;
    let mut contents = [0; CHUNK as usize];
    for (index, chunk) in suspects.iter().filter_map(|at| Some((*at, value.chunks.get(*at)?))) {
        let is_read =
            read_unless_damaged(files, FileId::Value(file), index * CHUNK, &mut contents)?;
        if is_read && chunk_hash(&contents) == chunk.hash {
            continue;
        }
        if !values.is_being_pushed(key) && clear_tail(&mut contents, index, value.len, chunk.hash) {
            files.write(FileId::Value(file), index * CHUNK, &contents)?;
            findings.repaired += 1;
        } else {
            wanted
                .push(WantedChunk { index, hash: values.damage.wanted_hash((file, index), chunk) });
            written = written.max(chunk.seq);
        }
    }
    files.uncache(FileId::Value(file))?;
    if !wanted.is_empty() {
        let pages = wanted.iter().map(|chunk| chunk.index).collect();
        let parts = StoredParts::Chunks { key: key.clone(), file, chunks: wanted };
        let item = StoredItem::Value(key.clone());
        findings.add_damage(values, DamagedParts { item, pages, parts, written });
    }
    Ok(())
}

/// Verifies one page of element bounds, and returns the next.
fn verify_bounds(
    replica: &mut StoredShard,
    key: &StateKey,
    at: u64,
    findings: &mut VerifyFindings,
) -> Result<Option<u64>, ApplyFault> {
    let page = at - FIRST_BOUNDS_PAGE;
    let value = replica.values.value(key).filter(|value| page < bound_pages(value.elements.count));
    let Some((elements, written)) = value.map(|value| (value.elements, value.version.seq)) else {
        return Ok(None);
    };
    let file = FileId::Bounds(elements.file);
    if page == 0 {
        replica.files.uncache(file)?;
    }
    let mut bytes = [0; CHUNK as usize];
    read_unless_damaged(&replica.files, file, page * CHUNK, &mut bytes)?;
    findings.bytes += CHUNK;
    if !BoundsFile::new(key, elements.file).is_page_intact(page, elements.count, &bytes) {
        let item = StoredItem::Value(key.clone());
        let parts = StoredParts::Bounds { file: elements.file, page };
        findings.add_damage(
            &mut replica.values,
            DamagedParts { item, pages: vec![at], parts, written },
        );
    }
    Ok(Some(at + 1))
}

/// Verifies one fragment of a row, and returns the next.
fn verify_fragment(
    replica: &mut StoredShard,
    call: CallId,
    page: u64,
    findings: &mut VerifyFindings,
) -> Result<Option<u64>, ApplyFault> {
    let Some(stored) = replica.values.rows.get(call) else { return Ok(None) };
    let written = stored.seq;
    let Some(fragment) = stored.fragments().nth(page as usize).copied() else { return Ok(None) };
    replica.files.uncache_range(FileId::Rows(fragment.file), fragment.off, fragment.len)?;
    findings.bytes += fragment.len.max(CHUNK);
    match read_row_fragment(&replica.files, &fragment) {
        Ok(_) => {}
        Err(ApplyFault::Damaged(_)) => {
            let parts = StoredParts::RowFragment { call, hash: fragment.hash };
            let damaged =
                DamagedParts { item: StoredItem::Call(call), pages: vec![page], parts, written };
            findings.add_damage(&mut replica.values, damaged);
        }
        Err(fault) => return Err(fault),
    }
    Ok(Some(page + 1))
}

impl VerifyFindings {
    fn add_damage(&mut self, values: &mut ShardValues, damaged: DamagedParts) {
        values.damage.record_if_new(damaged.item.clone());
        self.damaged.push(damaged);
    }
}
