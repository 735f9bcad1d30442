//! Deletes this cluster's garbage from the bucket.
//!
//! Other clusters have other directories, unless they have the same id. [`BucketMarker`]s detect that.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use faasm_blobs::{BlobError, BucketMarker};
use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::gc::{FreedSpace, MAX_QUERY_HASHES};

use super::query::LEASE_TIME;
use super::{CollectError, Collector, metrics};

/// Listings cost money, so an unchanged registry causes one only this often. It finds the blobs of
/// failed uploads.
const IDLE_INTERVAL: Duration = Duration::from_secs(600);
/// The pause after a failure of the bucket, which is often a missing permission.
const RETRY_DELAY: Duration = Duration::from_secs(60);
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A deletion is abandoned this long after its lease was requested. The rest of the lease is the
/// margin for a request that the service executes late.
const DELETE_TIMEOUT: Duration = Duration::from_secs(LEASE_TIME.as_secs() / 3);
/// The timeout of the download and of the upload of one blob.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);
/// Bounds the time for which copying delays the next collection.
const MAX_COPIES_PER_SWEEP: usize = 32;
/// Removed nodes with a higher id are not marked. Ids are normally assigned in sequence, but a
/// configuration file can skip any number of them, and those count as removed.
const MAX_MARKED_ID: u64 = 1024;

/// When the bucket is listed next.
#[derive(Default)]
pub(super) struct BucketSchedule {
    /// `None` if it is due now.
    idle_until: Option<Instant>,
    /// The error of the last sweep, and when to try again.
    failure: Option<(BlobError, Instant)>,
}

impl BucketSchedule {
    pub fn expect_garbage(&mut self) {
        self.idle_until = None;
    }
}

impl Collector {
    /// Writes this node's marker as soon as it has a session, which is also when uploads begin.
    /// Retries until the bucket accepts it.
    pub(super) async fn mark_membership(&self) {
        while self.node.blobs.has_bucket() {
            // The log id is part of the Raft status, which is empty until it is first published.
            if !self.node.consensus.session_is_live() || self.node.consensus.status().applied == 0 {
                tokio::time::sleep(SESSION_POLL_INTERVAL).await;
                continue;
            }
            let Err(error) = self.node.blobs.mark_bucket(self.own_marker()).await else { return };
            tracing::warn!(%error, "failed to mark this node in the bucket; will retry");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn own_marker(&self) -> BucketMarker {
        BucketMarker::Member(self.node.me, self.node.consensus.status().log_id)
    }

    pub(super) async fn sweep_bucket_if_due(
        &self,
        schedule: &mut BucketSchedule,
    ) -> Result<(), CollectError> {
        let now = Instant::now();
        match &schedule.failure {
            Some((error, retry_at)) if now < *retry_at => Err(error.clone().into()),
            None if schedule.idle_until.is_some_and(|until| now < until) => Ok(()),
            _ => self.sweep_bucket(schedule).await.map(drop),
        }
    }

    pub(super) async fn sweep_bucket(
        &self,
        schedule: &mut BucketSchedule,
    ) -> Result<FreedSpace, CollectError> {
        let mut freed = FreedSpace::default();
        let result = self.sweep_objects(&mut freed).await;
        metrics::record_freed(metrics::FROM_BUCKET, freed);
        let now = Instant::now();
        schedule.idle_until = matches!(result, Ok(true)).then_some(now + IDLE_INTERVAL);
        schedule.failure = match &result {
            Err(CollectError::Blobs(error)) => Some((error.clone(), now + RETRY_DELAY)),
            _ => None,
        };
        result.map(|_| freed)
    }

    /// Returns whether nothing is left to do until the registry changes.
    async fn sweep_objects(&self, freed: &mut FreedSpace) -> Result<bool, CollectError> {
        let mut missing: HashSet<_> = self.blocking(|node| node.consensus.retained_blobs()).await?;
        let listing = self.node.blobs.list_bucket().await?;
        self.check_markers(&listing.markers).await?;
        let objects = listing.blobs;
        let sizes: HashMap<BlobHash, u64> = objects.iter().map(|it| (it.hash, it.size)).collect();
        let referenced = self.blocking(|node| node.referenced_blobs()).await?;
        let candidates: Vec<_> =
            sizes.keys().copied().filter(|hash| !referenced.contains(hash)).collect();
        let mut is_complete = true;
        for batch in candidates.chunks(MAX_QUERY_HASHES) {
            let deleted = self.delete_objects(batch).await?;
            is_complete &= deleted.len() == batch.len();
            deleted.iter().for_each(|hash| freed.add_file(sizes[hash]));
        }
        missing.retain(|hash| !sizes.contains_key(hash));
        Ok(self.copy_missing(missing).await? && is_complete)
    }

    /// Adds the markers that are missing, and fails if another cluster uses the directory.
    async fn check_markers(&self, listed: &[BucketMarker]) -> Result<(), CollectError> {
        self.read_barrier().await?;
        let (members, mut markers) = (self.node.consensus.membership(), listed.to_vec());
        let removed = (1..=MAX_MARKED_ID).map(NodeId).filter(|node| members.was_removed(*node));
        let own = removed.map(BucketMarker::Removed).chain([self.own_marker()]);
        let missing: Vec<_> = own.filter(|marker| !listed.contains(marker)).collect();
        for marker in missing {
            self.node.blobs.mark_bucket(marker).await?;
            markers.push(marker);
        }
        let is_member = |node| members.get(node).is_some();
        let Some(conflict) = BucketMarker::find_conflict(&markers, is_member) else {
            return Ok(());
        };
        Err(BlobError::Bucket(format!(
            "another cluster with the same id uses the bucket (marker {conflict}); once only one \
             of them is left, delete `nodes/` in the cluster's directory of the bucket"
        ))
        .into())
    }

    /// Deletes the candidates that are garbage, and returns them.
    async fn delete_objects(&self, candidates: &[BlobHash]) -> Result<Vec<BlobHash>, CollectError> {
        let (lease, deadline) = (rand::random(), Instant::now() + DELETE_TIMEOUT);
        let garbage = self.confirm_garbage(candidates, Some(lease)).await;
        if let Ok(garbage) = &garbage {
            // A deletion that fails may still be executed, so its lease is left to expire.
            self.node.blobs.delete_from_bucket(garbage, deadline).await?;
        }
        self.end_lease(lease).await;
        garbage
    }

    /// Stores the retained blobs that the cluster's own directory lacks. Earlier releases wrote
    /// them to a directory that clusters may share. Returns whether it has tried all of them.
    async fn copy_missing(&self, missing: HashSet<BlobHash>) -> Result<bool, CollectError> {
        let (blobs, mut copied) = (&self.node.blobs, 0);
        for hash in missing {
            if copied == MAX_COPIES_PER_SWEEP {
                return Ok(false);
            }
            match blobs.get(hash, Instant::now() + COPY_TIMEOUT).await {
                Ok(bytes) => {
                    blobs.put_pinned(bytes, Instant::now() + COPY_TIMEOUT, &blobs.pin([])).await?;
                    tracing::info!(blob = %hash, "copied a blob to the cluster's bucket directory");
                    copied += 1;
                }
                Err(error @ BlobError::NotFound(..)) => {
                    tracing::error!(%error, "a function's blob is lost; upload the function again");
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }
}
