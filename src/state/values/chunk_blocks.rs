//! The blocks in which a chunk index is allocated. Most values have only the first, so it is kept
//! outside the map of the others, whose smallest node is twelve times the size of a chunk's entry.

use std::collections::BTreeMap;

/// The index is allocated in blocks of this many chunks.
pub const BLOCK_CHUNKS: u64 = 256;
/// The memory of a map of later blocks with its first node.
const MAP_BYTES: u64 = 352;
/// A block's share of the other nodes of that map.
const MAP_ENTRY_BYTES: u64 = 56;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredChunk {
    /// The record that last wrote the chunk, or 0 for a gap in a block.
    pub seq: u64,
    /// The hash of the chunk, padded with zeros past the end of the value.
    pub hash: u128,
}

const ABSENT: StoredChunk = StoredChunk { seq: 0, hash: 0 };

/// Blocks by their index. A block ends at its last slot in use, and an absent one is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ChunkBlocks {
    first: Box<[StoredChunk]>,
    /// `None` instead of an empty map.
    later: Option<Box<LaterBlocks>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct LaterBlocks {
    blocks: BTreeMap<u64, Box<[StoredChunk]>>,
    /// The sum of their [`block_bytes`].
    bytes: u64,
}

impl ChunkBlocks {
    pub fn get(&self, index: u64) -> &[StoredChunk] {
        if index == 0 {
            return &self.first;
        }
        self.later.as_ref().and_then(|later| later.blocks.get(&index)).map_or(&[], |block| block)
    }

    /// The blocks from `start` on that are not empty, in order.
    pub fn iter_from(&self, start: u64) -> impl Iterator<Item = (u64, &[StoredChunk])> {
        let first = (start == 0 && !self.first.is_empty()).then_some((0, &*self.first));
        let later = self.later.iter().flat_map(move |later| later.blocks.range(start..));
        first.into_iter().chain(later.map(|(index, block)| (*index, &**block)))
    }

    pub fn slots_mut(&mut self) -> impl Iterator<Item = &mut StoredChunk> {
        let later = self.later.iter_mut().flat_map(|later| later.blocks.values_mut());
        self.first.iter_mut().chain(later.flat_map(|block| block.iter_mut()))
    }

    /// The slot of a chunk, which is allocated if necessary.
    pub fn slot_mut(&mut self, at: u64) -> &mut StoredChunk {
        let index = at / BLOCK_CHUNKS;
        let slot = (at % BLOCK_CHUNKS) as usize;
        let block = if index == 0 {
            &mut self.first
        } else {
            let later = self.later.get_or_insert_default();
            let block = later.blocks.entry(index).or_default();
            later.bytes += block_growth(index, block.len(), slot + 1);
            block
        };
        if block.len() <= slot {
            resize(block, slot + 1);
        }
        &mut block[slot]
    }

    /// Frees the slots of the chunks from `from` on.
    pub fn truncate(&mut self, from: u64) {
        let index = from / BLOCK_CHUNKS;
        let keep = (from % BLOCK_CHUNKS) as usize;
        if index == 0 && keep < self.first.len() {
            resize(&mut self.first, keep);
        }
        let Some(later) = &mut self.later else { return };
        for (at, mut block) in later.blocks.split_off(&index) {
            later.bytes -= block_bytes(at, block.len());
            if at == index && keep > 0 {
                let len = keep.min(block.len());
                resize(&mut block, len);
                later.bytes += block_bytes(at, len);
                later.blocks.insert(at, block);
            }
        }
        if later.blocks.is_empty() {
            self.later = None;
        }
    }

    /// The memory that the blocks take.
    pub fn heap_bytes(&self) -> u64 {
        let later = self.later.as_ref().map_or(0, |later| MAP_BYTES + later.bytes);
        block_bytes(0, self.first.len()) + later
    }

    /// What [`Self::heap_bytes`] gains if blocks, given by their index, need this many slots.
    pub fn growth(&self, slots: &BTreeMap<u64, usize>) -> u64 {
        let needs_map = self.later.is_none() && slots.keys().any(|index| *index > 0);
        let blocks = slots.iter().map(|(at, len)| block_growth(*at, self.get(*at).len(), *len));
        blocks.sum::<u64>() + if needs_map { MAP_BYTES } else { 0 }
    }
}

fn resize(block: &mut Box<[StoredChunk]>, len: usize) {
    let mut slots = std::mem::take(block).into_vec();
    slots.reserve_exact(len.saturating_sub(slots.len()));
    slots.resize(len, ABSENT);
    *block = slots.into_boxed_slice();
}

fn block_bytes(index: u64, slots: usize) -> u64 {
    let entry = if index > 0 && slots > 0 { MAP_ENTRY_BYTES } else { 0 };
    entry + allocated_bytes(slots * size_of::<StoredChunk>())
}

fn block_growth(index: u64, slots: usize, needed: usize) -> u64 {
    if needed <= slots { 0 } else { block_bytes(index, needed) - block_bytes(index, slots) }
}

/// The memory that an allocation takes. mimalloc has four size classes for each power of two.
pub(super) fn allocated_bytes(len: usize) -> u64 {
    let step = (len.next_power_of_two() / 8).max(16);
    len.next_multiple_of(step) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_leaves_the_same_blocks_and_count_as_never_writing() {
        let written = [0, 3, 255, 256, 300, 1_023, 5_000];
        let blocks_below = |end: u64| {
            let mut blocks = ChunkBlocks::default();
            for at in written.into_iter().filter(|at| *at < end) {
                blocks.slot_mut(at).seq = 1;
            }
            blocks
        };
        for from in [0, 1, 4, 256, 257, 301, 1_024, 6_000] {
            let mut truncated = blocks_below(u64::MAX);
            truncated.truncate(from);
            assert_eq!(truncated, blocks_below(from), "from {from}");
        }
    }

    #[test]
    fn the_predicted_growth_is_the_actual_one() {
        let mut blocks = ChunkBlocks::default();
        for at in [0, 0, 9, 4, 511, 256, 70_000] {
            let slots = BTreeMap::from([(at / BLOCK_CHUNKS, (at % BLOCK_CHUNKS) as usize + 1)]);
            let predicted = blocks.heap_bytes() + blocks.growth(&slots);
            blocks.slot_mut(at);
            assert_eq!(blocks.heap_bytes(), predicted, "chunk {at}");
        }
    }
}
