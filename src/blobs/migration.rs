//! Changes of the place where a cluster stores its blobs.
//!
//! A node with a bucket assumes nothing about the blobs that it finds on its disk, or that a peer
//! without a bucket sends to it. It retains each of them until it has seen it in the bucket.

use std::collections::BTreeSet;
use std::time::Duration;

use faasm_types::id::BlobHash;
use faasm_util::backoff::Backoff;

use super::bucket_store::BucketStore;
use super::store::BlobSource;
use super::{BlobBackend, BlobError, Blobs};

/// How often a node checks for retained blobs, and the longest pause after failures.
const UPLOAD_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));

impl Blobs {
    /// Copies the retained blobs to the bucket, if there is one, and turns them into cache entries.
    pub(super) async fn run_migration(&self) {
        let BlobBackend::Bucket(store) = &self.backend else { return };
        let mut backoff = Backoff::new(UPLOAD_INTERVAL.0, UPLOAD_INTERVAL.1);
        loop {
            match upload_retained(store).await {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    tracing::warn!(%error, "failed to copy blobs to the bucket; retrying")
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Counts those of `needed` that this node can read neither from its disk nor from its bucket.
    /// It cannot rely on its peers, which may have left the bucket before a blob was uploaded.
    pub async fn count_unreadable(&self, needed: BTreeSet<BlobHash>) -> Result<usize, BlobError> {
        let mut count = 0;
        for hash in needed {
            let is_covered = match &self.backend {
                BlobBackend::Nodes(..) => false,
                BlobBackend::Bucket(store) => store.bucket.contains(&hash).await?,
            };
            count += usize::from(!is_covered && self.local().read(&hash).await?.is_none());
        }
        Ok(count)
    }
}

async fn upload_retained(store: &BucketStore) -> Result<(), BlobError> {
    let (local, mut last) = (store.local(), None);
    while let Some(hash) = local.list_surplus_after(last.as_ref(), 1).pop() {
        if !store.bucket.contains(&hash).await?
            && let Some(bytes) = local.read(&hash).await?
        {
            store.bucket.put(&hash, bytes).await?;
            tracing::info!(blob = %hash, "copied a blob to the bucket");
        }
        local.settle(&hash).await;
        last = Some(hash);
    }
    Ok(())
}
