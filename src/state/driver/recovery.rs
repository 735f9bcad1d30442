//! Takes replicas out of service when their files are inaccessible or damaged, and brings them back.
//!
//! A failure changes nothing on disk. An inaccessible replica is retried. A damaged one becomes
//! blank for the protocol, and keeps its files until a complete primary begins to rebuild it.

use std::time::{Duration, Instant};

use faasm_wire::state::replicas::{LogPoint, ReplicaEpoch};
use faasm_wire::state::shards::ShardId;

use super::ShardDriver;
use super::hosted_replica::HostedReplica;
use crate::replica::{OpenedLog, ReplicaEvent, ShardReplica};
use crate::store::{self, DeletionProof, StoreError};

/// A primary hands over if two reads fail this far apart. A single failure is only retried.
const PERSISTENT_READ_ERRORS: std::ops::Range<Duration> =
    Duration::from_secs(1)..Duration::from_secs(30);

impl ShardDriver {
    /// Starts to host a replica that is newly assigned to this node.
    pub(super) fn open_replica(&mut self, shard: ShardId, now: Instant) {
        // Finish any pending removal of this shard's previous replica first.
        self.start_rebuilds(now);
        let loaded = self.store.reload(shard, self.elapsed_ms(now));
        let opened = self.store.shard_status(shard).expect("a shard of the table should exist");
        let mut replica =
            ShardReplica::new(self.me, self.incarnation, shard, &to_opened_log(&opened));
        if let Some(past) = self.shared.history.last(shard) {
            replica.set_previous_primary(past);
        }
        let mut hosted = HostedReplica::new(replica);
        if let Some(reason) = &opened.damage {
            tracing::error!(%shard, reason, "the replica is damaged and awaits a rebuild");
        }
        hosted.is_damaged = opened.damage.is_some();
        self.replicas.insert(shard, hosted);
        self.dirty.push(shard);
        if let Some(reason) = self.failed.clone() {
            self.notify(shard, ReplicaEvent::Failed(reason), now);
        } else if let Err(error) = loaded {
            self.fail_replica(shard, &error, now);
        }
    }

    /// Takes a failed replica out of service.
    pub(super) fn fail_replica(&mut self, shard: ShardId, error: &StoreError, now: Instant) {
        // The replica may be reloaded, for which its log must be at rest.
        self.complete_commit(now);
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
        if let Some(hosted) = self.replicas.get_mut(&shard) {
            hosted.has_full_disk = *error == StoreError::Full;
        }
        self.cancel_log_changes(shard);
        self.notify(shard, ReplicaEvent::Failed(reason), now);
        match error {
            StoreError::Full | StoreError::Io(_) => self.schedule_retry(shard, now),
            _ => self.reopen(shard, now),
        }
    }

    /// Handles a read that has failed on the primary.
    pub(super) fn on_read_error(&mut self, shard: ShardId, error: &StoreError, now: Instant) {
        let Some(hosted) = self.replicas.get_mut(&shard) else { return };
        if let StoreError::Replica { .. } = error {
            // The damage may be known already, and the replica may have been rebuilt since.
            let is_new = !hosted.is_damaged;
            if is_new && self.store.shard_status(shard).is_ok_and(|it| it.damage.is_some()) {
                self.fail_replica(shard, error, now);
            }
            return;
        }
        let since = hosted.read_error_at.map(|at| now.saturating_duration_since(at));
        if since.is_none_or(|since| since >= PERSISTENT_READ_ERRORS.end) {
            tracing::warn!(%shard, %error, "a read failed");
            hosted.read_error_at = Some(now);
        } else if since.is_some_and(|since| PERSISTENT_READ_ERRORS.contains(&since))
            && hosted.replica.failure().is_none()
            && self.table.get(shard).is_some_and(|entry| entry.in_sync.len() > 1)
        {
            hosted.read_error_at = None;
            self.fail_replica(shard, error, now);
        }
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
            hosted.backoff.record_failure(now);
        }
    }

    /// Retries the replicas whose backoff has elapsed, or whose missing files have been put back.
    pub(super) fn retry_replicas(&mut self, now: Instant) {
        let spare = self.store.spare_bytes();
        let mut due = Vec::new();
        let mut returned = Vec::new();
        for (shard, hosted) in &mut self.replicas {
            if self.table.get(*shard).is_some_and(|entry| entry.in_sync.contains(&self.me)) {
                hosted.backoff.record_in_sync(now);
            }
            // Free space says nothing about other causes.
            let spare = if hosted.has_full_disk { spare } else { 0 };
            if hosted.backoff.take_retry(now, spare) {
                due.push(*shard);
            } else if hosted.is_damaged && self.store.has_returned(*shard) {
                returned.push(*shard);
            }
        }
        for shard in due {
            self.resume(shard, now);
        }
        for shard in returned {
            tracing::info!(%shard, "the replica's missing files or records are back; loading it again");
            self.cancel_log_changes(shard);
            self.notify(shard, ReplicaEvent::Failed("its files are being loaded".into()), now);
            self.reopen(shard, now);
        }
    }

    /// Resumes a failed replica with the data that it has, if disk space is available.
    pub(super) fn resume(&mut self, shard: ShardId, now: Instant) {
        // Another failure may have reopened the replica since this retry was scheduled.
        let failed = self.replicas.get(&shard).filter(|it| it.replica.failure().is_some());
        let Some(hosted) = failed.filter(|_| self.failed.is_none()) else { return };
        let entry = self.table.get(shard);
        // A follower needs space beyond the reserve, or it would stall the next write again. A
        // primary resumes with any space, because reads depend on it.
        let has_space = if entry.is_some_and(|entry| entry.owner == self.me) {
            self.store.free_bytes() > 0
        } else {
            self.store.has_space(0)
        };
        if has_space {
            return self.reopen(shard, now);
        }
        // This replica may be what fills the disk. A read barrier could need the space too, so the
        // proof does not rely on the table.
        let proof = DeletionProof::superseded(shard, &hosted.replica)
            .or_else(|| self.store.unfinished_import(shard))
            .filter(|_| entry.is_some_and(|entry| !entry.in_sync.contains(&self.me)));
        self.abort_applying(shard, now);
        if let Some(proof) = proof {
            tracing::info!(%shard, "removing a replica that is not in sync to free disk space");
            if let Err(error) = self.store.delete_replicas(&[proof]) {
                tracing::warn!(%shard, %error, "failed to remove a replica to free disk space");
            }
        }
        self.schedule_retry(shard, now);
    }

    /// Returns a failed replica to service. If it is damaged, it is blank until it is rebuilt.
    pub(super) fn reopen(&mut self, shard: ShardId, now: Instant) {
        self.abort_applying(shard, now);
        if self.failed.is_some() {
            return;
        }
        match self.store.reload(shard, self.elapsed_ms(now)) {
            Ok(opened) => {
                if let Some(hosted) = self.replicas.get_mut(&shard) {
                    // An unfinished rebuild has not repaired it yet.
                    hosted.is_damaged =
                        opened.damage.is_some() || (hosted.is_damaged && opened.blank);
                }
                self.notify(shard, ReplicaEvent::Reopened(to_opened_log(&opened)), now);
            }
            Err(error) => {
                tracing::warn!(%shard, %error, "failed to load the replica; it will be retried");
                self.schedule_retry(shard, now);
            }
        }
    }

    /// Deletes quarantined replicas whose shards are fully in sync again.
    pub(super) fn release_quarantine(&self) {
        let is_replaced = |shard| {
            self.table.get(shard).is_some_and(|entry| {
                let hosted = self.replicas.get(&shard);
                entry.targets.len() > 1
                    && entry.targets.iter().all(|node| entry.in_sync.contains(node))
                    && !self.store.has_damage(shard)
                    && hosted.is_none_or(|hosted| hosted.replica.is_known_complete())
            })
        };
        let Some(release) = self.store.plan_release(is_replaced) else { return };
        let store = self.store.clone();
        self.ports.spawn_blocking(move || {
            if let Err(error) = store.release_quarantine(&release) {
                tracing::warn!(%error, "failed to delete replaced replicas; it will be retried");
            }
        });
    }
}

fn to_opened_log(opened: &store::OpenedShard) -> OpenedLog {
    let point = |(epoch, seq)| LogPoint { epoch: ReplicaEpoch(epoch), seq };
    let starts = opened.epoch_starts.iter().map(|(epoch, seq)| (ReplicaEpoch(*epoch), *seq));
    OpenedLog {
        base: point(opened.base),
        epoch_starts: starts.collect(),
        last: opened.last,
        applied: opened.applied,
        blank: opened.blank,
        doubt: opened.doubt.clone(),
    }
}
