//! Read-ahead across files. Small files are adjacent in the log or in a pack, and are usually read
//! in that order, so the second such read also fetches the data that follows it. Pure.

use std::collections::VecDeque;

use bytes::Bytes;
use faasm_util::budget::ByteShare;

use crate::change::ByteSource;

/// Only reads up to this size use the cache.
pub const MAX_READ_SIZE: usize = 64 << 10;
const WINDOW_SIZE: u64 = 256 << 10;
/// A read counts as sequential if it starts at most this far after a window, which allows for the
/// record headers in between.
const MAX_GAP: u64 = 256 << 10;
/// Enough for this many concurrent sequential readers.
const MAX_WINDOWS: usize = 8;

/// Recently fetched windows, most recently used first.
#[derive(Default)]
pub struct ReadAheadCache(VecDeque<ReadAheadWindow>);

struct ReadAheadWindow {
    /// The log that was current. Records after its seal have positions that the next log uses too.
    log: u64,
    from: ByteSource,
    bytes: Bytes,
    _share: ByteShare,
}

impl ReadAheadWindow {
    /// The offset of a source from the start of the window.
    fn offset_of(&self, (log, source): (u64, ByteSource)) -> Option<u64> {
        match (self.from, source) {
            (ByteSource::Log(from), ByteSource::Log(at)) if log == self.log => at.checked_sub(from),
            (ByteSource::Piece(of, from), ByteSource::Piece(piece, at)) if of == piece => {
                at.checked_sub(from)
            }
            _ => None,
        }
    }
}

impl ReadAheadCache {
    /// The cached bytes from a source on; never empty.
    pub fn find(&mut self, source: (u64, ByteSource)) -> Option<Bytes> {
        let has = |window: &ReadAheadWindow| {
            let offset = usize::try_from(window.offset_of(source)?).ok()?;
            (offset < window.bytes.len()).then(|| window.bytes.slice(offset..))
        };
        let (index, found) =
            self.0.iter().enumerate().find_map(|(index, it)| Some((index, has(it)?)))?;
        let used = self.0.remove(index)?;
        self.0.push_front(used);
        Some(found)
    }

    /// The number of bytes to fetch for a read of `len` bytes.
    pub fn fetch_size(&self, source: (u64, ByteSource), len: u64) -> u64 {
        let follows = |window: &ReadAheadWindow| {
            window.offset_of(source).is_some_and(|at| at <= window.bytes.len() as u64 + MAX_GAP)
        };
        if self.0.iter().any(follows) { len.max(WINDOW_SIZE) } else { len }
    }

    /// Adds a window, evicting the least recently used one if necessary.
    pub fn add(&mut self, (log, from): (u64, ByteSource), bytes: Bytes, share: ByteShare) {
        self.0.truncate(MAX_WINDOWS - 1);
        self.0.push_front(ReadAheadWindow { log, from, bytes, _share: share });
    }
}

#[cfg(test)]
mod tests {
    use faasm_util::budget::ByteBudget;

    use super::*;

    #[test]
    fn sequential_reads_trigger_read_ahead() {
        let (mut cache, budget) = (ReadAheadCache::default(), ByteBudget::new(1 << 20));
        let add = |cache: &mut ReadAheadCache, at: u64, len: usize| {
            let share = budget.share(len as u64).unwrap();
            cache.add((0, ByteSource::Log(at)), vec![at as u8; len].into(), share);
        };
        assert_eq!(cache.fetch_size((0, ByteSource::Log(100)), 10), 10, "nobody read before");
        add(&mut cache, 100, 10);
        assert_eq!(cache.fetch_size((0, ByteSource::Log(110)), 10), WINDOW_SIZE);
        assert_eq!(cache.fetch_size((0, ByteSource::Log(90)), 10), 10);
        assert_eq!(cache.find((0, ByteSource::Log(110))), None);
        add(&mut cache, 110, 1000);
        assert_eq!(cache.find((0, ByteSource::Log(1109))).map(|found| found.len()), Some(1));
        assert_eq!(cache.find((7, ByteSource::Log(110))), None, "another log has other bytes");
        for other in 0..MAX_WINDOWS as u64 - 1 {
            add(&mut cache, 1 << 20 | other << 10, 1);
        }
        assert!(cache.find((0, ByteSource::Log(110))).is_some());
        assert_eq!(cache.find((0, ByteSource::Log(100))), None, "others took its place");
        drop(cache);
        assert_eq!(budget.used(), 0);
    }
}
