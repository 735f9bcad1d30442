//! An in-memory LRU cache of compiled modules, bounded by size. A running instance keeps its module
//! alive after eviction.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use faasm_types::id::BlobHash;
use parking_lot::RwLock;

use super::module::ReadyModule;

/// A cache entry, which tracks its own size and last use.
pub trait CacheValue {
    /// The size in bytes.
    fn size(&self) -> usize;
    /// Records a use at logical time `clock`.
    fn touch(&self, clock: u64);
    /// The logical time of the last use.
    fn last_used(&self) -> u64;
}

impl CacheValue for ReadyModule {
    fn size(&self) -> usize {
        self.size
    }
    fn touch(&self, clock: u64) {
        self.last_used.store(clock, Ordering::Relaxed);
    }
    fn last_used(&self) -> u64 {
        self.last_used.load(Ordering::Relaxed)
    }
}

pub struct SizedCache<T> {
    entries: RwLock<HashMap<BlobHash, Arc<T>>>,
    clock: AtomicU64,
    limit: usize,
}

impl<T: CacheValue> SizedCache<T> {
    /// Creates a cache of `limit` bytes. A single entry is kept even if it is larger.
    pub fn new(limit: usize) -> Self {
        Self { entries: RwLock::default(), clock: AtomicU64::new(0), limit }
    }

    /// Returns an entry and marks it as the most recently used.
    pub fn get(&self, key: &BlobHash) -> Option<Arc<T>> {
        let entries = self.entries.read();
        let found = entries.get(key)?;
        found.touch(self.now());
        Some(found.clone())
    }

    /// Inserts an entry and evicts the least recently used ones until the rest fit. Returns the
    /// total size.
    pub fn put(&self, key: BlobHash, entry: Arc<T>) -> usize {
        entry.touch(self.now());
        self.entries.write().insert(key, entry);
        self.shrink(self.limit, 1)
    }

    /// Evicts the least recently used entries until `bytes` more fit, or none is left.
    pub fn evict_for(&self, bytes: usize) {
        self.shrink(self.limit.saturating_sub(bytes), 0);
    }

    fn shrink(&self, limit: usize, min_entries: usize) -> usize {
        let (mut entries, mut evicted) = (self.entries.write(), Vec::new());
        let mut total: usize = entries.values().map(|e| e.size()).sum();
        while total > limit && entries.len() > min_entries {
            let oldest = entries.iter().min_by_key(|(_, e)| e.last_used()).map(|(key, _)| *key);
            let Some(entry) = oldest.and_then(|key| entries.remove(&key)) else { break };
            total -= entry.size();
            evicted.push(entry);
        }
        // Unmapping takes long, and every call needs the lock.
        drop(entries);
        drop(evicted);
        total
    }

    /// Evicts the entries whose key does not satisfy `keep`. Returns the total size.
    pub fn retain(&self, keep: impl Fn(&BlobHash) -> bool) -> usize {
        let mut entries = self.entries.write();
        let evicted: Vec<_> = entries.extract_if(|key, _| !keep(key)).collect();
        let total = entries.values().map(|entry| entry.size()).sum();
        // Unmapping takes long, and every call needs the lock.
        drop(entries);
        drop(evicted);
        total
    }

    /// The keys, most recently used first.
    pub fn keys(&self) -> Vec<BlobHash> {
        let entries = self.entries.read();
        let mut keys: Vec<_> = entries.iter().map(|(key, e)| (e.last_used(), *key)).collect();
        keys.sort_by(|a, b| b.cmp(a));
        keys.into_iter().map(|(_, key)| key).collect()
    }

    fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct CacheEntry(usize, AtomicU64);

    impl CacheValue for CacheEntry {
        fn size(&self) -> usize {
            self.0
        }
        fn touch(&self, clock: u64) {
            self.1.store(clock, Ordering::Relaxed);
        }
        fn last_used(&self) -> u64 {
            self.1.load(Ordering::Relaxed)
        }
    }

    fn entry(size: usize) -> Arc<CacheEntry> {
        Arc::new(CacheEntry(size, AtomicU64::new(0)))
    }

    #[test]
    fn the_least_recently_used_entry_is_evicted_first() {
        let key = |n| BlobHash([n; 32]);
        let cache = SizedCache::new(30);
        for n in 1..=3 {
            assert_eq!(cache.put(key(n), entry(10)), usize::from(n) * 10);
        }
        assert!(cache.get(&key(1)).is_some());
        assert_eq!(cache.put(key(4), entry(10)), 30);
        assert_eq!(cache.keys(), [key(4), key(1), key(3)]);
        assert_eq!(cache.put(key(5), entry(100)), 100);
        assert_eq!(cache.keys(), [key(5)]);
    }
}
