//! Read-ahead across files. Small files are stored next to each other in the log or in a pack, and
//! are usually read in that order. The second such read therefore also fetches the data that
//! follows it. Pure.

use std::collections::VecDeque;

use bytes::Bytes;

use super::change::ByteSource;
use crate::budget::ByteShare;

/// Only reads up to this size use the cache.
pub const SHORT: usize = 64 << 10;
const WINDOW: u64 = 256 << 10;
/// A read counts as sequential if it starts at most this far after a window, which allows for the
/// record headers in between.
const GAP: u64 = 256 << 10;
/// Enough for this many concurrent sequential readers.
const WINDOWS: usize = 8;

/// Recently fetched windows, most recently used first.
#[derive(Default)]
pub struct NearbyBytes(VecDeque<FetchedBytes>);

struct FetchedBytes {
    /// The log that was current. Records after its seal have positions that the next log uses too.
    log: u64,
    from: ByteSource,
    bytes: Bytes,
    _share: ByteShare,
}

impl FetchedBytes {
    /// The offset of a source from the start of the window.
    fn skipped(&self, (log, place): (u64, ByteSource)) -> Option<u64> {
        match (self.from, place) {
            (ByteSource::Log(from), ByteSource::Log(at)) if log == self.log => at.checked_sub(from),
            (ByteSource::Piece(of, from), ByteSource::Piece(piece, at)) if of == piece => {
                at.checked_sub(from)
            }
            _ => None,
        }
    }
}

impl NearbyBytes {
    /// The cached bytes from a source on; never empty.
    pub fn find(&mut self, place: (u64, ByteSource)) -> Option<Bytes> {
        let has = |fetched: &FetchedBytes| {
            let skipped = usize::try_from(fetched.skipped(place)?).ok()?;
            (skipped < fetched.bytes.len()).then(|| fetched.bytes.slice(skipped..))
        };
        let (index, found) =
            self.0.iter().enumerate().find_map(|(index, it)| Some((index, has(it)?)))?;
        let used = self.0.remove(index)?;
        self.0.push_front(used);
        Some(found)
    }

    /// The number of bytes to fetch for a read of `len` bytes.
    pub fn ahead(&self, place: (u64, ByteSource), wanted: u64) -> u64 {
        let follows = |fetched: &FetchedBytes| {
            fetched
                .skipped(place)
                .is_some_and(|skipped| skipped <= fetched.bytes.len() as u64 + GAP)
        };
        if self.0.iter().any(follows) { wanted.max(WINDOW) } else { wanted }
    }

    /// Adds a window, evicting the least recently used one if necessary.
    pub fn add(&mut self, (log, from): (u64, ByteSource), bytes: Bytes, share: ByteShare) {
        self.0.truncate(WINDOWS - 1);
        self.0.push_front(FetchedBytes { log, from, bytes, _share: share });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::ByteBudget;

    #[test]
    fn files_behind_one_that_was_read_are_fetched_together() {
        let (mut nearby, budget) = (NearbyBytes::default(), ByteBudget::new(1 << 20));
        let add = |nearby: &mut NearbyBytes, at: u64, len: usize| {
            let share = budget.share(len as u64).unwrap();
            nearby.add((0, ByteSource::Log(at)), vec![at as u8; len].into(), share);
        };
        assert_eq!(nearby.ahead((0, ByteSource::Log(100)), 10), 10, "nobody read before");
        add(&mut nearby, 100, 10);
        assert_eq!(nearby.ahead((0, ByteSource::Log(110)), 10), WINDOW);
        assert_eq!(nearby.ahead((0, ByteSource::Log(90)), 10), 10);
        assert_eq!(nearby.find((0, ByteSource::Log(110))), None);
        add(&mut nearby, 110, 1000);
        assert_eq!(nearby.find((0, ByteSource::Log(1109))).map(|found| found.len()), Some(1));
        assert_eq!(nearby.find((7, ByteSource::Log(110))), None, "another log has other bytes");
        for other in 0..WINDOWS as u64 - 1 {
            add(&mut nearby, 1 << 20 | other << 10, 1);
        }
        assert!(nearby.find((0, ByteSource::Log(110))).is_some());
        assert_eq!(nearby.find((0, ByteSource::Log(100))), None, "others took its place");
        drop(nearby);
        assert_eq!(budget.used(), 0);
    }
}
