//! Pins, which protect blobs that no registered function refers to from garbage collection, and
//! deletion leases, which keep a put from racing with the deletion of the same object in a bucket.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::BlobHash;
use parking_lot::Mutex;

/// Pins and leases share a lock: either a collector sees a pin, or the pin's holder sees the lease.
#[derive(Default)]
pub(super) struct PinTable {
    counts: HashMap<BlobHash, usize>,
    /// The pins of dropped guards, and when they expire.
    expiring: Vec<(Instant, HashSet<BlobHash>)>,
    /// The objects that each collector may be deleting, and until when.
    leases: HashMap<u64, (Instant, HashSet<BlobHash>)>,
}

impl PinTable {
    pub fn pinned(&mut self, now: Instant) -> HashSet<BlobHash> {
        self.expiring.retain(|(until, _)| *until > now);
        let expiring = self.expiring.iter().flat_map(|(_, hashes)| hashes);
        self.counts.keys().chain(expiring).copied().collect()
    }

    /// Grants a lease on those of `hashes` that are not pinned, and returns all pinned blobs.
    pub fn lease(
        &mut self,
        id: u64,
        hashes: &[BlobHash],
        (now, until): (Instant, Instant),
    ) -> HashSet<BlobHash> {
        let pinned = self.pinned(now);
        self.leases.retain(|_, (until, _)| *until > now);
        let leased = hashes.iter().filter(|hash| !pinned.contains(hash));
        self.leases.insert(id, (until, leased.copied().collect()));
        pinned
    }

    pub fn end_lease(&mut self, id: u64) {
        self.leases.remove(&id);
    }

    pub fn is_leased(&self, hash: &BlobHash, now: Instant) -> bool {
        self.leases.values().any(|(until, hashes)| *until > now && hashes.contains(hash))
    }
}

/// Protects blobs on all nodes from garbage collection until it is dropped. A pin does not restore
/// a blob that is already deleted, so pin a blob before it is stored, or while a registry entry
/// that refers to it is held.
///
/// Pins live in the memory of this node. The others stop honouring them some time after this node
/// has lost its session.
pub struct BlobPins {
    table: Arc<Mutex<PinTable>>,
    /// The pinned blobs, and how long they stay pinned after the drop.
    held: Mutex<(HashSet<BlobHash>, Duration)>,
}

impl BlobPins {
    pub(super) fn new(table: Arc<Mutex<PinTable>>) -> Self {
        Self { table, held: Mutex::default() }
    }

    pub fn add(&self, hash: BlobHash) {
        if self.held.lock().0.insert(hash) {
            *self.table.lock().counts.entry(hash).or_default() += 1;
        }
    }

    /// Keeps the blobs pinned for `time` after the drop. Replaces an earlier value.
    pub fn keep_after_drop(&self, time: Duration) {
        self.held.lock().1 = time;
    }
}

impl Drop for BlobPins {
    fn drop(&mut self) {
        let (hashes, time) = std::mem::take(self.held.get_mut());
        let mut table = self.table.lock();
        for hash in &hashes {
            let count = table.counts.get_mut(hash).expect("a held pin is counted");
            *count -= 1;
            if *count == 0 {
                table.counts.remove(hash);
            }
        }
        if !time.is_zero() {
            let now = Instant::now();
            table.expiring.retain(|(until, _)| *until > now);
            table.expiring.push((now + time, hashes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: BlobHash = BlobHash([1; 32]);
    const B: BlobHash = BlobHash([2; 32]);
    const MINUTE: Duration = Duration::from_secs(60);

    fn pin(table: &Arc<Mutex<PinTable>>, hash: BlobHash) -> BlobPins {
        let pins = BlobPins::new(table.clone());
        pins.add(hash);
        pins.add(hash);
        pins
    }

    #[test]
    fn a_blob_is_pinned_until_its_last_guard_is_dropped() {
        let table = Arc::default();
        let (first, second) = (pin(&table, A), pin(&table, A));
        drop(first);
        assert_eq!(table.lock().pinned(Instant::now()), HashSet::from([A]));
        drop(second);
        assert_eq!(table.lock().pinned(Instant::now()), HashSet::from([]));
    }

    #[test]
    fn a_pin_can_outlive_its_guard() {
        let table = Arc::default();
        pin(&table, A).keep_after_drop(MINUTE);
        assert_eq!(table.lock().pinned(Instant::now()), HashSet::from([A]));
        assert_eq!(table.lock().pinned(Instant::now() + MINUTE), HashSet::from([]));
    }

    #[test]
    fn a_lease_excludes_pinned_blobs_and_lasts_until_it_ends_or_expires() {
        let (table, now) = (Arc::default(), Instant::now());
        let _pins = pin(&table, A);
        let mut table = table.lock();
        assert_eq!(table.lease(7, &[A, B], (now, now + MINUTE)), HashSet::from([A]));
        assert!(!table.is_leased(&A, now) && table.is_leased(&B, now));
        assert!(!table.is_leased(&B, now + MINUTE));
        table.end_lease(7);
        assert!(!table.is_leased(&B, now));
    }
}
