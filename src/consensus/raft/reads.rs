//! Linearizable reads with ReadIndex (section 6.4 of Ongaro's dissertation). The leader confirms
//! its leadership with a majority and returns its commit index. The read proceeds once this node
//! has applied that index. Concurrent reads share one request, called a round.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};

/// Further reads are rejected with `Full`.
pub const MAX_PENDING_READS: usize = 4096;
/// A ReadIndex request is repeated after this interval, because messages can be lost and raft-rs
/// drops requests while there is no leader.
pub const RESEND_INTERVAL: Duration = Duration::from_millis(500);

const CONTEXT_LEN: usize = 25;

/// The purpose of a ReadIndex request. Each purpose numbers its rounds separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum ReadPurpose {
    /// Local read barriers.
    Read = 1,
    /// Confirming leadership before session renewals are granted.
    Renewals = 2,
}

/// Encodes the context of a ReadIndex request, which is unique across nodes and restarts.
pub fn encode_context(
    purpose: ReadPurpose,
    node: NodeId,
    incarnation: Incarnation,
    number: u64,
) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(CONTEXT_LEN);
    bytes.push(purpose as u8);
    for part in [node.0, incarnation.0, number] {
        bytes.extend_from_slice(&part.to_be_bytes());
    }
    bytes
}

/// Decodes a request context. Returns `None` if it belongs to another node or incarnation.
pub fn decode_context(
    bytes: &[u8],
    node: NodeId,
    incarnation: Incarnation,
) -> Option<(ReadPurpose, u64)> {
    let number = u64::from_be_bytes(*bytes.last_chunk()?);
    let purpose = match bytes.first()? {
        1 => ReadPurpose::Read,
        2 => ReadPurpose::Renewals,
        _ => return None,
    };
    (encode_context(purpose, node, incarnation, number) == bytes).then_some((purpose, number))
}

#[derive(Debug)]
struct PendingRead {
    deadline: Instant,
    index: Option<u64>,
    /// The first round started after the read began. An earlier round could return a stale index.
    round: Option<u64>,
}

#[derive(Debug, Default)]
pub struct PendingReads {
    open: BTreeMap<u64, PendingRead>,
    last_number: u64,
    round: u64,
    last_request: Option<Instant>,
}

impl PendingReads {
    /// Rounds are numbered from `number_base + 1`.
    pub fn new(number_base: u64) -> Self {
        Self { round: number_base, ..Self::default() }
    }

    /// Starts a read and returns its number, or `None` if too many are pending.
    pub fn open(&mut self, deadline: Instant) -> Option<u64> {
        if self.open.len() >= MAX_PENDING_READS {
            return None;
        }
        self.last_number += 1;
        self.open.insert(self.last_number, PendingRead { deadline, index: None, round: None });
        Some(self.last_number)
    }

    /// Makes the next round due immediately, because earlier requests may have been lost.
    pub fn on_leader_change(&mut self) {
        self.last_request = None;
    }

    /// Starts a round and returns its number, if one is due.
    pub fn start_round(&mut self, now: Instant) -> Option<u64> {
        let needs_index = self.open.values().any(|open| open.index.is_none());
        let has_new_reads = self.open.values().any(|open| open.round.is_none());
        let is_resend_due =
            self.last_request.is_none_or(|at| now.saturating_duration_since(at) >= RESEND_INTERVAL);
        if !needs_index || !(has_new_reads || is_resend_due) {
            return None;
        }
        self.round += 1;
        self.last_request = Some(now);
        for open in self.open.values_mut() {
            open.round.get_or_insert(self.round);
        }
        Some(self.round)
    }

    /// Records the read index of a round for all reads that began before the round started.
    pub fn on_read_index(&mut self, round: u64, index: u64) {
        for open in self.open.values_mut() {
            if open.index.is_none() && open.round.is_some_and(|first| first <= round) {
                open.index = Some(index);
            }
        }
    }

    /// Removes and returns the reads whose index has been applied.
    pub fn take_ready(&mut self, applied: u64) -> Vec<u64> {
        self.remove_where(|open| open.index.is_some_and(|index| index <= applied))
    }

    /// Removes and returns the reads whose deadline has passed.
    pub fn expire(&mut self, now: Instant) -> Vec<u64> {
        self.remove_where(|open| open.deadline <= now)
    }

    fn remove_where(&mut self, predicate: impl Fn(&PendingRead) -> bool) -> Vec<u64> {
        let taken: Vec<u64> = self
            .open
            .iter()
            .filter(|(_, open)| predicate(open))
            .map(|(number, _)| *number)
            .collect();
        self.open.retain(|number, _| taken.binary_search(number).is_err());
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads() -> (PendingReads, Instant, Instant) {
        let now = Instant::now();
        (PendingReads::default(), now, now + Duration::from_secs(60))
    }

    #[test]
    fn a_read_is_not_served_by_an_earlier_round() {
        let (mut reads, now, deadline) = reads();
        assert_eq!(reads.open(deadline), Some(1));
        assert_eq!(reads.start_round(now), Some(1));
        assert_eq!(reads.open(deadline), Some(2));
        reads.on_read_index(1, 10);
        assert_eq!(reads.take_ready(10), vec![1]);
        assert_eq!(reads.start_round(now), Some(2));
        reads.on_read_index(2, 11);
        assert_eq!(reads.take_ready(10), Vec::<u64>::new());
        assert_eq!(reads.take_ready(11), vec![2]);
    }

    #[test]
    fn a_later_round_serves_earlier_reads() {
        let (mut reads, now, deadline) = reads();
        reads.open(deadline);
        assert_eq!(reads.start_round(now), Some(1));
        assert_eq!(reads.start_round(now + RESEND_INTERVAL / 2), None);
        assert_eq!(reads.start_round(now + RESEND_INTERVAL), Some(2));
        reads.on_read_index(2, 5);
        assert_eq!(reads.take_ready(5), vec![1]);
    }

    #[test]
    fn a_leader_change_starts_a_round_immediately() {
        let (mut reads, now, deadline) = reads();
        reads.open(deadline);
        assert_eq!(reads.start_round(now), Some(1));
        reads.on_leader_change();
        assert_eq!(reads.start_round(now), Some(2));
    }

    #[test]
    fn nothing_waits_past_its_deadline_or_past_the_limit() {
        let (mut reads, now, deadline) = reads();
        for _ in 0..MAX_PENDING_READS {
            assert!(reads.open(deadline).is_some());
        }
        assert_eq!(reads.open(deadline), None);
        assert_eq!(reads.expire(now), Vec::<u64>::new());
        assert_eq!(reads.expire(deadline).len(), MAX_PENDING_READS);
    }

    #[test]
    fn a_context_is_valid_for_one_incarnation() {
        let bytes = encode_context(ReadPurpose::Read, NodeId(2), Incarnation(3), 4);
        assert_eq!(bytes.len(), CONTEXT_LEN);
        assert_eq!(decode_context(&bytes, NodeId(2), Incarnation(3)), Some((ReadPurpose::Read, 4)));
        assert_eq!(decode_context(&bytes, NodeId(2), Incarnation(4)), None);
        assert_eq!(decode_context(&bytes[..24], NodeId(2), Incarnation(3)), None);
        assert_eq!(decode_context(&[], NodeId(2), Incarnation(3)), None);
    }
}
