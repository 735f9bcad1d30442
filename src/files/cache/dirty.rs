//! Data that was written on this node and is not in the tree's log yet. Pure.
//!
//! Data stays here until the record that stores it is applied. A flush that fails or is cancelled
//! therefore loses nothing; only [`DirtyData::discard`] does, and writers can detect that.

use std::collections::VecDeque;
use std::ops::Range;

use faasm_util::ranges::ByteRanges;
use faasm_wire::consensus::SessionId;

use crate::change::WriteTarget;
use crate::error::FileError;

/// Limits the overwritten data of one record, and therefore the size of its piece.
const MAX_BATCH_BYTES: u64 = 16 << 20;
/// Each range takes 16 bytes of the record.
const MAX_BATCH_RANGES: usize = 16_000;
/// Appends are combined up to this size. A single append is never split.
const MAX_COMBINED_APPEND: usize = 256 << 10;

/// The unflushed writes to one file. The bytes of overwritten ranges are in the file's pages.
#[derive(Default)]
pub struct DirtyData {
    /// Ranges that were written since the last flush began.
    written: ByteRanges,
    /// Ranges that belong to the current flush.
    flushing: ByteRanges,
    /// Appended data, which gets its offset from the log. Each chunk becomes one change.
    appended: VecDeque<Vec<u8>>,
    /// The number of leading chunks that belong to the current flush, and no longer grow.
    closed: usize,
    appended_len: u64,
    /// Bytes written since the last flush began; those written twice count twice.
    bytes_since_flush: u64,
    /// The oldest session in which a writer of this data held file locks.
    fence: Option<SessionId>,
    /// The error of the last flush, until one succeeds.
    failure: Option<FileError>,
    /// Incremented by every discard.
    generation: u64,
    /// The cause of the last discard.
    discarded: Option<FileError>,
    writers: usize,
    /// How many of the writers belong to an earlier generation, and may therefore have lost data.
    failed_writers: usize,
}

impl DirtyData {
    pub fn is_empty(&self) -> bool {
        self.written.is_empty() && self.flushing.is_empty() && self.appended.is_empty()
    }

    pub fn appended_len(&self) -> u64 {
        self.appended_len
    }

    /// The number of bytes that were written at offsets since the last flush began.
    pub fn bytes_since_flush(&self) -> u64 {
        self.bytes_since_flush
    }

    /// The session that must still hold its locks for the data to be stored.
    pub fn fence(&self) -> Option<SessionId> {
        self.fence
    }

    pub fn has_locked_writes(&self) -> bool {
        !self.is_empty() && self.fence.is_some()
    }

    /// The error of the last flush, as long as dirty data remains.
    pub fn failure(&self) -> Option<FileError> {
        self.failure
    }

    pub fn set_failure(&mut self, failure: Option<FileError>) {
        self.failure = failure.filter(|_| !self.is_empty());
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Fails if data was discarded after this generation began.
    pub fn check(&self, generation: u64) -> Result<(), FileError> {
        self.discarded.filter(|_| generation != self.generation).map_or(Ok(()), Err)
    }

    /// Fails as long as any writer's data may have been discarded.
    pub fn check_writers(&self) -> Result<(), FileError> {
        self.discarded.filter(|_| self.failed_writers > 0).map_or(Ok(()), Err)
    }

    /// Returns the generation of the new writer.
    pub fn add_writer(&mut self) -> u64 {
        self.writers += 1;
        self.generation
    }

    /// Returns whether this was the last writer.
    pub fn remove_writer(&mut self, generation: u64) -> bool {
        self.failed_writers -= usize::from(generation != self.generation);
        self.writers -= 1;
        self.writers == 0
    }

    /// The dirty parts of a range; they may overlap.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> + '_ {
        self.written.within(range.clone()).chain(self.flushing.within(range))
    }

    /// The offset after the last dirty range.
    pub fn end(&self) -> u64 {
        self.written.end().max(self.flushing.end())
    }

    /// Records a write at an offset.
    pub fn write(&mut self, range: Range<u64>, fence: Option<SessionId>) {
        self.add_fence(fence);
        self.bytes_since_flush += range.end - range.start;
        self.written.add(range);
    }

    pub fn append(&mut self, bytes: &[u8], fence: Option<SessionId>) {
        self.add_fence(fence);
        self.appended_len += bytes.len() as u64;
        let is_open = self.appended.len() > self.closed;
        match self.appended.back_mut() {
            Some(last) if is_open && last.len() + bytes.len() <= MAX_COMBINED_APPEND => {
                last.extend_from_slice(bytes);
            }
            _ => self.appended.push_back(bytes.to_vec()),
        }
    }

    fn add_fence(&mut self, fence: Option<SessionId>) {
        let earlier = self.fence.filter(|_| !self.is_empty());
        self.fence = earlier.into_iter().chain(fence).min_by_key(|session| session.opened);
    }

    /// Copies appended data from an offset within it; returns the number of bytes.
    pub fn read_appended(&self, skip: u64, buffer: &mut [u8]) -> usize {
        let data = self.appended.iter().flatten().skip(usize::try_from(skip).unwrap_or(usize::MAX));
        buffer.iter_mut().zip(data).map(|(buffer, byte)| *buffer = *byte).count()
    }

    /// Assigns everything written so far to a new flush. Later writes wait for the next one.
    pub fn begin_flush(&mut self) {
        match self.flushing.is_empty() {
            true => self.flushing = std::mem::take(&mut self.written),
            false => self.flushing.add_all(&std::mem::take(&mut self.written)),
        }
        (self.closed, self.bytes_since_flush) = (self.appended.len(), 0);
    }

    /// The next batch of the flush. Ranges precede appends, as they may determine the file's end.
    pub fn next_batch(&self) -> Option<WriteTarget> {
        debug_assert!(self.closed <= self.appended.len(), "closed more chunks than there are");
        if self.flushing.is_empty() {
            let chunk = self.appended.front().filter(|_| self.closed > 0)?;
            return Some(WriteTarget::End(chunk.len() as u64));
        }
        let mut left = MAX_BATCH_BYTES;
        let ranges = self.flushing.iter().take(MAX_BATCH_RANGES).map_while(|range| {
            let len = left.min(range.end - range.start);
            left -= len;
            (len > 0).then_some((range.start, len))
        });
        Some(WriteTarget::Ranges(ranges.collect()))
    }

    /// The data of a [`WriteTarget::End`] batch.
    pub fn first_appended(&self) -> Option<&[u8]> {
        self.appended.front().map(Vec::as_slice)
    }

    /// Marks a range as stored.
    pub fn confirm_range(&mut self, range: Range<u64>) {
        self.flushing.remove(range);
        self.set_failure(self.failure);
    }

    /// Removes and returns the first appended chunk, which has been stored.
    pub fn confirm_append(&mut self) -> Option<Vec<u8>> {
        debug_assert!(self.closed > 0, "confirmed an append that belongs to no flush");
        let chunk = self.appended.pop_front()?;
        self.closed = self.closed.saturating_sub(1);
        self.appended_len -= chunk.len() as u64;
        self.set_failure(self.failure);
        Some(chunk)
    }

    /// Drops the ranges from an offset on, and optionally all appends; returns whether any existed.
    pub fn truncate(&mut self, len: u64, appends_too: bool) -> bool {
        let has_dropped = self.end() > len || (appends_too && self.appended_len > 0);
        self.written.remove(len..u64::MAX);
        self.flushing.remove(len..u64::MAX);
        if appends_too {
            (self.appended, self.closed, self.appended_len) = (VecDeque::new(), 0, 0);
        }
        self.set_failure(self.failure);
        has_dropped
    }

    /// Discards all data. [`check`](Self::check) reports the reason from now on.
    pub fn discard(&mut self, reason: FileError) {
        *self = Self {
            generation: self.generation + 1,
            discarded: Some(reason),
            writers: self.writers,
            failed_writers: self.writers,
            ..Self::default()
        };
    }
}
