//! The data of a file in memory, in copy-on-write pages. The cost of a write does not depend on the
//! size of the file, and holes take no memory.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

const PAGE_SIZE: usize = 4 << 10;

#[derive(Default)]
pub struct SparsePages {
    /// The initial content, minus anything that was truncated.
    initial: Bytes,
    len: u64,
    /// The written pages, by page number.
    pages: BTreeMap<u64, Box<[u8; PAGE_SIZE]>>,
}

impl SparsePages {
    /// Does not copy the initial content.
    pub fn new(initial: Bytes) -> Self {
        Self { len: initial.len() as u64, initial, pages: BTreeMap::new() }
    }

    pub fn size(&self) -> u64 {
        self.len
    }

    /// The memory of the allocated pages, in bytes.
    pub fn allocated(&self) -> u64 {
        self.pages.len() as u64 * PAGE_SIZE as u64
    }

    /// The additional memory that this write would allocate.
    pub fn allocation_for(&self, offset: u64, len: usize) -> u64 {
        let (first, end) =
            (offset / PAGE_SIZE as u64, (offset + len as u64).div_ceil(PAGE_SIZE as u64));
        (end - first - self.pages.range(first..end).count() as u64) * PAGE_SIZE as u64
    }

    /// Reads from an offset, and returns the number of bytes.
    pub fn read(&self, mut offset: u64, buffer: &mut [u8]) -> usize {
        let rest = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let count = rest.min(buffer.len());
        let mut left = &mut buffer[..count];
        while !left.is_empty() {
            let page_offset = (offset % PAGE_SIZE as u64) as usize;
            let (part, behind) = left.split_at_mut((PAGE_SIZE - page_offset).min(left.len()));
            match self.pages.get(&(offset / PAGE_SIZE as u64)) {
                Some(page) => part.copy_from_slice(&page[page_offset..page_offset + part.len()]),
                None => self.copy_initial(offset, part),
            }
            offset += part.len() as u64;
            left = behind;
        }
        count
    }

    /// Copies the initial content, padded with zeros.
    fn copy_initial(&self, offset: u64, buffer: &mut [u8]) {
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        let available = self.initial.get(from..).unwrap_or_default();
        let (copied, zeros) = buffer.split_at_mut(available.len().min(buffer.len()));
        copied.copy_from_slice(&available[..copied.len()]);
        zeros.fill(0);
    }

    /// Writes at an offset. A gap after the previous end reads as zeros.
    pub fn write(&mut self, mut offset: u64, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let page_offset = (offset % PAGE_SIZE as u64) as usize;
            let (part, rest) = bytes.split_at((PAGE_SIZE - page_offset).min(bytes.len()));
            let number = offset / PAGE_SIZE as u64;
            if !self.pages.contains_key(&number) {
                let mut page = Box::new([0; PAGE_SIZE]);
                self.copy_initial(number * PAGE_SIZE as u64, &mut page[..]);
                self.pages.insert(number, page);
            }
            if let Some(page) = self.pages.get_mut(&number) {
                page[page_offset..page_offset + part.len()].copy_from_slice(part);
            }
            offset += part.len() as u64;
            bytes = rest;
        }
        self.len = self.len.max(offset);
    }

    /// The data with its offsets, without holes. Later parts overwrite earlier ones, and the last
    /// may extend beyond the end.
    pub fn parts(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let pages = self.pages.iter().map(|(number, page)| (number * PAGE_SIZE as u64, &page[..]));
        std::iter::once((0, &self.initial[..])).chain(pages)
    }

    /// Frees the pages for whose range `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(Range<u64>) -> bool) {
        let size = PAGE_SIZE as u64;
        self.pages.retain(|number, _| keep(number * size..(number + 1) * size));
    }

    /// Truncates the data, or extends it with zeros.
    pub fn resize(&mut self, len: u64) {
        if len < self.len {
            self.initial.truncate(usize::try_from(len).unwrap_or(usize::MAX));
            self.pages.split_off(&len.div_ceil(PAGE_SIZE as u64));
            if let Some(last) = self.pages.get_mut(&(len / PAGE_SIZE as u64)) {
                last[(len % PAGE_SIZE as u64) as usize..].fill(0);
            }
        }
        self.len = len;
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn pages_behave_like_a_byte_vector() {
        for seed in 0..20 {
            faasm_harness::announce_seed(seed);
            let mut rng = StdRng::seed_from_u64(seed);
            let mut model = vec![7; rng.random_range(0..3 * PAGE_SIZE)];
            let mut pages = SparsePages::new(Bytes::from(model.clone()));
            for round in 0..200 {
                let offset = rng.random_range(0..5 * PAGE_SIZE);
                if rng.random_bool(0.3) {
                    model.resize(offset, 0);
                    pages.resize(offset as u64);
                } else {
                    let bytes = vec![round as u8; rng.random_range(1..2 * PAGE_SIZE)];
                    model.resize(model.len().max(offset + bytes.len()), 0);
                    model[offset..offset + bytes.len()].copy_from_slice(&bytes);
                    let before = pages.allocated();
                    let needs = pages.allocation_for(offset as u64, bytes.len());
                    pages.write(offset as u64, &bytes);
                    assert_eq!(pages.allocated(), before + needs);
                }
                let from = rng.random_range(0..6 * PAGE_SIZE);
                let mut read = vec![1; rng.random_range(0..2 * PAGE_SIZE)];
                let count = pages.read(from as u64, &mut read);
                let available = model.get(from..).unwrap_or_default();
                assert_eq!(count, available.len().min(read.len()));
                assert!(read[..count] == available[..count], "seed {seed}, round {round}");
                assert_eq!(pages.size(), model.len() as u64);
            }
        }
    }

    #[test]
    fn holes_take_no_memory() {
        let mut pages = SparsePages::default();
        pages.resize(1 << 40);
        pages.write(1 << 39, b"x");
        assert_eq!(pages.allocated(), PAGE_SIZE as u64);
        pages.resize(0);
        assert_eq!(pages.allocated(), 0);
    }
}
