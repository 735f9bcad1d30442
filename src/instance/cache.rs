//! The cache of modules, layers and snapshots: an LRU cache that is bounded by size, in which
//! concurrent misses share one load. A running instance keeps its values alive after eviction.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use faasm_types::id::BlobHash;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::task::JoinError;

pub type SharedLoad<T, E> = Shared<BoxFuture<'static, Result<Arc<T>, E>>>;

struct CacheEntry<T> {
    value: Arc<T>,
    /// In bytes.
    size: usize,
    /// In logical time.
    last_used: AtomicU64,
}

pub struct LoadingCache<T, E> {
    entries: RwLock<HashMap<BlobHash, CacheEntry<T>>>,
    /// Includes the values that were evicted but are still in use.
    loaded: Mutex<HashMap<BlobHash, Weak<T>>>,
    in_flight: Mutex<HashMap<BlobHash, SharedLoad<T, E>>>,
    clock: AtomicU64,
    limit: usize,
    runtime: Handle,
    /// The error of a load that panicked or whose runtime shut down.
    task_error: fn(JoinError) -> E,
}

impl<T: Send + Sync + 'static, E: Clone + Send + Sync + 'static> LoadingCache<T, E> {
    /// Creates a cache of `limit` bytes. A single entry is kept even if it is larger.
    pub fn new(limit: usize, runtime: Handle, task_error: fn(JoinError) -> E) -> Arc<Self> {
        let (entries, loaded, in_flight, clock) = Default::default();
        Arc::new(Self { entries, loaded, in_flight, clock, limit, runtime, task_error })
    }

    /// Returns a cached value and marks it as the most recently used.
    pub fn get(&self, key: &BlobHash) -> Option<Arc<T>> {
        let entries = self.entries.read();
        let found = entries.get(key)?;
        found.last_used.store(self.now(), Ordering::Relaxed);
        Some(found.value.clone())
    }

    /// Returns a value that is still in memory, even if it was evicted.
    pub fn get_loaded(&self, key: &BlobHash) -> Option<Arc<T>> {
        self.loaded.lock().get(key)?.upgrade()
    }

    /// All values that are still in memory, and whether each was evicted.
    pub fn all_loaded(&self) -> Vec<(Arc<T>, bool)> {
        let (loaded, entries) = (self.loaded.lock(), self.entries.read());
        loaded
            .iter()
            .filter_map(|(key, it)| Some((it.upgrade()?, !entries.contains_key(key))))
            .collect()
    }

    /// Runs `fetch`, which must [`put`](Self::put) the value, unless it is cached or in flight.
    /// Dropping the result does not cancel the load, and a failure is not cached.
    pub fn load(
        self: &Arc<Self>,
        key: BlobHash,
        fetch: impl Future<Output = Result<Arc<T>, E>> + Send + 'static,
    ) -> SharedLoad<T, E> {
        let (cache, task_error) = (self.clone(), self.task_error);
        let start = || {
            let task = self.runtime.spawn(async move {
                let _guard = InFlightLoadGuard { cache: &cache, key };
                match cache.get(&key) {
                    Some(value) => Ok(value),
                    None => fetch.await,
                }
            });
            task.map(move |joined| joined.map_err(task_error)?).boxed().shared()
        };
        self.in_flight.lock().entry(key).or_insert_with(start).clone()
    }

    /// Inserts a value of `size` bytes and evicts the least recently used ones until the rest fit.
    /// Returns the total size.
    pub fn put(&self, key: BlobHash, value: Arc<T>, size: usize) -> usize {
        let mut loaded = self.loaded.lock();
        loaded.retain(|_, value| value.strong_count() > 0);
        loaded.insert(key, Arc::downgrade(&value));
        drop(loaded);
        self.entries.write().insert(key, CacheEntry { value, size, last_used: self.now().into() });
        self.shrink(self.limit, 1)
    }

    /// Evicts the least recently used entries until `bytes` more fit, or none is left.
    pub fn evict_for(&self, bytes: usize) {
        self.shrink(self.limit.saturating_sub(bytes), 0);
    }

    /// Evicts the least recently used entry that satisfies `is_candidate`, and returns whether there
    /// was one.
    pub fn evict_oldest(&self, is_candidate: impl Fn(&Arc<T>) -> bool) -> bool {
        let mut entries = self.entries.write();
        let candidates = entries.iter().filter(|(_, entry)| is_candidate(&entry.value));
        let oldest = candidates.min_by_key(|(_, entry)| entry.last_used.load(Ordering::Relaxed));
        let evicted = oldest.map(|(key, _)| *key).and_then(|key| entries.remove(&key));
        // Unmapping takes long, and every call needs the lock.
        drop(entries);
        evicted.is_some()
    }

    fn shrink(&self, limit: usize, min_entries: usize) -> usize {
        let (mut entries, mut evicted) = (self.entries.write(), Vec::new());
        let mut total: usize = entries.values().map(|e| e.size).sum();
        while total > limit && entries.len() > min_entries {
            let oldest = entries
                .iter()
                .min_by_key(|(_, e)| e.last_used.load(Ordering::Relaxed))
                .map(|(key, _)| *key);
            let Some(entry) = oldest.and_then(|key| entries.remove(&key)) else { break };
            total -= entry.size;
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
        let total = entries.values().map(|entry| entry.size).sum();
        // Unmapping takes long, and every call needs the lock.
        drop(entries);
        drop(evicted);
        total
    }

    /// The keys, most recently used first.
    pub fn keys(&self) -> Vec<BlobHash> {
        let entries = self.entries.read();
        let mut keys: Vec<_> =
            entries.iter().map(|(key, e)| (e.last_used.load(Ordering::Relaxed), *key)).collect();
        keys.sort_by(|a, b| b.cmp(a));
        keys.into_iter().map(|(_, key)| key).collect()
    }

    fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }
}

/// Ends a load even if its task panics, so that the next one retries.
struct InFlightLoadGuard<'a, T, E> {
    cache: &'a LoadingCache<T, E>,
    key: BlobHash,
}

impl<T, E> Drop for InFlightLoadGuard<'_, T, E> {
    fn drop(&mut self) {
        self.cache.in_flight.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entry_is_evicted_first() {
        let key = |n| BlobHash([n; 32]);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let cache = LoadingCache::new(30, runtime.handle().clone(), drop);
        for n in 1..=3 {
            assert_eq!(cache.put(key(n), Arc::new(()), 10), usize::from(n) * 10);
        }
        assert!(cache.get(&key(1)).is_some());
        assert_eq!(cache.put(key(4), Arc::new(()), 10), 30);
        assert_eq!(cache.keys(), [key(4), key(1), key(3)]);
        assert_eq!(cache.put(key(5), Arc::new(()), 100), 100);
        assert_eq!(cache.keys(), [key(5)]);
    }
}
