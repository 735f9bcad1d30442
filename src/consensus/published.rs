//! Tracks the function versions that this node's replica of the registry has handed out.
//!
//! A call holds the `Arc` of its version from the lookup to its completion, wherever it is queued
//! or runs. A weak reference therefore tells the garbage collector whether a version that has left
//! the registry is still in use, at no cost to calls.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use faasm_types::id::BlobHash;
use faasm_wire::function::FunctionEntry;
use parking_lot::Mutex;

#[derive(Default)]
pub struct PublishedVersions {
    /// By the address of the entry, which the weak reference keeps from being reused.
    versions: Mutex<HashMap<usize, Arc<PublishedVersion>>>,
}

struct PublishedVersion {
    entry: Weak<FunctionEntry>,
    blobs: Vec<BlobHash>,
}

impl PublishedVersions {
    /// Must be called before the entry becomes visible.
    pub(super) fn track(&self, entry: &Arc<FunctionEntry>) {
        self.versions.lock().entry(Arc::as_ptr(entry).addr()).or_insert_with(|| {
            let blobs = entry.blobs().map(|blob| blob.hash).collect();
            Arc::new(PublishedVersion { entry: Arc::downgrade(entry), blobs })
        });
    }

    /// Stops tracking the versions that nothing holds. Returns whether there were any.
    pub fn prune(&self) -> bool {
        let mut versions = self.versions.lock();
        let before = versions.len();
        versions.retain(|_, version| version.entry.strong_count() > 0);
        versions.len() < before
    }

    /// The blobs of the versions that the registry or anything else on this node holds.
    pub fn held_blobs(&self) -> HashSet<BlobHash> {
        self.blobs(|version| version.entry.strong_count() > 0)
    }

    /// The blobs of the versions that were held at any time since the last [`prune`](Self::prune).
    pub fn blobs_since_prune(&self) -> HashSet<BlobHash> {
        self.blobs(|_| true)
    }

    fn blobs(&self, is_selected: fn(&PublishedVersion) -> bool) -> HashSet<BlobHash> {
        // The Raft driver needs the lock, so the hashing happens outside it.
        let versions: Vec<_> = self.versions.lock().values().cloned().collect();
        let selected = versions.iter().filter(|version| is_selected(version));
        selected.flat_map(|version| &version.blobs).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_counts_while_it_is_held_and_is_remembered_until_it_is_pruned() {
        let (published, wasm) = (PublishedVersions::default(), BlobHash([1; 32]));
        let entry = Arc::new(FunctionEntry {
            wasm,
            size: 1,
            version: 1,
            uploaded_ms: 0,
            limits: Default::default(),
            options: Default::default(),
            settings: Default::default(),
            meta: Default::default(),
        });
        published.track(&entry);
        assert!(!published.prune());
        assert_eq!(published.held_blobs(), HashSet::from([wasm]));
        drop(entry);
        assert_eq!(published.held_blobs(), HashSet::from([]));
        assert_eq!(published.blobs_since_prune(), HashSet::from([wasm]));
        assert!(published.prune());
        assert_eq!(published.blobs_since_prune(), HashSet::from([]));
    }
}
