//! A guard for the touched and flagged ranges of a cached value while they are being processed.

use std::ops::Range;

use faasm_util::ranges::ByteRanges;

use super::cached_value::CachedValue;

/// Marks taken from a cached value. They are restored on drop unless they were committed, which
/// makes pushes and pulls cancellation-safe.
pub struct WriteMarks<'a> {
    cached: &'a CachedValue,
    /// The ranges that may have been written.
    pub touched: ByteRanges,
    /// The bytes that were flagged as dirty.
    pub flagged: ByteRanges,
}

impl<'a> WriteMarks<'a> {
    pub fn new(cached: &'a CachedValue) -> Self {
        Self { cached, touched: ByteRanges::default(), flagged: ByteRanges::default() }
    }

    /// Takes the marks of a range, and returns the chunks to scan.
    pub fn take(&mut self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut chunks = self.cached.chunks();
        let candidates = chunks.candidates(range.clone());
        self.touched.add_all(&chunks.take_touched(range.clone()));
        self.flagged.add_all(&chunks.take_flagged(range));
        candidates
    }

    /// Like [`Self::take`], but flagged bytes stay flagged and touched.
    pub fn take_touched(&mut self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut chunks = self.cached.chunks();
        let candidates = chunks.candidates(range.clone());
        self.touched.add_all(&chunks.take_touched(range));
        chunks.touch_flagged();
        candidates
    }

    /// Takes the marks of exactly these bytes.
    pub fn take_bytes(&mut self, bytes: &ByteRanges) {
        let mut chunks = self.cached.chunks();
        for part in bytes.iter() {
            self.touched.add_all(&chunks.take_touched(part.clone()));
            self.flagged.add_all(&chunks.take_flagged(part));
        }
    }

    /// Drops the marks, because all of them have been processed.
    pub fn commit(mut self) {
        self.touched = ByteRanges::default();
        self.flagged = ByteRanges::default();
    }
}

impl Drop for WriteMarks<'_> {
    fn drop(&mut self) {
        if !self.touched.is_empty() || !self.flagged.is_empty() {
            self.cached.chunks().restore_marks(&self.touched, &self.flagged);
        }
    }
}
