//! Decides which parts of a snapshot's memory its file holds. Pure.
//!
//! A hole in an in-memory file takes memory for good once any mapping touches it. Large runs of
//! zeros, such as free heap, are therefore left out, and each instance maps them anonymously.

use std::cmp::Reverse;
use std::ops::Range;

use faasm_util::memfd::PAGE;

/// Each gap costs every instance two mappings, so only a few large ones are left out.
const MIN_GAP: usize = 8 << 20;
const MAX_GAPS: usize = 16;

/// A part of the memory that the file holds, in whole WebAssembly pages.
#[derive(Debug, PartialEq, Eq)]
pub struct ImageExtent {
    pub memory: Range<usize>,
    pub file_offset: usize,
}

pub struct ImageLayout {
    /// In ascending order. The rest of the memory is zeros.
    pub extents: Vec<ImageExtent>,
}

impl ImageLayout {
    /// Covers the WebAssembly pages that contain `addresses`, which must be in ascending order.
    pub fn new(addresses: impl Iterator<Item = usize>) -> Self {
        let page = PAGE as usize;
        let mut starts: Vec<usize> = addresses.map(|address| address / page * page).collect();
        starts.dedup();
        let gaps = starts.windows(2).map(|pair| pair[0] + page..pair[1]);
        let mut gaps: Vec<_> = gaps.filter(|gap| gap.len() >= MIN_GAP).collect();
        gaps.sort_by_key(|gap| Reverse(gap.len()));
        gaps.truncate(MAX_GAPS);
        let mut layout = Self { extents: Vec::new() };
        for run in starts.chunk_by(|_, next| gaps.iter().all(|gap| gap.end != *next)) {
            let (memory, file_offset) = (run[0]..run[run.len() - 1] + page, layout.file_size());
            layout.extents.push(ImageExtent { memory, file_offset });
        }
        layout
    }

    pub fn file_size(&self) -> usize {
        self.extents.last().map_or(0, |last| last.file_offset + last.memory.len())
    }

    /// Where the file holds the byte at `address`, if it does.
    pub fn file_offset(&self, address: usize) -> Option<usize> {
        let extent = self.extents.iter().find(|extent| extent.memory.contains(&address))?;
        Some(extent.file_offset + address - extent.memory.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const WASM_PAGE: usize = PAGE as usize;

    #[test]
    fn only_large_gaps_are_left_out() {
        let layout = ImageLayout::new([MIB + 5, 2 * MIB, 100 * MIB].into_iter());
        let expected = [
            ImageExtent { memory: MIB..2 * MIB + WASM_PAGE, file_offset: 0 },
            ImageExtent { memory: 100 * MIB..100 * MIB + WASM_PAGE, file_offset: MIB + WASM_PAGE },
        ];
        assert_eq!(layout.extents, expected);
        assert_eq!(layout.file_offset(100 * MIB + 1), Some(MIB + WASM_PAGE + 1));
        assert_eq!(layout.file_offset(50 * MIB), None);
    }

    #[test]
    fn the_largest_of_many_gaps_are_left_out() {
        let layout = ImageLayout::new((10..60).map(|step| step * step * MIB));
        assert_eq!(layout.extents.len(), MAX_GAPS + 1);
        assert!(layout.extents[1..].iter().all(|extent| extent.memory.len() == WASM_PAGE));
    }
}
