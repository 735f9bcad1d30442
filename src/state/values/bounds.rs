//! The positions of a value's elements in its bounds file.
//!
//! Each bound has its own checksum. From protocol version 14 on, that also covers where the bound
//! belongs, so that a block that the disk has put in the wrong place is detected.

use faasm_wire::state::CHUNK;
use faasm_wire::state::shards::StateKey;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::apply::{BOUND_BYTES, ElementBound};

const BOUND_LEN: usize = BOUND_BYTES as usize;
pub const BOUNDS_PER_PAGE: u64 = CHUNK / BOUND_BYTES;

/// Encodes and verifies the bounds of one file.
#[derive(Debug, Clone, Copy)]
pub struct BoundsFile {
    seed: u64,
}

impl BoundsFile {
    /// `file` is the record that appended the first element.
    pub fn new(key: &StateKey, file: u64) -> Self {
        let seed = xxh3_64_with_seed(key.user.as_bytes(), file);
        Self { seed: xxh3_64_with_seed(key.key.as_bytes(), seed) }
    }

    /// Adds the position to the checksum, or removes it again.
    fn toggle_position(self, index: u64, mut bound: [u8; BOUND_LEN]) -> [u8; BOUND_LEN] {
        let mask = xxh3_64_with_seed(&index.to_le_bytes(), self.seed).to_le_bytes();
        bound[BOUND_LEN - mask.len()..].iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        bound
    }

    pub fn encode(self, index: u64, bound: &ElementBound) -> [u8; BOUND_LEN] {
        self.toggle_position(index, bound.encode())
    }

    /// Decodes consecutive bounds, starting with that of element `first`. A corrupt one is `None`.
    pub fn decode(self, first: u64, bytes: &[u8]) -> impl Iterator<Item = Option<ElementBound>> {
        (first..).zip(bytes.as_chunks::<BOUND_LEN>().0).map(move |(index, bound)| {
            ElementBound::decode(&self.toggle_position(index, *bound))
                .or_else(|| ElementBound::decode(bound))
        })
    }

    /// Whether the bounds that a page has of `count` elements are intact.
    pub fn is_page_intact(self, page: u64, count: u64, bytes: &[u8]) -> bool {
        let first = page * BOUNDS_PER_PAGE;
        let used = count.saturating_sub(first).min(BOUNDS_PER_PAGE) as usize;
        self.decode(first, bytes).take(used).all(|bound| bound.is_some())
    }
}
