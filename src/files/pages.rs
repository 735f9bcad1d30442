//! The data of a file in memory, in copy-on-write pages. The cost of a write does not depend on the
//! size of the file, and holes take no memory.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

const PAGE: usize = 4 << 10;

/// Only pages that were written are allocated.
#[derive(Default)]
pub struct TouchedPages {
    /// The initial content, minus anything that was truncated.
    given: Bytes,
    len: u64,
    /// The written pages, by page number.
    own: BTreeMap<u64, Box<[u8; PAGE]>>,
}

impl TouchedPages {
    /// Does not copy the initial content.
    pub fn new(given: Bytes) -> Self {
        Self { len: given.len() as u64, given, own: BTreeMap::new() }
    }

    pub fn size(&self) -> u64 {
        self.len
    }

    /// The memory of the allocated pages, in bytes.
    pub fn taken(&self) -> u64 {
        self.own.len() as u64 * PAGE as u64
    }

    /// The additional memory that this write would allocate.
    pub fn needs(&self, at: u64, len: usize) -> u64 {
        let (first, end) = (at / PAGE as u64, (at + len as u64).div_ceil(PAGE as u64));
        (end - first - self.own.range(first..end).count() as u64) * PAGE as u64
    }

    /// Reads from an offset, and returns the number of bytes.
    pub fn read(&self, at: u64, into: &mut [u8]) -> usize {
        let rest = usize::try_from(self.len.saturating_sub(at)).unwrap_or(usize::MAX);
        let count = rest.min(into.len());
        let mut at = at;
        let mut left = &mut into[..count];
        while !left.is_empty() {
            let within = (at % PAGE as u64) as usize;
            let (part, behind) = left.split_at_mut((PAGE - within).min(left.len()));
            match self.own.get(&(at / PAGE as u64)) {
                Some(page) => part.copy_from_slice(&page[within..within + part.len()]),
                None => self.copy_given(at, part),
            }
            at += part.len() as u64;
            left = behind;
        }
        count
    }

    /// Copies the initial content, padded with zeros.
    fn copy_given(&self, at: u64, into: &mut [u8]) {
        let from = usize::try_from(at).unwrap_or(usize::MAX);
        let there = self.given.get(from..).unwrap_or_default();
        let (copied, zeros) = into.split_at_mut(there.len().min(into.len()));
        copied.copy_from_slice(&there[..copied.len()]);
        zeros.fill(0);
    }

    /// Writes at an offset. A gap after the previous end reads as zeros.
    pub fn write(&mut self, at: u64, bytes: &[u8]) {
        let (mut at, mut left) = (at, bytes);
        while !left.is_empty() {
            let within = (at % PAGE as u64) as usize;
            let (part, behind) = left.split_at((PAGE - within).min(left.len()));
            let number = at / PAGE as u64;
            if !self.own.contains_key(&number) {
                let mut page = Box::new([0; PAGE]);
                self.copy_given(number * PAGE as u64, &mut page[..]);
                self.own.insert(number, page);
            }
            if let Some(page) = self.own.get_mut(&number) {
                page[within..within + part.len()].copy_from_slice(part);
            }
            at += part.len() as u64;
            left = behind;
        }
        self.len = self.len.max(at);
    }

    /// Frees the pages for whose range `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(Range<u64>) -> bool) {
        self.own.retain(|number, _| keep(number * PAGE as u64..(number + 1) * PAGE as u64));
    }

    /// Truncates the data, or extends it with zeros.
    pub fn resize(&mut self, len: u64) {
        if len < self.len {
            self.given.truncate(usize::try_from(len).unwrap_or(usize::MAX));
            self.own.split_off(&len.div_ceil(PAGE as u64));
            if let Some(last) = self.own.get_mut(&(len / PAGE as u64)) {
                last[(len % PAGE as u64) as usize..].fill(0);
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
    fn it_reads_as_an_array_that_is_written_and_cut() {
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut model = vec![7; rng.random_range(0..3 * PAGE)];
            let mut pages = TouchedPages::new(Bytes::from(model.clone()));
            for round in 0..200 {
                let at = rng.random_range(0..5 * PAGE);
                if rng.random_bool(0.3) {
                    model.resize(at, 0);
                    pages.resize(at as u64);
                } else {
                    let bytes = vec![round as u8; rng.random_range(1..2 * PAGE)];
                    model.resize(model.len().max(at + bytes.len()), 0);
                    model[at..at + bytes.len()].copy_from_slice(&bytes);
                    let before = pages.taken();
                    let needs = pages.needs(at as u64, bytes.len());
                    pages.write(at as u64, &bytes);
                    assert_eq!(pages.taken(), before + needs);
                }
                let from = rng.random_range(0..6 * PAGE);
                let mut read = vec![1; rng.random_range(0..2 * PAGE)];
                let count = pages.read(from as u64, &mut read);
                let there = model.get(from..).unwrap_or_default();
                assert_eq!(count, there.len().min(read.len()));
                assert!(read[..count] == there[..count], "seed {seed}, round {round}");
                assert_eq!(pages.size(), model.len() as u64);
            }
        }
    }

    #[test]
    fn holes_take_nothing() {
        let mut pages = TouchedPages::default();
        pages.resize(1 << 40);
        pages.write(1 << 39, b"x");
        assert_eq!(pages.taken(), PAGE as u64);
        pages.resize(0);
        assert_eq!(pages.taken(), 0);
    }
}
