//! Writes a record's payload to a value's file, and maintains the chunk hashes.

use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::{ByteExtent, CHUNK, chunk_hash};
use xxhash_rust::xxh3::xxh3_128;

use super::apply::{ValueRecord, checksum_mismatch, inconsistent};
use super::change::destinations;
use super::chunks::StoredChunk;
use super::damage::{UNKNOWN_HASH, read_unless_damaged};
use super::file_system::{ApplyFault, FileId, LoggedHash, ShardFileSystem};
use super::snapshots::ReplacedChunk;
use super::staged::{StagedBytes, StagedFragment};
use super::table::{PartialPush, ShardValues, StoredValue};

/// The most chunks that a truncation retains for readers. Beyond this, readers must restart.
const MAX_RETAINED_ON_TRUNCATE: usize = 1 << 14;
const CHUNK_LEN: usize = CHUNK as usize;

/// How a chunk in a file compares with its hash before a partial write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldContents {
    Verified,
    /// It is known up to the end of the value, but the file may have other bytes after that.
    Extended,
    /// It is damaged, or a record that awaits its replay has overwritten it.
    Unverified,
}

/// Zeroes the part of a chunk that lies beyond a value of `len` bytes, if the chunk then matches
/// `hash`. Returns whether it does.
pub fn clear_tail(contents: &mut [u8; CHUNK_LEN], chunk: u64, len: u64, hash: u128) -> bool {
    let used = used_bytes(chunk, len);
    let matches = chunk_hash(&contents[..used]) == hash;
    if matches {
        contents[used..].fill(0);
    }
    matches
}

/// The number of a chunk's bytes that belong to a value of `len` bytes.
fn used_bytes(chunk: u64, len: u64) -> usize {
    len.saturating_sub(chunk * CHUNK).min(CHUNK) as usize
}

/// Reads a chunk that a record is about to change, and compares it with its hash.
fn read_old_chunk(
    record: &ValueRecord<'_>,
    value: &StoredValue,
    (chunk, old): (u64, StoredChunk),
    contents: &mut [u8; CHUNK_LEN],
    files: &dyn ShardFileSystem,
) -> Result<OldContents, ApplyFault> {
    let is_read = read_unless_damaged(files, FileId::Value(value.file), chunk * CHUNK, contents)?;
    if is_read && chunk_hash(contents) == old.hash {
        return Ok(OldContents::Verified);
    }
    if !record.repairs && (!record.is_replay || !is_read) {
        return Err(checksum_mismatch(record.key, "a chunk"));
    }
    // An earlier fragment of the same record may have extended the value.
    let len = if old.seq < record.seq { value.len } else { record.len };
    Ok(if clear_tail(contents, chunk, len, old.hash) {
        OldContents::Extended
    } else {
        contents[used_bytes(chunk, len)..].fill(0);
        OldContents::Unverified
    })
}

impl ShardValues {
    /// Writes the next staged fragment, or all of them if their file can become the value's file.
    /// Returns whether the push is complete.
    pub(super) fn push_staged(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        partial: &mut PartialPush,
        files: &mut dyn ShardFileSystem,
    ) -> Result<bool, ApplyFault> {
        let file = FileId::Value(value.file);
        let Some(mut staged) = self.staged.remove(&partial.id) else {
            return Err(inconsistent(record, "staged data is missing"));
        };
        let written =
            self.write_next_fragment(record, value, (&mut staged, partial), (file, files));
        self.staged.insert(partial.id, staged);
        written
    }

    fn write_next_fragment(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        (staged, partial): (&mut StagedBytes, &mut PartialPush),
        (file, files): (FileId, &mut dyn ShardFileSystem),
    ) -> Result<bool, ApplyFault> {
        let is_new_file = value.file == record.seq && value.chunks.count() == 0;
        // A push can span the upgrade to protocol version 14.
        let may_link = is_new_file && (staged.has_hashes() || !record.repairs);
        if may_link && let Some(chunks) = staged.link_as_value((file, record.seq), files)? {
            value.chunks = chunks;
            let end = staged.end();
            partial.partial_chunks.extend((end % CHUNK > 0).then_some((end / CHUNK, 0)));
            return Ok(true);
        }
        let Some(fragment) = staged.fragments().get(partial.fragments) else { return Ok(true) };
        let bytes = staged.read(fragment, files)?;
        let is_intact = xxh3_128(&bytes) == fragment.hash;
        if !is_intact && record.repairs {
            self.write_unverified_fragment(record, value, (staged, fragment, &bytes), files)?;
        } else {
            // If the staging file became the value's file before a crash, later records may have
            // modified it. They are replayed too.
            let is_linked = || files.is_same_file(FileId::Stage(staged.file), file);
            if !(is_intact || (record.is_replay && is_linked())) {
                return Err(checksum_mismatch(record.key, "the staged data"));
            }
            let written = self.write_extents(record, value, (&fragment.extents, &bytes), files)?;
            partial.partial_chunks.extend(written);
        }
        partial.fragments += 1;
        Ok(partial.fragments >= staged.fragments().len())
    }

    /// Applies a staged fragment that is damaged, or that later records have modified because it had
    /// become the value's file before a crash. Its chunks get the hashes with which they were staged.
    fn write_unverified_fragment(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        (staged, fragment, mut bytes): (&StagedBytes, &StagedFragment, &[u8]),
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        self.damage.record(StoredItem::Value(record.key.clone()));
        let is_new_file = value.file == record.seq;
        if !is_new_file {
            self.snapshots.invalidate(record.key);
        }
        let has_hashes = is_new_file && staged.is_all_in_place();
        for extent in fragment.extents.iter().filter(|extent| extent.len > 0) {
            let data = bytes.split_off(..extent.len as usize).unwrap_or_default();
            for chunk in extent.off / CHUNK..(extent.off + extent.len).div_ceil(CHUNK) {
                let hash =
                    if has_hashes { staged.stored_hash(chunk, files)? } else { UNKNOWN_HASH };
                value.chunks.set(chunk, StoredChunk { seq: record.seq, hash });
                self.damage.drop_patch((value.file, chunk));
            }
            if has_hashes {
                let mut padded = data.to_vec();
                padded.resize(data.len().next_multiple_of(CHUNK_LEN), 0);
                files.write(FileId::Value(value.file), extent.off, &padded)?;
            }
        }
        Ok(())
    }

    /// Writes `bytes` to the extents in order. Returns the partially written chunks with their
    /// hashes.
    pub(super) fn write_extents(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        (extents, bytes): (&[ByteExtent], &[u8]),
        files: &mut dyn ShardFileSystem,
    ) -> Result<Vec<(u64, u128)>, ApplyFault> {
        let (mut rest, mut partial_chunks) = (bytes, Vec::new());
        // Collect the writes to one chunk, which can be hundreds, so that it is read and hashed
        // only once.
        let mut fragments: Vec<(u64, &[u8])> = Vec::new();
        for extent in extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX);
            let data = rest.split_off(..len);
            let data = data
                .ok_or_else(|| inconsistent(record, "the payload is shorter than its extents"))?;
            let (mut off, mut left) = (extent.off, data);
            while !left.is_empty() {
                let (fragment, next) =
                    left.split_at(left.len().min(CHUNK_LEN - (off % CHUNK) as usize));
                if fragments.first().is_some_and(|(first, _)| first / CHUNK != off / CHUNK) {
                    partial_chunks.extend(self.update_chunk(record, value, &fragments, files)?);
                    fragments.clear();
                }
                fragments.push((off, fragment));
                off += fragment.len() as u64;
                left = next;
            }
            if data.len() >= CHUNK_LEN {
                // Write the extent with one call, after its chunks have been hashed and retained.
                partial_chunks.extend(self.update_chunk(record, value, &fragments, files)?);
                fragments.clear();
                files.write(FileId::Value(value.file), extent.off, data)?;
            }
        }
        partial_chunks.extend(self.update_chunk(record, value, &fragments, files)?);
        Ok(partial_chunks)
    }

    /// Gives an unknown hash to the chunks that the lost ranges of a payload were written to.
    pub(super) fn mark_lost_chunks(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        extents: &[ByteExtent],
    ) {
        for lost in record.lost.iter().flat_map(|range| destinations(extents, range)) {
            self.damage.record(StoredItem::Value(record.key.clone()));
            for chunk in lost.off / CHUNK..(lost.off + lost.len).div_ceil(CHUNK) {
                value.chunks.set(chunk, StoredChunk { seq: record.seq, hash: UNKNOWN_HASH });
                self.damage.drop_patch((value.file, chunk));
            }
        }
    }

    /// Updates one chunk's hash, and retains its old contents if readers need them. A partial write
    /// is also performed here, and returns the new hash. The caller writes whole chunks.
    fn update_chunk(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        fragments: &[(u64, &[u8])],
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<(u64, u128)>, ApplyFault> {
        let Some((first, fragment)) = fragments.first() else { return Ok(None) };
        let (chunk, is_whole) = (first / CHUNK, fragment.len() == CHUNK_LEN);
        let old = value.chunks.get(chunk);
        let is_first = old.is_none_or(|old| old.seq < record.seq);
        let written = old.map_or(value.file, |old| old.seq);
        let has_readers = is_first && self.snapshots.is_chunk_pinned(record.key, chunk, written);
        if is_whole && !has_readers {
            value.chunks.set(chunk, StoredChunk { seq: record.seq, hash: chunk_hash(fragment) });
            return Ok(None);
        }
        let mut contents = [0; CHUNK_LEN];
        // Verify the old contents, so that corruption does not get a valid hash.
        let mut found = match old {
            Some(old) => read_old_chunk(record, value, (chunk, old), &mut contents, files)?,
            None => OldContents::Extended,
        };
        if has_readers {
            self.retain_old_chunk(record, value, chunk, &contents, files);
        }
        let used = used_bytes(chunk, if is_first { value.len } else { record.len });
        let (mut start, mut end, mut is_replaced) = (CHUNK_LEN, 0, old.is_none());
        for (off, fragment) in fragments {
            let within = (off % CHUNK) as usize;
            contents[within..within + fragment.len()].copy_from_slice(fragment);
            (start, end) = (start.min(within), end.max(within + fragment.len()));
            is_replaced |= within == 0 && fragment.len() >= used;
        }
        let mut hash = chunk_hash(&contents);
        let logged = LoggedHash { seq: record.seq, chunk, hash };
        let is_logged = self.logged_hashes.contains(&logged);
        let is_overwrite = !is_first || start < used;
        // Without logged hashes, only an overwrite can explain a mismatch.
        let is_trusted = is_replaced || is_logged || (is_overwrite && !record.repairs);
        if found == OldContents::Unverified && is_trusted {
            found = OldContents::Extended;
        }
        if let Some(old) = old.filter(|_| found == OldContents::Unverified) {
            hash = UNKNOWN_HASH;
            self.damage.record(StoredItem::Value(record.key.clone()));
            self.damage.patch((value.file, chunk), old, record.seq, fragments);
        }
        let file = FileId::Value(value.file);
        if record.repairs && is_overwrite && !(is_replaced || is_logged || hash == UNKNOWN_HASH) {
            self.last_hashed = self.last_hashed.max(record.seq);
            files.write_hashed(file, logged, &contents)?;
        } else if !is_whole {
            // The file may hold stale bytes, from before a rebuild or from a later record.
            let written = if found == OldContents::Verified { start..end } else { 0..CHUNK_LEN };
            files.write(file, chunk * CHUNK + written.start as u64, &contents[written])?;
        }
        value.chunks.set(chunk, StoredChunk { seq: record.seq, hash });
        Ok((!is_whole).then_some((chunk, hash)))
    }

    fn retain_old_chunk(
        &mut self,
        record: &ValueRecord<'_>,
        value: &StoredValue,
        chunk: u64,
        bytes: &[u8],
        files: &dyn ShardFileSystem,
    ) {
        let current = value.chunks.get(chunk);
        let slot = match current {
            None => None,
            // The chunk is damaged or ahead of this record, so the pinned version is gone.
            Some(old) if chunk_hash(bytes) != old.hash => {
                return self.snapshots.invalidate(record.key);
            }
            Some(_) => match files.retain_chunk(bytes) {
                Some(slot) => Some(slot),
                None => return self.snapshots.invalidate(record.key),
            },
        };
        let old =
            ReplacedChunk { until: record.seq, slot, hash: current.map_or(0, |chunk| chunk.hash) };
        self.snapshots.retain_chunk(record.key, value.file, chunk, old);
    }

    pub(super) fn shrink(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        len: u64,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let file = FileId::Value(value.file);
        let first = len.div_ceil(CHUNK);
        if self.snapshots.has_readers(record.key) {
            let removed: Vec<_> =
                value.chunks.iter_from(first).take(MAX_RETAINED_ON_TRUNCATE + 1).collect();
            if removed.len() > MAX_RETAINED_ON_TRUNCATE {
                self.snapshots.invalidate(record.key);
            }
            for (chunk, _) in removed {
                let mut bytes = [0; CHUNK_LEN];
                read_unless_damaged(files, file, chunk * CHUNK, &mut bytes)?;
                self.retain_old_chunk(record, value, chunk, &bytes, files);
            }
        }
        let within = (len % CHUNK) as usize;
        if within > 0 && value.chunks.get(len / CHUNK).is_some() {
            let zeros = [0; CHUNK_LEN];
            let fragment = &zeros[within..];
            self.update_chunk(record, value, &[(len, fragment)], files)?;
        }
        value.chunks.truncate(first, record.seq);
        // The rest of the last chunk was zeroed above, and may not reach the file yet.
        files.truncate(file, first * CHUNK)
    }
}
