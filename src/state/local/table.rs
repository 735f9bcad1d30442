//! The table of keys that are in use on this node, each with its local lock and its cached value.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use dashmap::DashMap;
use parking_lot::Mutex;

use super::copy::LocalCopy;
use super::locks::LocalLock;
use crate::wire::shards::StateKey;

/// The local lock and the cached value of one key.
pub struct CopySlot {
    pub key: Arc<StateKey>,
    pub lock: LocalLock,
    /// Held while the value is added to the cache, so that it is cached only once.
    pub making: tokio::sync::Mutex<()>,
    copy: Mutex<Option<Arc<LocalCopy>>>,
    /// How many cached values were removed from this slot because they had been deleted.
    deleted: AtomicU64,
}

impl CopySlot {
    pub fn copy(&self) -> Option<Arc<LocalCopy>> {
        self.copy.lock().clone()
    }

    pub fn deleted(&self) -> u64 {
        self.deleted.load(Ordering::Acquire)
    }

    /// Upgrades a reference to a cached value of this slot, if the value still exists.
    pub fn still(&self, copy: &Weak<LocalCopy>) -> Option<Arc<LocalCopy>> {
        // The lock prevents a concurrent eviction from finding the value unused.
        let _place = self.copy.lock();
        copy.upgrade()
    }
}

#[derive(Default)]
pub struct CopyTable {
    slots: DashMap<Arc<StateKey>, Arc<CopySlot>>,
    copies: AtomicUsize,
    clock: AtomicU64,
}

impl CopyTable {
    /// Returns the slot of a key, and creates it if necessary.
    pub fn slot(&self, key: StateKey) -> Arc<CopySlot> {
        if let Some(slot) = self.slots.get(&key) {
            return slot.clone();
        }
        let key = Arc::new(key);
        let make = || {
            Arc::new(CopySlot {
                key: key.clone(),
                lock: LocalLock::default(),
                making: tokio::sync::Mutex::default(),
                copy: Mutex::default(),
                deleted: AtomicU64::new(0),
            })
        };
        self.slots.entry(key.clone()).or_insert_with(make).clone()
    }

    pub fn find(&self, key: &StateKey) -> Option<Arc<CopySlot>> {
        self.slots.get(key).map(|slot| slot.clone())
    }

    /// Releases a slot, and removes it if it is empty and has no other users.
    pub fn leave(&self, slot: Arc<CopySlot>) {
        if slot.copy.lock().is_some() || !slot.lock.is_idle() {
            return;
        }
        // The reference count can grow only under the table's lock, or from another reference that
        // is already counted.
        self.slots.remove_if(&slot.key, |_, known| {
            Arc::strong_count(known) == 2 && known.lock.is_idle() && known.copy.lock().is_none()
        });
    }

    pub fn put(&self, slot: &CopySlot, copy: Arc<LocalCopy>) {
        copy.touch(self.now());
        if slot.copy.lock().replace(copy).is_none() {
            self.copies.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Marks a cached value as deleted, and removes it from its slot if it is still there.
    pub fn forget(&self, slot: &CopySlot, copy: &Arc<LocalCopy>) {
        copy.set_stale();
        let mut place = slot.copy.lock();
        if place.as_ref().is_some_and(|known| Arc::ptr_eq(known, copy)) {
            *place = None;
            slot.deleted.fetch_add(1, Ordering::AcqRel);
            self.copies.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub fn forget_user(&self, user: &str) {
        let its = self.slots.iter().filter(|slot| slot.key.user == user);
        for slot in its.map(|slot| slot.clone()).collect::<Vec<_>>() {
            if let Some(copy) = slot.copy() {
                self.forget(&slot, &copy);
            }
            self.leave(slot);
        }
    }

    /// Removes the cached value from a slot if it is unused and `can_evict` allows it.
    pub fn evict(&self, slot: &CopySlot, may_go: impl FnOnce(&LocalCopy) -> bool) -> bool {
        let mut place = slot.copy.lock();
        // New references to an unused value are created only under this lock.
        let unused = |copy: &&Arc<LocalCopy>| Arc::strong_count(copy) == 1;
        if !place.as_ref().filter(unused).is_some_and(|copy| may_go(copy)) {
            return false;
        }
        let gone = place.take();
        drop(place);
        self.copies.fetch_sub(1, Ordering::Relaxed);
        drop(gone);
        true
    }

    /// Advances the logical clock that orders the uses of values.
    pub fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }

    pub fn copies(&self) -> usize {
        self.copies.load(Ordering::Relaxed)
    }

    /// The number of keys in the table.
    #[cfg(test)]
    pub fn slots(&self) -> usize {
        self.slots.len()
    }

    /// The slots whose cached values are unused, least recently used first.
    pub fn unused(&self) -> Vec<Arc<CopySlot>> {
        let mut unused: Vec<(u64, Arc<CopySlot>)> = Vec::new();
        for slot in self.slots.iter() {
            let copy = slot.copy.lock();
            if let Some(copy) = copy.as_ref()
                && Arc::strong_count(copy) == 1
            {
                unused.push((copy.used(), slot.clone()));
            }
        }
        unused.sort_unstable_by_key(|(used, _)| *used);
        unused.into_iter().map(|(_, slot)| slot).collect()
    }
}
