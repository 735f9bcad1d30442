//! The index of the blobs on this node's disk: which must be retained, which are only cached, and
//! the LRU order in which the cached ones are evicted. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use faasm_types::id::BlobHash;
use faasm_wire::function::StoredBlob;

/// Why a blob is on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlobRole {
    /// Rendezvous hashing assigns the blob to this node.
    Target,
    /// The blob is assigned to other nodes, and is retained until all of them are known to have it.
    Surplus,
    /// The blob may be evicted.
    Cached,
}

#[derive(Debug, Default)]
pub struct BlobIndex {
    entries: BTreeMap<BlobHash, BlobEntry>,
    /// The cached blobs by the time of their last use.
    lru: BTreeMap<u64, BlobHash>,
    /// The surplus blobs that are not yet known to be on all their targets.
    surplus: BTreeSet<BlobHash>,
    clock: u64,
    retained_bytes: u64,
    cached_bytes: u64,
    cache_limit: u64,
}

#[derive(Debug, Clone, Copy)]
struct BlobEntry {
    len: u64,
    role: BlobRole,
    last_used: u64,
    /// When the file was last written, by the index's clock.
    written: u64,
    /// The file is on stable storage.
    synced: bool,
    /// Another node has sent or queried this replica and relies on it. That node may have a newer
    /// view of the membership.
    claimed: bool,
    /// All targets are known to have the blob.
    settled: bool,
}

impl BlobIndex {
    /// `cache_limit` is the maximum total size of the cached blobs, in bytes.
    pub fn new(cache_limit: u64) -> Self {
        Self { cache_limit, ..Self::default() }
    }

    /// Adds a blob as the most recently used one. Returns the evicted blobs, whose files the caller
    /// must remove.
    #[must_use]
    pub fn insert(&mut self, hash: BlobHash, len: u64, role: BlobRole) -> Vec<BlobHash> {
        let claimed = self.remove(&hash).is_some_and(|old| old.claimed);
        self.clock += 1;
        let synced = role != BlobRole::Cached;
        let (last_used, written) = (self.clock, self.clock);
        let entry = BlobEntry { len, role, last_used, written, synced, claimed, settled: false };
        self.add_entry(hash, entry);
        self.evict(self.cached_bytes.saturating_sub(self.cache_limit))
    }

    /// Returns whether a blob is durable here. If so, it is pinned until the membership changes,
    /// because the node that asked relies on the reply.
    pub fn claim(&mut self, hash: &BlobHash) -> bool {
        let synced = self.entries.get(hash).filter(|entry| entry.synced);
        let Some(mut entry) = synced.copied() else { return false };
        self.remove(hash);
        entry.claimed = true;
        if entry.role == BlobRole::Cached {
            (entry.role, entry.settled) = (BlobRole::Surplus, true);
        }
        self.add_entry(*hash, entry);
        true
    }

    /// Records that all targets have a surplus blob, which becomes a cached one unless it is
    /// claimed. Returns the evicted blobs.
    #[must_use]
    pub fn settle(&mut self, hash: &BlobHash) -> Vec<BlobHash> {
        if self.surplus.contains(hash)
            && let Some(mut entry) = self.remove(hash)
        {
            entry.settled = true;
            if !entry.claimed {
                entry.role = BlobRole::Cached;
            }
            self.add_entry(*hash, entry);
        }
        self.evict(self.cached_bytes.saturating_sub(self.cache_limit))
    }

    pub fn mark_synced(&mut self, hash: &BlobHash) {
        if let Some(entry) = self.entries.get_mut(hash) {
            entry.synced = true;
        }
    }

    /// Whether a blob is present and cannot be evicted.
    pub fn is_retained(&self, hash: &BlobHash) -> bool {
        self.entries.get(hash).is_some_and(|entry| entry.role != BlobRole::Cached)
    }

    pub fn can_cache(&self, len: u64) -> bool {
        len <= self.cache_limit
    }

    /// Marks a blob as the most recently used one.
    pub fn touch(&mut self, hash: &BlobHash) {
        let Some(entry) = self.entries.get_mut(hash) else { return };
        self.clock += 1;
        if entry.role == BlobRole::Cached {
            self.lru.remove(&entry.last_used);
            self.lru.insert(self.clock, *hash);
        }
        entry.last_used = self.clock;
    }

    fn remove(&mut self, hash: &BlobHash) -> Option<BlobEntry> {
        let entry = self.entries.remove(hash)?;
        self.surplus.remove(hash);
        match entry.role {
            BlobRole::Target | BlobRole::Surplus => self.retained_bytes -= entry.len,
            BlobRole::Cached => {
                self.cached_bytes -= entry.len;
                self.lru.remove(&entry.last_used);
            }
        }
        Some(entry)
    }

    /// Removes a lost blob, and returns whether it had to be retained.
    pub fn remove_lost(&mut self, hash: &BlobHash) -> bool {
        self.remove(hash).is_some_and(|entry| entry.role != BlobRole::Cached)
    }

    /// Returns all blobs and the current time, for [`remove_written_by`](Self::remove_written_by).
    pub fn list_all(&self) -> (Vec<StoredBlob>, u64) {
        let blobs = self.entries.iter().map(|(hash, it)| StoredBlob { hash: *hash, size: it.len });
        (blobs.collect(), self.clock)
    }

    /// Removes a blob unless it was written after `time`, and returns its size.
    pub fn remove_written_by(&mut self, hash: &BlobHash, time: u64) -> Option<u64> {
        self.entries.get(hash).filter(|entry| entry.written <= time)?;
        self.remove(hash).map(|entry| entry.len)
    }

    pub fn len_of(&self, hash: &BlobHash) -> Option<u64> {
        self.entries.get(hash).map(|entry| entry.len)
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns up to `max` hashes that follow `hash`, in order.
    pub fn list_after(&self, hash: Option<&BlobHash>, max: usize) -> Vec<BlobHash> {
        self.entries.range(range_after(hash)).take(max).map(|(hash, _)| *hash).collect()
    }

    /// Like [`list_after`](Self::list_after), but only for unsettled surplus blobs.
    pub fn list_surplus_after(&self, hash: Option<&BlobHash>, max: usize) -> Vec<BlobHash> {
        self.surplus.range(range_after(hash)).take(max).copied().collect()
    }

    /// The number of unsettled surplus blobs.
    pub fn surplus(&self) -> usize {
        self.surplus.len()
    }

    /// Recomputes the roles after a membership change. A cached blob never becomes surplus, because
    /// its targets already had it. Returns the blobs that have become targets and must be synced.
    #[must_use]
    pub fn reclassify(&mut self, is_target: impl Fn(&BlobHash) -> bool) -> Vec<BlobHash> {
        (self.retained_bytes, self.cached_bytes) = (0, 0);
        self.lru.clear();
        self.surplus.clear();
        let mut unsynced = Vec::new();
        for (hash, mut entry) in std::mem::take(&mut self.entries) {
            (entry.claimed, entry.settled) = (false, false);
            if is_target(&hash) {
                entry.role = BlobRole::Target;
                if !entry.synced {
                    unsynced.push(hash);
                }
            } else if entry.role == BlobRole::Target {
                entry.role = BlobRole::Surplus;
            }
            self.add_entry(hash, entry);
        }
        unsynced
    }

    /// The total size of the target and surplus blobs.
    pub fn retained_bytes(&self) -> u64 {
        self.retained_bytes
    }

    pub fn cached_bytes(&self) -> u64 {
        self.cached_bytes
    }

    /// Evicts the least recently used blobs until `bytes` are freed or the cache is empty, and
    /// returns them.
    #[must_use]
    pub fn evict(&mut self, bytes: u64) -> Vec<BlobHash> {
        let goal = self.cached_bytes.saturating_sub(bytes);
        let mut evicted = Vec::new();
        while self.cached_bytes > goal {
            debug_assert!(!self.lru.is_empty(), "cached bytes are counted, but no blob is cached");
            let Some((_, &hash)) = self.lru.first_key_value() else { break };
            self.remove(&hash);
            evicted.push(hash);
        }
        evicted
    }

    fn add_entry(&mut self, hash: BlobHash, entry: BlobEntry) {
        debug_assert!(!self.entries.contains_key(&hash), "blob {hash} would be counted twice");
        match entry.role {
            BlobRole::Target => self.retained_bytes += entry.len,
            BlobRole::Surplus => {
                self.retained_bytes += entry.len;
                if !entry.settled {
                    self.surplus.insert(hash);
                }
            }
            BlobRole::Cached => {
                self.cached_bytes += entry.len;
                self.lru.insert(entry.last_used, hash);
            }
        }
        self.entries.insert(hash, entry);
    }
}

fn range_after(hash: Option<&BlobHash>) -> (Bound<BlobHash>, Bound<BlobHash>) {
    (hash.map_or(Bound::Unbounded, |hash| Bound::Excluded(*hash)), Bound::Unbounded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(n: u8) -> BlobHash {
        BlobHash([n; 32])
    }

    fn cached(index: &mut BlobIndex, n: u8, len: u64) -> Vec<BlobHash> {
        index.insert(blob(n), len, BlobRole::Cached)
    }

    #[test]
    fn the_least_recently_used_blob_is_evicted_first() {
        let mut index = BlobIndex::new(100);
        assert_eq!(cached(&mut index, 1, 40), []);
        assert_eq!(cached(&mut index, 2, 40), []);
        index.touch(&blob(1));
        assert_eq!(cached(&mut index, 3, 40), [blob(2)]);
        assert_eq!(cached(&mut index, 4, 90), [blob(1), blob(3)]);
        assert_eq!(index.cached_bytes(), 90);
        assert_eq!(index.list_after(None, 9), [blob(4)]);
    }

    #[test]
    fn targets_are_not_evicted_and_do_not_count_as_cache() {
        let mut index = BlobIndex::new(100);
        assert_eq!(index.insert(blob(1), 1000, BlobRole::Target), []);
        assert_eq!(cached(&mut index, 2, 60), []);
        assert_eq!(cached(&mut index, 3, 60), [blob(2)]);
        assert_eq!((index.retained_bytes(), index.cached_bytes()), (1000, 60));
        assert!(!index.can_cache(101));
    }

    #[test]
    fn a_blob_counts_once_however_often_it_is_written() {
        let mut index = BlobIndex::new(100);
        assert_eq!(cached(&mut index, 1, 60), []);
        assert_eq!(cached(&mut index, 1, 60), []);
        assert_eq!(index.cached_bytes(), 60);
        assert_eq!(index.insert(blob(1), 60, BlobRole::Target), []);
        assert_eq!((index.retained_bytes(), index.cached_bytes()), (60, 0));
        assert!(index.remove_lost(&blob(1)) && !index.remove_lost(&blob(1)));
        assert_eq!((index.retained_bytes(), index.len_of(&blob(1))), (0, None));
    }

    #[test]
    fn a_surplus_blob_is_retained_until_its_targets_have_it() {
        let mut index = BlobIndex::new(50);
        for n in 1..=4 {
            assert_eq!(index.insert(blob(n), 30, BlobRole::Target), []);
        }
        assert_eq!(index.reclassify(|hash| hash.0[0] == 4), []);
        assert_eq!((index.retained_bytes(), index.cached_bytes(), index.surplus()), (120, 0, 3));
        assert_eq!(index.list_surplus_after(Some(&blob(1)), 9), [blob(2), blob(3)]);
        index.touch(&blob(1));
        assert_eq!(index.settle(&blob(2)), []);
        assert_eq!(index.settle(&blob(1)), [blob(2)], "the longest unused goes");
        assert_eq!(index.settle(&blob(4)), [], "a target's copy does not become cached");
        assert!(
            index.is_retained(&blob(3))
                && index.is_retained(&blob(4))
                && !index.is_retained(&blob(1))
        );
        assert_eq!((index.retained_bytes(), index.cached_bytes(), index.surplus()), (60, 30, 1));
    }

    #[test]
    fn a_cached_blob_cannot_be_claimed_until_it_is_synced() {
        let mut index = BlobIndex::new(100);
        assert_eq!(cached(&mut index, 1, 10), []);
        assert!(!index.claim(&blob(1)));
        assert_eq!(index.reclassify(|_| true), [blob(1)]);
        assert!(!index.claim(&blob(1)), "it was counted before it was synced");
        index.mark_synced(&blob(1));
        assert!(index.claim(&blob(1)));
        assert_eq!(index.reclassify(|_| true), []);
    }

    #[test]
    fn a_claimed_blob_is_pinned_until_the_membership_changes() {
        let mut index = BlobIndex::new(0);
        assert_eq!(index.insert(blob(1), 10, BlobRole::Surplus), []);
        assert!(index.claim(&blob(1)));
        assert_eq!(index.surplus(), 1, "it is to be given to its nodes all the same");
        assert_eq!(index.settle(&blob(1)), []);
        assert_eq!(index.surplus(), 0);
        assert!(index.is_retained(&blob(1)));
        assert_eq!(index.reclassify(|_| false), []);
        assert_eq!(index.surplus(), 1);
        assert_eq!(index.settle(&blob(1)), [blob(1)]);
        assert!(!index.claim(&blob(1)));
    }

    #[test]
    fn only_cached_blobs_are_evicted() {
        let mut index = BlobIndex::new(100);
        assert_eq!(index.insert(blob(9), 50, BlobRole::Target), []);
        for n in 1..=3 {
            assert_eq!(cached(&mut index, n, 30), []);
        }
        assert_eq!(index.evict(31), [blob(1), blob(2)]);
        assert_eq!(index.evict(1000), [blob(3)]);
        assert_eq!(index.len_of(&blob(9)), Some(50));
    }

    #[test]
    fn hashes_are_walked_in_pages() {
        let mut index = BlobIndex::new(0);
        for n in 1..=5 {
            assert_eq!(index.insert(blob(n), 1, BlobRole::Target), []);
        }
        assert_eq!(index.list_after(None, 2), [blob(1), blob(2)]);
        assert_eq!(index.list_after(Some(&blob(2)), 9), [blob(3), blob(4), blob(5)]);
        assert_eq!(index.list_after(Some(&blob(5)), 9), []);
    }
}
