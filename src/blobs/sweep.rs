//! What the garbage collector needs from the blob store: pins, listings and deletion. The store
//! does not know which blobs are in use; `faasm_gc` decides that.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::BlobHash;
use faasm_wire::function::StoredBlob;

use super::blocking::blocking;
use super::bucket::BucketListing;
use super::local::LocalBlobs;
use super::marker::BucketMarker;
use super::pins::BlobPins;
use super::store::BlobSource;
use super::{BlobBackend, BlobError, Blobs};

/// How often a put checks whether the deletion of its object has completed.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The blobs on this node's disk at one moment.
pub struct LocalListing {
    pub blobs: Vec<StoredBlob>,
    /// The index's logical time of the listing.
    time: u64,
}

impl Blobs {
    /// Pins blobs until the result is dropped.
    pub fn pin(&self, hashes: impl IntoIterator<Item = BlobHash>) -> BlobPins {
        let pins = BlobPins::new(self.pins.clone());
        hashes.into_iter().for_each(|hash| pins.add(hash));
        pins
    }

    /// Like [`put`](Self::put), but adds the blob to `pins` first. Keep them until a function that
    /// refers to the blob is registered.
    pub async fn put_pinned(
        &self,
        bytes: Bytes,
        deadline: Instant,
        pins: &BlobPins,
    ) -> Result<BlobHash, BlobError> {
        let content = bytes.clone();
        let hash = blocking(self.local().runtime(), move || Ok(BlobHash::of(&content))).await?;
        pins.add(hash);
        while self.pins.lock().is_leased(&hash, Instant::now()) {
            if Instant::now() >= deadline {
                let reason = format!("an unused copy of {hash} is being deleted; try again");
                return Err(BlobError::TimedOut(reason));
            }
            tokio::time::sleep(LEASE_POLL_INTERVAL).await;
        }
        self.put(bytes, deadline).await
    }

    /// The blobs that are pinned on this node.
    pub fn pinned(&self) -> HashSet<BlobHash> {
        self.pins.lock().pinned(Instant::now())
    }

    /// Returns the pinned blobs, and makes this node's puts of the other `hashes` wait until the
    /// lease `id` ends, for at most `time`.
    pub fn lease_for_deletion(
        &self,
        id: u64,
        hashes: &[BlobHash],
        time: Duration,
    ) -> HashSet<BlobHash> {
        let now = Instant::now();
        self.pins.lock().lease(id, hashes, (now, now + time))
    }

    pub fn end_deletion_lease(&self, id: u64) {
        self.pins.lock().end_lease(id);
    }

    /// Lists the replicas and the cached blobs on this node.
    pub fn list_local(&self) -> LocalListing {
        let (blobs, time) = self.local().list_all();
        LocalListing { blobs, time }
    }

    /// Deletes a blob from this node's disk, unless it was written again after `listing`. Returns
    /// its size if it was deleted.
    pub async fn delete_local(
        &self,
        hash: BlobHash,
        listing: &LocalListing,
    ) -> Result<Option<u64>, BlobError> {
        self.local().delete_unless_written_after(hash, listing.time).await
    }

    pub fn has_bucket(&self) -> bool {
        matches!(self.backend, BlobBackend::Bucket(_))
    }

    /// Lists this cluster's directory in the bucket; empty if there is no bucket.
    pub async fn list_bucket(&self) -> Result<BucketListing, BlobError> {
        let BlobBackend::Bucket(store) = &self.backend else { return Ok(BucketListing::default()) };
        store.bucket.list().await
    }

    /// Writes a marker, if there is a bucket.
    pub async fn mark_bucket(&self, marker: BucketMarker) -> Result<(), BlobError> {
        let BlobBackend::Bucket(store) = &self.backend else { return Ok(()) };
        store.bucket.mark(marker).await
    }

    /// Deletes blobs from the bucket. Every node must have granted a lease on them that lasts
    /// well beyond `deadline`.
    pub async fn delete_from_bucket(
        &self,
        hashes: &[BlobHash],
        deadline: Instant,
    ) -> Result<(), BlobError> {
        let BlobBackend::Bucket(store) = &self.backend else { return Ok(()) };
        store.bucket.delete(hashes, deadline).await
    }

    pub(super) fn local(&self) -> &LocalBlobs {
        match &self.backend {
            BlobBackend::Nodes(store, _) => store.local(),
            BlobBackend::Bucket(store) => store.local(),
        }
    }
}
