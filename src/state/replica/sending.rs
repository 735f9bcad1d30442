//! The primary's side of log replication and diff transfer.

use std::time::Instant;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::state::replicas::{
    MAX_BODY, ReplicaLogStatus, ReplicaMessageKind, ReplicaRecordHeader,
};

use super::common::ReplicaCore;
use super::event::{ReplicaEffect, ReplicaRecord};
use super::primary::{PrimaryStage, ReplicaPrimary};
use super::progress::{
    CatchUpMode, FollowerProgress, HEARTBEAT_INTERVAL, LOG_RETENTION_TIMEOUT, RETRANSMIT_TIMEOUT,
};
use super::window::{concat_bodies, count_fitting, record_header};

impl ReplicaPrimary {
    fn is_replicating(&self) -> bool {
        matches!(self.stage, PrimaryStage::Committing { .. } | PrimaryStage::Serving)
    }

    /// Starts to track every member and target that is not tracked yet.
    pub fn track_followers(&mut self, core: &ReplicaCore, now: Instant) {
        let Some(table) = core.table.as_ref().filter(|_| self.is_replicating()) else { return };
        for node in table.in_sync.iter().chain(&table.targets).filter(|node| **node != core.me) {
            if !self.followers.contains_key(node) {
                let progress =
                    FollowerProgress::new(self.next_round(), core.log.last().seq + 1, now);
                self.followers.insert(*node, progress);
            }
        }
    }

    /// Restarts replication to a follower that has just started or has not heard from this primary.
    pub fn on_hello(&mut self, core: &mut ReplicaCore, now: Instant, from: NodeId) {
        if let PrimaryStage::Surveying(survey) = &mut self.stage {
            // The node may have restarted with other data.
            if core.is_incomplete() {
                survey.logs.remove(&from);
            }
            survey.probe_now(now);
            return self.send_probes(core, now);
        }
        let round = self.next_round();
        if let Some(follower) = self.followers.get_mut(&from) {
            follower.record_response(now);
            follower.restart(round, CatchUpMode::Probing, core.log.last().seq + 1);
        }
    }

    fn follower_in_round(&mut self, from: NodeId, round: u64) -> Option<&mut FollowerProgress> {
        self.followers.get_mut(&from).filter(|follower| follower.round == round)
    }

    /// Handles a follower's acknowledgement of all records up to `through`.
    pub fn on_ack(
        &mut self,
        core: &ReplicaCore,
        now: Instant,
        (from, round): (NodeId, u64),
        through: u64,
    ) -> Result<(), MalformedMessage> {
        let last = core.log.last().seq;
        let Some(follower) = self.follower_in_round(from, round) else { return Ok(()) };
        if through > last {
            let reason = format!("record {through} is beyond the end of the log at {last}");
            return Err(MalformedMessage { what: "shard acknowledgement", reason });
        }
        match follower.mode {
            // The acknowledgement predates the diff.
            CatchUpMode::Diff(point) if through < point.seq => {}
            _ => follower.record_ack(through, now),
        }
        Ok(())
    }

    /// Handles a follower's report that an append did not match its log.
    pub fn on_log_mismatch(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        (from, round): (NodeId, u64),
        status: ReplicaLogStatus,
    ) {
        let Some(follower) = self.follower_in_round(from, round) else { return };
        follower.record_response(now);
        if matches!(follower.mode, CatchUpMode::Diff(_)) {
            return;
        }
        if !status.needs_diff && status.last.seq < follower.matched {
            // Either the message is stale, or the follower has lost acknowledged records. Probe it
            // again.
            return self.on_hello(core, now, from);
        }
        let base_seq = core.log.base().seq;
        match core.common_point(&status) {
            Some(point) => follower.probe(point.seq + 1),
            // The follower may have the base record without knowing that it is committed.
            None if !status.needs_diff
                && status.last.seq >= base_seq
                && follower.probed != base_seq + 1 =>
            {
                follower.probe(base_seq + 1);
            }
            None => self.start_diff(core, now, from),
        }
    }

    /// Starts a diff for a follower that the log cannot catch up.
    pub fn start_diff(&mut self, core: &mut ReplicaCore, now: Instant, node: NodeId) {
        let Some(point) = core.log.point(core.applied) else { return };
        let round = self.next_round();
        if let Some(follower) = self.followers.get_mut(&node) {
            follower.restart(round, CatchUpMode::Diff(point), point.seq + 1);
            self.propose_membership_change(core, now);
        }
    }

    /// Handles a follower's request for a part of its diff.
    pub fn on_diff_request(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        (to, round, number): (NodeId, u64, u64),
        request: Bytes,
    ) {
        // A failed primary's values may lack records that the diff must contain.
        let is_replicating = self.is_replicating();
        let lacks_quorum = self.lacks_quorum(core, now);
        let Some(follower) = self.follower_in_round(to, round).filter(|_| is_replicating) else {
            return;
        };
        follower.record_response(now);
        if matches!(follower.mode, CatchUpMode::Diff(_))
            && follower.transfer.on_request(number, lacks_quorum, now)
        {
            core.effects.push(ReplicaEffect::Export { to, round, number, request, lacks_quorum });
        }
    }

    /// Whether too few replicas are following the log to commit it. The size of the in-sync set
    /// does not show that, because its members can be blank or down.
    fn lacks_quorum(&self, core: &ReplicaCore, now: Instant) -> bool {
        let following = self.followers.values().filter(|it| it.is_following(now));
        core.table.as_ref().is_some_and(|table| 1 + following.count() < table.quorum())
    }

    /// Sends a part that the store has exported.
    pub fn on_exported(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        (to, round, number): (NodeId, u64, u64),
        part: Bytes,
    ) {
        let (epoch, is_replicating) = (self.epoch, self.is_replicating());
        let Some(follower) = self.follower_in_round(to, round).filter(|_| is_replicating) else {
            return;
        };
        if follower.transfer.on_exported(number, now) {
            core.send(to, epoch, round, ReplicaMessageKind::DiffPart { number }, part);
        }
    }

    /// Sends each follower as many records as flow control allows.
    pub fn send_all(&mut self, core: &mut ReplicaCore, now: Instant) {
        if !self.is_replicating() {
            return;
        }
        let nodes: Vec<NodeId> = self.followers.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.send_to_follower(core, now, node));
    }

    fn send_to_follower(&mut self, core: &mut ReplicaCore, now: Instant, node: NodeId) {
        loop {
            let last = core.log.last().seq;
            let Some(follower) = self.followers.get_mut(&node) else { return };
            if let CatchUpMode::Diff(base) = follower.mode {
                if follower.last_sent.is_none() {
                    follower.last_sent = Some(now);
                    let kind = ReplicaMessageKind::BeginDiff { base };
                    core.send(node, self.epoch, follower.round, kind, Bytes::new());
                }
                return;
            }
            let (next, round) = (follower.next, follower.round);
            let needs_probe = follower.mode == CatchUpMode::Probing && next > last;
            if !follower.can_send()
                || follower.read_started.is_some()
                || (next > last && !needs_probe)
            {
                return;
            }
            if core.log.epoch_at(next - 1).is_none() {
                // The preceding record has been compacted, so find out what the follower has.
                follower.probe(last + 1);
                continue;
            }
            if needs_probe {
                return self.send_append(core, now, node, (Vec::new(), Bytes::new()));
            }
            if !self.window.contains(next) {
                follower.read_started = Some(now);
                let effect = ReplicaEffect::Read { to: node, round, from: next, bytes: MAX_BODY };
                return core.effects.push(effect);
            }
            let Some(packed) = self.window.pack(next) else { return };
            self.send_append(core, now, node, (packed.heads, packed.body));
        }
    }

    fn send_append(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        node: NodeId,
        (records, body): (Vec<ReplicaRecordHeader>, Bytes),
    ) {
        let compact_through = self.compaction_limit(core, now);
        let Some(follower) = self.followers.get_mut(&node) else { return };
        let Some(prev) = core.log.point(follower.next - 1) else { return };
        follower.sent_commit = core.commit;
        follower.record_send(prev.seq + records.len() as u64, body.len(), now);
        let commit = core.commit;
        let kind = ReplicaMessageKind::Append { prev, records, commit, compact_through };
        core.send(node, self.epoch, follower.round, kind, body);
    }

    /// Sends records that were read from the log for a follower.
    pub fn on_log_read(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        (to, round, from): (NodeId, u64, u64),
        records: &[ReplicaRecord],
    ) {
        let is_replicating = self.is_replicating();
        let Some(follower) = self.follower_in_round(to, round).filter(|_| is_replicating) else {
            return;
        };
        // Ignore a read that belongs to an abandoned attempt.
        if follower.read_started.take().is_none() || follower.next != from {
            return;
        }
        let matches_log = |(at, record): (usize, &ReplicaRecord)| {
            record.seq == from + at as u64 && core.log.epoch_at(record.seq) == Some(record.epoch)
        };
        let count = count_fitting(records.iter());
        if count == 0 || !records.iter().take(count).enumerate().all(matches_log) {
            return follower.probe(core.log.last().seq + 1);
        }
        let records = records.iter().take(count);
        let (heads, body) = (records.clone().map(record_header).collect(), concat_bodies(records));
        self.send_append(core, now, to, (heads, body));
    }

    /// Detects lost messages, and sends heartbeats and new commit points to up-to-date followers.
    ///
    /// Unanswered records may still be queued on a slow link, where repeating them would only
    /// lengthen the queue. An empty append follows them instead. The follower acknowledges it if it
    /// has them, and otherwise reports where its log ends.
    pub fn retransmit(&mut self, core: &mut ReplicaCore, now: Instant) {
        self.track_followers(core, now);
        let last = core.log.last().seq;
        let lacks_quorum = self.lacks_quorum(core, now);
        let mut heartbeats = Vec::new();
        for (node, follower) in &mut self.followers {
            follower.read_started =
                follower.read_started.filter(|since| now < *since + 10 * RETRANSMIT_TIMEOUT);
            if follower.is_overdue(now) {
                match follower.mode {
                    CatchUpMode::Diff(_) if follower.transfer.is_pending(lacks_quorum, now) => {}
                    CatchUpMode::Diff(_) => follower.last_sent = None,
                    _ if core.log.point(follower.next - 1).is_some() => {
                        follower.mode = CatchUpMode::Probing;
                        heartbeats.push(*node);
                    }
                    _ => follower.probe(follower.resume_at(last)),
                }
            } else if follower.mode == CatchUpMode::Streaming
                && follower.next > last
                && follower.can_send()
            {
                let has_new_commit = follower.sent_commit < core.commit && follower.matched == last;
                if has_new_commit
                    || follower.last_sent.is_none_or(|sent| now >= sent + HEARTBEAT_INTERVAL)
                {
                    heartbeats.push(*node);
                }
            }
        }
        for node in heartbeats {
            self.send_append(core, now, node, (Vec::new(), Bytes::new()));
        }
    }

    /// The last record that no follower needs, ignoring those that have been silent for
    /// [`LOG_RETENTION_TIMEOUT`].
    fn compaction_limit(&self, core: &ReplicaCore, now: Instant) -> u64 {
        let followers = self.followers.values();
        let present = followers.filter(|it| now < it.last_received + LOG_RETENTION_TIMEOUT);
        let needed = present.map(|follower| match follower.mode {
            CatchUpMode::Diff(at) => at.seq,
            _ => follower.matched,
        });
        needed.fold(core.applied, u64::min)
    }

    /// Allows the store to remove the records that no follower needs.
    pub fn compact(&mut self, core: &mut ReplicaCore, now: Instant) {
        let through = self.compaction_limit(core, now);
        if through > core.log.base().seq {
            core.effects.push(ReplicaEffect::Compact { through });
        }
    }
}
