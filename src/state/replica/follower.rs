//! The follower role: appends the primary's records, acknowledges them when they are durable, and
//! applies them when they are committed.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::base::{MergeOutcome, SnapshotBase, records};
use super::event::{ReplicaEffect, ReplicaRecord};
use super::import::ReplicaImport;
use super::window::{fitting, head, join};
use crate::id::{Incarnation, NodeId};
use crate::wire::MalformedMessage;
use crate::wire::replicas::{
    LogPoint, MAX_BODY, RecordHead, ReplicaMessage, ReplicaMessageKind, ReplicaTerm,
};

/// How often a follower announces itself until the primary contacts it.
const HELLO: Duration = Duration::from_millis(300);

pub struct ReplicaFollower {
    /// Set by the first valid message from the primary.
    owner: Option<NodeId>,
    /// The primary's current round with this follower. Messages from older rounds are ignored.
    pub round: u64,
    /// The log is known to match the primary's up to this record.
    verified: u64,
    /// The highest commit point that the primary has reported.
    told: u64,
    /// The last record acknowledged in this round.
    acked: Option<u64>,
    /// Whether to send an acknowledgement even if nothing new is durable.
    pub due: bool,
    hello_at: Instant,
    pub import: Option<ReplicaImport>,
    /// The pending log read for a new primary's `Fetch`: the node, its round, and the record after
    /// which the tail starts.
    tail: Option<(NodeId, u64, LogPoint)>,
}

impl ReplicaFollower {
    pub fn new(now: Instant) -> Self {
        Self {
            owner: None,
            round: 0,
            verified: 0,
            told: 0,
            acked: None,
            due: false,
            hello_at: now,
            import: None,
            tail: None,
        }
    }

    /// Forgets the primary if the table has moved to a newer epoch.
    pub fn table_changed(&mut self, base: &SnapshotBase, now: Instant) {
        let owner = base.table.as_ref().map(|table| (table.owner, table.epoch));
        let heard = self.owner.map(|owner| (owner, base.promised.epoch()));
        if heard != owner && owner.is_some_and(|(_, epoch)| epoch > base.promised.epoch()) {
            self.owner = None;
            self.hello_at = now + HELLO;
        }
    }

    /// Announces a newly started follower as soon as the primary is reachable.
    pub fn connected(&mut self, base: &mut SnapshotBase, now: Instant, node: NodeId) {
        if base.table.as_ref().is_some_and(|table| table.owner == node) {
            self.hello(base, now);
        }
    }

    pub fn tick(&mut self, base: &mut SnapshotBase, now: Instant) {
        if now >= self.hello_at {
            self.hello(base, now);
        }
    }

    fn hello(&mut self, base: &mut SnapshotBase, now: Instant) {
        self.hello_at = now + HELLO;
        let Some(table) = &base.table else { return };
        if self.owner.is_none() {
            let (to, term) = (table.owner, ReplicaTerm::new(table.epoch, Incarnation(0), 0));
            base.send(to, term, 0, ReplicaMessageKind::Hello, Bytes::new());
        }
    }

    /// Returns whether a message is from the current primary and round. If it is, adopts its epoch
    /// and round, which fences older ones.
    fn heed(
        &mut self,
        base: &mut SnapshotBase,
        from: NodeId,
        term: ReplicaTerm,
        round: u64,
    ) -> bool {
        let Some(table) = &base.table else { return false };
        let fits =
            term.epoch() > table.epoch || (term.epoch() == table.epoch && from == table.owner);
        if !fits || term < base.promised || term < base.log.last().term {
            return false;
        }
        if term > base.promised || self.owner != Some(from) {
            base.promised = term;
            let (hello_at, import) = (self.hello_at, self.import.take());
            *self = Self { owner: Some(from), import, ..Self::new(hello_at) };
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
    pub fn message(
        &mut self,
        base: &mut SnapshotBase,
        from: NodeId,
        message: ReplicaMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let ReplicaMessage { term, round, what, .. } = message;
        let owners = matches!(
            what,
            ReplicaMessageKind::Probe
                | ReplicaMessageKind::Fetch(_)
                | ReplicaMessageKind::Append { .. }
                | ReplicaMessageKind::Begin { .. }
                | ReplicaMessageKind::Part { .. }
        );
        if !owners || !self.heed(base, from, term, round) {
            return Ok(());
        }
        if let Some(why) = base.failed.clone() {
            base.send(from, term, round, ReplicaMessageKind::Failed { why }, Bytes::new());
            return Ok(());
        }
        match what {
            ReplicaMessageKind::Probe => {
                let held = base.held();
                base.send(from, term, round, ReplicaMessageKind::Position(held), Bytes::new());
            }
            ReplicaMessageKind::Fetch(held) => {
                self.tail = base.common(&held).map(|prev| (from, round, prev));
                match self.tail {
                    None => {
                        base.send(from, term, round, ReplicaMessageKind::TailGone, Bytes::new())
                    }
                    Some((to, round, prev)) => {
                        let (from, bytes) = (prev.seq + 1, MAX_BODY);
                        base.out.push(ReplicaEffect::Read { to, round, from, bytes });
                    }
                }
            }
            ReplicaMessageKind::Append { prev, records: heads, commit, keep } => {
                let records = checked(term, prev, &heads, &body)?;
                self.append(base, prev, records);
                self.told = self.told.max(commit);
                if keep > 0 {
                    let through = keep.min(base.applied);
                    base.out.push(ReplicaEffect::Compact { through });
                }
            }
            ReplicaMessageKind::Begin { base: at } => self.import_begin(base, from, at),
            ReplicaMessageKind::Part { number } => self.import_part(base, number, body),
            _ => {}
        }
        Ok(())
    }

    fn append(&mut self, base: &mut SnapshotBase, prev: LogPoint, records: Vec<ReplicaRecord>) {
        let owner = self.owner.expect("accepting a message sets the primary");
        let last = base.log.last();
        let merged = match base.blank {
            true => MergeOutcome::Mismatch,
            false => base.merge(prev, records),
        };
        match merged {
            MergeOutcome::Through(through) => {
                self.verified = self.verified.max(through);
                // New records are acknowledged once they are durable, a heartbeat or duplicate at
                // once.
                self.due |= base.log.last() == last;
            }
            MergeOutcome::Mismatch => {
                let held = base.held();
                base.send(
                    owner,
                    base.promised,
                    self.round,
                    ReplicaMessageKind::Behind(held),
                    Bytes::new(),
                );
            }
        }
    }

    /// Sends the log tail that a new primary requested.
    pub fn read(
        &mut self,
        base: &mut SnapshotBase,
        to: NodeId,
        from: u64,
        records: &[ReplicaRecord],
    ) {
        let Some((for_whom, round, prev)) = self.tail else { return };
        if for_whom != to || from != prev.seq + 1 {
            return;
        }
        self.tail = None;
        let count = fitting(records.iter());
        let records = records.iter().take(count);
        let (heads, body) = (records.clone().map(head).collect(), join(records));
        base.send(
            to,
            base.promised,
            round,
            ReplicaMessageKind::Tail { prev, records: heads },
            body,
        );
    }

    /// Applies committed records and acknowledges durable ones.
    pub fn flush(&mut self, base: &mut SnapshotBase) {
        base.committed(self.told.min(self.verified));
        let Some(owner) = self.owner else { return };
        let through = self.verified.min(base.log.durable());
        let news = self.due || self.acked.unwrap_or(0) < through;
        if !news || base.blank || base.failed.is_some() {
            return;
        }
        (self.due, self.acked) = (false, Some(through));
        // A commit point in the primary's own epoch covers everything committed in earlier epochs.
        base.proven |= through >= self.told && base.log.term_at(self.told) == Some(base.promised);
        base.send(
            owner,
            base.promised,
            self.round,
            ReplicaMessageKind::Ack { through },
            Bytes::new(),
        );
    }

    /// Schedules the acknowledgement of an import that completed at `base`.
    pub fn imported(&mut self, at: LogPoint) {
        (self.verified, self.due, self.acked) = (at.seq, true, Some(0));
    }

    /// Whether this follower has sent an acknowledgement in the current round.
    pub fn has_acked(&self) -> bool {
        self.acked.is_some()
    }

    pub fn owner(&self) -> Option<NodeId> {
        self.owner
    }
}

/// Splits a message body into records, and checks that none is from an epoch after the sender's.
fn checked(
    term: ReplicaTerm,
    prev: LogPoint,
    heads: &[RecordHead],
    body: &Bytes,
) -> Result<Vec<ReplicaRecord>, MalformedMessage> {
    let records = records(prev, heads, body)?;
    if prev.term > term || records.last().is_some_and(|last| last.term > term) {
        let why = "a record's epoch is newer than the sender's".to_owned();
        return Err(MalformedMessage { what: "shard records", why });
    }
    Ok(records)
}
