//! This node's cache of one file, shared by all descriptors of the file on the node. Pure.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::change::WriteTarget;
use super::dirty::DirtyData;
use super::error::FileError;
use super::pages::TouchedPages;
use crate::budget::ByteBudget;
use crate::clock::now_ns;
use crate::ranges::ByteRanges;
use crate::wire::consensus::SessionId;

/// The cached bytes of a file, with this node's unflushed writes on top.
pub struct CopiedBytes {
    /// Extends to the end of the stored file or of the last dirty range, whichever is later.
    pages: TouchedPages,
    /// The valid ranges of `pages`, including the dirty ones. `None` in a private tree, where all
    /// ranges are valid.
    known: Option<ByteRanges>,
    /// The length of the file in the tree.
    stored_len: u64,
    pub dirty: DirtyData,
    /// The time of the last local write, in nanoseconds since the Unix epoch.
    modified: Option<u64>,
    /// The file was written on this node. Unlike `modified`, this is never reset.
    was_written: bool,
    /// Incremented when stored bytes change, so that a fetch that races with the change is not
    /// cached.
    epoch: u64,
    /// Incremented when stored bytes are overwritten or truncated, but not when the file grows.
    rewrites: u64,
    /// The bytes that are charged to the budget.
    taken: u64,
    budget: Arc<ByteBudget>,
}

impl CopiedBytes {
    /// The data of a file in a private tree. The initial bytes are not charged to the budget.
    pub fn own(given: Bytes, budget: Arc<ByteBudget>) -> Self {
        Self {
            pages: TouchedPages::new(given),
            known: None,
            stored_len: 0,
            dirty: DirtyData::default(),
            modified: None,
            was_written: false,
            epoch: 0,
            rewrites: 0,
            taken: 0,
            budget,
        }
    }

    /// An empty cache for a stored file of this length.
    pub fn of(len: u64, budget: Arc<ByteBudget>) -> Self {
        let mut copy = Self::own(Bytes::new(), budget);
        copy.pages.resize(len);
        (copy.known, copy.stored_len) = (Some(ByteRanges::default()), len);
        copy
    }

    /// The length of the file as this node sees it, buffered appends included.
    pub fn len(&self) -> u64 {
        self.pages.size() + self.dirty.appended_len()
    }

    /// The length without buffered appends, whose final offset is not known yet.
    pub fn placed_len(&self) -> u64 {
        self.pages.size()
    }

    /// The time of the last local write, if the tree does not reflect it yet.
    pub fn modified(&self) -> Option<u64> {
        self.modified.filter(|_| self.known.is_none() || !self.dirty.is_empty())
    }

    /// Call after the modification time was set explicitly, which takes precedence until the next
    /// write.
    pub fn has_times(&mut self) {
        self.modified = None;
    }

    pub fn was_written(&self) -> bool {
        self.was_written
    }

    pub fn taken(&self) -> u64 {
        self.taken
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn rewrites(&self) -> u64 {
        self.rewrites
    }

    /// The parts of a range, within the file, that are not cached.
    pub fn gaps(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> + '_ {
        let range = range.start..range.end.min(self.pages.size());
        self.known.iter().flat_map(move |known| known.gaps(range.clone()))
    }

    /// Reads from an offset, and returns the number of bytes. Gaps yield arbitrary data.
    pub fn read(&self, at: u64, into: &mut [u8]) -> usize {
        let count = self.pages.read(at, into);
        let skip = (at + count as u64).saturating_sub(self.pages.size());
        count + self.dirty.read_appended(skip, &mut into[count..])
    }

    fn charge(&mut self, bytes: u64) -> Result<(), FileError> {
        if !self.budget.take(bytes) {
            return Err(FileError::Full);
        }
        self.taken += bytes;
        Ok(())
    }

    /// Returns unused memory to the budget.
    fn recount(&mut self) {
        let now = self.pages.taken() + self.dirty.appended_len();
        self.budget.give(self.taken - now);
        self.taken = now;
    }

    /// Copies fetched bytes into the gaps that they cover. Returns false if the budget is
    /// exhausted.
    pub fn fill(&mut self, at: u64, bytes: &[u8]) -> bool {
        let gaps: Vec<_> = self.gaps(at..at + bytes.len() as u64).collect();
        for gap in gaps {
            let part = &bytes[(gap.start - at) as usize..(gap.end - at) as usize];
            if self.charge(self.pages.needs(gap.start, part.len())).is_err() {
                return false;
            }
            self.pages.write(gap.start, part);
            self.known.iter_mut().for_each(|known| known.add(gap.clone()));
        }
        true
    }

    /// Writes at an offset, or appends. `fence` is the session in which the writer holds locks.
    pub fn write(
        &mut self,
        at: Option<u64>,
        bytes: &[u8],
        fence: Option<SessionId>,
    ) -> Result<(), FileError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let was = self.pages.size();
        if at.is_none() && self.known.is_some() {
            self.charge(bytes.len() as u64)?;
            self.dirty.append(bytes, fence);
        } else {
            let at = at.unwrap_or(was);
            self.charge(self.pages.needs(at, bytes.len()))?;
            self.pages.write(at, bytes);
            if let Some(known) = &mut self.known {
                // A hole between the old end and the write reads as zeros.
                known.add(was.min(at)..at + bytes.len() as u64);
                self.dirty.write(at..at + bytes.len() as u64, fence);
            }
        }
        (self.modified, self.was_written) = (Some(now_ns()), true);
        Ok(())
    }

    /// Sets the length of a file in a private tree.
    pub fn resize(&mut self, len: u64) {
        self.pages.resize(len);
        self.recount();
        (self.modified, self.was_written) = (Some(now_ns()), true);
    }

    /// Drops the dirty data that a local truncation is about to remove, and returns whether there
    /// was any.
    pub fn drop_dirty_from(&mut self, len: u64, appends_too: bool) -> bool {
        let has_dropped = self.dirty.truncate(len, appends_too);
        self.invalidate(len..u64::MAX);
        self.recount();
        has_dropped
    }

    /// The data of a batch from [`DirtyData::next_batch`].
    pub fn batch_data(&self, target: &WriteTarget) -> Bytes {
        let WriteTarget::Ranges(ranges) = target else {
            let chunk = self.dirty.first_appended().unwrap_or_default();
            debug_assert_eq!(chunk.len() as u64, target.bytes(), "the batch is the first append");
            return Bytes::copy_from_slice(chunk);
        };
        let (mut data, mut done) = (vec![0; target.bytes() as usize], 0);
        for (off, len) in ranges {
            done += self.pages.read(*off, &mut data[done..done + *len as usize]);
        }
        debug_assert_eq!(done, data.len(), "a dirty range lies beyond the end of the file");
        data.into()
    }

    /// Marks a batch as stored. `offset` is where an append landed.
    pub fn confirm(&mut self, target: &WriteTarget, at: u64) {
        let WriteTarget::Ranges(ranges) = target else {
            let Some(chunk) = self.dirty.confirm_append() else { return };
            self.recount();
            self.is_old(at..at + chunk.len() as u64);
            // If there is no memory to cache it, it is fetched when it is read.
            self.fill(at, &chunk);
            return;
        };
        for (off, len) in ranges {
            self.dirty.confirm_range(*off..off + len);
            self.rewrites += u64::from(*off < self.stored_len);
            self.stored_len = self.stored_len.max(off + len);
        }
        // A fetch that is in flight has the bytes from before this write.
        self.epoch += 1;
    }

    /// Discards the unflushed writes, so that the stored file is visible again.
    pub fn discard(&mut self, why: FileError) {
        self.dirty.discard(why);
        self.thin();
        self.has_length(self.stored_len);
    }

    /// Invalidates a range that was written in the stored file.
    pub fn is_old(&mut self, range: Range<u64>) {
        if range.start < self.pages.size() {
            self.invalidate(range.clone());
        }
        self.rewrites += u64::from(range.start < self.stored_len);
        self.stored_len = self.stored_len.max(range.end);
        self.pages.resize(self.pages.size().max(range.end));
    }

    /// Applies a new length of the stored file. Unflushed writes beyond it are ordered after the
    /// change, and are therefore kept.
    pub fn has_length(&mut self, len: u64) {
        if self.known.is_some() {
            self.rewrites += u64::from(len < self.stored_len);
            self.stored_len = len;
            self.invalidate(len..u64::MAX);
            self.pages.resize(len.max(self.dirty.end()));
            self.recount();
        }
    }

    /// Invalidates all stored bytes, and applies a new length of the stored file.
    pub fn reset(&mut self, len: u64) {
        self.rewrites += 1;
        self.thin();
        self.has_length(len);
    }

    fn invalidate(&mut self, range: Range<u64>) {
        let Some(known) = &mut self.known else { return };
        known.remove(range.clone());
        self.dirty.within(range).for_each(|range| known.add(range));
        self.epoch += 1;
    }

    /// Drops everything but the unflushed writes.
    pub fn thin(&mut self) {
        if self.known.is_some() {
            self.invalidate(0..u64::MAX);
            self.pages.retain(|page| self.dirty.within(page).next().is_some());
            self.recount();
        }
    }
}

impl Drop for CopiedBytes {
    fn drop(&mut self) {
        self.budget.give(self.taken);
    }
}
