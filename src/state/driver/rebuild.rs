//! Removes replicas and rebuilds them from their primary. Each step needs an fsync, and dozens of
//! shards often move at once, so the steps of one round share an fsync. Slow work runs on a
//! blocking thread, so that it does not delay the node's other shards.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_wire::state::shards::ShardId;

use super::{ShardDriver, ShardInput};
use crate::replica::ReplicaEvent;
use crate::store::{DeletionProof, OldReplica, RecordPoint, StoreError};

/// Each attempt at a removal has the primary read its whole replica.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The replicas that failed, or an error that applies to all of them.
pub type RebuildResult = Result<Vec<(ShardId, StoreError)>, StoreError>;

/// The removals and rebuilds that are pending or in progress.
#[derive(Default)]
pub struct ReplicaRebuild {
    /// Replicas to delete because they are no longer needed.
    discarded: Vec<DeletionProof>,
    /// Replicas whose deletion has failed, each with the time of the next attempt.
    undeleted: BTreeMap<ShardId, Instant>,
    /// Replicas to rebuild, each with its round and the base record of the import.
    starting: Vec<(ShardId, u64, RecordPoint)>,
    /// Replicas that are fully imported and wait to be synced.
    complete: Vec<(ShardId, u64)>,
    syncing: Vec<(ShardId, u64)>,
    /// Whether a sync is running, even if all of its replicas have since been cancelled.
    is_syncing: bool,
}

impl ReplicaRebuild {
    /// Cancels the rebuild of a replica.
    pub fn cancel(&mut self, shard: ShardId) {
        self.starting.retain(|(id, ..)| *id != shard);
        self.complete.retain(|(id, _)| *id != shard);
        self.syncing.retain(|(id, _)| *id != shard);
    }
}

impl ShardDriver {
    /// Removes a replica that is no longer assigned to this node, once all its replacements are in
    /// sync. Until then, each new revision of the table leads here again.
    pub(super) fn discard(&mut self, shard: ShardId, now: Instant) {
        let entry = self.table.get(shard);
        let proof = entry.and_then(|entry| DeletionProof::reassigned(shard, entry, self.me));
        let Some(proof) = proof else { return };
        self.shared.set_serving(shard, 0);
        self.abort_applying(shard, now);
        if let Some(mut hosted) = self.replicas.remove(&shard) {
            hosted.ops.reject_all();
        }
        self.rebuild.discarded.push(proof);
    }

    /// Hosts the replicas whose deletion has failed again, so that their removal is confirmed anew.
    /// The old proofs no longer hold, because the other replicas may have been damaged since.
    pub(super) fn retry_removals(&mut self, now: Instant) {
        let due: Vec<_> = self.rebuild.undeleted.extract_if(.., |_, at| *at <= now).collect();
        for (shard, _) in due {
            let entry = self.table.get(shard).filter(|_| !self.replicas.contains_key(&shard));
            if let Some(entry) = entry.map(|entry| (**entry).clone()) {
                self.open_replica(shard, now);
                self.notify(shard, ReplicaEvent::Table(Some(entry)), now);
            }
        }
    }

    /// Queues the start of a rebuild from the primary.
    pub(super) fn queue_import(&mut self, shard: ShardId, round: u64, base: RecordPoint) {
        self.rebuild.starting.push((shard, round, base));
    }

    /// Deletes the discarded replicas and starts the queued rebuilds.
    pub(super) fn start_rebuilds(&mut self, now: Instant) {
        let discarded = std::mem::take(&mut self.rebuild.discarded);
        if !discarded.is_empty()
            && let Err(error) = self.store.delete_replicas(&discarded)
        {
            tracing::warn!(%error, "failed to remove replicas that are no longer needed; it will be retried");
            let retries = discarded.iter().map(|proof| (proof.shard(), now + REMOVAL_RETRY_DELAY));
            self.rebuild.undeleted.extend(retries);
        }
        let starting = std::mem::take(&mut self.rebuild.starting);
        if starting.is_empty() {
            return;
        }
        let old_replica = |(shard, ..): &(ShardId, u64, RecordPoint)| {
            let has_diverged = self.replicas.get(shard).is_some_and(|it| it.replica.has_diverged());
            (*shard, if has_diverged { OldReplica::Diverged } else { OldReplica::Outdated })
        };
        let imports: Vec<_> = starting.iter().map(old_replica).collect();
        let all = self.store.prepare_imports(&imports);
        for ((shard, round, base), import) in starting.into_iter().zip(imports) {
            // One replica's failure must not hold up the others.
            let prepared = all.clone().or_else(|_| self.store.prepare_imports(&[import]));
            let started = prepared.and_then(|()| self.store.import_begin(shard, base));
            self.on_imported(shard, round, started.map(Some), now);
        }
    }

    /// Handles the result of an import step, which is the next request or `None` once it is
    /// complete.
    pub(super) fn on_imported(
        &mut self,
        shard: ShardId,
        round: u64,
        next_request: Result<Option<bytes::Bytes>, StoreError>,
        now: Instant,
    ) {
        match next_request {
            Ok(Some(request)) => {
                self.notify(shard, ReplicaEvent::ImportRequest { round, request }, now)
            }
            Ok(None) => {
                self.rebuild.complete.push((shard, round));
                self.sync_rebuilt();
            }
            // The import was restarted in the meantime.
            Err(StoreError::InvalidRequest(reason)) => {
                tracing::warn!(%shard, reason, "ignored an unusable part of a replica import")
            }
            Err(error) => self.fail_replica(shard, &error, now),
        }
    }

    /// Syncs the complete replicas to disk. If a sync is already running, they wait for the next
    /// one.
    fn sync_rebuilt(&mut self) {
        if self.rebuild.complete.is_empty() || self.rebuild.is_syncing {
            return;
        }
        self.rebuild.is_syncing = true;
        self.rebuild.syncing = std::mem::take(&mut self.rebuild.complete);
        let shards: Vec<ShardId> = self.rebuild.syncing.iter().map(|(shard, _)| *shard).collect();
        tracing::info!(shards = shards.len(), "copied shard replicas from their owners");
        let (store, shared, generation) =
            (self.store.clone(), self.shared.clone(), self.generation);
        let ports = self.ports.clone();
        self.ports.spawn(async move {
            let result = ports.run_blocking(move || store.import_finish(&shards)).await;
            let result =
                result.unwrap_or_else(|| Err(StoreError::Log("an import panicked".into())));
            shared.enqueue(ShardInput::RebuildFinished(generation, result)).await;
        });
    }

    /// Reports the result of a sync to its replicas, and starts the next sync.
    pub(super) fn on_rebuild_finished(&mut self, result: RebuildResult, now: Instant) {
        debug_assert!(self.rebuild.is_syncing, "finished a sync that was not started");
        self.rebuild.is_syncing = false;
        let syncing = std::mem::take(&mut self.rebuild.syncing);
        let failed = match result {
            Ok(failed) => failed,
            Err(error) => syncing.iter().map(|(shard, _)| (*shard, error.clone())).collect(),
        };
        for (shard, round) in syncing {
            match failed.iter().find(|(id, _)| *id == shard) {
                Some((_, error)) => self.fail_replica(shard, error, now),
                None => {
                    if let Some(hosted) = self.replicas.get_mut(&shard) {
                        hosted.backoff.reset();
                        hosted.is_damaged = false;
                    }
                    self.notify(shard, ReplicaEvent::ImportDone { round }, now);
                }
            }
        }
        self.sync_rebuilt();
    }
}
