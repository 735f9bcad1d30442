//! Puts and gets on a bucket that all nodes share, with the local disk as a cache. The bucket
//! provides durability, so there is no repair between nodes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::bucket::BlobBucket;
use super::index::BlobRole;
use super::local::LocalBlobs;
use super::locks::BlobLocks;
use super::store::{self, BlobSource, FETCHES, PUTS};
use super::{BlobError, metrics};
use crate::config::BlobOptions;
use crate::id::BlobHash;

pub struct BucketStore {
    local: LocalBlobs,
    bucket: BlobBucket,
    /// Coalesces concurrent fetches of a blob: the waiters then find it in the cache.
    flights: BlobLocks,
    fetches: Semaphore,
    puts: Arc<Semaphore>,
}

impl BucketStore {
    /// Opens the cache.
    pub async fn start(
        bucket: BlobBucket,
        dir: PathBuf,
        options: &BlobOptions,
        runtime: Handle,
    ) -> Result<Self, BlobError> {
        Ok(Self {
            local: LocalBlobs::open(dir, Arc::new(|_| BlobRole::Cached), options, runtime).await?,
            bucket,
            flights: BlobLocks::default(),
            fetches: Semaphore::new(FETCHES),
            puts: Arc::new(Semaphore::new(PUTS)),
        })
    }

    /// Stores bytes in the bucket; see [`Blobs::put`](super::Blobs::put).
    pub async fn put(
        self: &Arc<Self>,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<BlobHash, BlobError> {
        let (turn, hash) =
            store::begin_put(&self.puts, &bytes, deadline, self.local.runtime()).await?;
        let shared = self.clone();
        // A separate task, so that the put continues if the caller is cancelled.
        let work = self.local.runtime().spawn(async move {
            let _turn = turn;
            shared.bucket.put(&hash, bytes.clone()).await?;
            shared.cache(hash, bytes).await;
            Ok(())
        });
        let result = match tokio::time::timeout_at(deadline.into(), work).await {
            Ok(Ok(stored)) => stored,
            Ok(Err(_)) => Err(BlobError::Io("the write task failed; see the node's log".into())),
            Err(_) => {
                Err(BlobError::TimedOut("the upload to the bucket did not complete".to_owned()))
            }
        };
        store::count_put(&result);
        result.map(|()| hash)
    }

    /// Reads a blob from the cache or the bucket; see [`Blobs::get`](super::Blobs::get).
    pub async fn get(&self, hash: BlobHash, deadline: Instant) -> Result<Bytes, BlobError> {
        let late = || {
            BlobError::TimedOut(format!("{hash}: the download from the bucket did not complete"))
        };
        let found = tokio::time::timeout_at(deadline.into(), self.look(hash)).await;
        let (from, result) = match found.unwrap_or_else(|_| Err(late())) {
            Ok((from, bytes)) => (from, Ok(bytes)),
            Err(error) => (metrics::FROM_NOWHERE, Err(error)),
        };
        ::metrics::counter!(metrics::READS, "from" => from).increment(1);
        result
    }

    async fn look(&self, hash: BlobHash) -> Result<(&'static str, Bytes), BlobError> {
        if let Some(bytes) = self.read_here(&hash).await {
            return Ok((metrics::FROM_HERE, bytes));
        }
        let _flight = self.flights.lock(hash).await;
        if let Some(bytes) = self.read_here(&hash).await {
            return Ok((metrics::FROM_HERE, bytes));
        }
        let stopping = |_| BlobError::TimedOut("the node is shutting down".to_owned());
        let _turn = self.fetches.acquire().await.map_err(stopping)?;
        let bytes = self.bucket.get(&hash, self.local.runtime()).await?;
        self.cache(hash, bytes.clone()).await;
        Ok((metrics::FROM_BUCKET, bytes))
    }

    /// Treats a disk error as a cache miss, because the bucket has the blob.
    async fn read_here(&self, hash: &BlobHash) -> Option<Bytes> {
        match self.local.read(hash).await {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(blob = %hash, %error, "failed to read a cached blob");
                None
            }
        }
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
        self.local.not_lost(&hash);
        Box::pin(std::future::ready(Ok(false)))
    }
}
