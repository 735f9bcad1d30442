//! A replica's view of its log: the bounds, the epochs of the records, and how much is durable. The
//! records themselves are in the store.

use std::collections::VecDeque;

use super::event::{OpenedLog, ReplicaEffect, ReplicaRecord};
use crate::wire::replicas::{LogPoint, ReplicaTerm};

#[derive(Debug)]
pub struct LogOutline {
    before: LogPoint,
    starts: Vec<(ReplicaTerm, u64)>,
    last: u64,
    durable: u64,
    op: u64,
    /// Unsynced writes: the operation number, and the last record after that operation.
    writes: VecDeque<(u64, u64)>,
}

impl LogOutline {
    /// Everything that the store recovered is durable.
    pub fn new(opened: &OpenedLog) -> Self {
        Self {
            before: opened.before,
            starts: opened.starts.clone(),
            last: opened.last.max(opened.before.seq),
            durable: opened.last.max(opened.before.seq),
            op: 0,
            writes: VecDeque::new(),
        }
    }

    /// Resets to what the store recovered, and forgets unsynced writes.
    pub fn reopen(&mut self, opened: &OpenedLog) {
        let op = self.op;
        *self = Self { op, ..Self::new(opened) };
    }

    /// Empties the log and restarts it after `base`.
    pub fn reset(&mut self, base: LogPoint) {
        self.reopen(&OpenedLog { before: base, last: base.seq, ..OpenedLog::default() });
    }

    /// The last compacted record.
    pub fn before(&self) -> LogPoint {
        self.before
    }

    pub fn last(&self) -> LogPoint {
        let term = self.starts.last().map_or(self.before.term, |(term, _)| *term);
        LogPoint { term, seq: self.last }
    }

    /// The last durable record.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// The epoch of a record, or `None` if it precedes the base or follows the last record.
    pub fn term_at(&self, seq: u64) -> Option<ReplicaTerm> {
        if seq == self.before.seq {
            return Some(self.before.term);
        }
        if seq < self.before.seq || seq > self.last {
            return None;
        }
        self.starts.iter().rev().find(|(_, first)| *first <= seq).map(|(term, _)| *term)
    }

    pub fn point(&self, seq: u64) -> Option<LogPoint> {
        self.term_at(seq).map(|term| LogPoint { term, seq })
    }

    /// Whether the log or its base has a record with this sequence number and epoch.
    pub fn has(&self, point: LogPoint) -> bool {
        self.term_at(point.seq) == Some(point.term)
    }

    /// Appends a record. Consecutive appends share one effect.
    pub fn append(&mut self, record: ReplicaRecord, out: &mut Vec<ReplicaEffect>) {
        debug_assert_eq!(record.seq, self.last + 1, "an append would leave a gap in the log");
        self.last = record.seq;
        if self.starts.last().is_none_or(|(term, _)| *term != record.term) {
            self.starts.push((record.term, record.seq));
        }
        if let Some(ReplicaEffect::Append { records, .. }) = out.last_mut() {
            records.push(record);
            if let Some((_, last)) = self.writes.back_mut() {
                *last = self.last;
            }
            return;
        }
        self.op += 1;
        self.writes.push_back((self.op, self.last));
        out.push(ReplicaEffect::Append { op: self.op, records: vec![record] });
    }

    /// Removes all records after `after`.
    pub fn truncate(&mut self, after: u64, out: &mut Vec<ReplicaEffect>) {
        debug_assert!(after >= self.before.seq, "truncated a compacted record");
        if after >= self.last {
            return;
        }
        self.last = after;
        self.durable = self.durable.min(after);
        self.starts.retain(|(_, first)| *first <= after);
        for (_, last) in &mut self.writes {
            *last = (*last).min(after);
        }
        self.op += 1;
        self.writes.push_back((self.op, after));
        out.push(ReplicaEffect::Truncate { op: self.op, after });
    }

    /// Marks all writes up to operation `op` as durable.
    pub fn synced(&mut self, op: u64) {
        while let Some((number, last)) = self.writes.front().copied() {
            if number > op {
                return;
            }
            self.durable = self.durable.max(last);
            self.writes.pop_front();
            debug_assert!(self.durable <= self.last, "a truncated record counts as durable");
        }
    }

    /// Moves the base to `through`, after the store has removed the records up to it.
    pub fn compacted(&mut self, through: u64) {
        let Some(point) = self.point(through) else { return };
        self.before = point;
        let later = self.starts.iter().skip(1).map(|(_, first)| *first);
        let gone = later.take_while(|first| *first <= through + 1).count();
        self.starts.drain(..gone);
        if self.last == through {
            self.starts.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn record(term: u64, seq: u64) -> ReplicaRecord {
        ReplicaRecord { term: ReplicaTerm(term), seq, body: Bytes::new() }
    }

    fn of(terms: &[u64]) -> (LogOutline, Vec<ReplicaEffect>) {
        let (mut log, mut out) = (LogOutline::new(&OpenedLog::default()), Vec::new());
        for (at, term) in terms.iter().enumerate() {
            log.append(record(*term, at as u64 + 1), &mut out);
        }
        (log, out)
    }

    #[test]
    fn terms_are_known_through_truncation_and_compaction() {
        let (mut log, mut out) = of(&[1, 1, 2, 2, 5]);
        let terms =
            |log: &LogOutline| (0..7).map(|seq| log.term_at(seq).map(|t| t.0)).collect::<Vec<_>>();
        assert_eq!(
            terms(&log),
            [0, 1, 1, 2, 2, 5].map(Some).into_iter().chain([None]).collect::<Vec<_>>()
        );
        log.compacted(3);
        assert_eq!(terms(&log), [None, None, None, Some(2), Some(2), Some(5), None]);
        log.truncate(4, &mut out);
        assert_eq!(log.last(), LogPoint { term: ReplicaTerm(2), seq: 4 });
        log.append(record(6, 5), &mut out);
        log.compacted(5);
        assert_eq!(terms(&log), [None, None, None, None, None, Some(6), None]);
        log.append(record(6, 6), &mut out);
        assert_eq!(log.term_at(6), Some(ReplicaTerm(6)));
    }

    #[test]
    fn a_sync_of_what_was_truncated_makes_nothing_durable() {
        let (mut log, mut out) = of(&[1, 1, 1]);
        log.synced(1);
        assert_eq!(log.durable(), 3);
        out.clear();
        log.append(record(1, 4), &mut out);
        log.truncate(2, &mut out);
        assert_eq!(log.durable(), 2);
        log.append(record(2, 3), &mut out);
        log.synced(2);
        assert_eq!(log.durable(), 2, "record 4 of the old epoch was truncated");
        log.synced(4);
        assert_eq!(log.durable(), 3);
    }
}
