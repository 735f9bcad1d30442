//! Writes a record's payload to a value's file, and maintains the chunk hashes.

use faasm_wire::state::{ByteExtent, CHUNK, chunk_hash};
use xxhash_rust::xxh3::xxh3_128;

use super::apply::{
    ApplyFault, FileId, ShardFileSystem, ValueRecord, checksum_mismatch, inconsistent,
};
use super::chunks::StoredChunk;
use super::snapshots::ReplacedChunk;
use super::staged::StagedBytes;
use super::table::{PartialPush, ShardValues, StoredValue};

/// The most chunks that a truncation retains for readers. Beyond this, readers must restart.
const MAX_RETAINED_ON_TRUNCATE: usize = 1 << 14;
const CHUNK_LEN: usize = CHUNK as usize;

/// How a chunk in a file compares with its hash before a partial write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldContents {
    Verified,
    /// It matches up to the end of the value. Records that await their replay wrote the rest.
    Extended,
    /// It is damaged, or a record that awaits its replay has overwritten it.
    Unverified,
}

/// Zeroes the part of a chunk that lies beyond a value of `len` bytes, if the chunk then matches
/// `hash`. Returns whether it does.
pub fn clear_tail(contents: &mut [u8; CHUNK_LEN], chunk: u64, len: u64, hash: u128) -> bool {
    let used = len.saturating_sub(chunk * CHUNK).min(CHUNK) as usize;
    let matches = chunk_hash(&contents[..used]) == hash;
    if matches {
        contents[used..].fill(0);
    }
    matches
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
        if is_new_file && let Some(chunks) = staged.link_as_value((file, record.seq), files)? {
            value.chunks = chunks;
            let end = staged.end();
            partial.partial_chunks.extend((end % CHUNK > 0).then_some((end / CHUNK, 0)));
            return Ok(true);
        }
        let Some(fragment) = staged.fragments().get(partial.fragments) else { return Ok(true) };
        let bytes = staged.read(fragment, files)?;
        if xxh3_128(&bytes) != fragment.hash {
            // If the staging file became the value's file before a crash, later records may have
            // modified it. They are replayed too.
            let is_linked =
                record.is_replay && files.is_same_file(FileId::Stage(staged.file), file);
            if !is_linked {
                return Err(checksum_mismatch(record.key, "the staged data"));
            }
        }
        let written = self.write_extents(record, value, (&fragment.extents, &bytes), files)?;
        partial.partial_chunks.extend(written);
        partial.fragments += 1;
        Ok(partial.fragments >= staged.fragments().len())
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
        let mut found = OldContents::Verified;
        if let Some(old) = old {
            files.read(FileId::Value(value.file), chunk * CHUNK, &mut contents)?;
            if chunk_hash(&contents) != old.hash {
                if !record.is_replay {
                    return Err(checksum_mismatch(record.key, "a chunk"));
                }
                let is_verified = clear_tail(&mut contents, chunk, value.len, old.hash);
                found = if is_verified { OldContents::Extended } else { OldContents::Unverified };
            }
        }
        if has_readers {
            self.retain_old_chunk(record, value, chunk, &contents, files);
        }
        let (mut start, mut end) = (CHUNK_LEN, 0);
        for (off, fragment) in fragments {
            let within = (off % CHUNK) as usize;
            contents[within..within + fragment.len()].copy_from_slice(fragment);
            (start, end) = (start.min(within), end.max(within + fragment.len()));
        }
        if !is_whole {
            // The file may hold stale bytes, from before a rebuild or from a later record.
            let is_stale = old.is_none() || found == OldContents::Extended;
            let written = if is_stale { 0..CHUNK_LEN } else { start..end };
            let at = chunk * CHUNK + written.start as u64;
            files.write(FileId::Value(value.file), at, &contents[written])?;
        }
        let mut hash = chunk_hash(&contents);
        let is_overwrite = chunk * CHUNK + (start as u64) < value.len;
        if found == OldContents::Unverified && !is_overwrite && !is_whole {
            // Only an overwrite explains the mismatch. Unless the replay reaches one, the chunk
            // keeps a hash that does not match, so that its next reader finds the damage.
            hash = !hash;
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
            // The file is ahead of this record, so the version that an importer has pinned is gone.
            Some(old) if record.is_replay && chunk_hash(bytes) != old.hash => {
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
                files.read(file, chunk * CHUNK, &mut bytes)?;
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
        files.truncate(file, len)
    }
}
