//! Maps the ranges of a file to where their data is stored. The last write to a range wins. Pure.

use std::collections::BTreeMap;

use crate::change::ByteSource;

/// A range of a file whose data is stored contiguously.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileExtent {
    /// The offset in the file.
    pub off: u64,
    pub len: u64,
    pub source: ByteSource,
}

impl FileExtent {
    /// The offset in the file after its last byte.
    pub fn end(&self) -> u64 {
        self.off + self.len
    }

    /// The part of the extent that lies within a range.
    pub(crate) fn clip(&self, start: u64, end: u64) -> Self {
        let (start, end) = (self.off.max(start), self.end().min(end));
        Self { off: start, len: end - start, source: self.source.skip(start - self.off) }
    }

    /// Extends this extent by one that continues it both in the file and in its source.
    fn absorb(&mut self, next: &Self) -> bool {
        let continues =
            self.end() == next.off && self.clip(next.off, next.off).source == next.source;
        if continues {
            self.len += next.len;
        }
        continues
    }
}

/// The extents of a file; a byte in no extent is zero. A change takes logarithmic time in the
/// number of extents, plus the time for the extents that it removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileExtents {
    pub size: u64,
    /// The extent with the highest offset. Most files have no other, and so need no allocation.
    last: Option<FileExtent>,
    /// The other extents by their offsets. No two overlap.
    rest: BTreeMap<u64, FileExtent>,
}

impl FileExtents {
    /// A file that is one hole.
    pub fn with_size(size: u64) -> Self {
        Self { size, ..Self::default() }
    }

    pub fn count(&self) -> usize {
        self.rest.len() + usize::from(self.last.is_some())
    }

    /// All extents, in order.
    pub fn iter(&self) -> impl Iterator<Item = FileExtent> + '_ {
        self.rest.values().copied().chain(self.last)
    }

    /// The extents within a range, clipped to it, in order.
    pub fn within(&self, start: u64, end: u64) -> impl Iterator<Item = FileExtent> + '_ {
        let first = self.rest.range(..=start).next_back().map_or(start, |(off, _)| *off);
        let parts = self.rest.range(first..).map(|(_, extent)| *extent).chain(self.last);
        parts
            .take_while(move |extent| extent.off < end && start < end)
            .filter(move |extent| extent.end() > start)
            .map(move |extent| extent.clip(start, end))
    }

    /// Adds an extent, and passes everything that it overwrites to `removed`.
    pub fn write(&mut self, new: FileExtent, removed: impl FnMut(FileExtent)) {
        if new.len > 0 {
            self.size = self.size.max(new.end());
            self.replace(new.off, new.end(), Some(new), removed);
        }
    }

    /// Sets the length, and passes everything that is truncated to `removed`.
    pub fn resize(&mut self, len: u64, removed: impl FnMut(FileExtent)) {
        if len < std::mem::replace(&mut self.size, len) {
            self.replace(len, u64::MAX, None, removed);
        }
        let end = self.last.map_or(0, |last| last.end());
        debug_assert!(end <= len, "an extent outlived truncation");
    }

    /// Replaces a range with an extent, or with a hole.
    fn replace(
        &mut self,
        start: u64,
        end: u64,
        new: Option<FileExtent>,
        mut removed: impl FnMut(FileExtent),
    ) {
        // Fast path: a sequential write.
        if self.last.is_none_or(|last| last.end() <= start) {
            let Some(new) = new else { return };
            if !self.last.as_mut().is_some_and(|last| last.absorb(&new)) {
                self.rest.extend(self.last.replace(new).map(|last| (last.off, last)));
            }
            return;
        }
        self.rest.extend(self.last.take().map(|last| (last.off, last)));
        while let Some((_, &extent)) = self.rest.range(..end).next_back()
            && extent.end() > start
        {
            self.rest.remove(&extent.off);
            removed(extent.clip(start, end));
            if extent.end() > end {
                self.rest.insert(end, extent.clip(end, u64::MAX));
            }
            if extent.off < start {
                self.rest.insert(extent.off, extent.clip(0, start));
            }
        }
        if let Some(new) = new {
            let before = self.rest.range_mut(..start).next_back();
            if !before.is_some_and(|(_, before)| before.absorb(&new)) {
                self.rest.insert(start, new);
            }
        }
        self.last = self.rest.pop_last().map(|(_, last)| last);
        if self.rest.is_empty() {
            // An emptied map keeps its root node.
            self.rest = BTreeMap::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// Writes and truncates at random offsets, and compares the result with a model.
    #[test]
    fn the_last_write_to_a_range_wins() {
        const LEN: u64 = 80;
        for seed in 0..200 {
            faasm_harness::announce_seed(seed);
            let mut random = StdRng::seed_from_u64(seed);
            let mut model: Vec<Option<u64>> = Vec::new();
            let (mut extents, mut log, mut stored) = (FileExtents::default(), 1_000, 0);
            for _ in 0..60 {
                let off = random.random_range(0..LEN);
                let len = random.random_range(0..LEN / 3);
                if random.random_bool(0.2) {
                    extents.resize(off, |extent| stored -= extent.len);
                    model.resize(off as usize, None);
                } else {
                    let from = ByteSource::Log(log);
                    stored += len;
                    extents.write(FileExtent { off, len, source: from }, |extent| {
                        stored -= extent.len
                    });
                    if len > 0 {
                        model.resize(model.len().max((off + len) as usize), None);
                    }
                    (0..len).for_each(|at| model[(off + at) as usize] = Some(log + at));
                    // Now and then the next write follows in the log.
                    log += len + random.random_range(0..2) * 7;
                }
                let mut seen = vec![None; extents.size as usize];
                for extent in extents.within(0, u64::MAX) {
                    let ByteSource::Log(from) = extent.source else { panic!("{extent:?}") };
                    for at in 0..extent.len {
                        let slot = &mut seen[(extent.off + at) as usize];
                        assert_eq!(slot.replace(from + at), None, "seed {seed}: twice there");
                    }
                }
                assert_eq!(seen, model, "seed {seed}");
                assert_eq!(stored, model.iter().flatten().count() as u64, "seed {seed}");
                let (from, to) = (off / 2, off);
                let some: u64 = extents.within(from, to).map(|extent| extent.len).sum();
                let there =
                    (from..to).filter(|at| model.get(*at as usize).is_some_and(|b| b.is_some()));
                assert_eq!(some, there.count() as u64, "seed {seed}");
            }
        }
    }
}
