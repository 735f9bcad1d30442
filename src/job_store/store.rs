//! The handle of the store, and the operations that involve all shards.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use faasm_consensus::Consensus;
use faasm_state::State;
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_types::id::{BlobHash, CallId};
use faasm_wire::jobs::checkpoints::{CheckpointId, ImagePart};
use faasm_wire::state::shards::{JOB_HEADER_PREFIX, StateKey};
use faasm_wire::state::{ListValues, MAX_LISTED};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::error::JobStoreError;
use crate::header::CheckpointRetention;
use crate::values::StoredJob;

/// Outlasts a failover.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const CONCURRENT_DELETES: usize = 32;
/// Images leave this fraction of the quota free, so that they do not make the job's own writes fail.
const QUOTA_RESERVE_DIVISOR: u64 = 16;

/// How long freed bytes may still count towards a quota. Nodes exchange their usage once a second.
pub const USAGE_DELAY: Duration = Duration::from_secs(3);

/// Cheap to clone.
#[derive(Clone)]
pub struct JobStore {
    state: State,
    overview: NodeOverview,
}

#[derive(Clone, Copy)]
enum ShardScope {
    All,
    /// Those whose primary is this node.
    Served,
}

impl JobStore {
    pub fn new(state: State, consensus: Consensus) -> Self {
        Self { overview: NodeOverview::new(state.clone(), consensus), state }
    }

    pub fn job(&self, user: &str, call: CallId) -> StoredJob {
        StoredJob { global: self.state.global(), user: user.into(), call }
    }

    /// The bytes of its user's quota that new images of a job may take.
    pub async fn available_bytes(&self, job: &StoredJob) -> Result<u64, JobStoreError> {
        let used = self.state.used_bytes(&job.user, Instant::now() + REQUEST_TIMEOUT).await;
        let unknown = || JobStoreError::Unavailable("a node did not report its usage".into());
        let quota = self.state.user_bytes();
        Ok((quota - quota / QUOTA_RESERVE_DIVISOR).saturating_sub(used.ok_or_else(unknown)?))
    }

    /// Deletes the checkpoints that are kept for the failed jobs of `job`'s user, oldest first, until
    /// `bytes` are freed. Deletes none, and returns `false`, if all of them would not suffice.
    pub async fn evict_kept(&self, job: &StoredJob, bytes: u64) -> Result<bool, JobStoreError> {
        let mut kept = Vec::new();
        for other in self.jobs(&job.user, ShardScope::All).await? {
            let header = match other.header().await {
                Err(JobStoreError::Corrupt(_)) => None,
                header => header?,
            };
            if let Some(header) = header
                && let CheckpointRetention::Kept { since_ms } = header.retention
            {
                kept.push((since_ms, other, header));
            }
        }
        kept.sort_by_key(|(since_ms, ..)| *since_ms);
        let mut freed = 0;
        let last = kept.iter().position(|(.., header)| {
            freed += header.history.last.map_or(0, |last| last.bytes);
            freed >= bytes
        });
        let Some(last) = last else { return Ok(false) };
        for (_, other, header) in &kept[..=last] {
            match other.mark_discarded(header.attempt).await {
                // A new job has just continued from it.
                Err(JobStoreError::Superseded) => continue,
                marked => marked?,
            }
            let job = header.owner.unwrap_or(other.call);
            tracing::warn!(%job, "discarding the checkpoint of a failed job, because the quota is short");
            self.delete_images(other).await?;
        }
        Ok(true)
    }

    /// The jobs whose headers are on the shards that this node serves.
    pub async fn served_jobs(&self) -> Vec<StoredJob> {
        self.jobs("", ShardScope::Served).await.expect("only a listing of all shards can fail")
    }

    /// The modules, layers and snapshots that jobs need in order to restart. Fails unless every
    /// header can be read.
    pub async fn referenced_blobs(&self) -> Result<HashSet<BlobHash>, JobStoreError> {
        let mut blobs = HashSet::new();
        for job in self.jobs("", ShardScope::All).await? {
            if let Some(header) = job.header().await? {
                let entry = header.version.into_entry();
                blobs.extend(entry.blobs().chain([header.module]).map(|blob| blob.hash));
            }
        }
        Ok(blobs)
    }

    /// Deletes the parts that were written up to checkpoint `last`, except for the `needed` ones.
    pub async fn prune(
        &self,
        job: &StoredJob,
        last: CheckpointId,
        needed: &[ImagePart],
    ) -> Result<(), JobStoreError> {
        let needed: HashSet<_> = needed.iter().map(|part| job.part_key(part)).collect();
        let end = job.checkpoint_prefix(CheckpointId { round: last.round + 1, ..last });
        let mut keys = self.list(&job.user, job.image_prefix(), ShardScope::All).await?;
        keys.retain(|it| it.key < end && !needed.contains(&it.key));
        delete_all(job, keys).await
    }

    pub async fn delete_images(&self, job: &StoredJob) -> Result<(), JobStoreError> {
        delete_all(job, self.list(&job.user, job.image_prefix(), ShardScope::All).await?).await
    }

    pub async fn delete_images_and_files(&self, job: &StoredJob) -> Result<(), JobStoreError> {
        delete_all(job, self.list(&job.user, job.prefix(), ShardScope::All).await?).await
    }

    /// An empty `user` means all.
    async fn jobs(&self, user: &str, scope: ShardScope) -> Result<Vec<StoredJob>, JobStoreError> {
        let keys = self.list(user, JOB_HEADER_PREFIX.into(), scope).await?;
        let job = |it: &StateKey| {
            Some(self.job(&it.user, it.key.strip_prefix(JOB_HEADER_PREFIX)?.parse().ok()?))
        };
        Ok(keys.iter().filter_map(job).collect())
    }

    /// An empty `user` means all.
    async fn list(
        &self,
        user: &str,
        prefix: String,
        scope: ShardScope,
    ) -> Result<Vec<StateKey>, JobStoreError> {
        let mut keys = Vec::new();
        loop {
            let (user, prefix, after) = (user.to_owned(), prefix.clone(), keys.last().cloned());
            let list = ListValues { user, prefix, after, limit: MAX_LISTED };
            let page = match scope {
                ShardScope::All => {
                    self.overview.list(list, Instant::now() + REQUEST_TIMEOUT).await?
                }
                ShardScope::Served => self.state.list_served(list).await,
            };
            let is_last = page.len() < MAX_LISTED as usize;
            keys.extend(page.into_iter().map(|value| value.key));
            if is_last {
                return Ok(keys);
            }
        }
    }
}

async fn delete_all(job: &StoredJob, keys: Vec<StateKey>) -> Result<(), JobStoreError> {
    let deletes = stream::iter(keys).map(|it| job.delete(it.key));
    Ok(deletes.buffer_unordered(CONCURRENT_DELETES).boxed().try_collect().await?)
}
