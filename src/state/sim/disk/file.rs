//! The contents of a simulated file: what reads see, and what a power failure would leave.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use rand::Rng;
use rand::rngs::StdRng;

use crate::store::disk::is_zeros;

pub const PAGE: usize = 4_096;
/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

type Page = Arc<[u8; PAGE]>;

static ZEROS: LazyLock<Page> = LazyLock::new(|| Arc::new([0; PAGE]));

#[derive(Debug, Clone, Default)]
struct Contents {
    /// A missing page is a hole.
    pages: BTreeMap<u64, Page>,
    len: u64,
}

impl Contents {
    fn page(&self, index: u64) -> &Page {
        self.pages.get(&index).unwrap_or(&ZEROS)
    }

    fn copy_page(&mut self, index: u64, from: &Self) {
        match from.pages.get(&index) {
            Some(page) => self.pages.insert(index, page.clone()),
            None => self.pages.remove(&index),
        };
    }

    fn write(&mut self, off: u64, bytes: &[u8]) {
        for (index, within, part) in split(off, bytes.len()) {
            let part = &bytes[part];
            let page = self.pages.entry(index).or_insert_with(|| ZEROS.clone());
            if !(Arc::ptr_eq(page, &ZEROS) && is_zeros(part)) {
                Arc::make_mut(page)[within..within + part.len()].copy_from_slice(part);
            }
        }
        self.len = self.len.max(off + bytes.len() as u64);
    }

    /// Returns the pages that change.
    fn set_len(&mut self, len: u64) -> Vec<u64> {
        let removed = self.pages.split_off(&len.div_ceil(PAGE as u64));
        let mut changed: Vec<u64> = removed.into_keys().collect();
        if let Some(page) = self.pages.get_mut(&(len / PAGE as u64)) {
            Arc::make_mut(page)[len as usize % PAGE..].fill(0);
            changed.push(len / PAGE as u64);
        }
        self.len = len;
        changed
    }
}

/// Splits a range into its pages, each with the offset in it and the position in the range.
fn split(off: u64, len: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = off + done as u64;
        let within = at as usize % PAGE;
        let part = done..len.min(done + PAGE - within);
        done = part.end;
        (!part.is_empty()).then_some((at / PAGE as u64, within, part))
    })
}

#[derive(Debug, Clone, Default)]
pub struct SimFileData {
    cached: Contents,
    durable: Contents,
    dirty: BTreeSet<u64>,
    /// Pages that cannot be read until they are written.
    unreadable: BTreeSet<u64>,
}

impl SimFileData {
    pub fn len(&self) -> u64 {
        self.cached.len
    }

    /// The length without the zeros at the end, which a log allocates in advance.
    pub fn used_len(&self) -> u64 {
        let mut pages = self.cached.pages.iter().rev();
        let last = pages.find_map(|(index, page)| {
            Some(index * PAGE as u64 + page.iter().rposition(|byte| *byte != 0)? as u64)
        });
        last.map_or(0, |last| last + 1)
    }

    pub fn allocated_pages(&self) -> usize {
        self.cached.pages.len()
    }

    /// The pages that a write would allocate.
    pub fn missing_pages(&self, off: u64, len: usize) -> usize {
        split(off, len).filter(|(index, ..)| !self.cached.pages.contains_key(index)).count()
    }

    /// Returns the number of bytes, or `None` if the first page is unreadable.
    pub fn read(&self, off: u64, into: &mut [u8]) -> Option<usize> {
        let len = self.len().saturating_sub(off).min(into.len() as u64) as usize;
        for (index, within, part) in split(off, len) {
            if self.unreadable.contains(&index) {
                return (part.start > 0).then_some(part.start);
            }
            into[part.clone()].copy_from_slice(&self.cached.page(index)[within..][..part.len()]);
        }
        Some(len)
    }

    pub fn write(&mut self, off: u64, bytes: &[u8]) {
        for (index, ..) in split(off, bytes.len()) {
            self.dirty.insert(index);
            if self.unreadable.remove(&index) {
                self.cached.pages.remove(&index);
            }
        }
        self.cached.write(off, bytes);
    }

    pub fn set_len(&mut self, len: u64) {
        self.dirty.extend(self.cached.set_len(len));
        self.unreadable.split_off(&len.div_ceil(PAGE as u64));
    }

    /// Writes the dirty pages that `select` accepts. Like Linux, it marks the others as clean too.
    pub fn sync(&mut self, mut select: impl FnMut() -> bool) {
        for index in std::mem::take(&mut self.dirty) {
            if select() {
                self.durable.copy_page(index, &self.cached);
            }
        }
        if self.durable.len != self.cached.len {
            self.durable.set_len(self.cached.len);
        }
    }

    /// Writes some dirty pages in the background.
    pub fn write_back(&mut self, rng: &mut StdRng) {
        for index in self.dirty.extract_if(.., |_| rng.random()) {
            self.durable.copy_page(index, &self.cached);
        }
    }

    /// Replaces the clean pages of a range by what the disk has.
    pub fn evict(&mut self, pages: std::ops::Range<u64>) {
        let clean = self.cached.pages.range(pages).filter(|(index, page)| {
            !self.dirty.contains(index) && !Arc::ptr_eq(page, self.durable.page(**index))
        });
        for index in clean.map(|(index, _)| *index).collect::<Vec<_>>() {
            self.cached.copy_page(index, &self.durable);
        }
    }

    /// Keeps any subset of the unsynced sectors, and the old or the new length.
    pub fn lose_power(&mut self, rng: &mut StdRng) {
        let keeps = [0.0, 0.5, 0.9, 1.0][rng.random_range(0..4)];
        for index in std::mem::take(&mut self.dirty) {
            let mut page = **self.durable.page(index);
            for (old, new) in page.chunks_mut(SECTOR).zip(self.cached.page(index).chunks(SECTOR)) {
                if rng.random_bool(keeps) {
                    old.copy_from_slice(new);
                }
            }
            self.durable.pages.insert(index, Arc::new(page));
        }
        self.durable.set_len(if rng.random() { self.cached.len } else { self.durable.len });
        self.cached = self.durable.clone();
    }

    /// Overwrites bytes behind the back of the file's users.
    pub fn corrupt(&mut self, off: u64, bytes: &[u8]) {
        let bytes = &bytes[..self.len().saturating_sub(off).min(bytes.len() as u64) as usize];
        self.cached.write(off.min(self.len()), bytes);
        for (index, ..) in split(off, bytes.len()) {
            if !self.dirty.contains(&index) {
                self.durable.copy_page(index, &self.cached);
            }
        }
    }

    pub fn make_unreadable(&mut self, off: u64) {
        self.unreadable.insert(off / PAGE as u64);
    }
}
