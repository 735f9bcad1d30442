//! Performs the effects of the replicas: log writes, messages, proposals and recovery from
//! failures.

use std::time::{Duration, Instant};

use super::copy::ShardCopy;
use super::driver::{ShardDriver, ShardInput};
use super::pending_ops::{OnceLogged, OwnerOp};
use super::replica::{
    OpenedLog, ProposalOutcome, ReplicaEffect, ReplicaEvent, ReplicaRecord, ShardReplica,
    WriteResult,
};
use super::store::{self, LogWrite, StoreError};
use crate::net::ServiceId;
use crate::wire::consensus::CommandResponse;
use crate::wire::replicas::{LogPoint, ReplicaTerm};
use crate::wire::shards::{ShardChange, ShardCommand, ShardEntry, ShardId};
use crate::wire::state::{OpRefusal, OwnerAnswer};

/// After this timeout, the outcome of a proposal is indeterminate.
const PROPOSE: Duration = Duration::from_secs(5);
/// A round with fewer records does not delay the next batch.
const FEW: u32 = 4;
/// Each record of a round delays the next batch by this much, up to [`MAX_BATCHING_DELAY`].
const RECORD: Duration = Duration::from_micros(15);
const GATHER: Duration = Duration::from_millis(1);
/// The initial delay before a replica is retried after the disk was full.
const RETRY: Duration = Duration::from_secs(5);
const DOUBLINGS: u32 = 5;
/// The number of rounds of effects after which the driver returns to its inbox.
const ROUNDS: usize = 8;

impl ShardDriver {
    /// Performs the effects of all replicas. The records logged in one round share an fsync.
    /// Returns whether effects may remain.
    pub(super) fn settle(&mut self, now: Instant) -> bool {
        for _ in 0..ROUNDS {
            let mut later = Vec::new();
            let mut idle = true;
            let shards: Vec<ShardId> =
                self.copies.iter().filter(|(_, copy)| copy.dirty).map(|(id, _)| *id).collect();
            for shard in shards {
                idle = false;
                later.push((shard, self.flush(shard, now)));
            }
            // Send before the fsync, so that the other nodes write in parallel.
            self.send();
            self.sync(now);
            for (shard, effects) in later {
                for effect in effects {
                    self.effect(shard, effect, now);
                }
            }
            self.send();
            self.sync(now);
            if idle {
                return false;
            }
        }
        true
    }

    /// Performs a replica's effects up to the first that needs its log to be durable, and returns
    /// the rest.
    fn flush(&mut self, shard: ShardId, now: Instant) -> Vec<ReplicaEffect> {
        let Some(copy) = self.copies.get_mut(&shard) else { return Vec::new() };
        copy.dirty = false;
        let mut effects = copy.replica.flush(now).into_iter();
        let epoch = copy.replica.serving();
        let reign = copy.replica.reign();
        if reign != std::mem::replace(&mut copy.noted, reign) {
            if let Some(term) = reign {
                self.shared.reigns.began(shard, term);
            }
            // Keep the head if serving merely pauses, as in a failed handover: the records logged
            // by then commit later, and new writes must follow them.
            let _ = self.store.forget_head(shard);
        }
        let was = self.shared.serving(shard);
        if epoch.unwrap_or(0) != was {
            self.shared.set_serving(shard, epoch.unwrap_or(0));
            self.serving_changed(shard, epoch);
        }
        let mut logged = false;
        while let Some(effect) = effects.next() {
            let at_once = match effect {
                ReplicaEffect::Append { .. } | ReplicaEffect::Truncate { .. } => {
                    logged = true;
                    true
                }
                ReplicaEffect::Send { .. } | ReplicaEffect::Propose(_) => true,
                _ => !logged,
            };
            if !at_once {
                return std::iter::once(effect).chain(effects).collect();
            }
            self.effect(shard, effect, now);
        }
        Vec::new()
    }

    /// Handles this node starting or ceasing to serve a shard.
    fn serving_changed(&mut self, shard: ShardId, epoch: Option<u64>) {
        match epoch {
            Some(epoch) => {
                tracing::debug!(%shard, epoch, "started serving the shard");
                self.promises.begin(shard, Instant::now());
            }
            None => {
                tracing::debug!(%shard, "stopped serving the shard");
                if let Some(copy) = self.copies.get_mut(&shard) {
                    copy.jobs.refuse_all();
                }
            }
        }
    }

    pub(super) fn effect(&mut self, shard: ShardId, effect: ReplicaEffect, now: Instant) {
        let Some(effect) = self.hold_back(shard, effect) else { return };
        match effect {
            ReplicaEffect::Append { op, records } => {
                let bytes: usize = records.iter().map(|record| record.body.len()).sum();
                let serves = self.shared.serving(shard) > 0;
                // The disk's reserve is for operations that free space on the shards that this node
                // serves. A new primary's empty first record is exempt, since reads wait for it.
                let takes = !serves && bytes > 0;
                if takes && !self.store.has_space_for_others(bytes as u64) {
                    return self.copy_failed(shard, &StoreError::Full, now);
                }
                self.log(shard, op, records);
            }
            ReplicaEffect::Truncate { op, after } => {
                self.writes.push(LogWrite::Truncate(shard, after));
                self.synced.push((shard, op));
            }
            ReplicaEffect::Apply { through } => self.apply(shard, through, now),
            ReplicaEffect::Send { to, message, body } => {
                let counts = self.table.get(shard).is_some_and(|entry| entry.in_sync.contains(&to));
                let body = if counts { self.omitted.omit(to, &message, body) } else { body };
                self.post.put(to, message, body);
            }
            ReplicaEffect::Read { to, round, from, bytes } => {
                match self.store.log_read(shard, from, bytes) {
                    Ok(records) => {
                        let records = records.into_iter().map(told).collect();
                        self.tell(shard, ReplicaEvent::Read { to, round, from, records }, now);
                    }
                    Err(error) => self.copy_failed(shard, &error, now),
                }
            }
            ReplicaEffect::Settle { ticket, outcome } => self.settled(shard, ticket, outcome, now),
            ReplicaEffect::Propose(change) => self.propose(change),
            ReplicaEffect::Export { to, round, number, request } => {
                match self.store.export(shard, &request, self.ms(now)) {
                    Ok(part) => {
                        self.tell(shard, ReplicaEvent::Exported { to, round, number, part }, now);
                    }
                    // The peer sent an invalid request.
                    Err(StoreError::Misuse(why)) => {
                        tracing::warn!(%shard, %to, why, "rejected an invalid export request");
                    }
                    Err(error) => self.copy_failed(shard, &error, now),
                }
            }
            ReplicaEffect::ImportBegin { round, base } => {
                self.import_begin(shard, round, (base.term.0, base.seq));
            }
            ReplicaEffect::Import { round, part } => {
                let eaten = self.store.import(shard, &part);
                self.imported(shard, round, eaten, now);
            }
            ReplicaEffect::Compact { through } => {
                if let Err(error) = self.store.compact(shard, through) {
                    self.copy_failed(shard, &error, now);
                }
            }
            ReplicaEffect::Discard => self.discard(shard, now),
        }
    }

    fn settled(&mut self, shard: ShardId, ticket: u64, outcome: WriteResult, now: Instant) {
        let Some(copy) = self.copies.get_mut(&shard) else { return };
        let seq = match outcome {
            WriteResult::Committed { seq } => Some(seq),
            WriteResult::Lost => None,
        };
        let Some((logged, written)) = copy.jobs.settled(ticket, seq) else { return };
        let unblocked = copy.jobs.unblocked();
        match (logged, written) {
            (OnceLogged::Own, _) => {}
            (OnceLogged::Write(job), _) if seq.is_none() => {
                let why = "the shard's primary changed before the write was durable";
                job.refuse(OpRefusal::Unavailable(why.into()));
            }
            (OnceLogged::Again(job), _) if seq.is_none() => job.refuse(OpRefusal::NotOwner),
            (OnceLogged::Write(job), Some(written)) if self.consensus.session_is_live() => {
                self.answer(job, OwnerAnswer::Written(written), now);
            }
            // Decide again. For a write, this finds the reply that is kept for retries.
            (OnceLogged::Write(job) | OnceLogged::Again(job), _) => self.ask(job, now),
        }
        for job in unblocked {
            self.ask(job, now);
        }
    }

    fn send(&mut self) {
        let net = &self.net;
        self.post.send(|to, batch, body| {
            // The replicas retransmit lost messages.
            let _ = net.send(to, ServiceId::Shards, batch, body);
        });
    }

    /// Makes the round's log writes durable, and starts pending removals and rebuilds.
    fn sync(&mut self, now: Instant) {
        self.sync_log(now);
        self.renew(now);
    }

    fn sync_log(&mut self, now: Instant) {
        if self.writes.is_empty() {
            return;
        }
        let writes = std::mem::take(&mut self.writes);
        let synced = std::mem::take(&mut self.synced);
        let mut error = match self.store.write(&writes) {
            Ok(()) => {
                self.gather = Instant::now() + gathers(&writes);
                for (shard, op) in synced {
                    self.tell(shard, ReplicaEvent::Synced { op }, now);
                }
                return;
            }
            Err(error) => error,
        };
        // Every replica in the batch fails, even if only one caused the error, because the log must
        // not have gaps.
        if matches!(error, StoreError::Misuse(_)) {
            error = StoreError::Log(error.to_string());
        }
        let mut shards: Vec<ShardId> = synced.into_iter().map(|(shard, _)| shard).collect();
        shards.dedup();
        for shard in shards {
            self.copy_failed(shard, &error, now);
        }
    }

    /// Takes a failed replica out of service, and rebuilds it from the others if the disk allows.
    pub(super) fn copy_failed(&mut self, shard: ShardId, error: &StoreError, now: Instant) {
        let why = error.to_string();
        if let StoreError::Log(_) = error {
            if self.failed.is_none() {
                tracing::error!(
                    why,
                    "the write-ahead log failed; all replicas on this node are out of service"
                );
                self.shared.fail(&why);
            }
            self.failed = Some(why.clone());
            return self.tell_all_failed(&why, now);
        }
        tracing::error!(%shard, why, "the replica failed and is out of service");
        self.tell(shard, ReplicaEvent::Failed(why), now);
        if matches!(error, StoreError::Full) {
            return self.retry(shard, now);
        }
        self.reopen(shard, now);
    }

    fn retry(&mut self, shard: ShardId, now: Instant) {
        if let Some(copy) = self.copies.get_mut(&shard) {
            copy.retry_at = Some(now + RETRY * (1 << copy.retries.min(DOUBLINGS)));
            copy.retries += 1;
        }
    }

    /// Resumes a replica with the data that it has, if disk space is available again. An in-sync
    /// replica is never wiped to free space: if all replicas' disks were full at once, the values
    /// would be lost.
    pub(super) fn resume(&mut self, shard: ShardId, now: Instant) {
        let entry = self.table.get(shard);
        let owns = entry.is_some_and(|entry| entry.owner == self.me);
        let counts = entry.is_none_or(|entry| entry.in_sync.contains(&self.me));
        // A follower needs space beyond the reserve, or it would stall the next write again. A
        // primary resumes with any space, because reads depend on it.
        let has_room = if owns { self.store.free() > 0 } else { self.store.has_space(0) };
        if !has_room {
            self.give_up_applying(shard, now);
            // This replica may be what fills the disk. If it is not in sync, it can be rebuilt from
            // the others.
            if !counts && let Err(error) = self.store.wipe(shard, true) {
                tracing::warn!(%shard, %error, "failed to remove a replica to free disk space");
            }
            return self.retry(shard, now);
        }
        self.give_up_applying(shard, now);
        match self.store.opened(shard) {
            Ok(opened) if opened.damage.is_none() => {
                self.tell(shard, ReplicaEvent::Reopened(found(&opened)), now);
            }
            _ => self.reopen(shard, now),
        }
    }

    /// Reopens a failed replica. Unless it is intact, it is wiped and rebuilt from the others.
    pub(super) fn reopen(&mut self, shard: ShardId, now: Instant) {
        self.give_up_applying(shard, now);
        // A replica that failed because the disk was full is intact, and the other disks may be
        // full too.
        let whole = self.store.opened(shard).ok();
        if whole.as_ref().is_some_and(|opened| opened.damage.is_some())
            && self.is_only_replica(shard)
        {
            return;
        }
        let whole = whole.filter(|opened| !opened.blank && opened.damage.is_none());
        match whole.map_or_else(|| self.store.wipe(shard, true), Ok) {
            Ok(opened) => self.tell(shard, ReplicaEvent::Reopened(found(&opened)), now),
            Err(error) => {
                tracing::error!(%shard, %error, "failed to remove a corrupt replica");
                self.retry(shard, now);
            }
        }
    }

    /// Whether no other node has the shard's data. Such a replica is never wiped when it is
    /// corrupt: it could not be rebuilt, and most of its values are intact.
    fn is_only_replica(&self, shard: ShardId) -> bool {
        self.table.get(shard).is_some_and(|entry| entry.in_sync == [self.me])
    }

    fn tell_all_failed(&mut self, why: &str, now: Instant) {
        let shards: Vec<ShardId> = self.copies.keys().copied().collect();
        for shard in shards {
            self.tell(shard, ReplicaEvent::Failed(why.to_owned()), now);
        }
    }

    fn propose(&self, change: ShardChange) {
        let (consensus, shared) = (self.consensus.clone(), self.shared.clone());
        shared.reigns.proposes(&change);
        self.runtime.spawn(async move {
            let command = ShardCommand { changes: vec![change.clone()] };
            let made = consensus.change_shards(command, Instant::now() + PROPOSE).await;
            let outcome = match made.map(|applied| applied.response) {
                Ok(CommandResponse::Done) => ProposalOutcome::Done,
                Ok(_) => ProposalOutcome::Refused,
                Err(_) => ProposalOutcome::Unknown,
            };
            shared.reigns.proposed(&change, outcome);
            shared.put_surely(ShardInput::Proposed(change, outcome)).await;
        });
    }

    /// Passes changes in the shard table to the replicas, and opens newly assigned ones.
    pub(super) fn table_changed(&mut self, now: Instant) {
        let table = self.consensus.shards();
        let changed = table.changed_since(&self.table);
        self.table = table;
        for shard in changed {
            let Some(entry) = self.table.get(shard).cloned() else { continue };
            let named = entry.in_sync.contains(&self.me) || entry.targets.contains(&self.me);
            if !self.copies.contains_key(&shard) {
                if named {
                    self.open(shard, &entry, now);
                } else if self.store.opened(shard).is_ok_and(|opened| !opened.is_new) {
                    // The replica was moved to another node while this one was down.
                    self.discard(shard, now);
                }
            }
            self.tell(shard, ReplicaEvent::Table(Some((*entry).clone())), now);
        }
    }

    fn open(&mut self, shard: ShardId, entry: &ShardEntry, now: Instant) {
        // Finish any pending removal of this shard's previous replica first.
        self.renew(now);
        let mut opened = match self.store.opened(shard) {
            Ok(opened) => opened,
            Err(error) => {
                tracing::error!(%shard, %error, "failed to open the replica");
                return;
            }
        };
        // A shard that is missing from an existing store was never written here. But if the store
        // is newer than the node, the previous store was lost and may have held the shard.
        let lost = opened.is_new
            && self.store.is_new()
            && self.start.0 > 1
            && entry.revision > 1
            && entry.in_sync.contains(&self.me);
        if let Some(why) = opened.damage.as_ref().filter(|_| self.is_only_replica(shard)) {
            tracing::error!(%shard, why, "the only replica of the shard is corrupt and is not served");
        } else if lost || opened.damage.is_some() {
            let why = opened.damage.take().unwrap_or_else(|| "its files are missing".into());
            tracing::error!(%shard, why, "rebuilding the replica from the other nodes");
            match self.store.wipe(shard, true) {
                Ok(wiped) => opened = wiped,
                Err(error) => {
                    tracing::error!(%shard, %error, "failed to remove a corrupt replica");
                    return;
                }
            }
        }
        let mut replica = ShardReplica::new(self.me, self.start, shard, &found(&opened));
        if let Some(past) = self.shared.reigns.last(shard) {
            replica.succeed(past);
        }
        self.copies.insert(shard, ShardCopy::new(replica));
        if let Some(why) = self.failed.clone() {
            self.tell(shard, ReplicaEvent::Failed(why), now);
        }
    }

    /// Appends a record to a shard's log. Returns the record's operation if the replica cannot
    /// accept a write now.
    pub(super) fn write(
        &mut self,
        shard: ShardId,
        body: bytes::Bytes,
        logged: OnceLogged,
        now: Instant,
    ) -> Option<OwnerOp> {
        let copy = self.copies.get_mut(&shard)?;
        let ticket = copy.jobs.ticket(logged);
        copy.dirty = true;
        match copy.replica.write(ticket, body.clone()) {
            Ok(seq) => {
                let record = store::ShardRecord { term: 0, seq, body };
                if let Err(error) = self.store.note(shard, &record) {
                    self.copy_failed(shard, &error, now);
                }
                None
            }
            Err(_) => copy.jobs.untake(ticket),
        }
    }
}

/// How long to delay the next batch so that it grows: about as long as the replicas need for the
/// records just logged. A single writer is not delayed.
fn gathers(writes: &[LogWrite]) -> Duration {
    let records = writes.iter().map(|write| match write {
        LogWrite::Append(_, records) => records.len(),
        LogWrite::Truncate(..) => 0,
    });
    let records = u32::try_from(records.sum::<usize>()).unwrap_or(u32::MAX);
    if records < FEW { Duration::ZERO } else { RECORD.saturating_mul(records).min(GATHER) }
}

fn told(record: store::ShardRecord) -> ReplicaRecord {
    ReplicaRecord { term: ReplicaTerm(record.term), seq: record.seq, body: record.body }
}

fn found(opened: &store::OpenedShard) -> OpenedLog {
    let point = |(term, seq)| LogPoint { term: ReplicaTerm(term), seq };
    OpenedLog {
        before: point(opened.before),
        starts: opened.starts.iter().map(|(term, seq)| (ReplicaTerm(*term), *seq)).collect(),
        last: opened.last,
        applied: opened.applied,
        blank: opened.blank,
    }
}
