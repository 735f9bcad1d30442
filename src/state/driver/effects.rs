//! Performs the effects of the replicas: log writes, messages and proposals.

use std::time::{Duration, Instant};

use faasm_util::clock;
use faasm_wire::protocol::PROTOCOL_0_4;
use faasm_wire::state::replicas::ReplicaEpoch;
use faasm_wire::state::shards::{ShardChange, ShardId};
use faasm_wire::state::{OpRejection, OwnerResponse, ValueOp};

use super::pending_ops::{AfterCommit, PendingOp};
use super::{ShardDriver, ShardInput};
use crate::replica::{ReplicaEffect, ReplicaEvent, ReplicaRecord, WriteResult};
use crate::store::{self, LogWrite, StoreError, UnreplayedData};

/// After this timeout, the outcome of a proposal is indeterminate.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of rounds of effects after which the driver returns to its inbox.
const MAX_ROUNDS: usize = 8;

impl ShardDriver {
    /// Performs the effects of all replicas, in rounds. The records logged in one round share an
    /// fsync. Returns whether effects may remain.
    pub(super) fn run_effects(&mut self, now: Instant) -> bool {
        self.rounds_left = MAX_ROUNDS;
        self.continue_effects(now)
    }

    /// Continues [`Self::run_effects`], which stops whenever it has prepared a commit.
    pub(super) fn continue_effects(&mut self, now: Instant) -> bool {
        while self.finish_round(now) && self.rounds_left > 0 {
            self.rounds_left -= 1;
            if !self.start_round(now) {
                return !self.finish_round(now);
            }
        }
        true
    }

    /// Flushes the replicas that have handled events, and returns whether there were any.
    fn start_round(&mut self, now: Instant) -> bool {
        self.run_due_exports(now);
        let mut shards = std::mem::take(&mut self.dirty);
        shards.sort_unstable();
        shards.dedup();
        for shard in &shards {
            let effects = self.flush_replica(*shard, now);
            if !effects.is_empty() {
                self.after_sync.push((*shard, effects));
            }
        }
        if std::mem::take(&mut self.has_new_doubts) {
            self.save_doubts();
        }
        // Send before the fsync, so that the other nodes write in parallel.
        self.send_messages();
        self.start_commit();
        !shards.is_empty()
    }

    /// Performs what has waited for the round's commit. Returns `false` if a commit is pending.
    fn finish_round(&mut self, now: Instant) -> bool {
        while self.commit.is_none() {
            self.start_rebuilds(now);
            if self.after_sync.is_empty() {
                return true;
            }
            for (shard, effects) in std::mem::take(&mut self.after_sync) {
                for effect in effects {
                    self.run_effect(shard, effect, now);
                }
            }
            self.send_messages();
            self.start_commit();
        }
        false
    }

    /// Whether the replicas wait for a commit, or for the effects behind one.
    pub(super) fn is_in_round(&self) -> bool {
        self.commit.is_some() || !self.after_sync.is_empty()
    }

    /// Performs a replica's effects up to the first that needs its log to be durable, and returns
    /// the rest.
    fn flush_replica(&mut self, shard: ShardId, now: Instant) -> Vec<ReplicaEffect> {
        let Some(hosted) = self.replicas.get_mut(&shard) else { return Vec::new() };
        (hosted.dirty, hosted.failed_since_flush) = (false, false);
        let mut effects = hosted.replica.flush(now).into_iter();
        if let Some(doubt) = hosted.replica.take_new_doubt() {
            if self.store.set_doubt(shard, doubt) {
                self.stale_witnesses.insert(shard);
            }
            self.has_new_doubts = true;
        }
        let epoch = hosted.replica.serving_epoch();
        let primary_epoch = hosted.replica.primary_epoch();
        if primary_epoch != std::mem::replace(&mut hosted.primary_epoch, primary_epoch) {
            if let Some(epoch) = primary_epoch {
                self.shared.history.record_epoch(shard, epoch);
            }
            // Keep tracking the unapplied records if serving merely pauses, as in a failed
            // handover: they commit later, and new writes must follow them.
            let _ = self.store.clear_unapplied(shard);
        }
        let previous = self.shared.serving(shard);
        if epoch.unwrap_or(0) != previous {
            self.shared.set_serving(shard, epoch.unwrap_or(0));
            self.on_serving_changed(shard, epoch);
        }
        let mut logged = false;
        while let Some(effect) = effects.next() {
            let is_immediate = match effect {
                ReplicaEffect::Append { .. } | ReplicaEffect::Truncate { .. } => {
                    logged = true;
                    true
                }
                ReplicaEffect::Send { .. } | ReplicaEffect::Propose(_) => true,
                _ => !logged,
            };
            if !is_immediate {
                return std::iter::once(effect).chain(effects).collect();
            }
            self.run_effect(shard, effect, now);
        }
        Vec::new()
    }

    /// The store itself records that a replica has become suspect. If saving the end of that fails,
    /// the replica is merely suspect again after a restart, but it must not have witnesses then.
    pub(super) fn save_doubts(&mut self) {
        match self.store.save_doubts() {
            Ok(()) => self.stale_witnesses.clear(),
            Err(error) => {
                tracing::warn!(%error, "failed to record which replicas are suspect; it will be retried");
            }
        }
    }

    /// Handles this node starting or ceasing to serve a shard.
    fn on_serving_changed(&mut self, shard: ShardId, epoch: Option<u64>) {
        match epoch {
            Some(epoch) => {
                tracing::debug!(%shard, epoch, "started serving the shard");
                self.leases.start_grace_period(shard, clock::now());
            }
            None => {
                tracing::debug!(%shard, "stopped serving the shard");
                if let Some(hosted) = self.replicas.get_mut(&shard) {
                    hosted.ops.reject_all();
                }
            }
        }
    }

    /// Performs an effect, once the records that it depends on have been applied.
    pub(super) fn run_effect(&mut self, shard: ShardId, effect: ReplicaEffect, now: Instant) {
        if let Some(effect) = self.pace_effect(shard, effect, now)
            && let Some(effect) = self.defer_effect(shard, effect)
        {
            self.perform_effect(shard, effect, now);
        }
    }

    pub(super) fn perform_effect(&mut self, shard: ShardId, effect: ReplicaEffect, now: Instant) {
        if effect.changes_log() && self.has_failed_since_flush(shard) {
            return;
        }
        match effect {
            ReplicaEffect::Append { op, records } => {
                let bytes: usize = records.iter().map(|record| record.body.len()).sum();
                let is_serving = self.shared.serving(shard) > 0;
                // The disk's reserve is for operations that free space on the shards that this node
                // serves. A new primary's empty first record is exempt, since reads wait for it.
                let is_follower_data = !is_serving && bytes > 0;
                if is_follower_data && !self.store.has_space_for_replication(bytes as u64) {
                    return self.fail_replica(shard, &StoreError::Full, now);
                }
                self.queue_append(shard, op, records);
            }
            ReplicaEffect::Truncate { op, after } => {
                self.writes.push(LogWrite::Truncate(shard, after));
                self.synced.push((shard, op));
            }
            ReplicaEffect::Apply { through } => self.apply(shard, through, now),
            ReplicaEffect::Send { to, message, body } => {
                let is_in_sync =
                    self.table.get(shard).is_some_and(|entry| entry.in_sync.contains(&to));
                let body = if is_in_sync { self.omitted.omit(to, &message, body) } else { body };
                self.outbound.push(to, message, body);
            }
            ReplicaEffect::Read { to, round, from, bytes } => {
                match self.store.read_log(shard, from, bytes) {
                    Ok(records) => {
                        let records = records.into_iter().map(to_replica_record).collect();
                        self.notify(shard, ReplicaEvent::Read { to, round, from, records }, now);
                    }
                    // The replica repeats the read. By then, a checkpoint has removed the records.
                    Err(StoreError::InvalidRequest(reason)) => {
                        tracing::warn!(%shard, %to, reason, "cannot send damaged records to a replica");
                    }
                    Err(error) => self.fail_replica(shard, &error, now),
                }
            }
            ReplicaEffect::CompleteWrite { ticket, outcome } => {
                self.on_settled(shard, ticket, outcome, now)
            }
            ReplicaEffect::Propose(change) => self.propose(change),
            ReplicaEffect::Export { to, round, number, request, lacks_quorum } => {
                let unreplayed = self.unreplayed_data(lacks_quorum);
                match self.store.export(shard, &request, unreplayed, self.elapsed_ms(now)) {
                    Ok(part) => {
                        self.on_exported((to, shard), (&request, &part), lacks_quorum, now);
                        self.notify(shard, ReplicaEvent::Exported { to, round, number, part }, now);
                    }
                    // The request is invalid, or has come too early.
                    Err(StoreError::InvalidRequest(reason)) => {
                        tracing::warn!(%shard, %to, reason, "rejected an export request");
                        self.exports.finish((to, shard));
                    }
                    Err(error) => self.fail_replica(shard, &error, now),
                }
            }
            ReplicaEffect::ImportBegin { round, base } => {
                if self.table.get(shard).is_some_and(|entry| entry.in_sync.contains(&self.me)) {
                    tracing::warn!(%shard, "rebuilding a replica that is in the in-sync set");
                }
                self.queue_import(shard, round, (base.epoch.0, base.seq));
            }
            ReplicaEffect::Import { round, part } => {
                let imported = self.store.import(shard, &part);
                self.on_imported(shard, round, imported, now);
            }
            ReplicaEffect::Compact { through } => {
                if let Err(error) = self.store.allow_compaction(shard, through) {
                    self.fail_replica(shard, &error, now);
                }
            }
            ReplicaEffect::ConfirmTable { revision } => self.confirm_table(shard, revision),
            ReplicaEffect::Discard => self.discard(shard, now),
        }
    }

    fn on_settled(&mut self, shard: ShardId, ticket: u64, outcome: WriteResult, now: Instant) {
        let Some(hosted) = self.replicas.get_mut(&shard) else { return };
        let seq = match outcome {
            WriteResult::Committed { seq } => Some(seq),
            WriteResult::Indeterminate => None,
        };
        let Some((logged, written)) = hosted.ops.take_settled(ticket, seq) else { return };
        let unblocked = hosted.ops.take_blocked();
        match (logged, written) {
            (AfterCommit::Nothing, _) => {}
            // Sending fails only if the requester has gone.
            (AfterCommit::Report(reply), _) => drop(seq.map(|seq| reply.send(seq))),
            // Only a fencing token was logged, so the operation itself has had no effect.
            (AfterCommit::Retry(op), _)
                if seq.is_none() && !matches!(op.request.op, ValueOp::Row(_)) =>
            {
                op.reject(OpRejection::NotOwner)
            }
            (AfterCommit::Reply(op) | AfterCommit::Retry(op), _) if seq.is_none() => {
                let reason = "the shard's primary changed before the write was durable";
                op.reject(OpRejection::Unavailable(reason.into()));
            }
            (AfterCommit::Reply(op), Some(written)) if self.ports.consensus.session_is_live() => {
                self.reply(op, OwnerResponse::Written(written), now);
            }
            // Decide again. For a write, this finds the reply that is kept for retries.
            (AfterCommit::Reply(op) | AfterCommit::Retry(op), _) => self.handle_op(op, now),
        }
        for op in unblocked {
            self.handle_op(op, now);
        }
    }

    fn send_messages(&mut self) {
        self.stale_witnesses.iter().for_each(|shard| self.outbound.discard(*shard));
        let network = &self.ports.network;
        self.outbound.send(|to, batch, body| network.send(to, batch, body));
    }

    /// A primary replays its log only once it has a quorum, for which it may need the importer.
    fn unreplayed_data(&self, lacks_quorum: bool) -> UnreplayedData {
        if lacks_quorum && self.ports.consensus.cluster_version().allows(PROTOCOL_0_4) {
            UnreplayedData::Send
        } else {
            UnreplayedData::Withhold
        }
    }

    fn propose(&self, change: ShardChange) {
        let (consensus, shared) = (self.ports.consensus.clone(), self.shared.clone());
        shared.history.record_proposal(&change);
        self.ports.spawn(async move {
            let deadline = clock::now() + PROPOSAL_TIMEOUT;
            let outcome = consensus.change_shard(change.clone(), deadline).await;
            shared.history.record_outcome(&change, outcome);
            shared.enqueue(ShardInput::Proposed(change, outcome)).await;
        });
    }

    /// Passes changes in the shard table to the replicas, and opens newly assigned ones.
    pub(crate) fn on_table_changed(&mut self, now: Instant) {
        let table = self.ports.consensus.shards();
        let changed = table.changed_since(&self.table);
        self.table = table;
        for shard in changed {
            let Some(entry) = self.table.get(shard).cloned() else { continue };
            let is_assigned = entry.in_sync.contains(&self.me) || entry.targets.contains(&self.me);
            // A replica that was moved while this node was down is opened too, and then discarded.
            let has_data = || self.store.shard_status(shard).is_ok_and(|opened| !opened.is_new);
            if !self.replicas.contains_key(&shard) && (is_assigned || has_data()) {
                self.open_replica(shard, now);
            }
            // A node that has returned may have a copy.
            self.store.retry_repairs(shard);
            self.notify(shard, ReplicaEvent::Table(Some((*entry).clone())), now);
        }
        // A replica that was just opened may serve before the next tick.
        self.count_metadata();
    }

    /// Appends a record to a shard's log. Returns the record's operation if the replica cannot
    /// accept a write now.
    pub(super) fn write_record(
        &mut self,
        shard: ShardId,
        body: bytes::Bytes,
        logged: AfterCommit,
        now: Instant,
    ) -> Option<PendingOp> {
        let hosted = self.replicas.get_mut(&shard)?;
        let ticket = hosted.ops.issue_ticket(logged);
        if !std::mem::replace(&mut hosted.dirty, true) {
            self.dirty.push(shard);
        }
        match hosted.replica.write(ticket, body.clone()) {
            Ok(seq) => {
                let record = store::ShardRecord { epoch: 0, seq, body };
                if let Err(error) = self.store.track_logged(shard, &record) {
                    self.fail_replica(shard, &error, now);
                }
                None
            }
            Err(_) => hosted.ops.cancel_ticket(ticket),
        }
    }
}

fn to_replica_record(record: store::ShardRecord) -> ReplicaRecord {
    ReplicaRecord { epoch: ReplicaEpoch(record.epoch), seq: record.seq, body: record.body }
}
