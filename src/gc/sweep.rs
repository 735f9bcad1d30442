//! Deletes garbage from this node's disk and memory, and artifact records from the registry.

use std::time::Instant;

use faasm_types::id::BlobHash;
use faasm_wire::consensus::{ArtifactRecord, ConsensusCommand};
use faasm_wire::gc::{FreedSpace, MAX_QUERY_HASHES};

use super::bucket::BucketSchedule;
use super::query::STEP_TIMEOUT;
use super::{CollectError, Collector, metrics};

/// The most artifact records that one proposal deletes, at 72 bytes each, so that it fits into a
/// log entry.
const RECORDS_PER_PROPOSAL: usize = 200;

impl Collector {
    /// One node per collection `releases_artifacts`, so that the log gets each deletion once.
    pub(super) async fn sweep_disk(
        &self,
        schedule: &mut BucketSchedule,
        releases_artifacts: bool,
    ) -> Result<FreedSpace, CollectError> {
        // Members must be observed even while there is no garbage, to know how long they are absent.
        self.required_members();
        let prune = self.blocking(|node| {
            node.release_outdated_versions();
            node.consensus.published_versions().prune()
        });
        if prune.await? {
            schedule.expect_garbage();
        }
        // The registry of a node that is starting or cut off may lack functions.
        if !self.node.consensus.session_is_live() {
            return Err(CollectError::NoSession(self.node.me));
        }
        let mut freed = self.sweep_compiled_code().await?;
        let swept = async {
            if releases_artifacts {
                self.release_artifacts(schedule).await?;
            }
            self.sweep_blobs(&mut freed).await
        };
        let swept = swept.await;
        metrics::record_freed(metrics::FROM_DISK, freed);
        swept.map(|()| freed)
    }

    /// Needs no agreement with other nodes: what it deletes can be downloaded or compiled again.
    async fn sweep_compiled_code(&self) -> Result<FreedSpace, CollectError> {
        let sweep = self.blocking(|node| {
            node.functions.evict_unneeded(|| {
                // In this order, because an upload drops its pins after the registration.
                let mut needed = node.blobs.pinned();
                needed.extend(node.recent_blobs());
                needed.extend(node.blobs_of_calls());
                needed
            })
        });
        Ok(sweep.await??)
    }

    /// Deletes the records of artifacts whose module is not recent, or that no member can load.
    /// Their blobs then become garbage.
    async fn release_artifacts(&self, schedule: &mut BucketSchedule) -> Result<(), CollectError> {
        let candidates = self.blocking(|node| {
            let (mut records, recent) = (node.consensus.artifacts(), node.recent_blobs());
            let engine = node.functions.engine_fingerprint();
            records.retain(|record| !recent.contains(&record.wasm) || record.engine != engine);
            records
        });
        for batch in candidates.await?.chunks(MAX_QUERY_HASHES) {
            let modules: Vec<BlobHash> = batch.iter().map(|record| record.wasm).collect();
            let used = self.query_members(&modules, None).await?;
            let recent = self.blocking(|node| node.recent_blobs()).await?;
            let is_needed = |record: &ArtifactRecord| {
                used.engines.contains(&record.engine)
                    && (recent.contains(&record.wasm) || used.blobs.contains(&record.wasm))
            };
            let unneeded: Vec<_> = batch.iter().copied().filter(|it| !is_needed(it)).collect();
            for records in unneeded.chunks(RECORDS_PER_PROPOSAL) {
                schedule.expect_garbage();
                let command = ConsensusCommand::ForgetArtifacts(records.to_vec());
                self.node.consensus.propose(command, Instant::now() + STEP_TIMEOUT).await?;
            }
        }
        Ok(())
    }

    async fn sweep_blobs(&self, freed: &mut FreedSpace) -> Result<(), CollectError> {
        let list = self.blocking(|node| {
            let (listing, referenced) = (node.blobs.list_local(), node.referenced_blobs());
            let stored = listing.blobs.iter().map(|blob| blob.hash);
            let candidates: Vec<_> = stored.filter(|hash| !referenced.contains(hash)).collect();
            (listing, candidates)
        });
        let (listing, candidates) = list.await?;
        for batch in candidates.chunks(MAX_QUERY_HASHES) {
            for hash in self.confirm_garbage(batch, None).await? {
                if let Some(size) = self.node.blobs.delete_local(hash, &listing).await? {
                    freed.add_file(size);
                }
            }
        }
        Ok(())
    }
}
