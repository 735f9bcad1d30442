//! The chunk index of a value: each chunk's hash, and the record that last wrote it. The index is
//! sparse, so unwritten ranges take no memory.

use std::collections::BTreeMap;

use faasm_wire::state::{ByteExtent, CHUNK};

pub use super::chunk_blocks::{BLOCK_CHUNKS, StoredChunk};
use super::chunk_blocks::{ChunkBlocks, allocated_bytes};

/// Older truncations are merged above this count, which can only overstate what changed.
const MAX_TRUNCATIONS: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredChunks {
    blocks: ChunkBlocks,
    /// The number of written chunks.
    count: u64,
    /// Pairs of a chunk and a record that zeroed everything from that chunk on. Both increase along
    /// the list.
    truncations: Vec<(u64, u64)>,
}

impl StoredChunks {
    /// An empty index for a value that record `created` created.
    pub fn new(created: u64) -> Self {
        Self { blocks: ChunkBlocks::default(), count: 0, truncations: vec![(0, created)] }
    }

    /// An empty index with truncations loaded from a checkpoint or a peer.
    pub fn with_truncations(truncations: Vec<(u64, u64)>) -> Self {
        Self { blocks: ChunkBlocks::default(), count: 0, truncations }
    }

    pub fn truncations(&self) -> &[(u64, u64)] {
        &self.truncations
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns `None` for a chunk that was never written or was truncated.
    pub fn get(&self, at: u64) -> Option<StoredChunk> {
        let block = self.blocks.get(at / BLOCK_CHUNKS);
        block.get((at % BLOCK_CHUNKS) as usize).copied().filter(|chunk| chunk.seq > 0)
    }

    /// The record that last wrote or zeroed a chunk.
    pub fn last_changed(&self, at: u64) -> u64 {
        self.get(at).map_or_else(|| self.last_truncated(at), |chunk| chunk.seq)
    }

    fn last_truncated(&self, at: u64) -> u64 {
        self.truncations.iter().rev().find(|(from, _)| *from <= at).map_or(0, |(_, seq)| *seq)
    }

    /// The first written chunk from `start` on.
    pub fn next_written(&self, start: u64) -> Option<u64> {
        self.blocks.iter_from(start / BLOCK_CHUNKS).find_map(|(index, block)| {
            let first = index * BLOCK_CHUNKS;
            let end = first + block.len() as u64;
            (start.max(first)..end).find(|at| block[(at - first) as usize].seq > 0)
        })
    }

    /// The first chunk in `start..end` that changed after record `seq`.
    pub fn next_changed(&self, start: u64, end: u64, seq: u64) -> Option<u64> {
        // A truncation after `seq` changed every chunk from its position on.
        let truncation = self.truncations.iter().find(|(_, when)| *when > seq);
        let truncation = truncation.map_or(u64::MAX, |(from, _)| *from);
        let mut at = start;
        while at < end.min(truncation) {
            let Some((index, block)) = self.blocks.iter_from(at / BLOCK_CHUNKS).next() else {
                break;
            };
            let first = at.max(index * BLOCK_CHUNKS);
            let stop = (index * BLOCK_CHUNKS + block.len() as u64).min(end).min(truncation);
            let newer = |chunk: &u64| {
                block.get((chunk % BLOCK_CHUNKS) as usize).is_some_and(|chunk| chunk.seq > seq)
            };
            if let Some(found) = (first..stop).find(newer) {
                return Some(found);
            }
            at = (index + 1) * BLOCK_CHUNKS;
        }
        Some(start.max(truncation)).filter(|at| *at < end)
    }

    pub fn set(&mut self, at: u64, chunk: StoredChunk) {
        let slot = self.blocks.slot_mut(at);
        self.count += u64::from(slot.seq == 0);
        *slot = chunk;
    }

    /// The memory that the index takes outside this struct.
    pub(super) fn heap_bytes(&self) -> u64 {
        self.blocks.heap_bytes() + allocated_bytes(size_of_val(self.truncations.as_slice()))
    }

    /// What writing these valid extents adds to [`Self::heap_bytes`].
    pub(super) fn growth<'a>(&self, extents: impl IntoIterator<Item = &'a ByteExtent>) -> u64 {
        let mut slots = BTreeMap::new();
        for extent in extents.into_iter().filter(|extent| extent.len > 0) {
            let end = (extent.off + extent.len).div_ceil(CHUNK);
            for index in extent.off / CHUNK / BLOCK_CHUNKS..end.div_ceil(BLOCK_CHUNKS) {
                let needed = (end - index * BLOCK_CHUNKS).min(BLOCK_CHUNKS) as usize;
                let most = slots.entry(index).or_insert(needed);
                *most = needed.max(*most);
            }
        }
        self.blocks.growth(&slots)
    }

    /// Attributes all chunks, and the gaps between them, to record `seq`.
    pub fn attribute_to(&mut self, seq: u64) {
        for chunk in self.blocks.slots_mut().filter(|chunk| chunk.seq > 0) {
            chunk.seq = seq;
        }
        self.truncations = vec![(0, seq)];
    }

    /// Removes the chunks from `from` on, which read as zeros as of record `seq`.
    pub fn truncate(&mut self, from: u64, seq: u64) {
        self.count -= self.iter_from(from).count() as u64;
        self.blocks.truncate(from);
        self.truncations.retain(|(at, _)| *at < from);
        self.truncations.push((from, seq));
        if self.truncations.len() > MAX_TRUNCATIONS {
            // Merge two truncations, keeping the lower position and the later record.
            let (from, _) = self.truncations.remove(1);
            self.truncations[1].0 = from;
        }
    }

    /// The written chunks from `from` on, in order.
    pub fn iter_from(&self, from: u64) -> impl Iterator<Item = (u64, StoredChunk)> + '_ {
        self.blocks
            .iter_from(from / BLOCK_CHUNKS)
            .flat_map(|(index, block)| {
                let first = index * BLOCK_CHUNKS;
                block.iter().enumerate().map(move |(at, chunk)| (first + at as u64, *chunk))
            })
            .filter(move |(at, chunk)| *at >= from && chunk.seq > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_chunks_are_found_across_gaps_and_truncations() {
        let mut chunks = StoredChunks::new(5);
        let set = |chunks: &mut StoredChunks, at, seq| chunks.set(at, StoredChunk { seq, hash: 1 });
        set(&mut chunks, 3, 6);
        set(&mut chunks, 26_214_400, 7);
        assert_eq!(chunks.next_changed(0, u64::MAX, 5), Some(3));
        assert_eq!(chunks.next_changed(4, u64::MAX, 5), Some(26_214_400));
        assert_eq!(chunks.next_changed(4, 1_000, 5), None);
        assert_eq!(chunks.next_changed(0, 10, 4), Some(0), "the value was created after record 4");
        assert_eq!(chunks.count(), 2);
        chunks.truncate(10, 8);
        assert_eq!(chunks.count(), 1);
        assert_eq!(chunks.next_changed(0, 100, 6), Some(10), "record 8 zeroed the chunk");
        assert_eq!(chunks.next_changed(0, 100, 8), None);
        set(&mut chunks, 20, 9);
        assert_eq!(chunks.next_changed(0, 100, 8), Some(20));
        assert_eq!(chunks.last_changed(3), 6);
        assert_eq!(chunks.last_changed(4), 5);
    }

    #[test]
    fn merged_truncations_never_hide_a_change() {
        let mut chunks = StoredChunks::new(1);
        for at in 0..200 {
            chunks.truncate(at + 1, at + 2);
        }
        assert!(chunks.truncations().len() <= MAX_TRUNCATIONS);
        assert!((0..200).all(|at| chunks.last_changed(at + 1) >= at + 2));
    }
}
