//! Holds one image for each hash, within the node's budget for snapshots.
//!
//! The guaranteed part of the budget is an LRU cache. Evicting a snapshot drops its idle instances,
//! so that only running calls keep it. Until they complete, it stays charged and can be found again.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::BlobHash;
use faasm_util::budget::{ByteBudget, ByteShare};
use parking_lot::Mutex;

use super::Snapshot;
use super::idle::IdleInstances;
use crate::cache::SizedCache;

/// All methods except [`Self::get`] may block while they free memory.
pub struct SnapshotCache {
    recent: SizedCache<Snapshot>,
    /// Includes the snapshots that were evicted but are still in use.
    loaded: Mutex<HashMap<BlobHash, Weak<Snapshot>>>,
    budget: Arc<ByteBudget>,
    idle: Arc<IdleInstances>,
}

impl SnapshotCache {
    pub fn new(budget: Arc<ByteBudget>, idle: Arc<IdleInstances>) -> Arc<Self> {
        let recent = SizedCache::new(budget.guaranteed() as usize);
        Arc::new(Self { recent, loaded: Mutex::default(), budget, idle })
    }

    pub(super) fn get(&self, hash: &BlobHash) -> Option<Arc<Snapshot>> {
        self.recent.get(hash)
    }

    /// Caches an evicted snapshot again, if a call still uses it.
    pub(super) fn readmit(&self, hash: BlobHash) -> Option<Arc<Snapshot>> {
        let snapshot = self.loaded.lock().get(&hash)?.upgrade()?;
        self.insert(hash, &snapshot);
        Some(snapshot)
    }

    /// Reserves the memory for a new image, after evicting the images that it displaces.
    pub(super) fn reserve(&self, bytes: usize) -> Result<ByteShare, CallError> {
        self.recent.evict_for(bytes);
        self.release_evicted();
        self.budget.share(bytes as u64).ok_or_else(|| {
            let detail = format!(
                "the function's snapshot needs {bytes} bytes, but the node has only {} free for \
                 snapshots; try again when fewer calls are running, or give the node more memory",
                self.budget.available()
            );
            CallError::new(Errno::NoMem, detail)
        })
    }

    pub(super) fn insert(&self, hash: BlobHash, snapshot: &Arc<Snapshot>) {
        self.loaded.lock().insert(hash, Arc::downgrade(snapshot));
        self.recent.put(hash, snapshot.clone());
        self.release_evicted();
    }

    /// Evicts all other snapshots.
    pub(super) fn retain(&self, needed: &HashSet<BlobHash>) {
        self.recent.retain(|hash| needed.contains(hash));
        self.release_evicted();
    }

    /// Must follow every change of `recent`.
    fn release_evicted(&self) {
        let mut loaded = self.loaded.lock();
        let cached: HashSet<BlobHash> = self.recent.keys().into_iter().collect();
        loaded.retain(|hash, snapshot| {
            let Some(snapshot) = snapshot.upgrade() else { return false };
            snapshot.is_evicted.store(!cached.contains(hash), Ordering::Relaxed);
            true
        });
        self.idle.drop_evicted();
    }
}
