//! Takeover by a new primary: it surveys the logs of all members, adopts the most up-to-date one,
//! and appends a record in its own epoch.
//!
//! The primary waits for an unresponsive member until Raft drops it, which the primary proposes
//! after a timeout. If the in-sync set would fall below the quorum without that member, the primary
//! proceeds without it, provided that it is known to hold all committed records. It skips the
//! timeout if the unresponsive members are no longer targets: the Raft leader has replaced them,
//! and the replacements cannot catch up until the takeover completes.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;

use super::TICK;
use super::base::{MergeOutcome, SnapshotBase, records};
use super::owner::{OwnerStage, ReplicaOwner};
use super::progress::{RESEND, SILENT};
use crate::id::NodeId;
use crate::wire::MalformedMessage;
use crate::wire::replicas::{HeldLog, LogPoint, RecordHead, ReplicaMessageKind};
use crate::wire::shards::ShardStep;

/// The members' responses so far.
pub struct TailSurvey {
    held: BTreeMap<NodeId, HeldLog>,
    at: Instant,
    since: Instant,
}

impl TailSurvey {
    pub fn new(now: Instant) -> Self {
        Self { held: BTreeMap::new(), at: now, since: now }
    }

    /// Makes the next probe due immediately.
    pub fn again(&mut self, now: Instant) {
        self.at = now;
    }
}

/// The progress of fetching another member's log tail.
pub struct TailAdoption {
    from: NodeId,
    until: LogPoint,
    /// The last record merged. The local log may still differ after it.
    merged: Option<LogPoint>,
    /// When to repeat the fetch.
    at: Instant,
    /// When to abandon this member and survey again.
    over: Instant,
}

impl ReplicaOwner {
    fn others(base: &SnapshotBase) -> Vec<NodeId> {
        let members = base.table.iter().flat_map(|table| &table.in_sync);
        members.filter(|node| **node != base.me).copied().collect()
    }

    /// Probes the members that have not responded, if a probe is due.
    pub fn ask(&mut self, base: &mut SnapshotBase, now: Instant) {
        let (term, round) = (self.term, self.round());
        let OwnerStage::Asking(asking) = &mut self.stage else { return };
        if now < asking.at {
            return;
        }
        asking.at = now + TICK;
        let mut silent = Self::others(base);
        silent.retain(|node| !asking.held.contains_key(node));
        let long = now >= asking.since + SILENT;
        for node in &silent {
            base.send(*node, term, round, ReplicaMessageKind::Probe, Bytes::new());
        }
        if let (true, Some(node)) = (long, silent.first().copied())
            && base.table.as_ref().is_some_and(|table| table.in_sync.len() > table.quorum())
        {
            self.propose(base, now, ShardStep::Drop { node });
        }
        self.decide(base, now);
    }

    pub fn position(&mut self, base: &mut SnapshotBase, now: Instant, from: NodeId, held: HeldLog) {
        let OwnerStage::Asking(asking) = &mut self.stage else { return };
        if base.table.as_ref().is_some_and(|table| table.in_sync.contains(&from)) {
            asking.held.insert(from, held);
            self.decide(base, now);
        }
    }

    /// Proceeds with the takeover if enough members have responded.
    pub fn decide(&mut self, base: &mut SnapshotBase, now: Instant) {
        let OwnerStage::Asking(asking) = &self.stage else { return };
        let others = Self::others(base);
        let is_least = base.table.as_ref().is_some_and(|t| t.in_sync.len() <= t.quorum());
        let mut silent = others.iter().filter(|node| !asking.held.contains_key(node));
        let is_target = |node| base.table.as_ref().is_some_and(|t| t.targets.contains(node));
        let waited = now >= asking.since + SILENT || !silent.clone().any(is_target);
        let goes_on = is_least && base.proven && !base.blank && waited;
        if !goes_on && silent.next().is_some() {
            return;
        }
        let whole = others.iter().filter_map(|node| Some((*node, *asking.held.get(node)?)));
        let best = whole.clone().filter(|(_, held)| !held.blank).max_by_key(|(_, held)| held.last);
        let known = whole.map(|(_, held)| held.known).max().unwrap_or(0);
        let last = best.map_or(0, |(_, held)| held.last.seq).max(base.log.last().seq);
        if last < known {
            // No member has all committed records. Stay unavailable rather than serve partial data.
            return;
        }
        match best {
            Some((node, _)) if base.blank => self.give_to(base, now, node),
            Some((from, held)) if held.last > base.log.last() => {
                let adopting = TailAdoption {
                    from,
                    until: held.last,
                    merged: None,
                    at: now,
                    over: now + 10 * RESEND,
                };
                self.stage = OwnerStage::Adopting(adopting);
                self.adopt_again(base, now);
            }
            None if base.blank => {}
            _ => self.settle(base, now),
        }
    }

    fn fetch(&mut self, base: &mut SnapshotBase, now: Instant) {
        let (term, round) = (self.term, self.round());
        let OwnerStage::Adopting(adopting) = &mut self.stage else { return };
        adopting.at = now + RESEND;
        let held = base.held();
        let last = adopting.merged.unwrap_or(held.last);
        let (from, held) = (adopting.from, HeldLog { last, ..held });
        base.send(from, term, round, ReplicaMessageKind::Fetch(held), Bytes::new());
    }

    /// Repeats an unanswered fetch, or restarts the survey after a timeout.
    pub fn adopt_again(&mut self, base: &mut SnapshotBase, now: Instant) {
        let OwnerStage::Adopting(adopting) = &self.stage else { return };
        let is_member = Self::others(base).contains(&adopting.from);
        if now >= adopting.over || !is_member {
            self.stage = OwnerStage::Asking(TailSurvey::new(now));
            self.ask(base, now);
        } else if now >= adopting.at {
            self.fetch(base, now);
        }
    }

    /// Merges a batch of records from the adopted log.
    pub fn tail(
        &mut self,
        base: &mut SnapshotBase,
        now: Instant,
        from: NodeId,
        (prev, heads, body): (LogPoint, &[RecordHead], &Bytes),
    ) -> Result<(), MalformedMessage> {
        let OwnerStage::Adopting(adopting) = &self.stage else { return Ok(()) };
        if adopting.from != from {
            return Ok(());
        }
        let until = adopting.until;
        let records = records(prev, heads, body)?;
        if records.last().is_some_and(|last| last.term > self.term) {
            let why = "a record's epoch is newer than the primary's".to_owned();
            return Err(MalformedMessage { what: "shard log tail", why });
        }
        let grew = !records.is_empty();
        match base.merge(prev, records) {
            MergeOutcome::Mismatch if base.blank => self.give_to(base, now, from),
            MergeOutcome::Through(_) if base.log.last() >= until => self.settle(base, now),
            MergeOutcome::Through(through) if grew => {
                if let OwnerStage::Adopting(adopting) = &mut self.stage {
                    adopting.over = now + 10 * RESEND;
                    adopting.merged = base.log.point(through);
                }
                self.fetch(base, now);
            }
            _ => {}
        }
        Ok(())
    }

    /// The member has compacted records that this replica lacks, so it should become the primary
    /// instead.
    pub fn tail_gone(&mut self, base: &mut SnapshotBase, now: Instant, from: NodeId) {
        if matches!(&self.stage, OwnerStage::Adopting(adopting) if adopting.from == from) {
            self.give_to(base, now, from);
        }
    }

    fn settle(&mut self, base: &mut SnapshotBase, now: Instant) {
        let first = base.log.last().seq + 1;
        self.stage = OwnerStage::Settling { first };
        // Track the followers first, so that the record is sent to them immediately.
        self.connect_all(base, now);
        self.append(base, None, Bytes::new());
    }

    fn give_to(&mut self, base: &mut SnapshotBase, now: Instant, owner: NodeId) {
        self.stage = OwnerStage::StandingBack;
        self.propose(base, now, ShardStep::Promote { owner });
    }
}
