//! Handles operations at the primary of a shard: admission and fencing, decisions, and retries of
//! operations that must wait. Also runs the driver's periodic maintenance.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_util::clock;
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::locks::LockMode;
use faasm_wire::state::shards::ShardId;
use faasm_wire::state::{OpRejection, OwnerResponse, ValueOp};

use super::damage::repair_and_retry;
use super::metrics::StateGaugeValues;
use super::pending_ops::{AfterCommit, PendingOp};
use super::{CHECKPOINT_INTERVAL, CheckpointOutcome, ShardDriver, ShardInput};
use crate::attempts::is_write;
use crate::ports::NodePorts;
use crate::store::{ShardStore, StoreError};
use crate::values::{DecisionContext, OpDecision, ReadPlan};

/// How long to wait for this node to apply the Raft entry that granted a lock.
const LOCK_GRANT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write waits for a lock to be released before it is rejected. The caller may learn of
/// the release before this node does.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_millis(300);

impl ShardDriver {
    /// Admits, decides and executes an operation. Operations that had to wait return here.
    pub(super) fn handle_op(&mut self, op: PendingOp, now: Instant) {
        let shard = op.request.key.shard();
        let Some(epoch) = self.serving_epoch(shard) else {
            return op.reject(self.unserved_rejection(shard, now));
        };
        match self.admit(&op, epoch) {
            Ok(true) => {}
            Ok(false) => return self.retry_after_grant(op),
            Err(OpRejection::Locked) if op.unlock_deadline.is_none_or(|until| now < until) => {
                return self.retry_after_unlock(op, now);
            }
            Err(rejection) => return op.reject(rejection),
        }
        if let Some(hosted) = self.replicas.get_mut(&shard)
            && hosted.ops.is_blocked()
            && is_write(&op.request.op)
        {
            return hosted.ops.block(op);
        }
        match self.decide(shard, &op, epoch, now) {
            Ok(decision) => self.execute(shard, op, decision, now),
            Err(error) => {
                op.reject(OpRejection::NotOwner);
                self.fail_replica(shard, &error, now);
            }
        }
    }

    /// The epoch in which this node may reply for a shard. It also checks consensus, because the
    /// replica may not know yet that another node took over before this node's session was opened.
    /// A new primary must first apply the log that it has inherited, which can take many turns.
    pub(super) fn serving_epoch(&self, shard: ShardId) -> Option<u64> {
        let replica = &self.replicas.get(&shard)?.replica;
        let epoch = replica.serving_epoch()?;
        let is_current = self.store.is_current(shard, replica.next_seq());
        (is_current && self.ports.consensus.is_primary(shard, epoch)).then_some(epoch)
    }

    /// Checks the operation's session and fencing token. Returns `false` if this node has not yet
    /// applied the grant of its lock.
    fn admit(&self, op: &PendingOp, epoch: u64) -> Result<bool, OpRejection> {
        if let ValueOp::Write { id, .. } = &op.request.op
            && self.is_session_expired(id.session)
        {
            if op.request.proof.is_some() {
                return Err(OpRejection::LockLost);
            }
            // The write is already logged or applied, so its reply is available.
            if self.store.has_write(op.request.key.shard(), id) {
                return Ok(true);
            }
            let reason = "the writing node's session has expired";
            return Err(OpRejection::Unavailable(reason.into()));
        }
        if let Some(proof) = op.request.proof {
            if proof.epoch > epoch {
                return Err(OpRejection::NotOwner);
            }
            if proof.token > self.ports.consensus.applied_index() {
                return Ok(false);
            }
        }
        let holder_token = self.ports.consensus.write_lock_token(&op.request.key);
        let token = op.request.proof.map(|proof| proof.token);
        // Reject this even if the lock is now free: a delayed write from a terminated call must not
        // overwrite what others have written without a lock.
        let write_proof = op.request.proof.filter(|proof| proof.mode == LockMode::Write);
        if write_proof.is_some_and(|proof| holder_token != Some(proof.token)) {
            return Err(OpRejection::LockLost);
        }
        // A resent write may have been logged before the grant. It must get its outcome, because
        // a client that is told `Locked` repeats the change.
        let is_new_write = || {
            matches!(&op.request.op, ValueOp::Write { id, .. }
                if !self.store.has_write(op.request.key.shard(), id))
        };
        match holder_token {
            Some(held) if token.is_some_and(|token| token < held) => Err(OpRejection::LockLost),
            Some(held) if token != Some(held) && is_new_write() => Err(OpRejection::Locked),
            _ => Ok(true),
        }
    }

    /// Whether a session has expired, as far as this node knows.
    pub(super) fn is_session_expired(&self, session: SessionId) -> bool {
        self.ports.consensus.has_session_ended(session.node, session.opened)
    }

    /// Retries the operation once this node has applied the entry that granted its lock.
    fn retry_after_grant(&self, op: PendingOp) {
        let Some(proof) = op.request.proof else { return op.reject(OpRejection::NotOwner) };
        let (consensus, shared) = (self.ports.consensus.clone(), self.shared.clone());
        self.ports.spawn(async move {
            let until = op.deadline.min(clock::now() + LOCK_GRANT_TIMEOUT);
            let mut applied = consensus.watch_applied();
            let granted = applied.wait_for(|index| *index >= proof.token);
            if !matches!(tokio::time::timeout_at(until.into(), granted).await, Ok(Ok(_))) {
                let reason = "the primary has not yet applied the lock grant";
                return op.reject(OpRejection::Unavailable(reason.into()));
            }
            shared.requeue(op);
        });
    }

    /// Retries the operation once its key is unlocked, or after [`LOCK_RELEASE_TIMEOUT`].
    fn retry_after_unlock(&self, mut op: PendingOp, now: Instant) {
        let until = *op.unlock_deadline.get_or_insert(now + LOCK_RELEASE_TIMEOUT);
        let (consensus, shared) = (self.ports.consensus.clone(), self.shared.clone());
        self.ports.spawn(async move {
            let mut applied = consensus.watch_applied();
            let released = async {
                while consensus.write_lock_token(&op.request.key).is_some()
                    && applied.changed().await.is_ok()
                {}
            };
            // The retry checks the lock again, whether or not this times out.
            let _ = tokio::time::timeout_at(until.into(), released).await;
            shared.requeue(op);
        });
    }

    fn decide(
        &mut self,
        shard: ShardId,
        op: &PendingOp,
        epoch: u64,
        now: Instant,
    ) -> Result<OpDecision, StoreError> {
        let hosted = self.replicas.get(&shard).expect("a served shard should have a replica");
        let seq = hosted.replica.next_seq();
        let (remaining, staging) = match op.request.op {
            ValueOp::Write { .. } => self.remaining_quota(&op.request.key.user, now),
            ValueOp::Row(ref request) if !request.op.is_read_only() => {
                self.remaining_quota(&request.user, now)
            }
            _ => (0, 0),
        };
        let next = DecisionContext {
            epoch,
            seq,
            now: self.elapsed_ms(now),
            quota_left: &|_| remaining,
            staging_left: staging,
            has_space: &|bytes| self.store.has_space(bytes),
            file_size_limit: self.file_size_limit,
        };
        let decision = self.store.decide(shard, &op.request, &op.body, &next)?;
        self.limit_metadata(op, (shard, seq), decision, now)
    }

    fn execute(&mut self, shard: ShardId, op: PendingOp, decision: OpDecision, now: Instant) {
        match decision {
            // Logging the record anyway would fail the replica, and reads with it.
            OpDecision::Append(_) | OpDecision::AppendAndRetry(_)
                if !self.store.has_log_space(op.body.len() as u64) =>
            {
                op.reject(OpRejection::NoSpace);
            }
            OpDecision::Respond(reply) => {
                // The primary may have changed since the first check.
                match self.serving_epoch(shard) {
                    Some(_) => self.reply(op, reply, now),
                    None => op.reject(OpRejection::NotOwner),
                }
            }
            OpDecision::Append(body) => {
                self.charge_quota(&op.request, op.body.len());
                self.append(shard, body, AfterCommit::Reply(op), now);
            }
            OpDecision::AppendAndRetry(body) => {
                self.append(shard, body, AfterCommit::Retry(op), now)
            }
            OpDecision::WaitFor(seq) => {
                if let Some(hosted) = self.replicas.get_mut(&shard) {
                    hosted.ops.wait_for(seq, op);
                }
            }
            OpDecision::Read(plan) => self.read(shard, op, plan),
            OpDecision::Row(reply, locations, skip) => {
                self.reply_with_row(shard, op, reply, (&locations, skip), now);
            }
        }
    }

    /// Sends the reply, unless it would reveal a new version during a read lease. In that case the
    /// operation is retried when the lease expires. A watch is granted a lease.
    pub(super) fn reply(&mut self, op: PendingOp, reply: OwnerResponse, now: Instant) {
        let (version, node) = match (&reply, &op.request.op) {
            (OwnerResponse::Written(written), ValueOp::Write { id, .. }) => {
                (written.version, Some(id.session.node))
            }
            (OwnerResponse::Stat(stat), ValueOp::LeasedStat { node }) => {
                (stat.version, Some(*node))
            }
            (OwnerResponse::Stat(stat), _) => (stat.version, None),
            _ => return op.reply(reply, Bytes::new()),
        };
        if let Some(until) = self.leases.withhold_until(&op.request.key, version, node, now) {
            return self.retry_at(until, op);
        }
        match (reply, &op.request.op) {
            (OwnerResponse::Stat(stat), ValueOp::LeasedStat { node }) => {
                self.leases.grant(&op.request.key, stat.version, *node, now);
                op.reply(OwnerResponse::LeasedStat(stat), Bytes::new());
            }
            (reply, _) => op.reply(reply, Bytes::new()),
        }
    }

    fn retry_at(&self, at: Instant, op: PendingOp) {
        let shared = self.shared.clone();
        self.ports.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            shared.requeue(op);
        });
    }

    fn append(&mut self, shard: ShardId, body: Bytes, logged: AfterCommit, now: Instant) {
        let rejected = self.write_record(shard, body, logged, now);
        let (Some(op), Some(hosted)) = (rejected, self.replicas.get_mut(&shard)) else { return };
        hosted.ops.block(op);
    }

    /// Reads on a blocking thread, and then checks that this node is still the primary.
    fn read(&self, shard: ShardId, op: PendingOp, plan: ReadPlan) {
        let replica = self.replica_repair(shard);
        let shared = self.shared.clone();
        let epoch = shared.serving(shard);
        self.ports.spawn_blocking(move || {
            let read = replica.store.read(shard, &plan);
            let consensus = &replica.ports.consensus;
            let is_serving = shared.serving(shard) == epoch && consensus.is_primary(shard, epoch);
            match read {
                Ok((reply, bytes)) if is_serving => op.reply(reply, bytes),
                Ok(_) => op.reject(OpRejection::NotOwner),
                Err(StoreError::Corrupt { item, page }) => {
                    repair_and_retry(replica, shared, op, (item, page));
                }
                Err(error) => {
                    op.reject(match &error {
                        StoreError::Io(reason) => OpRejection::Unavailable(reason.clone()),
                        _ => OpRejection::NotOwner,
                    });
                    let _ = shared.try_enqueue(ShardInput::ReadFailed(shard, error));
                }
            }
        });
    }

    /// Expires rows and staged bytes, retries failed replicas, and starts checkpoints.
    pub(super) fn run_maintenance(&mut self, now: Instant) {
        self.expire_rows(now);
        let mut served: Vec<ShardId> = self.replicas.keys().copied().collect();
        served.retain(|shard| self.serving_epoch(*shard).is_some());
        for shard in served {
            let has_ended = |session| self.is_session_expired(session);
            let overdue = self.store.cleanup_record(shard, self.elapsed_ms(now), &has_ended);
            match overdue {
                Ok(Some(body)) => drop(self.write_record(shard, body, AfterCommit::Nothing, now)),
                Ok(None) => {}
                Err(error) => self.fail_replica(shard, &error, now),
            }
        }
        self.retry_replicas(now);
        self.retry_removals(now);
        self.save_doubts();
        self.store.save_failed_records();
        match self.store.release_held_chunks() {
            Err(error @ StoreError::Log(_)) => self.fail_replica(ShardId(0), &error, now),
            // The chunks stay in memory, and their records in the log.
            Err(error) => tracing::warn!(%error, "failed to log hashes; it will be retried"),
            Ok(()) => {}
        }
        self.release_quarantine();
        self.store.release_idle_resources();
        self.update_gauges();
        self.checkpoint_if_due(now);
    }

    fn update_gauges(&self) {
        let entries = self.replicas.keys().filter_map(|shard| self.table.get(*shard));
        let owned: Vec<_> = entries.filter(|entry| entry.owner == self.me).collect();
        let under_replicated =
            owned.iter().filter(|it| it.targets.iter().any(|node| !it.in_sync.contains(node)));
        self.gauges.set(&StateGaugeValues {
            free: self.store.free_bytes(),
            spare_inodes: self.store.spare_inodes(),
            owned: owned.len(),
            under_replicated: under_replicated.count(),
            quarantined: self.store.quarantine_size(),
        });
    }

    pub(super) fn checkpoint_if_due(&mut self, now: Instant) {
        let due = now.saturating_duration_since(self.last_checkpoint) >= CHECKPOINT_INTERVAL;
        // A checkpoint frees the space of deleted values.
        let is_needed = due || self.store.needs_checkpoint() || !self.store.has_space(0);
        if self.failed.is_some() || self.checkpointing || !is_needed {
            return;
        }
        (self.last_checkpoint, self.checkpointing) = (now, true);
        let (store, shared, ms) = (self.store.clone(), self.shared.clone(), self.elapsed_ms(now));
        let generation = self.generation;
        let ports = self.ports.clone();
        self.ports.spawn(async move {
            let result = run_checkpoint(&ports, store, ms).await;
            let result =
                result.unwrap_or_else(|| Err(StoreError::Log("a checkpoint panicked".into())));
            shared.enqueue(ShardInput::Checkpoint(generation, result)).await;
        });
    }

    pub(super) fn on_checkpoint(&mut self, result: CheckpointOutcome, now: Instant) {
        debug_assert!(self.checkpointing, "finished a checkpoint that was not started");
        self.checkpointing = false;
        match result {
            Ok((compacted, failed)) => {
                for (shard, through) in compacted {
                    if let Some(hosted) = self.replicas.get_mut(&shard) {
                        hosted.replica.on_compacted(through);
                    }
                }
                self.gauges.set_failed_checkpoints(failed.len());
                // Nothing is lost: the log has every record, and the next checkpoint tries again.
                if let Some(error) = failed.first() {
                    let shards = failed.len();
                    tracing::warn!(%error, shards, "failed to write checkpoints; the log is kept");
                }
            }
            Err(error @ (StoreError::Full | StoreError::Io(_))) => {
                self.gauges.set_failed_checkpoints(self.replicas.len());
                tracing::warn!(%error, "failed to write a checkpoint; the log is kept");
            }
            Err(error) => self.fail_replica(ShardId(0), &error, now),
        }
    }
}

/// Performs each step of a checkpoint as a separate job. Returns `None` if one of them panics.
async fn run_checkpoint(
    ports: &NodePorts,
    store: Arc<ShardStore>,
    now: u64,
) -> Option<CheckpointOutcome> {
    let first = store.clone();
    let mut run = ports.run_blocking(move || first.begin_checkpoint(now)).await?;
    loop {
        let store = store.clone();
        run = match ports.run_blocking(move || store.continue_checkpoint(run)).await? {
            Ok(ControlFlow::Continue(run)) => run,
            Ok(ControlFlow::Break(summary)) => return Some(Ok(summary)),
            Err(error) => return Some(Err(error)),
        };
    }
}
