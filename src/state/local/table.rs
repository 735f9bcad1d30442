//! The table of keys that are in use on this node, each with its local lock and its cached value.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use dashmap::DashMap;
use faasm_wire::state::shards::StateKey;
use parking_lot::Mutex;

use super::cached_value::CachedValue;
use super::locks::LocalLock;

/// The local lock and the cached value of one key.
pub struct CacheKeySlot {
    pub key: Arc<StateKey>,
    pub lock: LocalLock,
    /// Held while the value is added to the cache, so that it is cached only once.
    pub open_lock: tokio::sync::Mutex<()>,
    cached: Mutex<Option<Arc<CachedValue>>>,
    /// How many cached values were removed from this slot because they had been deleted.
    deletions: AtomicU64,
}

impl CacheKeySlot {
    pub fn cached(&self) -> Option<Arc<CachedValue>> {
        self.cached.lock().clone()
    }

    pub fn deletions(&self) -> u64 {
        self.deletions.load(Ordering::Acquire)
    }

    /// Upgrades a reference to a cached value of this slot, if the value still exists.
    pub fn upgrade(&self, cached: &Weak<CachedValue>) -> Option<Arc<CachedValue>> {
        // The lock prevents a concurrent eviction from finding the value unused.
        let _guard = self.cached.lock();
        cached.upgrade()
    }
}

#[derive(Default)]
pub struct CacheKeyTable {
    slots: DashMap<Arc<StateKey>, Arc<CacheKeySlot>>,
    value_count: AtomicUsize,
    clock: AtomicU64,
}

impl CacheKeyTable {
    /// Returns the slot of a key, and creates it if necessary.
    pub fn slot(&self, key: StateKey) -> Arc<CacheKeySlot> {
        if let Some(slot) = self.slots.get(&key) {
            return slot.clone();
        }
        let key = Arc::new(key);
        let new_slot = || {
            Arc::new(CacheKeySlot {
                key: key.clone(),
                lock: LocalLock::default(),
                open_lock: tokio::sync::Mutex::default(),
                cached: Mutex::default(),
                deletions: AtomicU64::new(0),
            })
        };
        self.slots.entry(key.clone()).or_insert_with(new_slot).clone()
    }

    pub fn find(&self, key: &StateKey) -> Option<Arc<CacheKeySlot>> {
        self.slots.get(key).map(|slot| slot.clone())
    }

    /// Releases a slot, and removes it if it is empty and has no other users.
    pub fn release(&self, slot: Arc<CacheKeySlot>) {
        if slot.cached.lock().is_some() || !slot.lock.is_idle() {
            return;
        }
        // The reference count can grow only under the table's lock, or from another reference that
        // is already counted.
        self.slots.remove_if(&slot.key, |_, current| {
            Arc::strong_count(current) == 2
                && current.lock.is_idle()
                && current.cached.lock().is_none()
        });
    }

    pub fn insert(&self, slot: &CacheKeySlot, cached: Arc<CachedValue>) {
        cached.touch(self.now());
        if slot.cached.lock().replace(cached).is_none() {
            self.value_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Marks a cached value as deleted, and removes it from its slot if it is still there.
    pub fn invalidate(&self, slot: &CacheKeySlot, cached: &Arc<CachedValue>) {
        cached.set_stale();
        let mut guard = slot.cached.lock();
        if guard.as_ref().is_some_and(|current| Arc::ptr_eq(current, cached)) {
            *guard = None;
            slot.deletions.fetch_add(1, Ordering::AcqRel);
            self.value_count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub fn invalidate_user(&self, user: &str) {
        let owned = self.slots.iter().filter(|slot| slot.key.user == user);
        for slot in owned.map(|slot| slot.clone()).collect::<Vec<_>>() {
            if let Some(cached) = slot.cached() {
                self.invalidate(&slot, &cached);
            }
            self.release(slot);
        }
    }

    /// Removes the cached value from a slot if it is unused and `can_evict` allows it.
    pub fn evict(&self, slot: &CacheKeySlot, can_evict: impl FnOnce(&CachedValue) -> bool) -> bool {
        let mut guard = slot.cached.lock();
        // New references to an unused value are created only under this lock.
        let unused = |cached: &&Arc<CachedValue>| Arc::strong_count(cached) == 1;
        if !guard.as_ref().filter(unused).is_some_and(|cached| can_evict(cached)) {
            return false;
        }
        let evicted = guard.take();
        drop(guard);
        self.value_count.fetch_sub(1, Ordering::Relaxed);
        drop(evicted);
        true
    }

    /// Advances the logical clock that orders the uses of values.
    pub fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }

    pub fn value_count(&self) -> usize {
        self.value_count.load(Ordering::Relaxed)
    }

    /// The number of keys in the table.
    #[cfg(test)]
    pub fn slots(&self) -> usize {
        self.slots.len()
    }

    /// The slots whose cached values are unused, least recently used first.
    pub fn unused_by_age(&self) -> Vec<Arc<CacheKeySlot>> {
        let mut unused: Vec<(u64, Arc<CacheKeySlot>)> = Vec::new();
        for slot in self.slots.iter() {
            let cached = slot.cached.lock();
            if let Some(cached) = cached.as_ref()
                && Arc::strong_count(cached) == 1
            {
                unused.push((cached.last_used(), slot.clone()));
            }
        }
        unused.sort_unstable_by_key(|(last_used, _)| *last_used);
        unused.into_iter().map(|(_, slot)| slot).collect()
    }
}
