//! The blobs on this node. Keeps the disk and its index consistent. A corrupt blob is
//! quarantined, and then counts as missing. So does one whose file has vanished, until it returns.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use faasm_config::BlobOptions;
use faasm_types::id::BlobHash;
use faasm_wire::function::StoredBlob;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::disk::{BlobDisk, BlobReadResult, VerifiedFile, WriteDurability};
use super::format::BlobFormatError;
use super::index::{BlobIndex, BlobRole};
use super::locks::BlobLocks;
use super::quarantine::BlobQuarantine;
use super::space::{SpaceReservation, SpaceResult};
use super::{BlobError, metrics};

/// Lost blobs beyond this number are left to the repair rounds of the nodes that have them.
const MAX_LOST_BLOBS: usize = 10_000;

/// Returns the role of a blob on this node, unless it was stored as a cache entry.
pub type BlobRoleFn = Arc<dyn Fn(&BlobHash) -> BlobRole + Send + Sync>;

/// Cheap to clone.
#[derive(Clone)]
pub struct LocalBlobs {
    inner: Arc<LocalBlobsInner>,
    /// The node's memory for blobs in flight.
    pub transfer_bytes: u64,
}

struct LocalBlobsInner {
    disk: BlobDisk,
    /// Updated together with the disk, under the blob's lock.
    index: Mutex<BlobIndex>,
    /// Blobs that this node should store, but that are corrupt or could not be written.
    lost: Mutex<BTreeSet<BlobHash>>,
    /// Retained blobs whose files were not found. Their directory may have been renamed or
    /// unmounted only for a while.
    vanished: Mutex<BTreeSet<BlobHash>>,
    quarantine: BlobQuarantine,
    locks: BlobLocks,
    role_of: BlobRoleFn,
}

impl LocalBlobs {
    /// Opens the directory, and evicts the oldest cached blobs if the cache exceeds its limit.
    pub async fn open(
        dir: PathBuf,
        role_of: BlobRoleFn,
        options: &BlobOptions,
        runtime: Handle,
    ) -> Result<Self, BlobError> {
        let (mut disk, found) =
            BlobDisk::open(dir.clone(), options.reserve_bytes, runtime.clone()).await?;
        let quarantine = BlobQuarantine::open(dir, runtime).await?;
        if options.is_temporary {
            disk.disable_fsync();
        }
        let mut index = BlobIndex::new(options.cache_bytes);
        let mut evicted = Vec::new();
        for blob in found {
            evicted.extend(index.insert(blob.hash, blob.len, role_of(&blob.hash)));
        }
        let (locks, lost) = (BlobLocks::default(), Mutex::default());
        let index = Mutex::new(index);
        let vanished = Mutex::default();
        let inner =
            Arc::new(LocalBlobsInner { disk, index, lost, vanished, quarantine, locks, role_of });
        inner.evict(evicted).await;
        Ok(Self { inner, transfer_bytes: options.transfer_bytes })
    }

    /// The runtime on which the blob store spawns its tasks.
    pub fn runtime(&self) -> &Handle {
        &self.inner.disk.runtime
    }

    /// Reads and verifies a blob. Returns `None` if it is missing or corrupt, and an error if the
    /// disk fails.
    pub async fn read(&self, hash: &BlobHash) -> Result<Option<Bytes>, BlobError> {
        if self.len_of(hash).is_some() {
            if let BlobReadResult::Valid(bytes) = self.inner.disk.read(hash).await? {
                self.inner.index.lock().touch(hash);
                return Ok(Some(bytes));
            }
        } else if !self.inner.vanished.lock().contains(hash) {
            return Ok(None);
        }
        let (inner, hash) = (self.inner.clone(), *hash);
        run_detached(self.runtime(), async move { inner.recheck(&hash).await }).await
    }

    /// Indexes the vanished blobs whose files have returned.
    pub async fn find_vanished(&self) {
        let vanished = self.inner.vanished.lock().clone();
        for hash in vanished {
            if let Err(error) = self.read(&hash).await {
                tracing::debug!(blob = %hash, %error, "failed to look for a vanished blob");
            }
        }
    }

    /// Verifies a blob on disk at up to `rate` bytes per second; `None` if it is not in the index.
    pub async fn verify(
        &self,
        hash: &BlobHash,
        rate: u64,
    ) -> Result<Option<VerifiedFile>, BlobError> {
        if self.len_of(hash).is_none() {
            return Ok(None);
        }
        self.inner.disk.verify(hash, rate).await.map(Some)
    }

    /// Reserves disk space for a blob of `len` bytes, evicting cached blobs if necessary. Fails
    /// with [`BlobError::Full`] if that is not enough.
    pub async fn reserve(&self, len: u64) -> Result<SpaceReservation, BlobError> {
        let inner = self.inner.clone();
        run_detached(self.runtime(), async move { inner.reserve_space(len).await }).await
    }

    /// Durably stores a verified blob, on which other nodes may then rely. The write continues if
    /// the future is dropped, so that the disk and the index stay consistent.
    pub async fn persist(
        &self,
        hash: BlobHash,
        bytes: Bytes,
        reservation: SpaceReservation,
    ) -> Result<(), BlobError> {
        let inner = self.inner.clone();
        let work = async move {
            let role = (inner.role_of)(&hash);
            inner.store(hash, bytes, role, reservation).await
        };
        run_detached(self.runtime(), work).await
    }

    /// Caches a verified blob, unless it is too large or already retained.
    pub async fn cache(&self, hash: BlobHash, bytes: Bytes) -> Result<(), BlobError> {
        if !self.inner.index.lock().can_cache(bytes.len() as u64) {
            return Ok(());
        }
        let inner = self.inner.clone();
        let work = async move {
            let reservation = inner.reserve_space(bytes.len() as u64).await?;
            inner.store(hash, bytes, BlobRole::Cached, reservation).await
        };
        run_detached(self.runtime(), work).await
    }

    /// Like [`BlobIndex::list_all`], but includes the quarantined files, which can be garbage too.
    pub fn list_all(&self) -> (Vec<StoredBlob>, u64) {
        let quarantined = self.inner.quarantine.list();
        let index = self.inner.index.lock();
        let (mut blobs, time) = index.list_all();
        blobs.extend(quarantined.into_iter().filter(|blob| index.len_of(&blob.hash).is_none()));
        (blobs, time)
    }

    /// Deletes a blob unless it was written after `time`, and returns its size.
    pub async fn delete_unless_written_after(
        &self,
        hash: BlobHash,
        time: u64,
    ) -> Result<Option<u64>, BlobError> {
        let inner = self.inner.clone();
        let work = async move {
            let _guard = inner.locks.lock(hash).await;
            let quarantined = inner.quarantine.delete(&hash).await?;
            let Some(len) = inner.index.lock().remove_written_by(&hash, time) else {
                return Ok(quarantined);
            };
            inner.update_gauges();
            inner.disk.remove(&hash).await.map(|()| Some(len))
        };
        run_detached(self.runtime(), work).await
    }

    pub fn len_of(&self, hash: &BlobHash) -> Option<u64> {
        self.inner.index.lock().len_of(hash)
    }

    pub fn len(&self) -> usize {
        self.inner.index.lock().len()
    }

    /// Returns the blobs that are not durable here, and claims the others for the node that asks.
    pub fn lacking(&self, hashes: &[BlobHash]) -> Vec<BlobHash> {
        let mut index = self.inner.index.lock();
        hashes.iter().filter(|hash| !index.claim(hash)).copied().collect()
    }

    /// See [`BlobIndex::list_after`].
    pub fn list_after(&self, hash: Option<&BlobHash>, max: usize) -> Vec<BlobHash> {
        self.inner.index.lock().list_after(hash, max)
    }

    /// See [`BlobIndex::list_surplus_after`].
    pub fn list_surplus_after(&self, hash: Option<&BlobHash>, max: usize) -> Vec<BlobHash> {
        self.inner.index.lock().list_surplus_after(hash, max)
    }

    /// The number of unsettled surplus blobs.
    pub fn surplus_count(&self) -> usize {
        self.inner.index.lock().surplus()
    }

    /// Records that all targets have a surplus blob, which may then be evicted.
    pub async fn settle(&self, hash: &BlobHash) {
        let evicted = self.inner.index.lock().settle(hash);
        self.inner.evict(evicted).await;
    }

    /// Recomputes the roles of all blobs after a membership change.
    pub async fn reclassify(&self, is_target: impl Fn(&BlobHash) -> bool) {
        let unsynced = self.inner.index.lock().reclassify(is_target);
        for hash in unsynced {
            let _guard = self.inner.locks.lock(hash).await;
            match self.inner.disk.sync(&hash).await {
                Ok(()) => self.inner.index.lock().mark_synced(&hash),
                Err(error) => tracing::warn!(blob = %hash, %error, "failed to sync a blob to disk"),
            }
        }
        self.inner.update_gauges();
    }

    /// Records that a blob should be on this node but is not.
    pub fn mark_lost(&self, hash: BlobHash) {
        self.inner.mark_lost(hash);
    }

    pub fn lost_blobs(&self) -> Vec<BlobHash> {
        self.inner.lost.lock().iter().copied().collect()
    }

    pub fn is_lost(&self, hash: &BlobHash) -> bool {
        self.inner.lost.lock().contains(hash)
    }

    /// Records that a blob is present again, or no longer needed.
    pub fn clear_lost(&self, hash: &BlobHash) {
        self.inner.lost.lock().remove(hash);
    }
}

impl LocalBlobsInner {
    async fn store(
        &self,
        hash: BlobHash,
        bytes: Bytes,
        role: BlobRole,
        _reservation: SpaceReservation,
    ) -> Result<(), BlobError> {
        let len = bytes.len() as u64;
        let durability = match role {
            BlobRole::Target | BlobRole::Surplus => WriteDurability::Synced,
            BlobRole::Cached => WriteDurability::Relaxed,
        };
        let guard = self.locks.lock(hash).await;
        if role == BlobRole::Cached && self.index.lock().is_retained(&hash) {
            return Ok(());
        }
        self.disk.write(&hash, bytes, durability).await?;
        let evicted = {
            let mut index = self.index.lock();
            let evicted = index.insert(hash, len, role);
            index.claim(&hash);
            evicted
        };
        self.lost.lock().remove(&hash);
        self.vanished.lock().remove(&hash);
        if durability == WriteDurability::Synced
            && let Err(error) = self.quarantine.delete(&hash).await
        {
            tracing::warn!(blob = %hash, %error, "failed to delete the corrupt copy of a blob");
        }
        drop(guard);
        self.evict(evicted).await;
        Ok(())
    }

    /// Reserves space for `len` bytes, evicting cached blobs only if that frees enough.
    async fn reserve_space(&self, len: u64) -> Result<SpaceReservation, BlobError> {
        let (shortfall, reason) = match self.disk.space.try_reserve(len).await? {
            SpaceResult::Reserved(reservation) => return Ok(reservation),
            SpaceResult::Insufficient(bytes, reason) => (bytes, reason),
        };
        let evicted = {
            let mut index = self.index.lock();
            if index.cached_bytes() < shortfall { Vec::new() } else { index.evict(shortfall) }
        };
        if !evicted.is_empty() {
            self.evict(evicted).await;
            if let SpaceResult::Reserved(reservation) = self.disk.space.try_reserve(len).await? {
                return Ok(reservation);
            }
        }
        Err(BlobError::Full(reason))
    }

    /// Reads a missing or invalid blob again under its lock, and updates the index. Returns the
    /// blob if a concurrent write has restored it, or its file has returned.
    async fn recheck(&self, hash: &BlobHash) -> Result<Option<Bytes>, BlobError> {
        let _guard = self.locks.lock(*hash).await;
        let reason = match self.disk.read(hash).await? {
            BlobReadResult::Valid(bytes) => {
                self.index_if_vanished(hash, bytes.len() as u64);
                return Ok(Some(bytes));
            }
            // It has vanished earlier, or was evicted or collected during the read.
            BlobReadResult::Missing if self.index.lock().len_of(hash).is_none() => return Ok(None),
            BlobReadResult::Missing => {
                if self.index.lock().is_retained(hash) {
                    self.vanished.lock().insert(*hash);
                }
                "the file is missing".to_owned()
            }
            BlobReadResult::Invalid(reason) => {
                if matches!(reason, BlobFormatError::Corrupt(_)) {
                    self.set_aside_corrupt(hash).await?;
                }
                self.vanished.lock().remove(hash);
                reason.to_string()
            }
        };
        tracing::warn!(blob = %hash, reason, "a blob on disk is unusable; treating it as missing");
        if self.index.lock().remove_lost(hash) {
            self.mark_lost(*hash);
        }
        self.update_gauges();
        Ok(None)
    }

    /// Only a cached blob is deleted, because it is known to be durable elsewhere.
    async fn set_aside_corrupt(&self, hash: &BlobHash) -> Result<(), BlobError> {
        let is_cached = {
            let index = self.index.lock();
            index.len_of(hash).is_some() && !index.is_retained(hash)
        };
        if is_cached {
            self.disk.remove(hash).await?;
        } else {
            self.quarantine.add(hash).await?;
        }
        ::metrics::counter!(metrics::CORRUPT).increment(1);
        Ok(())
    }

    fn index_if_vanished(&self, hash: &BlobHash, len: u64) {
        if !self.vanished.lock().remove(hash) {
            return;
        }
        let role = (self.role_of)(hash);
        {
            let mut index = self.index.lock();
            let evicted = index.insert(*hash, len, role);
            debug_assert!(evicted.is_empty(), "a retained blob displaces no cached one");
            // A repair round may have skipped it, and must not conclude that its targets have it.
            index.claim(hash);
        }
        self.lost.lock().remove(hash);
        self.update_gauges();
        tracing::info!(blob = %hash, "the file of a missing blob has returned");
    }

    /// Removes the files of evicted blobs, unless they have been stored again in the meantime.
    async fn evict(&self, evicted: Vec<BlobHash>) {
        for hash in evicted {
            let _guard = self.locks.lock(hash).await;
            if self.index.lock().len_of(&hash).is_some() {
                continue;
            }
            match self.disk.remove(&hash).await {
                Ok(()) => ::metrics::counter!(metrics::EVICTED).increment(1),
                Err(error) => {
                    tracing::warn!(blob = %hash, %error, "failed to remove an evicted blob")
                }
            }
        }
        self.update_gauges();
    }

    fn mark_lost(&self, hash: BlobHash) {
        let mut lost = self.lost.lock();
        if lost.len() < MAX_LOST_BLOBS {
            lost.insert(hash);
        }
    }

    fn update_gauges(&self) {
        let index = self.index.lock();
        ::metrics::gauge!(metrics::KEPT_BYTES).set(index.retained_bytes() as f64);
        ::metrics::gauge!(metrics::CACHED_BYTES).set(index.cached_bytes() as f64);
        ::metrics::gauge!(metrics::SURPLUS).set(index.surplus() as f64);
    }
}

/// Runs `work` to completion even if the caller is cancelled, which could otherwise leave the disk
/// and the index inconsistent.
async fn run_detached<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = Result<T, BlobError>> + Send + 'static,
) -> Result<T, BlobError> {
    runtime.spawn(work).await.map_err(|e| BlobError::Io(format!("a disk task failed: {e}")))?
}
