//! A cached value: an in-memory file and the metadata of its chunks.
//!
//! The file is sparse and always has the maximum length of a value. A value grows and shrinks
//! within it, so old and new mappings share the same bytes, and no mapping can extend past the end
//! of the file. If a value is deleted and created again, it gets a new file, and instances that
//! have mapped the old one keep it.

use std::any::Any;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use faasm_types::errno::Errno;
use faasm_util::memfd::{Memfd, PAGE};
use faasm_util::quota::MappingPermit;
use faasm_util::ranges::ByteRanges;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{CHUNK, MAX_VALUE, chunk_hash};
use parking_lot::{Mutex, MutexGuard};

use super::budget::ValueCacheBudget;
use super::chunks::LocalChunks;
use super::metrics::LocalTierMetrics;

/// The value was deleted, and may have been created again. This is the old generation.
const STALE: u8 = 1;
/// Writes made under a lost lock must be discarded before any other use.
const DISCARD: u8 = 2;

pub struct CachedValue {
    pub key: Arc<StateKey>,
    pub file: Arc<Memfd>,
    /// Serialises pushes, pulls and writes by the host.
    pub sync_lock: Arc<tokio::sync::Mutex<()>>,
    len: AtomicU64,
    flags: AtomicU8,
    invalidation_count: AtomicU64,
    /// When it was last requested, on the table's logical clock.
    last_used: AtomicU64,
    chunks: Mutex<LocalChunks>,
    /// The pages that are charged to the budget.
    charged: Mutex<ByteRanges>,
    budget: Arc<ValueCacheBudget>,
    metrics: Arc<LocalTierMetrics>,
    _file_permit: MappingPermit,
}

impl CachedValue {
    pub fn new(
        key: Arc<StateKey>,
        (chunks, file): (LocalChunks, Memfd),
        file_permit: MappingPermit,
        budget: Arc<ValueCacheBudget>,
        metrics: Arc<LocalTierMetrics>,
    ) -> Self {
        Self {
            key,
            file: Arc::new(file),
            sync_lock: Arc::default(),
            len: AtomicU64::new(chunks.len()),
            flags: AtomicU8::new(0),
            invalidation_count: AtomicU64::new(0),
            last_used: AtomicU64::new(0),
            chunks: Mutex::new(chunks),
            charged: Mutex::default(),
            budget,
            metrics,
            _file_permit: file_permit,
        }
    }

    pub fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    /// Incremented whenever resident bytes are dropped.
    pub fn invalidation_count(&self) -> u64 {
        self.invalidation_count.load(Ordering::Acquire)
    }

    /// Whether it may be read: it is not stale, and has no writes to discard.
    pub fn is_current(&self) -> bool {
        self.flags.load(Ordering::Acquire) == 0
    }

    /// Whether the value was deleted.
    pub fn is_stale(&self) -> bool {
        self.flags.load(Ordering::Acquire) & STALE != 0
    }

    pub fn set_stale(&self) {
        self.flags.fetch_or(STALE, Ordering::AcqRel);
    }

    /// Whether local writes must be discarded before any other use.
    pub fn must_discard(&self) -> bool {
        self.flags.load(Ordering::Acquire) & DISCARD != 0
    }

    pub fn set_must_discard(&self, on: bool) {
        match on {
            true => self.flags.fetch_or(DISCARD, Ordering::AcqRel),
            false => self.flags.fetch_and(!DISCARD, Ordering::AcqRel),
        };
    }

    /// Records a use, for LRU eviction.
    pub fn touch(&self, now: u64) {
        self.last_used.store(now, Ordering::Relaxed);
    }

    pub fn last_used(&self) -> u64 {
        self.last_used.load(Ordering::Relaxed)
    }

    /// Locks the chunk metadata. The guard must be held only briefly.
    pub fn chunks(&self) -> MutexGuard<'_, LocalChunks> {
        self.chunks.lock()
    }

    /// Adopts the primary's length. Bytes past the end are zeroed, in case the value grows again.
    pub fn set_len(&self, len: u64) -> Result<(), Errno> {
        let old = self.len();
        let truncated = if len < old { self.truncated_chunk_hash(len, old)? } else { None };
        let old = {
            let mut chunks = self.chunks();
            let old = chunks.len();
            chunks.resize_from_primary(len);
            truncated.into_iter().for_each(|(chunk, hash)| chunks.rehash(chunk, hash));
            old
        };
        self.finish_resize(old, len)
    }

    /// Returns the last chunk and its new hash, if the value now ends inside it and it is clean.
    /// With its old hash, the chunk would appear to be modified.
    fn truncated_chunk_hash(&self, len: u64, old: u64) -> Result<Option<(u64, u128)>, Errno> {
        let (chunk, start) = (len / CHUNK, len / CHUNK * CHUNK);
        let size = |end: u64| (end.min(start + CHUNK) - start) as usize;
        let mut bytes = vec![0; size(old)];
        self.read(start, &mut bytes)?;
        let clean = chunk_hash(&bytes) == self.chunks().hash(chunk);
        bytes.truncate(size(len));
        Ok((clean && !bytes.is_empty()).then(|| (chunk, chunk_hash(&bytes))))
    }

    /// Prepares for the host to overwrite the whole value with this length.
    pub fn begin_replace(&self, len: u64) -> Result<(), Errno> {
        let old = self.len();
        // If the write never finishes, the bytes written so far count as local changes.
        self.chunks().touch(0..old.min(len));
        if old < len { self.clear_tail(old, len) } else { Ok(()) }
    }

    pub fn finish_replace(&self, len: u64) {
        let old = self.len();
        self.chunks().mark_replaced(len);
        self.len.store(len, Ordering::Release);
        if len < old && self.clear_tail(len, old).is_ok() {
            self.uncharge(len.next_multiple_of(PAGE)..MAX_VALUE);
        }
    }

    fn finish_resize(&self, old: u64, len: u64) -> Result<(), Errno> {
        if old != len {
            self.invalidation_count.fetch_add(1, Ordering::AcqRel);
            self.clear_tail(old.min(len), old.max(len))?;
            self.len.store(len, Ordering::Release);
        }
        if len < old {
            self.uncharge(len.next_multiple_of(PAGE)..MAX_VALUE);
        }
        Ok(())
    }

    /// Zeroes up to a page boundary, because guests can write past the end of the value within its
    /// last mapped page.
    fn clear_tail(&self, from: u64, to: u64) -> Result<(), Errno> {
        self.file.clear(from, to.next_multiple_of(PAGE) - from).map_err(to_errno)
    }

    /// Charges the pages of a range to the budget, unless they are already charged. Fails with
    /// `FAASM_ETOOBIG` if they lie beyond the file, which a limit on file size can make small.
    pub fn charge(&self, range: Range<u64>) -> Result<(), Errno> {
        let start = range.start / PAGE * PAGE;
        let end = range.end.checked_next_multiple_of(PAGE).ok_or(Errno::Inval)?;
        if !range.is_empty() && end > self.file.len() {
            return Err(Errno::TooBig);
        }
        let mut charged = self.charged.lock();
        let already_charged: u64 =
            charged.within(start..end).map(|part| part.end - part.start).sum();
        self.budget.charge(&self.key.user, end.saturating_sub(start) - already_charged)?;
        self.metrics.add_resident(end.saturating_sub(start) - already_charged);
        charged.add(start..end);
        Ok(())
    }

    fn uncharge(&self, range: Range<u64>) {
        // Mapped pages can be written at any time.
        if !self.chunks().is_mapped() {
            self.release(range);
        }
    }

    fn release(&self, range: Range<u64>) {
        let mut charged = self.charged.lock();
        let bytes: u64 = charged.within(range.clone()).map(|part| part.end - part.start).sum();
        charged.remove(range);
        drop(charged);
        self.budget.release(&self.key.user, bytes);
        self.metrics.sub_resident(bytes);
    }

    /// Evicts whole pages that can be fetched again, except for mapped pages and those in `keep`.
    pub fn evict_clean(&self, keep: &ByteRanges) -> Result<(), Errno> {
        let evicted = self.chunks().evict_clean(keep);
        // Readers check the count after they have read the bytes.
        self.invalidation_count.fetch_add(1, Ordering::AcqRel);
        for part in evicted {
            self.file.clear(part.start, part.end - part.start).map_err(to_errno)?;
            self.release(part);
        }
        Ok(())
    }

    /// Registers a window as mapped until the returned guard is dropped.
    pub fn map(self: &Arc<Self>, window: Range<u64>) -> Result<Box<dyn Any + Send + Sync>, Errno> {
        self.charge(window.clone())?;
        self.chunks().map(window.clone());
        Ok(Box::new(MappedWindow { value: self.clone(), window }))
    }

    /// Writes to the file without updating the chunk metadata.
    pub fn write(&self, off: u64, bytes: &[u8]) -> Result<(), Errno> {
        self.file.write_at(off, bytes).map_err(to_errno)
    }

    pub fn read(&self, off: u64, into: &mut [u8]) -> Result<(), Errno> {
        self.file.read_at(off, into).map_err(to_errno)
    }
}

impl Drop for CachedValue {
    fn drop(&mut self) {
        self.release(0..u64::MAX);
    }
}

/// A window that an instance has mapped.
struct MappedWindow {
    value: Arc<CachedValue>,
    window: Range<u64>,
}

impl Drop for MappedWindow {
    fn drop(&mut self) {
        self.value.chunks().unmap(self.window.clone());
    }
}

fn to_errno(error: io::Error) -> Errno {
    tracing::warn!(%error, "failed to access the memory of a cached value");
    Errno::NoMem
}
