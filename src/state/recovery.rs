//! Takes replicas out of service when their disk is full or their data is corrupt, and brings them
//! back.

use std::time::Instant;

use faasm_wire::replicas::{LogPoint, ReplicaEpoch};
use faasm_wire::shards::ShardId;

use super::driver::ShardDriver;
use super::replica::{OpenedLog, ReplicaEvent};
use super::store::{self, StoreError};

impl ShardDriver {
    /// Takes a failed replica out of service, and rebuilds it from the others if the disk allows.
    pub(super) fn fail_replica(&mut self, shard: ShardId, error: &StoreError, now: Instant) {
        let reason = error.to_string();
        if let StoreError::Log(_) = error {
            if self.failed.is_none() {
                tracing::error!(
                    reason,
                    "the write-ahead log failed; all replicas on this node are out of service"
                );
                self.shared.fail(&reason);
            }
            self.failed = Some(reason.clone());
            return self.notify_all(&ReplicaEvent::Failed(reason), now);
        }
        tracing::error!(%shard, reason, "the replica failed and is out of service");
        self.cancel_log_changes(shard);
        self.notify(shard, ReplicaEvent::Failed(reason), now);
        if matches!(error, StoreError::Full) {
            return self.schedule_retry(shard, now);
        }
        self.reopen(shard, now);
    }

    /// Drops the log changes that have not been made. They could follow a change that was lost, or
    /// reach the log after it has been reopened. The store would reject them, which stops the node.
    fn cancel_log_changes(&mut self, shard: ShardId) {
        self.writes.retain(|write| write.shard() != shard);
        self.synced.retain(|(of, _)| *of != shard);
        if let Some(hosted) = self.replicas.get_mut(&shard) {
            hosted.failed_since_flush = true;
        }
    }

    /// Whether the log changes from the replica's last flush must be dropped.
    pub(super) fn has_failed_since_flush(&self, shard: ShardId) -> bool {
        self.failed.is_some() || self.replicas.get(&shard).is_some_and(|it| it.failed_since_flush)
    }

    fn schedule_retry(&mut self, shard: ShardId, now: Instant) {
        if let Some(hosted) = self.replicas.get_mut(&shard) {
            hosted.disk_full.record_failure(now);
        }
    }

    /// Resumes a replica with the data that it has, if disk space is available again. A replica
    /// that the table shows in sync is never wiped to free space: if all replicas' disks were full
    /// at once, the values would be lost.
    pub(super) fn resume(&mut self, shard: ShardId, now: Instant) {
        // Another failure may have reopened the replica since this retry was scheduled.
        let is_working = self.replicas.get(&shard).is_none_or(|it| it.replica.failure().is_none());
        if is_working || self.failed.is_some() {
            return;
        }
        let entry = self.table.get(shard);
        let is_primary = entry.is_some_and(|entry| entry.owner == self.me);
        let is_in_sync = entry.is_none_or(|entry| entry.in_sync.contains(&self.me));
        // A follower needs space beyond the reserve, or it would stall the next write again. A
        // primary resumes with any space, because reads depend on it.
        let has_space =
            if is_primary { self.store.free_bytes() > 0 } else { self.store.has_space(0) };
        self.abort_applying(shard, now);
        if !has_space {
            // This replica may be what fills the disk. If it is not in sync, it can be rebuilt from
            // the others. The table may be stale, but a read barrier could need the space. The
            // replica becomes blank, so no takeover relies on it.
            if !is_in_sync {
                tracing::info!(%shard, "removing a replica that is not in sync to free disk space");
                if let Err(error) = self.store.wipe(shard, true) {
                    tracing::warn!(%shard, %error, "failed to remove a replica to free disk space");
                }
            }
            return self.schedule_retry(shard, now);
        }
        match self.store.shard_status(shard) {
            Ok(opened) if opened.damage.is_none() => {
                self.notify(shard, ReplicaEvent::Reopened(to_opened_log(&opened)), now);
            }
            _ => self.reopen(shard, now),
        }
    }

    /// Reopens a failed replica. Unless it is intact, it is wiped and rebuilt from the others.
    pub(super) fn reopen(&mut self, shard: ShardId, now: Instant) {
        self.abort_applying(shard, now);
        if self.failed.is_some() {
            return;
        }
        // Keep an intact replica, because the other replicas may have failed too.
        let intact = self.store.shard_status(shard).ok();
        if intact.as_ref().is_some_and(|opened| opened.damage.is_some())
            && self.is_only_replica(shard)
        {
            return;
        }
        let intact = intact.filter(|opened| !opened.blank && opened.damage.is_none());
        match intact.map_or_else(|| self.store.wipe(shard, true), Ok) {
            Ok(opened) => self.notify(shard, ReplicaEvent::Reopened(to_opened_log(&opened)), now),
            Err(error) => {
                tracing::error!(%shard, %error, "failed to remove a corrupt replica");
                self.schedule_retry(shard, now);
            }
        }
    }

    /// Whether no other node has the shard's data. Such a replica is never wiped when it is
    /// corrupt: it could not be rebuilt, and most of its values are intact.
    pub(super) fn is_only_replica(&self, shard: ShardId) -> bool {
        self.table.get(shard).is_some_and(|entry| entry.in_sync == [self.me])
    }
}

pub(super) fn to_opened_log(opened: &store::OpenedShard) -> OpenedLog {
    let point = |(epoch, seq)| LogPoint { epoch: ReplicaEpoch(epoch), seq };
    let starts = opened.epoch_starts.iter().map(|(epoch, seq)| (ReplicaEpoch(*epoch), *seq));
    OpenedLog {
        base: point(opened.base),
        epoch_starts: starts.collect(),
        last: opened.last,
        applied: opened.applied,
        blank: opened.blank,
    }
}
