//! Linearizable reads with ReadIndex (section 6.4 of Ongaro's dissertation). The leader confirms
//! its leadership with a majority and returns its commit index. The read proceeds once this node
//! has applied that index. Concurrent reads share one request, called a round.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::id::{Incarnation, NodeId};

/// Further reads are rejected with `Full`.
pub const MAX_OPEN: usize = 4096;
/// A ReadIndex request is repeated after this interval, because messages can be lost and raft-rs
/// drops requests while there is no leader.
pub const RESEND: Duration = Duration::from_millis(500);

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
pub fn context(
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
pub fn parse(bytes: &[u8], node: NodeId, incarnation: Incarnation) -> Option<(ReadPurpose, u64)> {
    let number = u64::from_be_bytes(*bytes.last_chunk()?);
    let purpose = match bytes.first()? {
        1 => ReadPurpose::Read,
        2 => ReadPurpose::Renewals,
        _ => return None,
    };
    (context(purpose, node, incarnation, number) == bytes).then_some((purpose, number))
}

#[derive(Debug)]
struct OpenRead {
    deadline: Instant,
    index: Option<u64>,
    /// The first round started after the read began. An earlier round could return a stale index.
    round: Option<u64>,
}

#[derive(Debug, Default)]
pub struct OpenReads {
    open: BTreeMap<u64, OpenRead>,
    next: u64,
    round: u64,
    asked: Option<Instant>,
}

impl OpenReads {
    /// Rounds are numbered from `number_base + 1`.
    pub fn new(after: u64) -> Self {
        Self { round: after, ..Self::default() }
    }

    /// Starts a read and returns its number, or `None` if too many are pending.
    pub fn open(&mut self, deadline: Instant) -> Option<u64> {
        if self.open.len() >= MAX_OPEN {
            return None;
        }
        self.next += 1;
        self.open.insert(self.next, OpenRead { deadline, index: None, round: None });
        Some(self.next)
    }

    /// Makes the next round due immediately, because earlier requests may have been lost.
    pub fn leader_changed(&mut self) {
        self.asked = None;
    }

    /// Starts a round and returns its number, if one is due.
    pub fn ask(&mut self, now: Instant) -> Option<u64> {
        let waits = self.open.values().any(|open| open.index.is_none());
        let fresh = self.open.values().any(|open| open.round.is_none());
        let again = self.asked.is_none_or(|at| now.saturating_duration_since(at) >= RESEND);
        if !waits || !(fresh || again) {
            return None;
        }
        self.round += 1;
        self.asked = Some(now);
        for open in self.open.values_mut() {
            open.round.get_or_insert(self.round);
        }
        Some(self.round)
    }

    /// Records the read index of a round for all reads that began before the round started.
    pub fn answered(&mut self, round: u64, index: u64) {
        for open in self.open.values_mut() {
            if open.index.is_none() && open.round.is_some_and(|first| first <= round) {
                open.index = Some(index);
            }
        }
    }

    /// Removes and returns the reads whose index has been applied.
    pub fn applied(&mut self, applied: u64) -> Vec<u64> {
        self.take(|open| open.index.is_some_and(|index| index <= applied))
    }

    /// Removes and returns the reads whose deadline has passed.
    pub fn expire(&mut self, now: Instant) -> Vec<u64> {
        self.take(|open| open.deadline <= now)
    }

    fn take(&mut self, which: impl Fn(&OpenRead) -> bool) -> Vec<u64> {
        let taken: Vec<u64> =
            self.open.iter().filter(|(_, open)| which(open)).map(|(number, _)| *number).collect();
        self.open.retain(|number, _| taken.binary_search(number).is_err());
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads() -> (OpenReads, Instant, Instant) {
        let now = Instant::now();
        (OpenReads::default(), now, now + Duration::from_secs(60))
    }

    #[test]
    fn a_read_is_not_served_by_a_question_asked_before_it() {
        let (mut reads, now, deadline) = reads();
        assert_eq!(reads.open(deadline), Some(1));
        assert_eq!(reads.ask(now), Some(1));
        assert_eq!(reads.open(deadline), Some(2));
        reads.answered(1, 10);
        assert_eq!(reads.applied(10), vec![1]);
        assert_eq!(reads.ask(now), Some(2));
        reads.answered(2, 11);
        assert_eq!(reads.applied(10), Vec::<u64>::new());
        assert_eq!(reads.applied(11), vec![2]);
    }

    #[test]
    fn a_later_question_serves_earlier_reads_too() {
        let (mut reads, now, deadline) = reads();
        reads.open(deadline);
        assert_eq!(reads.ask(now), Some(1));
        assert_eq!(reads.ask(now + RESEND / 2), None);
        assert_eq!(reads.ask(now + RESEND), Some(2));
        reads.answered(2, 5);
        assert_eq!(reads.applied(5), vec![1]);
    }

    #[test]
    fn a_change_of_leader_asks_at_once() {
        let (mut reads, now, deadline) = reads();
        reads.open(deadline);
        assert_eq!(reads.ask(now), Some(1));
        reads.leader_changed();
        assert_eq!(reads.ask(now), Some(2));
    }

    #[test]
    fn nothing_waits_past_its_deadline_or_past_the_limit() {
        let (mut reads, now, deadline) = reads();
        for _ in 0..MAX_OPEN {
            assert!(reads.open(deadline).is_some());
        }
        assert_eq!(reads.open(deadline), None);
        assert_eq!(reads.expire(now), Vec::<u64>::new());
        assert_eq!(reads.expire(deadline).len(), MAX_OPEN);
    }

    #[test]
    fn names_are_of_one_life_only() {
        let bytes = context(ReadPurpose::Read, NodeId(2), Incarnation(3), 4);
        assert_eq!(bytes.len(), CONTEXT_LEN);
        assert_eq!(parse(&bytes, NodeId(2), Incarnation(3)), Some((ReadPurpose::Read, 4)));
        assert_eq!(parse(&bytes, NodeId(2), Incarnation(4)), None);
        assert_eq!(parse(&bytes[..24], NodeId(2), Incarnation(3)), None);
        assert_eq!(parse(&[], NodeId(2), Incarnation(3)), None);
    }
}
