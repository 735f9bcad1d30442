//! The state that a replica has in every role, and log matching.

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::MalformedMessage;
use faasm_wire::replicas::{
    LogPoint, MAX_RECORDS, ReplicaEpoch, ReplicaLogStatus, ReplicaMessage, ReplicaMessageKind,
    ReplicaRecordHeader,
};
use faasm_wire::shards::{ShardEntry, ShardId};

use super::event::{OpenedLog, PreviousPrimary, ReplicaEffect, ReplicaRecord};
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
        Self {
            me,
            incarnation,
            shard,
            table: None,
            max_epoch: log.last().epoch,
            log,
            commit: opened.applied,
            applied: opened.applied,
            blank: opened.blank,
            known_complete: false,
            failure: None,
            successor_proposals: 0,
            attempt: 0,
            previous_primary: None,
            last_import_id: 0,
            effects: Vec::new(),
        }
    }

    /// Resets the state to what the store recovered after a failure.
    pub fn reopen(&mut self, opened: &OpenedLog) {
        self.log.reopen(opened);
        self.commit = opened.applied;
        self.applied = opened.applied;
        self.blank = opened.blank;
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
    }

    /// Summarises the log for a peer.
    pub fn log_summary(&self) -> ReplicaLogStatus {
        ReplicaLogStatus { last: self.log.last(), committed: self.commit, needs_diff: self.blank }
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
            self.blank |= prev.seq <= self.commit;
            return MergeOutcome::Mismatch;
        }
        let through = prev.seq + records.len() as u64;
        for record in records.into_iter().filter(|record| record.seq > base) {
            if self.log.epoch_at(record.seq) == Some(record.epoch) {
                continue;
            }
            if record.seq <= self.log.last().seq {
                if record.seq <= self.commit {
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
