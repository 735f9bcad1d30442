//! The state that a replica has in every role, and log matching.

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::MalformedMessage;
use faasm_wire::state::replicas::{
    LogPoint, MAX_RECORDS, ReplicaEpoch, ReplicaLogStatus, ReplicaMessage, ReplicaMessageKind,
    ReplicaRecordHeader,
};
use faasm_wire::state::shards::{ShardEntry, ShardId};

use super::event::{
    OpenedLog, PreviousPrimary, ReplicaDoubt, ReplicaEffect, ReplicaRecord, ReplicaTrust,
};
use super::log::ReplicaLogIndex;

/// The part of a replica that does not depend on its role.
pub struct ReplicaCore {
    pub me: NodeId,
    pub incarnation: Incarnation,
    pub shard: ShardId,
    pub table: Option<ShardEntry>,
    pub log: ReplicaLogIndex,
    /// The highest epoch seen. Messages and table entries from older epochs are ignored.
    pub max_epoch: ReplicaEpoch,
    /// The last record in the local log that is known to be committed.
    pub commit: u64,
    /// The last record covered by a [`ReplicaEffect::Apply`].
    pub applied: u64,
    /// Whether the values are incomplete, so that the replica must be rebuilt from a diff.
    pub blank: bool,
    /// Whether the replica has been shown to hold all committed records since the store was opened.
    /// This cannot be assumed, because a damaged disk can silently lose the end of the log.
    pub known_complete: bool,
    pub doubt: ReplicaDoubt,
    /// Whether `doubt` has changed since the caller last stored it.
    pub has_new_doubt: bool,
    /// How often this replica, while incomplete, has proposed each member as the primary.
    pub handovers: BTreeMap<NodeId, u32>,
    /// Whether a committed record differs from the primary's, so that a rebuild would lose it.
    pub has_diverged: bool,
    /// The last record that a primary is known to have committed in its own epoch.
    pub committed_elsewhere: u64,
    /// The disk failure that took the replica out of service, if any.
    pub failure: Option<String>,
    /// How often the replica has proposed another primary since it failed.
    pub successor_proposals: u32,
    /// How often the primary has restarted within this shard epoch and incarnation.
    pub attempt: u8,
    /// This process's previous primary of the shard, if the driver has been restarted since.
    pub previous_primary: Option<PreviousPrimary>,
    /// The id of the most recently started import.
    pub last_import_id: u64,
    pub effects: Vec<ReplicaEffect>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum MergeOutcome {
    /// The log matches the sender's up to this record.
    Matched(u64),
    /// The log lacks the preceding record, or conflicts with a committed one.
    Mismatch,
}

impl ReplicaCore {
    pub fn new(me: NodeId, incarnation: Incarnation, shard: ShardId, opened: &OpenedLog) -> Self {
        let log = ReplicaLogIndex::new(opened);
        let mut core = Self {
            me,
            incarnation,
            shard,
            table: None,
            max_epoch: log.last().epoch,
            log,
            commit: opened.applied,
            applied: opened.applied,
            blank: false,
            known_complete: false,
            doubt: opened.doubt.clone(),
            has_new_doubt: false,
            handovers: BTreeMap::new(),
            has_diverged: false,
            committed_elsewhere: 0,
            failure: None,
            successor_proposals: 0,
            attempt: 0,
            previous_primary: None,
            last_import_id: 0,
            effects: Vec::new(),
        };
        core.set_blank(opened.blank);
        core
    }

    /// An accepted replica counts as blank until it takes over. It can do that only with its data.
    fn set_blank(&mut self, is_store_blank: bool) {
        if is_store_blank && self.doubt.trust == ReplicaTrust::Accepted {
            self.doubt.trust = ReplicaTrust::Suspect;
        }
        self.blank = is_store_blank || self.doubt.trust == ReplicaTrust::Accepted;
    }

    /// Resets the state to what the store recovered after a failure.
    pub fn reopen(&mut self, opened: &OpenedLog) {
        self.log.reopen(opened);
        self.commit = opened.applied;
        self.applied = opened.applied;
        self.set_blank(opened.blank);
        self.known_complete = false;
        self.failure = None;
        self.successor_proposals = 0;
    }

    /// Completes an import: the log restarts after `base`, and the values reflect at least that
    /// record.
    pub fn reset(&mut self, base: LogPoint) {
        self.log.reset(base);
        self.commit = base.seq;
        self.applied = base.seq;
        self.blank = false;
        self.known_complete = false;
        self.has_diverged = false;
        self.set_doubt(ReplicaDoubt { trust: ReplicaTrust::Suspect, ..self.doubt.clone() });
    }

    /// Whether the replica may lack acknowledged records, and so must not serve.
    pub fn is_incomplete(&self) -> bool {
        self.blank || self.doubt.trust != ReplicaTrust::Trusted
    }

    fn set_doubt(&mut self, doubt: ReplicaDoubt) {
        self.has_new_doubt |= doubt != self.doubt;
        self.doubt = doubt;
    }

    /// Records that the log has every committed record.
    pub fn mark_complete(&mut self) {
        self.set_doubt(ReplicaDoubt::default());
        self.handovers.clear();
    }

    /// Adds the members of the process's first table to the witnesses of an incomplete replica.
    /// Later tables may be stale.
    pub fn record_witnesses(&mut self, table: &ShardEntry) {
        let mut witnesses = Vec::new();
        if self.is_incomplete() && table.in_sync.contains(&self.me) {
            witnesses.extend(self.doubt.witnesses.iter().chain(&table.in_sync));
            witnesses.retain(|node| *node != self.me);
            witnesses.sort();
            witnesses.dedup();
        }
        self.set_doubt(ReplicaDoubt { trust: self.doubt.trust, witnesses });
    }

    /// Whether the operator has accepted this replica, and no primary has begun to replace it.
    pub fn is_accepted(&self) -> bool {
        self.doubt.trust == ReplicaTrust::Accepted && !self.has_diverged
    }

    /// Summarises the log for a peer.
    pub fn log_summary(&self) -> ReplicaLogStatus {
        // The commit point of an accepted replica includes its gap, which no other log can reach.
        let committed = if self.doubt.trust == ReplicaTrust::Accepted { 0 } else { self.commit };
        ReplicaLogStatus { last: self.log.last(), committed, needs_diff: self.blank }
    }

    pub fn send(
        &mut self,
        to: NodeId,
        epoch: ReplicaEpoch,
        round: u64,
        kind: ReplicaMessageKind,
        body: Bytes,
    ) {
        let message = ReplicaMessage { shard: self.shard, epoch, round, kind };
        self.effects.push(ReplicaEffect::Send { to, message, body });
    }

    /// Advances the commit point, and applies the committed records that are durable locally.
    pub fn commit_through(&mut self, commit: u64) {
        self.commit = self.commit.max(commit.min(self.log.last().seq));
        let through = self.commit.min(self.log.durable());
        if through > self.applied && !self.blank && self.failure.is_none() {
            self.applied = through;
            self.effects.push(ReplicaEffect::Apply { through });
        }
    }

    /// Returns the record after which a peer with this log status can catch up from this log, or
    /// `None` if it needs a diff.
    pub fn common_point(&self, peer: &ReplicaLogStatus) -> Option<LogPoint> {
        if peer.needs_diff {
            return None;
        }
        if self.log.contains(peer.last) {
            return Some(peer.last);
        }
        // Committed records are identical on all replicas.
        self.log.point(peer.committed.min(self.log.last().seq))
    }

    /// Merges the sender's records that follow `prev`, truncating any that conflict with them.
    pub fn merge(&mut self, prev: LogPoint, records: Vec<ReplicaRecord>) -> MergeOutcome {
        let base = self.log.base().seq;
        // Compacted records were committed, so they match.
        if prev.seq >= base && !self.log.contains(prev) {
            // A committed record can only differ if this replica is corrupt.
            self.has_diverged |= prev.seq <= self.commit;
            self.blank |= self.has_diverged;
            return MergeOutcome::Mismatch;
        }
        let through = prev.seq + records.len() as u64;
        for record in records.into_iter().filter(|record| record.seq > base) {
            if self.log.epoch_at(record.seq) == Some(record.epoch) {
                continue;
            }
            if record.seq <= self.log.last().seq {
                if record.seq <= self.commit {
                    self.has_diverged = true;
                    self.blank = true;
                    return MergeOutcome::Mismatch;
                }
                self.log.truncate(record.seq - 1, &mut self.effects);
            }
            self.log.append(record, &mut self.effects);
        }
        MergeOutcome::Matched(through)
    }
}

/// Splits a message body into the records that follow `prev`.
pub fn split_records(
    prev: LogPoint,
    heads: &[ReplicaRecordHeader],
    body: &Bytes,
) -> Result<Vec<ReplicaRecord>, MalformedMessage> {
    let malformed =
        |reason: &str| MalformedMessage { what: "shard records", reason: reason.to_owned() };
    if heads.len() > MAX_RECORDS {
        return Err(malformed("too many records"));
    }
    if prev.seq.checked_add(heads.len() as u64).is_none() {
        return Err(malformed("sequence number overflow"));
    }
    let (mut offset, mut epoch, mut seq) = (0usize, prev.epoch, prev.seq);
    let mut records = Vec::with_capacity(heads.len());
    for head in heads {
        let end = offset.saturating_add(head.len as usize);
        if end > body.len() || head.epoch < epoch {
            return Err(malformed("record lengths exceed the body, or epochs decrease"));
        }
        seq += 1;
        records.push(ReplicaRecord { epoch: head.epoch, seq, body: body.slice(offset..end) });
        (offset, epoch) = (end, head.epoch);
    }
    if offset != body.len() {
        return Err(malformed("trailing bytes after the last record"));
    }
    Ok(records)
}
