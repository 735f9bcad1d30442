//! Data that is staged for a large push. Fragments that start on a chunk boundary and do not
//! overlap are written *in place*: to a file, at their offsets in the value. If all fragments are,
//! that file can become the value's file without a copy. Other fragments are packed into a second
//! file.

use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, CHUNK, MAX_FRAGMENT, chunk_hash};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::chunk_blocks::allocated_bytes;
use super::chunks::{StoredChunk, StoredChunks};
use super::damage::{UNKNOWN_HASH, read_unless_damaged};
use super::file_system::{ApplyFault, FileId, ShardFileSystem};

/// The most extents in a fragment that is stored in place, because each needs a write call.
const MAX_IN_PLACE_EXTENTS: usize = 8;
const CHUNK_LEN: usize = CHUNK as usize;
/// The size of a chunk's hash with its checksum, in the file of staged hashes.
const HASH_ENTRY_BYTES: usize = 24;

/// The writer's session and the number of the push.
pub type StageId = (SessionId, u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedBytes {
    pub key: StateKey,
    /// The record that staged the first fragment, which identifies the files.
    pub file: u64,
    /// When the last fragment arrived, in milliseconds on this node's clock.
    pub last_write_ms: u64,
    fragments: Vec<StagedFragment>,
    /// The memory of `fragments`.
    fragment_bytes: u64,
    bytes: u64,
    end: u64,
    /// The chunks of the fragments that are stored in place.
    chunks: StoredChunks,
    /// Whether all fragments are stored in place, and their chunk hashes are known.
    linkable: bool,
    /// Whether a fragment was written without the hashes of its chunks.
    lacks_hashes: bool,
}

/// The payload of one staging request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedFragment {
    /// Its destination in the value.
    pub extents: Vec<ByteExtent>,
    /// The hash of the whole payload.
    pub hash: u128,
    /// Its offset in the packed file, unless it is stored in place.
    packed: Option<u64>,
}

impl StagedFragment {
    pub fn bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.len).sum()
    }
}

impl StagedBytes {
    pub fn new(key: StateKey, file: u64, last_write_ms: u64) -> Self {
        let (fragments, chunks) = (Vec::new(), StoredChunks::new(0));
        Self {
            key,
            file,
            last_write_ms,
            fragments,
            fragment_bytes: 0,
            bytes: 0,
            end: 0,
            chunks,
            linkable: true,
            lacks_hashes: false,
        }
    }

    /// In order of arrival.
    pub fn fragments(&self) -> &[StagedFragment] {
        &self.fragments
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The memory that the push takes. Its map is about half full.
    pub(super) fn metadata_bytes(&self) -> u64 {
        let entry = 2 * size_of::<(StageId, Self)>() + self.key.user.len() + self.key.key.len();
        entry as u64 + self.fragment_bytes + self.chunks.heap_bytes()
    }

    /// The highest end offset in the value.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Whether the staging file can become the value's file.
    pub fn is_linkable(&self) -> bool {
        self.linkable
    }

    /// Registers a fragment that is already in the files.
    pub fn register(&mut self, extents: Vec<ByteExtent>, hash: u128) {
        self.add(extents, hash, None);
    }

    fn add(&mut self, extents: Vec<ByteExtent>, hash: u128, bytes: Option<&[u8]>) {
        let in_place = self.fits_in_place(&extents);
        let packed = (!in_place).then_some(self.bytes);
        self.linkable &= in_place && bytes.is_some();
        let mut rest = bytes.unwrap_or_default();
        for extent in &extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX).min(rest.len());
            let (data, remainder) = rest.split_at(len);
            rest = remainder;
            self.bytes = self.bytes.saturating_add(extent.len);
            self.end = self.end.max(extent.end().unwrap_or(u64::MAX));
            if in_place {
                let mut chunks = data.chunks(CHUNK_LEN);
                let first = extent.off / CHUNK;
                for chunk in first..first + extent.len.div_ceil(CHUNK) {
                    let hash = chunks.next().map_or(0, chunk_hash);
                    self.chunks.set(chunk, StoredChunk { seq: 1, hash });
                }
            }
        }
        self.fragment_bytes +=
            size_of::<StagedFragment>() as u64 + allocated_bytes(size_of_val(extents.as_slice()));
        self.fragments.push(StagedFragment { extents, hash, packed });
    }

    /// Whether a fragment can be stored in place. This depends only on the earlier fragments, so
    /// all replicas agree.
    fn fits_in_place(&self, extents: &[ByteExtent]) -> bool {
        let mut end = 0;
        extents.len() <= MAX_IN_PLACE_EXTENTS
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
    /// written again, because it may not have reached the disk. With `stores_hashes`, the hashes of
    /// its chunks go to a file too, because a checkpoint has only that of the whole fragment.
    pub(super) fn write(
        &mut self,
        (at, extents): (u64, &[ByteExtent]),
        (hash, bytes): (u128, &[u8]),
        stores_hashes: bool,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        if at == self.bytes {
            self.add(extents.to_vec(), hash, Some(bytes));
        }
        self.lacks_hashes |= !stores_hashes;
        let mut before = self.bytes;
        let mut newest_first = self.fragments.iter().rev();
        let found = newest_first.find(|fragment| {
            before -= fragment.bytes();
            before == at
        });
        let Some(fragment) = found else { return Ok(()) };
        self.write_fragment(fragment, bytes, files)?;
        if stores_hashes && fragment.packed.is_none() {
            self.store_hashes(fragment, bytes, files)?;
        }
        Ok(())
    }

    /// Like [`Self::write`], for a fragment whose correct contents are unknown.
    pub(super) fn write_damaged(
        &mut self,
        position: (u64, &[ByteExtent]),
        bytes: &[u8],
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        self.linkable = false;
        self.write(position, (UNKNOWN_HASH, bytes), false, files)
    }

    /// Stores a fragment received from another replica, on which it may have been damaged.
    pub fn import(
        &mut self,
        fragment: &StagedFragment,
        bytes: &[u8],
        stores_hashes: bool,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        let is_intact = xxh3_128(bytes) == fragment.hash;
        let position = (self.bytes, fragment.extents.as_slice());
        self.write(position, (fragment.hash, bytes), stores_hashes && is_intact, files)?;
        self.linkable &= is_intact;
        Ok(())
    }

    fn store_hashes(
        &self,
        fragment: &StagedFragment,
        mut bytes: &[u8],
        files: &dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        for extent in &fragment.extents {
            let data = bytes.split_off(..extent.len as usize).unwrap_or_default();
            let first = extent.off / CHUNK;
            let mut entries = Vec::new();
            for (chunk, contents) in (first..).zip(data.chunks(CHUNK_LEN)) {
                // The hashes of fragments from before a restart are not in memory.
                let known = self.chunks.get(chunk).filter(|_| self.linkable);
                let hash = known.map_or_else(|| chunk_hash(contents), |known| known.hash);
                entries.extend(self.hash_entry(chunk, hash));
            }
            files.write(
                FileId::StagedHashes(self.file),
                first * HASH_ENTRY_BYTES as u64,
                &entries,
            )?;
        }
        Ok(())
    }

    fn hash_entry(&self, chunk: u64, hash: u128) -> Vec<u8> {
        let hash = hash.to_le_bytes();
        let covered = [&hash[..], &chunk.to_le_bytes(), &self.file.to_le_bytes()].concat();
        [&hash[..], &xxh3_64(&covered).to_le_bytes()].concat()
    }

    /// The hash with which a chunk was staged in place, or [`UNKNOWN_HASH`].
    pub(super) fn stored_hash(
        &self,
        chunk: u64,
        files: &dyn ShardFileSystem,
    ) -> Result<u128, ApplyFault> {
        let mut entry = [0; HASH_ENTRY_BYTES];
        let at = chunk * HASH_ENTRY_BYTES as u64;
        read_unless_damaged(files, FileId::StagedHashes(self.file), at, &mut entry)?;
        let hash = u128::from_le_bytes(*entry.first_chunk().expect("an entry has a hash"));
        Ok(if self.hash_entry(chunk, hash) == entry { hash } else { UNKNOWN_HASH })
    }

    /// Whether a replay could verify the file after later records have modified it.
    pub(super) fn has_hashes(&self) -> bool {
        !self.lacks_hashes
    }

    /// Whether each chunk is written by one fragment at most, from its start.
    pub(super) fn is_all_in_place(&self) -> bool {
        self.fragments.iter().all(|fragment| fragment.packed.is_none())
    }

    fn write_fragment(
        &self,
        fragment: &StagedFragment,
        bytes: &[u8],
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        if let Some(at) = fragment.packed {
            return files.write(FileId::Packed(self.file), at, bytes);
        }
        let (file, mut rest) = (FileId::Stage(self.file), bytes);
        for extent in &fragment.extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX).min(rest.len());
            let (data, remainder) = rest.split_at(len);
            rest = remainder;
            files.write(file, extent.off, data)?;
            let within = data.len() % CHUNK_LEN;
            if within > 0 {
                let zeros = [0; CHUNK_LEN];
                let end = extent.off + data.len() as u64;
                files.write(file, end, &zeros[within..])?;
            }
        }
        Ok(())
    }

    /// Reads a fragment, without verifying its hash. What the disk cannot read is zeros.
    pub fn read(
        &self,
        fragment: &StagedFragment,
        files: &dyn ShardFileSystem,
    ) -> Result<Vec<u8>, ApplyFault> {
        let len = usize::try_from(fragment.bytes()).unwrap_or(usize::MAX).min(MAX_FRAGMENT);
        let mut bytes = vec![0; len];
        if let Some(at) = fragment.packed {
            read_unless_damaged(files, FileId::Packed(self.file), at, &mut bytes)?;
            return Ok(bytes);
        }
        let mut rest = bytes.as_mut_slice();
        for extent in &fragment.extents {
            let len = usize::try_from(extent.len).unwrap_or(usize::MAX).min(rest.len());
            let (data, remainder) = rest.split_at_mut(len);
            rest = remainder;
            if !read_unless_damaged(files, FileId::Stage(self.file), extent.off, data)? {
                for (off, chunk) in
                    (extent.off..).step_by(CHUNK_LEN).zip(data.chunks_mut(CHUNK_LEN))
                {
                    read_unless_damaged(files, FileId::Stage(self.file), off, chunk)?;
                }
            }
        }
        Ok(bytes)
    }

    /// Links the staging file as the value's `file`, and returns its chunks. Returns `None` if the
    /// data must be copied instead.
    pub(super) fn link_as_value(
        &mut self,
        (file, seq): (FileId, u64),
        files: &mut dyn ShardFileSystem,
    ) -> Result<Option<StoredChunks>, ApplyFault> {
        if !self.linkable || !files.hard_link(FileId::Stage(self.file), file)? {
            return Ok(None);
        }
        self.linkable = false;
        let mut chunks = std::mem::take(&mut self.chunks);
        chunks.attribute_to(seq);
        Ok(Some(chunks))
    }
}
