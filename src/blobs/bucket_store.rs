//! Puts and gets on a bucket that all nodes share, with the local disk as a cache. The bucket
//! provides durability, so there is no repair between nodes.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use faasm_config::BlobOptions;
use faasm_types::id::BlobHash;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::bucket::BlobBucket;
use super::index::BlobRole;
use super::local::LocalBlobs;
use super::locks::BlobLocks;
use super::store::{self, BlobSource, MAX_CONCURRENT_FETCHES, MAX_CONCURRENT_PUTS};
use super::{BlobError, metrics};

pub struct BucketStore {
    local: LocalBlobs,
    pub(super) bucket: BlobBucket,
    /// The needed blobs that a census has found in the bucket, and when.
    pub(super) seen_in_bucket: Mutex<HashMap<BlobHash, Instant>>,
    /// Coalesces concurrent fetches of a blob: the waiters then find it in the cache.
    fetch_locks: BlobLocks,
    fetches: Semaphore,
    puts: Arc<Semaphore>,
}

impl BucketStore {
    pub async fn start(
        bucket: BlobBucket,
        dir: PathBuf,
        options: &BlobOptions,
        runtime: Handle,
    ) -> Result<Self, BlobError> {
        let per_direction = bucket.max_transfers / 2;
        Ok(Self {
            // A blob is retained until the migration has seen it in the bucket.
            local: LocalBlobs::open(dir, Arc::new(|_| BlobRole::Surplus), options, runtime).await?,
            bucket,
            seen_in_bucket: Mutex::default(),
            fetch_locks: BlobLocks::default(),
            fetches: Semaphore::new(MAX_CONCURRENT_FETCHES.min(per_direction)),
            puts: Arc::new(Semaphore::new(MAX_CONCURRENT_PUTS.min(per_direction))),
        })
    }

    /// Stores bytes in the bucket; see [`Blobs::put`](super::Blobs::put).
    pub async fn put(
        self: &Arc<Self>,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<BlobHash, BlobError> {
        let (permit, hash) =
            store::begin_put(&self.puts, &bytes, deadline, self.local.runtime()).await?;
        let this = self.clone();
        // A separate task, so that the put continues if the caller is cancelled.
        let work = self.local.runtime().spawn(async move {
            let _permit = permit;
            this.bucket.put(&hash, bytes.clone()).await?;
            this.cache(hash, bytes).await;
            Ok(())
        });
        let result = match tokio::time::timeout_at(deadline.into(), work).await {
            Ok(Ok(stored)) => stored,
            Ok(Err(_)) => Err(BlobError::Io("the write task failed; see the node's log".into())),
            Err(_) => Err(BlobError::TimedOut("the upload to the bucket did not complete".into())),
        };
        store::count_put(&result);
        result.map(|()| hash)
    }

    /// Reads a blob from the cache or the bucket; see [`Blobs::get`](super::Blobs::get).
    pub async fn get(&self, hash: BlobHash, deadline: Instant) -> Result<Bytes, BlobError> {
        let timed_out = || {
            BlobError::TimedOut(format!("{hash}: the download from the bucket did not complete"))
        };
        let found = tokio::time::timeout_at(deadline.into(), self.read_or_download(hash)).await;
        let (from, result) = match found.unwrap_or_else(|_| Err(timed_out())) {
            Ok((from, bytes)) => (from, Ok(bytes)),
            Err(error) => (metrics::FROM_NOWHERE, Err(error)),
        };
        ::metrics::counter!(metrics::READS, "from" => from).increment(1);
        result
    }

    /// Like [`get`](Self::get), but a missing blob is not an error.
    pub async fn find(
        &self,
        hash: BlobHash,
        deadline: Instant,
    ) -> Result<Option<Bytes>, BlobError> {
        match self.get(hash, deadline).await {
            Err(BlobError::NotFound(..)) => Ok(None),
            result => result.map(Some),
        }
    }

    async fn read_or_download(&self, hash: BlobHash) -> Result<(&'static str, Bytes), BlobError> {
        if let Some(bytes) = self.read_cached(&hash).await {
            return Ok((metrics::FROM_HERE, bytes));
        }
        let _fetch_lock = self.fetch_locks.lock(hash).await;
        if let Some(bytes) = self.read_cached(&hash).await {
            return Ok((metrics::FROM_HERE, bytes));
        }
        let stopping = |_| BlobError::TimedOut("the node is shutting down".to_owned());
        let _permit = self.fetches.acquire().await.map_err(stopping)?;
        let bytes = self.bucket.get(&hash, self.local.runtime()).await?;
        self.cache(hash, bytes.clone()).await;
        Ok((metrics::FROM_BUCKET, bytes))
    }

    /// Treats a disk error as a cache miss, because the bucket has the blob.
    async fn read_cached(&self, hash: &BlobHash) -> Option<Bytes> {
        self.local.read(hash).await.unwrap_or_else(|error| {
            tracing::warn!(blob = %hash, %error, "failed to read a cached blob");
            None
        })
    }

    async fn cache(&self, hash: BlobHash, bytes: Bytes) {
        if let Err(error) = self.local.cache(hash, bytes).await {
            tracing::warn!(blob = %hash, %error, "failed to cache a blob");
        }
    }
}

impl BlobSource for BucketStore {
    fn local(&self) -> &LocalBlobs {
        &self.local
    }

    /// There is nothing to restore: a cached blob is downloaded again when it is read.
    fn heal(&self, hash: BlobHash, _deadline: Instant) -> BoxFuture<'_, Result<bool, BlobError>> {
        self.local.clear_lost(&hash);
        Box::pin(std::future::ready(Ok(false)))
    }
}
