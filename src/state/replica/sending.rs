//! The primary's side of log replication and diff transfer.

use std::time::Instant;

use bytes::Bytes;

use super::base::SnapshotBase;
use super::event::{ReplicaEffect, ReplicaRecord};
use super::owner::{OwnerStage, ReplicaOwner};
use super::progress::{ABSENT, BEAT, CatchUpMode, FollowerProgress, RESEND};
use super::window::{fitting, head, join};
use crate::id::NodeId;
use crate::wire::MalformedMessage;
use crate::wire::replicas::{HeldLog, MAX_BODY, RecordHead, ReplicaMessageKind};

impl ReplicaOwner {
    fn leads(&self) -> bool {
        matches!(self.stage, OwnerStage::Settling { .. } | OwnerStage::Serving)
    }

    /// Starts to track every member and target that is not tracked yet.
    pub fn connect_all(&mut self, base: &SnapshotBase, now: Instant) {
        let Some(table) = base.table.as_ref().filter(|_| self.leads()) else { return };
        for node in table.in_sync.iter().chain(&table.targets).filter(|node| **node != base.me) {
            if !self.copies.contains_key(node) {
                let round = self.round();
                self.copies
                    .insert(*node, FollowerProgress::new(round, base.log.last().seq + 1, now));
            }
        }
    }

    /// Restarts replication to a follower that has just started or has not heard from this primary.
    pub fn hello(&mut self, base: &mut SnapshotBase, now: Instant, from: NodeId) {
        if let OwnerStage::Asking(asking) = &mut self.stage {
            asking.again(now);
            return self.ask(base, now);
        }
        let round = self.round();
        if let Some(copy) = self.copies.get_mut(&from) {
            copy.hear(now);
            copy.restart(round, CatchUpMode::Probing, base.log.last().seq + 1);
        }
    }

    fn current(&mut self, from: NodeId, round: u64) -> Option<&mut FollowerProgress> {
        self.copies.get_mut(&from).filter(|copy| copy.round == round)
    }

    /// Handles a follower's acknowledgement of all records up to `through`.
    pub fn acked(
        &mut self,
        base: &SnapshotBase,
        now: Instant,
        (from, round): (NodeId, u64),
        through: u64,
    ) -> Result<(), MalformedMessage> {
        let last = base.log.last().seq;
        let Some(copy) = self.current(from, round) else { return Ok(()) };
        if through > last {
            let why = format!("record {through} is beyond the end of the log at {last}");
            return Err(MalformedMessage { what: "shard acknowledgement", why });
        }
        match copy.way {
            // The acknowledgement predates the diff.
            CatchUpMode::Difference(point) if through < point.seq => {}
            _ => copy.acked(through, now),
        }
        Ok(())
    }

    /// Handles a follower's report that an append did not match its log.
    pub fn behind(
        &mut self,
        base: &mut SnapshotBase,
        now: Instant,
        (from, round): (NodeId, u64),
        held: HeldLog,
    ) {
        let Some(copy) = self.current(from, round) else { return };
        copy.hear(now);
        if matches!(copy.way, CatchUpMode::Difference(_)) {
            return;
        }
        if !held.blank && held.last.seq < copy.matched {
            // Either the message is stale, or the follower has lost acknowledged records. Probe it
            // again.
            return self.hello(base, now, from);
        }
        let before = base.log.before().seq;
        match base.common(&held) {
            Some(point) => copy.probe(point.seq + 1),
            // The follower may have the base record without knowing that it is committed.
            None if !held.blank && held.last.seq >= before && copy.probed != before + 1 => {
                copy.probe(before + 1);
            }
            None => self.begin_difference(base, now, from),
        }
    }

    /// Starts a diff for a follower that the log cannot catch up.
    pub fn begin_difference(&mut self, base: &mut SnapshotBase, now: Instant, node: NodeId) {
        let Some(point) = base.log.point(base.applied) else { return };
        let round = self.round();
        if let Some(copy) = self.copies.get_mut(&node) {
            copy.restart(round, CatchUpMode::Difference(point), point.seq + 1);
            self.lacks_much(base, now, node);
        }
    }

    /// Handles a follower's request for a part of its diff.
    pub fn wanted(
        &mut self,
        base: &mut SnapshotBase,
        now: Instant,
        (to, round, number): (NodeId, u64, u64),
        request: Bytes,
    ) {
        // A failed primary's values may lack records that the diff must contain.
        let leads = self.leads();
        let Some(copy) = self.current(to, round).filter(|_| leads) else { return };
        copy.hear(now);
        let busy = copy.exporting.is_some_and(|(of, since)| of == number && now < since + BEAT);
        if !busy && matches!(copy.way, CatchUpMode::Difference(_)) {
            copy.exporting = Some((number, now));
            base.out.push(ReplicaEffect::Export { to, round, number, request });
        }
    }

    /// Sends a part that the store has exported.
    pub fn exported(
        &mut self,
        base: &mut SnapshotBase,
        (to, round, number): (NodeId, u64, u64),
        part: Bytes,
    ) {
        let (term, leads) = (self.term, self.leads());
        let Some(copy) = self.current(to, round).filter(|_| leads) else { return };
        if copy.exporting.take_if(|(of, _)| *of == number).is_some() {
            base.send(to, term, round, ReplicaMessageKind::Part { number }, part);
        }
    }

    /// Sends each follower as many records as flow control allows.
    pub fn send_all(&mut self, base: &mut SnapshotBase, now: Instant) {
        if !self.leads() {
            return;
        }
        let nodes: Vec<NodeId> = self.copies.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.pump(base, now, node));
    }

    fn pump(&mut self, base: &mut SnapshotBase, now: Instant, node: NodeId) {
        loop {
            let last = base.log.last().seq;
            let Some(copy) = self.copies.get_mut(&node) else { return };
            if let CatchUpMode::Difference(at) = copy.way {
                if copy.sent.is_none() {
                    copy.sent = Some(now);
                    let round = copy.round;
                    base.send(
                        node,
                        self.term,
                        round,
                        ReplicaMessageKind::Begin { base: at },
                        Bytes::new(),
                    );
                }
                return;
            }
            let (next, round) = (copy.next, copy.round);
            let finds = copy.way == CatchUpMode::Probing && next > last;
            if !copy.has_room() || copy.reading.is_some() || (next > last && !finds) {
                return;
            }
            if base.log.term_at(next - 1).is_none() {
                // The preceding record has been compacted, so find out what the follower has.
                copy.probe(last + 1);
                continue;
            }
            if finds {
                return self.append_to(base, now, node, (Vec::new(), Bytes::new()));
            }
            if !self.window.has(next) {
                copy.reading = Some(now);
                let effect = ReplicaEffect::Read { to: node, round, from: next, bytes: MAX_BODY };
                return base.out.push(effect);
            }
            let Some(packed) = self.window.pack(next) else { return };
            self.append_to(base, now, node, (packed.heads, packed.body));
        }
    }

    fn append_to(
        &mut self,
        base: &mut SnapshotBase,
        now: Instant,
        node: NodeId,
        (records, body): (Vec<RecordHead>, Bytes),
    ) {
        let keep = self.keep(base, now);
        let Some(copy) = self.copies.get_mut(&node) else { return };
        let Some(prev) = base.log.point(copy.next - 1) else { return };
        copy.told = base.commit;
        copy.sent(prev.seq + records.len() as u64, body.len(), now);
        let what = ReplicaMessageKind::Append { prev, records, commit: base.commit, keep };
        base.send(node, self.term, copy.round, what, body);
    }

    /// Sends records that were read from the log for a follower.
    pub fn read(
        &mut self,
        base: &mut SnapshotBase,
        now: Instant,
        (to, round, from): (NodeId, u64, u64),
        records: &[ReplicaRecord],
    ) {
        let leads = self.leads();
        let Some(copy) = self.current(to, round).filter(|_| leads) else { return };
        // Ignore a read that belongs to an abandoned attempt.
        if copy.reading.take().is_none() || copy.next != from {
            return;
        }
        let fits = |(at, record): (usize, &ReplicaRecord)| {
            record.seq == from + at as u64 && base.log.term_at(record.seq) == Some(record.term)
        };
        let count = fitting(records.iter());
        if count == 0 || !records.iter().take(count).enumerate().all(fits) {
            return copy.probe(base.log.last().seq + 1);
        }
        let records = records.iter().take(count);
        let (heads, body) = (records.clone().map(head).collect(), join(records));
        self.append_to(base, now, to, (heads, body));
    }

    /// Retransmits lost messages, and sends heartbeats and new commit points to up-to-date
    /// followers.
    pub fn resend(&mut self, base: &mut SnapshotBase, now: Instant) {
        self.connect_all(base, now);
        let last = base.log.last().seq;
        let mut beats = Vec::new();
        for (node, copy) in &mut self.copies {
            copy.reading = copy.reading.filter(|since| now < *since + 10 * RESEND);
            if copy.is_overdue(now) {
                match copy.way {
                    CatchUpMode::Difference(_) => copy.sent = None,
                    _ => copy.probe(copy.resume_at(last)),
                }
            } else if copy.way == CatchUpMode::Streaming && copy.next > last && copy.has_room() {
                let news = copy.told < base.commit && copy.matched == last;
                if news || copy.sent.is_none_or(|sent| now >= sent + BEAT) {
                    beats.push(*node);
                }
            }
        }
        for node in beats {
            self.append_to(base, now, node, (Vec::new(), Bytes::new()));
        }
    }

    /// The last record that no follower needs, ignoring those that have been silent for
    /// [`LOG_RETENTION_TIMEOUT`].
    fn keep(&self, base: &SnapshotBase, now: Instant) -> u64 {
        let present = self.copies.values().filter(|copy| now < copy.heard + ABSENT);
        let held = present.map(|copy| match copy.way {
            CatchUpMode::Difference(at) => at.seq,
            _ => copy.matched,
        });
        held.fold(base.applied, u64::min)
    }

    /// Allows the store to remove the records that no follower needs.
    pub fn compact(&mut self, base: &mut SnapshotBase, now: Instant) {
        let through = self.keep(base, now);
        if through > base.log.before().seq {
            base.out.push(ReplicaEffect::Compact { through });
        }
    }
}
