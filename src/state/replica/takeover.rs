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
use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::state::replicas::{
    LogPoint, ReplicaLogStatus, ReplicaMessageKind, ReplicaRecordHeader,
};
use faasm_wire::state::shards::ShardStep;

use super::common::{MergeOutcome, ReplicaCore, split_records};
use super::primary::{PrimaryStage, ReplicaPrimary};
use super::progress::{RETRANSMIT_TIMEOUT, UNRESPONSIVE_TIMEOUT};
use super::{ReplicaTrust, TICK};

/// The members' responses so far.
pub struct TailSurvey {
    pub logs: BTreeMap<NodeId, ReplicaLogStatus>,
    next_probe: Instant,
    pub started: Instant,
    /// When an incomplete primary last proposed a successor.
    pub last_handover: Instant,
}

impl TailSurvey {
    pub fn new(now: Instant) -> Self {
        Self { logs: BTreeMap::new(), next_probe: now, started: now, last_handover: now }
    }

    /// Whether one of these members has responded and is not blank.
    pub fn has_found_data(&self, members: &[NodeId]) -> bool {
        members.iter().filter_map(|node| self.logs.get(node)).any(|status| !status.needs_diff)
    }

    /// Makes the next probe due immediately.
    pub fn probe_now(&mut self, now: Instant) {
        self.next_probe = now;
    }
}

/// The progress of fetching another member's log tail.
pub struct TailAdoption {
    from: NodeId,
    until: LogPoint,
    /// The last record merged. The local log may still differ after it.
    merged: Option<LogPoint>,
    /// When to repeat the fetch.
    next_fetch: Instant,
    /// When to abandon this member and survey again.
    deadline: Instant,
}

impl ReplicaPrimary {
    pub fn other_members(core: &ReplicaCore) -> Vec<NodeId> {
        let members = core.table.iter().flat_map(|table| &table.in_sync);
        members.filter(|node| **node != core.me).copied().collect()
    }

    /// The other members. An incomplete primary also asks the targets outside the in-sync set.
    fn surveyed_nodes(core: &ReplicaCore) -> Vec<NodeId> {
        let mut nodes = Self::other_members(core);
        if let Some(table) = core.table.as_ref().filter(|_| core.is_incomplete()) {
            nodes.extend(table.targets.iter().filter(|node| !table.in_sync.contains(node)));
        }
        nodes
    }

    /// Probes the members that have not responded, if a probe is due.
    pub fn send_probes(&mut self, core: &mut ReplicaCore, now: Instant) {
        let (epoch, round) = (self.epoch, self.next_round());
        let PrimaryStage::Surveying(survey) = &mut self.stage else { return };
        if now < survey.next_probe {
            return;
        }
        survey.next_probe = now + TICK;
        let mut silent = Self::surveyed_nodes(core);
        silent.retain(|node| !survey.logs.contains_key(node));
        let timed_out = now >= survey.started + UNRESPONSIVE_TIMEOUT;
        for node in &silent {
            core.send(*node, epoch, round, ReplicaMessageKind::Probe, Bytes::new());
        }
        let silent_member = Self::other_members(core).into_iter().find(|it| silent.contains(it));
        if let Some(node) = silent_member.filter(|_| timed_out)
            && self.can_drop_member(core)
        {
            self.propose(core, now, ShardStep::Drop { node });
        }
        self.try_finish_survey(core, now);
    }

    pub fn on_position(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        from: NodeId,
        status: ReplicaLogStatus,
    ) {
        let PrimaryStage::Surveying(survey) = &mut self.stage else { return };
        if Self::surveyed_nodes(core).contains(&from) {
            survey.logs.insert(from, status);
            self.try_finish_survey(core, now);
        }
    }

    /// Proceeds with the takeover if enough members have responded.
    pub fn try_finish_survey(&mut self, core: &mut ReplicaCore, now: Instant) {
        let PrimaryStage::Surveying(survey) = &self.stage else { return };
        let others = Self::other_members(core);
        // A blank primary knows from the responses whether another member has any data.
        let can_choose = core.blank && survey.has_found_data(&others);
        if core.doubt.trust != ReplicaTrust::Trusted || (core.blank && !can_choose) {
            return self.seek_complete_replica(core, now);
        }
        let is_at_quorum = core.table.as_ref().is_some_and(|t| t.in_sync.len() <= t.quorum());
        let mut silent = others.iter().filter(|node| !survey.logs.contains_key(node));
        let is_target = |node| core.table.as_ref().is_some_and(|t| t.targets.contains(node));
        let waited = now >= survey.started + UNRESPONSIVE_TIMEOUT || !silent.clone().any(is_target);
        let can_skip_silent = is_at_quorum && core.known_complete && !core.blank && waited;
        if !can_skip_silent && silent.next().is_some() {
            return;
        }
        let responses = others.iter().filter_map(|node| Some((*node, *survey.logs.get(node)?)));
        let complete = responses.clone().filter(|(_, status)| !status.needs_diff);
        let best = complete.max_by_key(|(_, status)| status.last);
        let known_commit = responses.map(|(_, status)| status.committed).max().unwrap_or(0);
        let last = best.map_or(0, |(_, status)| status.last.seq).max(core.log.last().seq);
        if last < known_commit {
            // No member has all committed records. Stay unavailable rather than serve partial data.
            return;
        }
        match best {
            Some((node, _)) if core.blank => self.yield_to(core, now, node),
            Some((from, status)) if status.last > core.log.last() => {
                let (until, deadline) = (status.last, now + 10 * RETRANSMIT_TIMEOUT);
                let adoption =
                    TailAdoption { from, until, merged: None, next_fetch: now, deadline };
                self.stage = PrimaryStage::Adopting(adoption);
                self.retry_adoption(core, now);
            }
            _ => self.append_first_record(core, now),
        }
    }

    fn fetch_tail(&mut self, core: &mut ReplicaCore, now: Instant) {
        let (epoch, round) = (self.epoch, self.next_round());
        let PrimaryStage::Adopting(adoption) = &mut self.stage else { return };
        adoption.next_fetch = now + RETRANSMIT_TIMEOUT;
        let status = core.log_summary();
        let last = adoption.merged.unwrap_or(status.last);
        let (from, status) = (adoption.from, ReplicaLogStatus { last, ..status });
        core.send(from, epoch, round, ReplicaMessageKind::Fetch(status), Bytes::new());
    }

    /// Repeats an unanswered fetch, or restarts the survey after a timeout.
    pub fn retry_adoption(&mut self, core: &mut ReplicaCore, now: Instant) {
        let PrimaryStage::Adopting(adoption) = &self.stage else { return };
        let is_member = Self::other_members(core).contains(&adoption.from);
        if now >= adoption.deadline || !is_member {
            self.stage = PrimaryStage::Surveying(TailSurvey::new(now));
            self.send_probes(core, now);
        } else if now >= adoption.next_fetch {
            self.fetch_tail(core, now);
        }
    }

    /// Merges a batch of records from the adopted log.
    pub fn on_tail(
        &mut self,
        core: &mut ReplicaCore,
        now: Instant,
        from: NodeId,
        (prev, heads, body): (LogPoint, &[ReplicaRecordHeader], &Bytes),
    ) -> Result<(), MalformedMessage> {
        let PrimaryStage::Adopting(adoption) = &self.stage else { return Ok(()) };
        if adoption.from != from {
            return Ok(());
        }
        let until = adoption.until;
        let records = split_records(prev, heads, body)?;
        if records.last().is_some_and(|last| last.epoch > self.epoch) {
            let reason = "a record's epoch is newer than the primary's".to_owned();
            return Err(MalformedMessage { what: "shard log tail", reason });
        }
        let has_records = !records.is_empty();
        match core.merge(prev, records) {
            MergeOutcome::Mismatch if core.blank => self.yield_to(core, now, from),
            MergeOutcome::Matched(_) if core.log.last() >= until => {
                self.append_first_record(core, now)
            }
            MergeOutcome::Matched(through) if has_records => {
                if let PrimaryStage::Adopting(adoption) = &mut self.stage {
                    adoption.deadline = now + 10 * RETRANSMIT_TIMEOUT;
                    adoption.merged = core.log.point(through);
                }
                self.fetch_tail(core, now);
            }
            _ => {}
        }
        Ok(())
    }

    /// The member has compacted records that this replica lacks, so it should become the primary
    /// instead.
    pub fn on_tail_gone(&mut self, core: &mut ReplicaCore, now: Instant, from: NodeId) {
        if matches!(&self.stage, PrimaryStage::Adopting(adopting) if adopting.from == from) {
            self.yield_to(core, now, from);
        }
    }

    pub fn append_first_record(&mut self, core: &mut ReplicaCore, now: Instant) {
        assert!(!core.is_incomplete(), "an incomplete replica completed a takeover");
        let first = core.log.last().seq + 1;
        self.stage = PrimaryStage::Committing { first };
        // Track the followers first, so that the record is sent to them immediately.
        self.track_followers(core, now);
        self.append(core, None, Bytes::new());
    }

    fn yield_to(&mut self, core: &mut ReplicaCore, now: Instant, successor: NodeId) {
        self.stage = PrimaryStage::SteppingDown;
        self.propose(core, now, ShardStep::Promote { owner: successor });
    }
}
