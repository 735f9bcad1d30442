//! Removes replicas and rebuilds them from their primary. Each step needs an fsync, and dozens of
//! shards often move at once, so the steps of one round share an fsync. Slow work runs on a
//! blocking thread, so that it does not delay the node's other shards.

use std::time::Instant;

use super::driver::{ShardDriver, ShardInput};
use super::replica::ReplicaEvent;
use super::store::{RecordPoint, StoreError};
use crate::wire::shards::ShardId;

/// The replicas that failed, or an error that applies to all of them.
pub type RebuildResult = Result<Vec<(ShardId, StoreError)>, StoreError>;

/// The removals and rebuilds that are pending or in progress.
#[derive(Default)]
pub struct ReplicaRebuild {
    /// Replicas to wipe because they are no longer needed.
    discarded: Vec<ShardId>,
    /// Replicas to rebuild, each with its round and the base record of the import.
    beginning: Vec<(ShardId, u64, RecordPoint)>,
    /// Replicas that are fully imported and wait to be synced.
    whole: Vec<(ShardId, u64)>,
    finishing: Vec<(ShardId, u64)>,
    /// Whether a sync is running, even if all of its replicas have since been cancelled.
    busy: bool,
}

impl ReplicaRebuild {
    /// Cancels the rebuild of a replica.
    pub fn forget(&mut self, shard: ShardId) {
        self.beginning.retain(|(of, ..)| *of != shard);
        self.whole.retain(|(of, _)| *of != shard);
        self.finishing.retain(|(of, _)| *of != shard);
    }
}

impl ShardDriver {
    /// Removes a replica that is no longer needed.
    pub(super) fn discard(&mut self, shard: ShardId, now: Instant) {
        self.shared.set_serving(shard, 0);
        self.give_up_applying(shard, now);
        if let Some(mut copy) = self.copies.remove(&shard) {
            copy.jobs.refuse_all();
        }
        self.renewal.discarded.push(shard);
    }

    /// Queues the start of a rebuild from the primary.
    pub(super) fn import_begin(&mut self, shard: ShardId, round: u64, base: RecordPoint) {
        self.renewal.beginning.push((shard, round, base));
    }

    /// Wipes the discarded replicas and starts the queued rebuilds.
    pub(super) fn renew(&mut self, now: Instant) {
        let discarded = std::mem::take(&mut self.renewal.discarded);
        if !discarded.is_empty()
            && let Err(error) = self.store.wipe_all(&discarded, false)
        {
            tracing::warn!(%error, "failed to remove replicas that are no longer needed");
        }
        let beginning = std::mem::take(&mut self.renewal.beginning);
        if beginning.is_empty() {
            return;
        }
        let shards: Vec<ShardId> = beginning.iter().map(|(shard, ..)| *shard).collect();
        let blank = self.store.blank(&shards);
        for (shard, round, base) in beginning {
            let begun = blank.clone().and_then(|()| self.store.import_begin(shard, base));
            self.imported(shard, round, begun.map(Some), now);
        }
    }

    /// Handles the result of an import step, which is the next request or `None` once it is
    /// complete.
    pub(super) fn imported(
        &mut self,
        shard: ShardId,
        round: u64,
        wants: Result<Option<bytes::Bytes>, StoreError>,
        now: Instant,
    ) {
        match wants {
            Ok(Some(request)) => {
                self.tell(shard, ReplicaEvent::ImportWants { round, request }, now)
            }
            Ok(None) => {
                self.renewal.whole.push((shard, round));
                self.finish();
            }
            // The import was restarted in the meantime.
            Err(StoreError::Misuse(why)) => {
                tracing::warn!(%shard, why, "ignored an unusable part of a replica import")
            }
            Err(error) => self.copy_failed(shard, &error, now),
        }
    }

    /// Syncs the complete replicas to disk. If a sync is already running, they wait for the next
    /// one.
    fn finish(&mut self) {
        if self.renewal.whole.is_empty() || self.renewal.busy {
            return;
        }
        self.renewal.busy = true;
        self.renewal.finishing = std::mem::take(&mut self.renewal.whole);
        let shards: Vec<ShardId> = self.renewal.finishing.iter().map(|(shard, _)| *shard).collect();
        let (store, shared, life) = (self.store.clone(), self.shared.clone(), self.life);
        let done = self.runtime.spawn_blocking(move || store.import_finish(&shards));
        self.runtime.spawn(async move {
            let done = done.await.unwrap_or_else(|error| Err(StoreError::Log(error.to_string())));
            shared.put_surely(ShardInput::Finished(life, done)).await;
        });
    }

    /// Reports the result of a sync to its replicas, and starts the next sync.
    pub(super) fn finished(&mut self, done: RebuildResult, now: Instant) {
        debug_assert!(self.renewal.busy, "finished a sync that was not started");
        self.renewal.busy = false;
        let finishing = std::mem::take(&mut self.renewal.finishing);
        let failed = match done {
            Ok(failed) => failed,
            Err(error) => finishing.iter().map(|(shard, _)| (*shard, error.clone())).collect(),
        };
        for (shard, round) in finishing {
            match failed.iter().find(|(of, _)| *of == shard) {
                Some((_, error)) => self.copy_failed(shard, error, now),
                None => {
                    if let Some(copy) = self.copies.get_mut(&shard) {
                        copy.retries = 0;
                    }
                    self.tell(shard, ReplicaEvent::ImportDone { round }, now);
                }
            }
        }
        self.finish();
    }
}
