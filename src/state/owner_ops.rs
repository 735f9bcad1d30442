//! Handles operations at the primary of a shard: admission and fencing, decisions, and retries of
//! operations that must wait. Also runs the driver's periodic maintenance.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::copy::ShardCopy;
use super::driver::{ShardDriver, ShardInput};
use super::metrics::StateFigures;
use super::pending_ops::{OnceLogged, OwnerOp};
use super::store::StoreError;
use super::values::{NextRecord, OpDecision, ReadPlan};
use crate::id::NodeId;
use crate::wire::consensus::SessionId;
use crate::wire::locks::LockMode;
use crate::wire::shards::{ShardEntry, ShardId};
use crate::wire::state::{OpRefusal, OwnerAnswer, ValueOp};

/// How long to wait for this node to apply the Raft entry that granted a lock.
const APPLY: Duration = Duration::from_secs(5);
/// How long a write waits for a lock to be released before it is rejected. The caller may learn of
/// the release before this node does.
const RELEASE: Duration = Duration::from_millis(300);

impl ShardDriver {
    /// Admits, decides and executes an operation. Operations that had to wait return here.
    pub(super) fn ask(&mut self, job: OwnerOp, now: Instant) {
        let shard = job.ask.key.shard();
        let Some(epoch) = self.serves(shard) else {
            let full = self.copies.get(&shard).is_some_and(ShardCopy::is_stuck_for_room);
            return job.refuse(if full { OpRefusal::NoSpace } else { OpRefusal::NotOwner });
        };
        match self.admit(&job, epoch) {
            Ok(true) => {}
            Ok(false) => return self.ask_later(job),
            Err(OpRefusal::Locked) if job.unlocked_by.is_none_or(|until| now < until) => {
                return self.ask_unlocked(job, now);
            }
            Err(refusal) => return job.refuse(refusal),
        }
        if let Some(copy) = self.copies.get_mut(&shard)
            && copy.jobs.is_blocked()
            && changes(&job.ask.op)
        {
            return copy.jobs.block(job);
        }
        match self.decide(shard, &job, epoch, now) {
            Ok(decision) => self.decided(shard, job, decision, now),
            Err(error) => {
                job.refuse(OpRefusal::NotOwner);
                self.copy_failed(shard, &error, now);
            }
        }
    }

    /// The epoch in which this node may reply for a shard. It also checks consensus, because the
    /// replica may not know yet that another node took over before this node's session was opened.
    pub(super) fn serves(&self, shard: ShardId) -> Option<u64> {
        let epoch = self.copies.get(&shard)?.replica.serving()?;
        self.consensus.owns(shard, epoch).then_some(epoch)
    }

    /// Checks the operation's session and fencing token. Returns `false` if this node has not yet
    /// applied the grant of its lock.
    fn admit(&self, job: &OwnerOp, epoch: u64) -> Result<bool, OpRefusal> {
        if let ValueOp::Write { id, .. } = &job.ask.op
            && self.is_over(id.session)
        {
            if job.ask.proof.is_some() {
                return Err(OpRefusal::LockLost);
            }
            // The write is already logged or applied, so its reply is available.
            if self.store.knows(job.ask.key.shard(), id) {
                return Ok(true);
            }
            let why = "the writing node's session has expired";
            return Err(OpRefusal::Unavailable(why.into()));
        }
        if let Some(proof) = job.ask.proof {
            if proof.epoch > epoch {
                return Err(OpRefusal::NotOwner);
            }
            if proof.token > self.consensus.applied_index() {
                return Ok(false);
            }
        }
        let locked = self.consensus.write_locked(&job.ask.key);
        let token = job.ask.proof.map(|proof| proof.token);
        // Reject this even if the lock is now free: a delayed write from a terminated call must not
        // overwrite what others have written without a lock.
        let wrote = job.ask.proof.filter(|proof| proof.mode == LockMode::Write);
        if wrote.is_some_and(|proof| locked != Some(proof.token)) {
            return Err(OpRefusal::LockLost);
        }
        match locked {
            Some(locked) if token.is_some_and(|token| token < locked) => Err(OpRefusal::LockLost),
            Some(locked)
                if token != Some(locked) && matches!(job.ask.op, ValueOp::Write { .. }) =>
            {
                Err(OpRefusal::Locked)
            }
            _ => Ok(true),
        }
    }

    /// Whether a session has expired, as far as this node knows.
    pub(super) fn is_over(&self, session: SessionId) -> bool {
        self.has_ended(session.node, session.opened)
    }

    /// Whether the node's session that was opened at this Raft index has ended, as far as this node
    /// knows.
    pub(super) fn has_ended(&self, node: NodeId, opened: u64) -> bool {
        match self.consensus.session_of(node) {
            Some(newest) => newest > opened,
            None => self.consensus.applied_index() >= opened,
        }
    }

    /// Retries the operation once this node has applied the entry that granted its lock.
    fn ask_later(&self, job: OwnerOp) {
        let Some(proof) = job.ask.proof else { return job.refuse(OpRefusal::NotOwner) };
        let (consensus, shared) = (self.consensus.clone(), self.shared.clone());
        self.runtime.spawn(async move {
            let until = job.deadline.min(Instant::now() + APPLY);
            if !consensus.wait_applied(proof.token, until).await {
                let why = "the primary has not yet applied the lock grant";
                return job.refuse(OpRefusal::Unavailable(why.into()));
            }
            if let Err(ShardInput::Ask(job)) = shared.put(ShardInput::Ask(Box::new(job))) {
                job.refuse(OpRefusal::Unavailable("the primary is overloaded".into()));
            }
        });
    }

    /// Retries the operation once its key is unlocked, or after [`LOCK_RELEASE_TIMEOUT`].
    fn ask_unlocked(&self, mut job: OwnerOp, now: Instant) {
        let until = *job.unlocked_by.get_or_insert(now + RELEASE);
        let (consensus, shared) = (self.consensus.clone(), self.shared.clone());
        self.runtime.spawn(async move {
            let mut applied = consensus.applied();
            let released = async {
                while consensus.write_locked(&job.ask.key).is_some()
                    && applied.changed().await.is_ok()
                {}
            };
            // The retry checks the lock again, whether or not this times out.
            let _ = tokio::time::timeout_at(until.into(), released).await;
            if let Err(ShardInput::Ask(job)) = shared.put(ShardInput::Ask(Box::new(job))) {
                job.refuse(OpRefusal::Unavailable("the primary is overloaded".into()));
            }
        });
    }

    fn decide(
        &mut self,
        shard: ShardId,
        job: &OwnerOp,
        epoch: u64,
        now: Instant,
    ) -> Result<OpDecision, StoreError> {
        let copy = self.copies.get(&shard).expect("a served shard should have a replica");
        let seq = copy.replica.next_seq();
        let (room, staging) = match job.ask.op {
            ValueOp::Write { .. } => self.room(&job.ask.key.user, now),
            ValueOp::Row(ref asked) if !asked.op.reads() => self.room(&asked.user, now),
            _ => (0, 0),
        };
        let next = NextRecord {
            epoch,
            seq,
            now: self.ms(now),
            room: &|_| room,
            staging,
            space: &|bytes| self.store.has_space(bytes),
        };
        self.store.decide(shard, &job.ask, &job.body, &next)
    }

    fn decided(&mut self, shard: ShardId, job: OwnerOp, decision: OpDecision, now: Instant) {
        match decision {
            // Logging the record anyway would fail the replica, and reads with it.
            OpDecision::Append(_) | OpDecision::Fence(_)
                if !self.store.has_log_space(job.body.len() as u64) =>
            {
                job.refuse(OpRefusal::NoSpace);
            }
            OpDecision::Answer(answer) => {
                // The primary may have changed since the first check.
                match self.serves(shard) {
                    Some(_) => self.answer(job, answer, now),
                    None => job.refuse(OpRefusal::NotOwner),
                }
            }
            OpDecision::Append(body) => {
                self.spend(&job.ask, job.body.len());
                self.append(shard, body, OnceLogged::Write(job), now);
            }
            OpDecision::Fence(body) => self.append(shard, body, OnceLogged::Again(job), now),
            OpDecision::After(seq) => {
                if let Some(copy) = self.copies.get_mut(&shard) {
                    copy.jobs.wait_for(seq, job);
                }
            }
            OpDecision::Read(plan) => self.read(shard, job, plan),
            OpDecision::Row(answer, places, skip) => {
                self.answer_row(shard, job, answer, (&places, skip), now);
            }
        }
    }

    /// Sends the reply, unless it would reveal a new version during a read lease. In that case the
    /// operation is retried when the lease expires. A watch is granted a lease.
    pub(super) fn answer(&mut self, job: OwnerOp, answer: OwnerAnswer, now: Instant) {
        let (version, node) = match (&answer, &job.ask.op) {
            (OwnerAnswer::Written(written), ValueOp::Write { id, .. }) => {
                (written.version, Some(id.session.node))
            }
            (OwnerAnswer::Stat(stat), ValueOp::Watch { node }) => (stat.version, Some(*node)),
            (OwnerAnswer::Stat(stat), _) => (stat.version, None),
            _ => return job.answer(answer, Bytes::new()),
        };
        if let Some(until) = self.promises.hold_back(&job.ask.key, version, node, now) {
            return self.ask_at(until, job);
        }
        match (answer, &job.ask.op) {
            (OwnerAnswer::Stat(stat), ValueOp::Watch { node }) => {
                self.promises.make(&job.ask.key, stat.version, *node, now);
                job.answer(OwnerAnswer::Watched(stat), Bytes::new());
            }
            (answer, _) => job.answer(answer, Bytes::new()),
        }
    }

    fn ask_at(&self, at: Instant, job: OwnerOp) {
        let shared = self.shared.clone();
        self.runtime.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            if let Err(ShardInput::Ask(job)) = shared.put(ShardInput::Ask(Box::new(job))) {
                job.refuse(OpRefusal::Unavailable("the primary is overloaded".into()));
            }
        });
    }

    fn append(&mut self, shard: ShardId, body: Bytes, logged: OnceLogged, now: Instant) {
        let refused = self.write(shard, body, logged, now);
        let (Some(job), Some(copy)) = (refused, self.copies.get_mut(&shard)) else { return };
        copy.jobs.block(job);
    }

    /// Reads on a blocking thread, and then checks that this node is still the primary.
    fn read(&self, shard: ShardId, job: OwnerOp, plan: ReadPlan) {
        let (store, shared) = (self.store.clone(), self.shared.clone());
        let consensus = self.consensus.clone();
        let epoch = shared.serving(shard);
        self.runtime.spawn_blocking(move || {
            let read = store.read(shard, &plan);
            let serves = shared.serving(shard) == epoch && consensus.owns(shard, epoch);
            match read {
                Ok((answer, bytes)) if serves => job.answer(answer, bytes),
                Ok(_) => job.refuse(OpRefusal::NotOwner),
                Err(error) => {
                    job.refuse(OpRefusal::NotOwner);
                    let _ = shared.put(ShardInput::Damaged(shard, error));
                }
            }
        });
    }

    /// Expires rows and staged bytes, retries replicas that ran out of space, and starts
    /// checkpoints.
    pub(super) fn tidy(&mut self, now: Instant) {
        self.tidy_rows(now);
        let served: Vec<ShardId> =
            self.copies.keys().copied().filter(|shard| self.shared.serving(*shard) > 0).collect();
        for shard in served {
            let overdue = self.store.overdue(shard, self.ms(now), &|session| self.is_over(session));
            match overdue {
                Ok(Some(body)) => {
                    let _ = self.write(shard, body, OnceLogged::Own, now);
                }
                Ok(None) => {}
                Err(error) => self.copy_failed(shard, &error, now),
            }
        }
        let again: Vec<ShardId> = self
            .copies
            .iter_mut()
            .filter(|(_, copy)| copy.retry_at.is_some_and(|at| now >= at))
            .map(|(shard, copy)| {
                copy.retry_at = None;
                *shard
            })
            .collect();
        for shard in again {
            self.resume(shard, now);
        }
        self.store.rest();
        self.show();
        self.checkpoint(now);
    }

    fn show(&self) {
        let mine: Vec<_> = self
            .copies
            .keys()
            .filter_map(|id| self.table.get(*id))
            .filter(|s| s.owner == self.me)
            .collect();
        let lacks = |shard: &&&std::sync::Arc<ShardEntry>| {
            !shard.targets.iter().all(|node| shard.in_sync.contains(node))
        };
        let failed = self.copies.values().filter(|copy| copy.retry_at.is_some()).count();
        self.gauges.show(&StateFigures {
            free: self.store.free(),
            owned: mine.len(),
            lacking: mine.iter().filter(lacks).count(),
            failed: if self.failed.is_some() { self.copies.len() } else { failed },
        });
    }

    fn checkpoint(&mut self, now: Instant) {
        let due = now.saturating_duration_since(self.checkpointed) >= super::driver::CHECKPOINT;
        // A checkpoint frees the space of deleted values.
        let wanted = due || self.store.wants_checkpoint() || !self.store.has_space(0);
        if self.failed.is_some() || self.checkpointing || !wanted {
            return;
        }
        (self.checkpointed, self.checkpointing) = (now, true);
        let (store, shared, ms) = (self.store.clone(), self.shared.clone(), self.ms(now));
        let life = self.life;
        let made = self.runtime.spawn_blocking(move || store.checkpoint(ms));
        self.runtime.spawn(async move {
            let made = made.await.unwrap_or_else(|error| Err(StoreError::Log(error.to_string())));
            shared.put_surely(ShardInput::Checkpoint(life, made)).await;
        });
    }

    pub(super) fn checkpointed(&mut self, done: super::driver::CheckpointOutcome, now: Instant) {
        debug_assert!(self.checkpointing, "finished a checkpoint that was not started");
        self.checkpointing = false;
        match done {
            Ok((compacted, failed)) => {
                for (shard, through) in compacted {
                    if let Some(copy) = self.copies.get_mut(&shard) {
                        copy.replica.compacted(through);
                    }
                }
                for error in failed {
                    if let StoreError::Copy { shard, .. } = &error {
                        self.copy_failed(*shard, &error, now);
                    }
                }
            }
            // Nothing is lost: the log has every record, and the checkpoint is retried soon.
            Err(StoreError::Full) => {
                tracing::warn!("failed to write a checkpoint: the disk is full; the log is kept")
            }
            Err(error) => self.copy_failed(ShardId(0), &error, now),
        }
    }

    /// Handles corruption that a read has found.
    pub(super) fn damaged(&mut self, shard: ShardId, error: &StoreError, now: Instant) {
        // The replica may have been rebuilt since the read.
        if self.store.opened(shard).is_ok_and(|opened| opened.damage.is_some()) {
            self.copy_failed(shard, error, now);
        }
    }
}

/// Whether an operation may append to the log.
fn changes(op: &ValueOp) -> bool {
    match op {
        ValueOp::Write { .. } => true,
        ValueOp::Row(asked) => !asked.op.reads(),
        _ => false,
    }
}
