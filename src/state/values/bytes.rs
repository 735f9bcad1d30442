//! Writes a record's payload to a value's file, and maintains the chunk hashes.

use xxhash_rust::xxh3::xxh3_128;

use super::apply::{ApplyFault, FileId, ShardFileSystem, ValueRecord, damaged, inconsistent};
use super::chunks::StoredChunk;
use super::snapshots::ReplacedChunk;
use super::staged::StagedBytes;
use super::table::{PartialPush, ShardValues, StoredValue};
use crate::wire::state::{ByteExtent, CHUNK, chunk_hash};

/// The most chunks that a truncation retains for readers. Beyond this, readers must restart.
const MAX_CUT: usize = 1 << 14;
const LEN: usize = CHUNK as usize;

impl ShardValues {
    /// Writes the next staged fragment, or all of them if their file can become the value's file.
    /// Returns whether the push is complete.
    pub(super) fn push_staged(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        begun: &mut PartialPush,
        files: &mut dyn ShardFileSystem,
    ) -> Result<bool, ApplyFault> {
        let file = FileId::Value(value.file);
        let Some(mut staged) = self.staged.remove(&begun.id) else {
            return Err(inconsistent(record, "staged data is missing"));
        };
        let written = self.next_piece(record, value, (&mut staged, begun), (file, files));
        self.staged.insert(begun.id, staged);
        written
    }

    fn next_piece(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        (staged, begun): (&mut StagedBytes, &mut PartialPush),
        (file, files): (FileId, &mut dyn ShardFileSystem),
    ) -> Result<bool, ApplyFault> {
        let new = value.file == record.seq && value.chunks.count() == 0;
        if new && let Some(chunks) = staged.give((file, record.seq), files)? {
            value.chunks = chunks;
            let end = staged.reach();
            begun.parts.extend((end % CHUNK > 0).then_some((end / CHUNK, 0)));
            return Ok(true);
        }
        let Some(piece) = staged.pieces().get(begun.pieces) else { return Ok(true) };
        let bytes = staged.read(piece, files)?;
        if xxh3_128(&bytes) != piece.hash {
            // If the staging file became the value's file before a crash, later records may have
            // modified it. They are replayed too.
            let given = record.lenient && files.same(FileId::Stage(staged.file), file);
            if !given {
                return Err(damaged(record.key, "the staged data"));
            }
        }
        begun.parts.extend(self.extents(record, value, (&piece.extents, &bytes), files)?);
        begun.pieces += 1;
        Ok(begun.pieces >= staged.pieces().len())
    }

    /// Writes `bytes` to the extents in order. Returns the partially written chunks with their
    /// hashes.
    pub(super) fn extents(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        (extents, bytes): (&[ByteExtent], &[u8]),
        files: &mut dyn ShardFileSystem,
    ) -> Result<Vec<(u64, u128)>, ApplyFault> {
        let (mut rest, mut parts) = (bytes, Vec::new());
        // Collect the writes to one chunk, which can be hundreds, so that it is read and hashed
        // only once.
        let mut pieces: Vec<(u64, &[u8])> = Vec::new();
        for extent in extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX);
            let (mine, behind) = rest
                .split_at_checked(len)
                .ok_or_else(|| inconsistent(record, "the payload is shorter than its extents"))?;
            rest = behind;
            let (mut off, mut left) = (extent.off, mine);
            while !left.is_empty() {
                let (piece, next) = left.split_at(left.len().min(LEN - (off % CHUNK) as usize));
                if pieces.first().is_some_and(|(first, _)| first / CHUNK != off / CHUNK) {
                    parts.extend(self.chunk(record, value, &pieces, files)?);
                    pieces.clear();
                }
                pieces.push((off, piece));
                off += piece.len() as u64;
                left = next;
            }
            if mine.len() >= LEN {
                // Write the extent with one call, after its chunks have been hashed and retained.
                parts.extend(self.chunk(record, value, &pieces, files)?);
                pieces.clear();
                files.write(FileId::Value(value.file), extent.off, mine)?;
            }
        }
        parts.extend(self.chunk(record, value, &pieces, files)?);
        Ok(parts)
    }

    /// Updates one chunk's hash, and retains its old contents if readers need them. A partial write
    /// is also performed here, and returns the new hash. The caller writes whole chunks.
    fn chunk(
        &mut self,
        record: &ValueRecord<'_>,
        value: &mut StoredValue,
        pieces: &[(u64, &[u8])],
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<(u64, u128)>, ApplyFault> {
        let Some((first, piece)) = pieces.first() else { return Ok(None) };
        let (chunk, is_whole) = (first / CHUNK, piece.len() == LEN);
        let old = value.chunks.get(chunk);
        let is_first = old.is_none_or(|old| old.seq < record.seq);
        let wants = is_first && self.snapshots.wants(record.key);
        if is_whole && !wants {
            value.chunks.set(chunk, StoredChunk { seq: record.seq, hash: chunk_hash(piece) });
            return Ok(None);
        }
        let mut whole = [0; LEN];
        // Verify the old contents, so that corruption does not get a valid hash.
        if old.is_some() {
            files.read(FileId::Value(value.file), chunk * CHUNK, &mut whole)?;
            let intact = old.is_some_and(|old| chunk_hash(&whole) == old.hash);
            if !intact && !record.lenient {
                return Err(damaged(record.key, "a chunk"));
            }
        }
        if wants {
            self.keep_old(record, value, chunk, &whole, files);
        }
        let (mut start, mut end) = (LEN, 0);
        for (off, piece) in pieces {
            let within = (off % CHUNK) as usize;
            whole[within..within + piece.len()].copy_from_slice(piece);
            (start, end) = (start.min(within), end.max(within + piece.len()));
        }
        if !is_whole {
            // The file may hold stale bytes, from before a rebuild or from a later record.
            let written = if old.is_none() { 0..LEN } else { start..end };
            let at = chunk * CHUNK + written.start as u64;
            files.write(FileId::Value(value.file), at, &whole[written])?;
        }
        let hash = chunk_hash(&whole);
        value.chunks.set(chunk, StoredChunk { seq: record.seq, hash });
        Ok((!is_whole).then_some((chunk, hash)))
    }

    fn keep_old(
        &mut self,
        record: &ValueRecord<'_>,
        value: &StoredValue,
        chunk: u64,
        bytes: &[u8],
        files: &dyn ShardFileSystem,
    ) {
        let there = value.chunks.get(chunk);
        let kept = match there {
            None => None,
            Some(_) => match files.keep(bytes) {
                Some(kept) => Some(kept),
                None => return self.snapshots.give_up(record.key),
            },
        };
        let old =
            ReplacedChunk { until: record.seq, kept, hash: there.map_or(0, |chunk| chunk.hash) };
        self.snapshots.keep(record.key, value.file, chunk, old);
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
        if self.snapshots.wants(record.key) {
            let gone: Vec<_> = value.chunks.iter_from(first).take(MAX_CUT + 1).collect();
            if gone.len() > MAX_CUT {
                self.snapshots.give_up(record.key);
            }
            for (chunk, _) in gone {
                let mut bytes = [0; LEN];
                files.read(file, chunk * CHUNK, &mut bytes)?;
                self.keep_old(record, value, chunk, &bytes, files);
            }
        }
        let within = (len % CHUNK) as usize;
        if within > 0 && value.chunks.get(len / CHUNK).is_some() {
            let zeros = [0; LEN];
            let piece = &zeros[within..];
            self.chunk(record, value, &[(len, piece)], files)?;
        }
        value.chunks.cut_from(first, record.seq);
        files.cut(file, len)
    }
}
