//! Data that is staged for a large push. Fragments that start on a chunk boundary and do not
//! overlap are written *in place*: to a file, at their offsets in the value. If all fragments are,
//! that file can become the value's file without a copy. Other fragments are packed into a second
//! file.

use super::apply::{ApplyFault, FileId, ShardFileSystem};
use super::chunks::{StoredChunk, StoredChunks};
use crate::wire::consensus::SessionId;
use crate::wire::shards::StateKey;
use crate::wire::state::{ByteExtent, CHUNK, MAX_PIECE, chunk_hash};

/// The most extents in a fragment that is stored in place, because each needs a write call.
const MAX_PLACED: usize = 8;
const LEN: usize = CHUNK as usize;

/// The writer's session and the number of the push.
pub type StageId = (SessionId, u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedBytes {
    pub key: StateKey,
    /// The record that staged the first fragment, which identifies the files.
    pub file: u64,
    /// When the last fragment arrived, in milliseconds on this node's clock.
    pub since: u64,
    pieces: Vec<StagedPiece>,
    bytes: u64,
    reach: u64,
    /// The chunks of the fragments that are stored in place.
    chunks: StoredChunks,
    /// Whether all fragments are stored in place, and their chunk hashes are known.
    whole: bool,
}

/// The payload of one staging request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedPiece {
    /// Its destination in the value.
    pub extents: Vec<ByteExtent>,
    /// The hash of the whole payload.
    pub hash: u128,
    /// Its offset in the packed file, unless it is stored in place.
    packed: Option<u64>,
}

impl StagedPiece {
    pub fn bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.len).sum()
    }
}

impl StagedBytes {
    pub fn new(key: StateKey, file: u64, since: u64) -> Self {
        let (pieces, chunks) = (Vec::new(), StoredChunks::new(0));
        Self { key, file, since, pieces, bytes: 0, reach: 0, chunks, whole: true }
    }

    /// In order of arrival.
    pub fn pieces(&self) -> &[StagedPiece] {
        &self.pieces
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The highest end offset in the value.
    pub fn reach(&self) -> u64 {
        self.reach
    }

    /// Whether the staging file can become the value's file.
    pub fn is_whole(&self) -> bool {
        self.whole
    }

    /// Registers a fragment that is already in the files.
    pub fn add_known(&mut self, extents: Vec<ByteExtent>, hash: u128) {
        self.add(extents, hash, None);
    }

    fn add(&mut self, extents: Vec<ByteExtent>, hash: u128, bytes: Option<&[u8]>) {
        let placed = self.fits(&extents);
        let packed = (!placed).then_some(self.bytes);
        self.whole &= placed && bytes.is_some();
        let mut rest = bytes.unwrap_or_default();
        for extent in &extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX).min(rest.len());
            let (mine, behind) = rest.split_at(len);
            rest = behind;
            self.bytes = self.bytes.saturating_add(extent.len);
            self.reach = self.reach.max(extent.end().unwrap_or(u64::MAX));
            if placed {
                let mut chunks = mine.chunks(LEN);
                let first = extent.off / CHUNK;
                for chunk in first..first + extent.len.div_ceil(CHUNK) {
                    let hash = chunks.next().map_or(0, chunk_hash);
                    self.chunks.set(chunk, StoredChunk { seq: 1, hash });
                }
            }
        }
        self.pieces.push(StagedPiece { extents, hash, packed });
    }

    /// Whether a fragment can be stored in place. This depends only on the earlier fragments, so
    /// all replicas agree.
    fn fits(&self, extents: &[ByteExtent]) -> bool {
        let mut end = 0;
        extents.len() <= MAX_PLACED
            && extents.iter().all(|extent| {
                let Some(stop) = extent.end() else { return false };
                let (first, last) = (extent.off / CHUNK, stop.div_ceil(CHUNK));
                let free = extent.off % CHUNK == 0
                    && first >= end
                    && (first..last).all(|chunk| self.chunks.get(chunk).is_none());
                end = last;
                free
            })
    }

    /// Registers and writes the fragment that follows `at` staged bytes. A known fragment is
    /// written again, because it may not have reached the disk.
    pub(super) fn write(
        &mut self,
        (at, extents): (u64, &[ByteExtent]),
        (hash, bytes): (u128, &[u8]),
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        if at == self.bytes {
            self.add(extents.to_vec(), hash, Some(bytes));
        }
        let last = self.pieces.last().map_or(0, StagedPiece::bytes);
        let mut before = self.bytes - last;
        if let Some(piece) = self.pieces.last().filter(|_| before == at) {
            return self.put(piece, bytes, files);
        }
        before = 0;
        for piece in &self.pieces {
            if before == at {
                return self.put(piece, bytes, files);
            }
            before += piece.bytes();
        }
        Ok(())
    }

    /// Stores a fragment received from another replica.
    pub fn import(
        &mut self,
        piece: &StagedPiece,
        bytes: &[u8],
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        self.write((self.bytes, &piece.extents), (piece.hash, bytes), files)
    }

    fn put(
        &self,
        piece: &StagedPiece,
        bytes: &[u8],
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        if let Some(at) = piece.packed {
            return files.write(FileId::Packed(self.file), at, bytes);
        }
        let (file, mut rest) = (FileId::Stage(self.file), bytes);
        for extent in &piece.extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX).min(rest.len());
            let (mine, behind) = rest.split_at(len);
            rest = behind;
            files.write(file, extent.off, mine)?;
            let within = mine.len() % LEN;
            if within > 0 {
                let zeros = [0; LEN];
                let end = extent.off + mine.len() as u64;
                files.write(file, end, &zeros[within..])?;
            }
        }
        Ok(())
    }

    /// Reads a fragment, without verifying its hash.
    pub fn read(
        &self,
        piece: &StagedPiece,
        files: &dyn ShardFileSystem,
    ) -> Result<Vec<u8>, ApplyFault> {
        let len = usize::try_from(piece.bytes()).unwrap_or(usize::MAX).min(MAX_PIECE);
        let mut bytes = vec![0; len];
        if let Some(at) = piece.packed {
            files.read(FileId::Packed(self.file), at, &mut bytes)?;
            return Ok(bytes);
        }
        let mut rest = bytes.as_mut_slice();
        for extent in &piece.extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX).min(rest.len());
            let (mine, behind) = rest.split_at_mut(len);
            rest = behind;
            files.read(FileId::Stage(self.file), extent.off, mine)?;
        }
        Ok(bytes)
    }

    /// Links the staging file as the value's `file`, and returns its chunks. Returns `None` if the
    /// data must be copied instead.
    pub(super) fn give(
        &mut self,
        (file, seq): (FileId, u64),
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<StoredChunks>, ApplyFault> {
        if !self.whole || !files.adopt(FileId::Stage(self.file), file)? {
            return Ok(None);
        }
        self.whole = false;
        let mut chunks = std::mem::take(&mut self.chunks);
        chunks.stamp(seq);
        Ok(Some(chunks))
    }
}
