//! The state that a replica has in every role, and log matching.

use bytes::Bytes;

use super::event::{OpenedLog, PastReign, ReplicaEffect, ReplicaRecord};
use super::log::LogOutline;
use crate::id::{Incarnation, NodeId};
use crate::wire::MalformedMessage;
use crate::wire::replicas::{
    HeldLog, LogPoint, MAX_RECORDS, RecordHead, ReplicaMessage, ReplicaMessageKind, ReplicaTerm,
};
use crate::wire::shards::{ShardEntry, ShardId};

/// The part of a replica that does not depend on its role.
pub struct SnapshotBase {
    pub me: NodeId,
    pub start: Incarnation,
    pub shard: ShardId,
    pub table: Option<ShardEntry>,
    pub log: LogOutline,
    /// The highest epoch seen. Messages from older epochs are ignored.
    pub promised: ReplicaTerm,
    /// The last record in the local log that is known to be committed.
    pub commit: u64,
    /// The last record covered by a [`ReplicaEffect::Apply`].
    pub applied: u64,
    /// Whether the values are incomplete, so that the replica must be rebuilt from a diff.
    pub blank: bool,
    /// Whether the replica has been shown to hold all committed records since the store was opened.
    /// This cannot be assumed, because a damaged disk can silently lose the end of the log.
    pub proven: bool,
    /// The disk failure that took the replica out of service, if any.
    pub failed: Option<String>,
    /// How often the replica has proposed another primary since it failed.
    pub given_away: u32,
    /// How often the primary has restarted within this shard epoch and incarnation.
    pub attempt: u8,
    /// This process's previous primary of the shard, if the driver has been restarted since.
    pub past: Option<PastReign>,
    /// The id of the most recently started import.
    pub imports: u64,
    pub out: Vec<ReplicaEffect>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum MergeOutcome {
    /// The log matches the sender's up to this record.
    Through(u64),
    /// The log lacks the preceding record, or conflicts with a committed one.
    Mismatch,
}

impl SnapshotBase {
    pub fn new(me: NodeId, start: Incarnation, shard: ShardId, opened: &OpenedLog) -> Self {
        let log = LogOutline::new(opened);
        Self {
            me,
            start,
            shard,
            table: None,
            promised: log.last().term,
            log,
            commit: opened.applied,
            applied: opened.applied,
            blank: opened.blank,
            proven: false,
            failed: None,
            given_away: 0,
            attempt: 0,
            past: None,
            imports: 0,
            out: Vec::new(),
        }
    }

    /// Resets the state to what the store recovered after a failure.
    pub fn reopened(&mut self, opened: &OpenedLog) {
        self.log.reopen(opened);
        self.commit = opened.applied;
        self.applied = opened.applied;
        self.blank = opened.blank;
        self.proven = false;
        self.failed = None;
        self.given_away = 0;
    }

    /// Completes an import: the log restarts after `base`, and the values reflect at least that
    /// record.
    pub fn reset(&mut self, base: LogPoint) {
        self.log.reset(base);
        self.commit = base.seq;
        self.applied = base.seq;
        self.blank = false;
        self.proven = false;
    }

    /// Summarises the log for a peer.
    pub fn held(&self) -> HeldLog {
        HeldLog { last: self.log.last(), known: self.commit, blank: self.blank }
    }

    pub fn send(
        &mut self,
        to: NodeId,
        term: ReplicaTerm,
        round: u64,
        what: ReplicaMessageKind,
        body: Bytes,
    ) {
        let message = ReplicaMessage { shard: self.shard, term, round, what };
        self.out.push(ReplicaEffect::Send { to, message, body });
    }

    /// Advances the commit point, and applies the committed records that are durable locally.
    pub fn committed(&mut self, commit: u64) {
        self.commit = self.commit.max(commit.min(self.log.last().seq));
        let through = self.commit.min(self.log.durable());
        if through > self.applied && !self.blank && self.failed.is_none() {
            self.applied = through;
            self.out.push(ReplicaEffect::Apply { through });
        }
    }

    /// Returns the record after which the peer with log `held` can catch up from this log, or
    /// `None` if it needs a diff.
    pub fn common(&self, held: &HeldLog) -> Option<LogPoint> {
        if held.blank {
            return None;
        }
        if self.log.has(held.last) {
            return Some(held.last);
        }
        // Committed records are identical on all replicas.
        self.log.point(held.known.min(self.log.last().seq))
    }

    /// Merges the sender's records that follow `prev`, truncating any that conflict with them.
    pub fn merge(&mut self, prev: LogPoint, records: Vec<ReplicaRecord>) -> MergeOutcome {
        let before = self.log.before().seq;
        // Compacted records were committed, so they match.
        if prev.seq >= before && !self.log.has(prev) {
            // A committed record can only differ if this replica is corrupt.
            self.blank |= prev.seq <= self.commit;
            return MergeOutcome::Mismatch;
        }
        let through = prev.seq + records.len() as u64;
        for record in records.into_iter().filter(|record| record.seq > before) {
            if self.log.term_at(record.seq) == Some(record.term) {
                continue;
            }
            if record.seq <= self.log.last().seq {
                if record.seq <= self.commit {
                    self.blank = true;
                    return MergeOutcome::Mismatch;
                }
                self.log.truncate(record.seq - 1, &mut self.out);
            }
            self.log.append(record, &mut self.out);
        }
        MergeOutcome::Through(through)
    }
}

/// Splits a message body into the records that follow `prev`.
pub fn records(
    prev: LogPoint,
    heads: &[RecordHead],
    body: &Bytes,
) -> Result<Vec<ReplicaRecord>, MalformedMessage> {
    let bad = |why: &str| MalformedMessage { what: "shard records", why: why.to_owned() };
    if heads.len() > MAX_RECORDS {
        return Err(bad("too many records"));
    }
    if prev.seq.checked_add(heads.len() as u64).is_none() {
        return Err(bad("sequence number overflow"));
    }
    let (mut at, mut term, mut seq) = (0usize, prev.term, prev.seq);
    let mut records = Vec::with_capacity(heads.len());
    for head in heads {
        let end = at.saturating_add(head.len as usize);
        if end > body.len() || head.term < term {
            return Err(bad("record lengths exceed the body, or epochs decrease"));
        }
        seq += 1;
        records.push(ReplicaRecord { term: head.term, seq, body: body.slice(at..end) });
        (at, term) = (end, head.term);
    }
    if at != body.len() {
        return Err(bad("trailing bytes after the last record"));
    }
    Ok(records)
}
