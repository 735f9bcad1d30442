//! The follower role: appends the primary's records, acknowledges them when they are durable, and
//! applies them when they are committed.

use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::MalformedMessage;
use faasm_wire::state::replicas::{
    LogPoint, MAX_BODY, ReplicaEpoch, ReplicaMessage, ReplicaMessageKind, ReplicaRecordHeader,
};

use super::common::{MergeOutcome, ReplicaCore, split_records};
use super::doubt::ACCEPTED_STATUS;
use super::event::{ReplicaEffect, ReplicaRecord};
use super::import::ReplicaImport;
use super::window::{concat_bodies, count_fitting, record_header};

/// How often a follower announces itself until the primary contacts it.
const HELLO_INTERVAL: Duration = Duration::from_millis(300);

pub struct ReplicaFollower {
    /// Set by the first valid message from the primary.
    primary: Option<NodeId>,
    /// The primary's current round with this follower. Messages from older rounds are ignored.
    pub round: u64,
    /// The log is known to match the primary's up to this record.
    matched: u64,
    /// The highest commit point that the primary has reported.
    primary_commit: u64,
    /// The last record acknowledged in this round.
    acked: Option<u64>,
    /// Whether to send an acknowledgement even if nothing new is durable.
    pub ack_due: bool,
    next_hello: Instant,
    pub import: Option<ReplicaImport>,
    /// The pending log read for a new primary's `Fetch`: the node, its round, and the record after
    /// which the tail starts.
    pending_tail: Option<(NodeId, u64, LogPoint)>,
}

impl ReplicaFollower {
    pub fn new(now: Instant) -> Self {
        Self {
            primary: None,
            round: 0,
            matched: 0,
            primary_commit: 0,
            acked: None,
            ack_due: false,
            next_hello: now,
            import: None,
            pending_tail: None,
        }
    }

    /// Forgets the primary if the table has moved to a newer epoch.
    pub fn on_table_changed(&mut self, core: &ReplicaCore, now: Instant) {
        let primary = core.table.as_ref().map(|table| (table.owner, table.epoch));
        let known = self.primary.map(|primary| (primary, core.max_epoch.shard_epoch()));
        if known != primary
            && primary.is_some_and(|(_, epoch)| epoch > core.max_epoch.shard_epoch())
        {
            self.primary = None;
            self.next_hello = now + HELLO_INTERVAL;
        }
    }

    /// Announces a newly started follower as soon as the primary is reachable.
    pub fn on_connected(&mut self, core: &mut ReplicaCore, now: Instant, node: NodeId) {
        if core.table.as_ref().is_some_and(|table| table.owner == node) {
            self.send_hello(core, now);
        }
    }

    pub fn tick(&mut self, core: &mut ReplicaCore, now: Instant) {
        if now >= self.next_hello {
            self.send_hello(core, now);
        }
    }

    fn send_hello(&mut self, core: &mut ReplicaCore, now: Instant) {
        self.next_hello = now + HELLO_INTERVAL;
        let Some(table) = &core.table else { return };
        if self.primary.is_none() {
            let (to, epoch) = (table.owner, ReplicaEpoch::new(table.epoch, Incarnation(0), 0));
            core.send(to, epoch, 0, ReplicaMessageKind::Hello, Bytes::new());
        }
    }

    /// Returns whether a message is from the current primary and round. If it is, adopts its epoch
    /// and round, which fences older ones.
    fn accept_sender(
        &mut self,
        core: &mut ReplicaCore,
        from: NodeId,
        epoch: ReplicaEpoch,
        round: u64,
    ) -> bool {
        let Some(table) = &core.table else { return false };
        let is_primary = epoch.shard_epoch() > table.epoch
            || (epoch.shard_epoch() == table.epoch && from == table.owner);
        if !is_primary || epoch < core.max_epoch || epoch < core.log.last().epoch {
            return false;
        }
        if epoch > core.max_epoch || self.primary != Some(from) {
            core.max_epoch = epoch;
            let (next_hello, import) = (self.next_hello, self.import.take());
            *self = Self { primary: Some(from), import, ..Self::new(next_hello) };
        }
        if round < self.round {
            return false;
        }
        if round > self.round {
            (self.round, self.acked) = (round, None);
        }
        true
    }

    /// Handles a message from a node that claims to be the primary.
    pub fn handle_message(
        &mut self,
        core: &mut ReplicaCore,
        from: NodeId,
        message: ReplicaMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let ReplicaMessage { epoch, round, kind, .. } = message;
        let is_from_primary = matches!(
            kind,
            ReplicaMessageKind::Probe
                | ReplicaMessageKind::Fetch(_)
                | ReplicaMessageKind::Append { .. }
                | ReplicaMessageKind::BeginDiff { .. }
                | ReplicaMessageKind::DiffPart { .. }
        );
        if !is_from_primary || !self.accept_sender(core, from, epoch, round) {
            return Ok(());
        }
        if let ReplicaMessageKind::Append { prev, commit, .. } = kind
            && prev.epoch == epoch
            && prev.seq <= commit
        {
            core.committed_elsewhere = core.committed_elsewhere.max(commit);
        }
        if let Some(reason) = core.failure.clone() {
            core.send(from, epoch, round, ReplicaMessageKind::Failed { reason }, Bytes::new());
            return Ok(());
        }
        match kind {
            ReplicaMessageKind::Probe => {
                let status = if core.is_accepted() { ACCEPTED_STATUS } else { core.log_summary() };
                core.send(from, epoch, round, ReplicaMessageKind::Position(status), Bytes::new());
            }
            ReplicaMessageKind::Fetch(status) => {
                self.pending_tail = core.common_point(&status).map(|prev| (from, round, prev));
                match self.pending_tail {
                    None => {
                        core.send(from, epoch, round, ReplicaMessageKind::TailGone, Bytes::new())
                    }
                    Some((to, round, prev)) => {
                        let (from, bytes) = (prev.seq + 1, MAX_BODY);
                        core.effects.push(ReplicaEffect::Read { to, round, from, bytes });
                    }
                }
            }
            ReplicaMessageKind::Append { prev, records: heads, commit, compact_through } => {
                let records = parse_records(epoch, prev, &heads, &body)?;
                self.append(core, prev, records);
                self.primary_commit = self.primary_commit.max(commit);
                if compact_through > 0 {
                    let through = compact_through.min(core.applied);
                    core.effects.push(ReplicaEffect::Compact { through });
                }
            }
            ReplicaMessageKind::BeginDiff { base } => self.on_import_begin(core, from, base),
            ReplicaMessageKind::DiffPart { number } => self.on_import_part(core, number, body),
            _ => {}
        }
        Ok(())
    }

    fn append(&mut self, core: &mut ReplicaCore, prev: LogPoint, records: Vec<ReplicaRecord>) {
        let primary = self.primary.expect("accepting a message sets the primary");
        let last = core.log.last();
        let merged = if core.blank { MergeOutcome::Mismatch } else { core.merge(prev, records) };
        match merged {
            MergeOutcome::Matched(through) => {
                self.matched = self.matched.max(through);
                // New records are acknowledged once they are durable, a heartbeat or duplicate at
                // once.
                self.ack_due |= core.log.last() == last;
            }
            MergeOutcome::Mismatch => {
                let kind = ReplicaMessageKind::Behind(core.log_summary());
                core.send(primary, core.max_epoch, self.round, kind, Bytes::new());
            }
        }
    }

    /// Sends the log tail that a new primary requested.
    pub fn on_log_read(
        &mut self,
        core: &mut ReplicaCore,
        to: NodeId,
        from: u64,
        records: &[ReplicaRecord],
    ) {
        let Some((requester, round, prev)) = self.pending_tail else { return };
        if requester != to || from != prev.seq + 1 {
            return;
        }
        self.pending_tail = None;
        let count = count_fitting(records.iter());
        let records = records.iter().take(count);
        let (heads, body) = (records.clone().map(record_header).collect(), concat_bodies(records));
        let kind = ReplicaMessageKind::Tail { prev, records: heads };
        core.send(to, core.max_epoch, round, kind, body);
    }

    /// Applies committed records and acknowledges durable ones.
    pub fn flush(&mut self, core: &mut ReplicaCore) {
        core.commit_through(self.primary_commit.min(self.matched));
        let Some(primary) = self.primary else { return };
        let through = self.matched.min(core.log.durable());
        let should_ack = self.ack_due || self.acked.unwrap_or(0) < through;
        if !should_ack || core.blank || core.failure.is_some() {
            return;
        }
        (self.ack_due, self.acked) = (false, Some(through));
        // A commit point in the primary's own epoch covers everything committed in earlier epochs.
        core.known_complete |= through >= self.primary_commit
            && core.log.epoch_at(self.primary_commit) == Some(core.max_epoch);
        // The primary had those when it appended its first record.
        if through >= self.primary_commit && core.log.epoch_at(through) == Some(core.max_epoch) {
            core.mark_complete();
        }
        let kind = ReplicaMessageKind::Ack { through };
        core.send(primary, core.max_epoch, self.round, kind, Bytes::new());
    }

    /// Schedules the acknowledgement of an import that completed at `base`.
    pub fn on_imported(&mut self, base: LogPoint) {
        (self.matched, self.ack_due, self.acked) = (base.seq, true, Some(0));
    }

    /// Whether this follower has sent an acknowledgement in the current round.
    pub fn has_acked(&self) -> bool {
        self.acked.is_some()
    }

    pub fn primary(&self) -> Option<NodeId> {
        self.primary
    }
}

/// Splits a message body into records, and checks that none is from an epoch after the sender's.
fn parse_records(
    epoch: ReplicaEpoch,
    prev: LogPoint,
    heads: &[ReplicaRecordHeader],
    body: &Bytes,
) -> Result<Vec<ReplicaRecord>, MalformedMessage> {
    let records = split_records(prev, heads, body)?;
    if prev.epoch > epoch || records.last().is_some_and(|last| last.epoch > epoch) {
        let reason = "a record's epoch is newer than the sender's".to_owned();
        return Err(MalformedMessage { what: "shard records", reason });
    }
    Ok(records)
}
