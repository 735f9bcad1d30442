//! A replica's view of its log: the bounds, the epochs of the records, and how much is durable. The
//! records themselves are in the store.

use std::collections::VecDeque;

use faasm_wire::state::replicas::{LogPoint, ReplicaEpoch};

use super::event::{OpenedLog, ReplicaEffect, ReplicaRecord};

#[derive(Debug)]
pub struct ReplicaLogIndex {
    base: LogPoint,
    epoch_starts: Vec<(ReplicaEpoch, u64)>,
    last: u64,
    durable: u64,
    last_op: u64,
    /// Unsynced writes: the operation number, and the last record after that operation.
    unsynced: VecDeque<(u64, u64)>,
}

impl ReplicaLogIndex {
    /// Everything that the store recovered is durable.
    pub fn new(opened: &OpenedLog) -> Self {
        Self {
            base: opened.base,
            epoch_starts: opened.epoch_starts.clone(),
            last: opened.last.max(opened.base.seq),
            durable: opened.last.max(opened.base.seq),
            last_op: 0,
            unsynced: VecDeque::new(),
        }
    }

    /// Resets to what the store recovered, and forgets unsynced writes.
    pub fn reopen(&mut self, opened: &OpenedLog) {
        *self = Self { last_op: self.last_op, ..Self::new(opened) };
    }

    /// Empties the log and restarts it after `base`.
    pub fn reset(&mut self, base: LogPoint) {
        self.reopen(&OpenedLog { base, last: base.seq, ..OpenedLog::default() });
    }

    /// The last compacted record.
    pub fn base(&self) -> LogPoint {
        self.base
    }

    pub fn last(&self) -> LogPoint {
        let epoch = self.epoch_starts.last().map_or(self.base.epoch, |(epoch, _)| *epoch);
        LogPoint { epoch, seq: self.last }
    }

    /// The last durable record.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// The epoch of a record, or `None` if it precedes the base or follows the last record.
    pub fn epoch_at(&self, seq: u64) -> Option<ReplicaEpoch> {
        if seq == self.base.seq {
            return Some(self.base.epoch);
        }
        if seq < self.base.seq || seq > self.last {
            return None;
        }
        self.epoch_starts.iter().rev().find(|(_, first)| *first <= seq).map(|(epoch, _)| *epoch)
    }

    pub fn point(&self, seq: u64) -> Option<LogPoint> {
        self.epoch_at(seq).map(|epoch| LogPoint { epoch, seq })
    }

    /// Whether the log or its base has a record with this sequence number and epoch.
    pub fn contains(&self, point: LogPoint) -> bool {
        self.epoch_at(point.seq) == Some(point.epoch)
    }

    /// Appends a record. Consecutive appends share one effect.
    pub fn append(&mut self, record: ReplicaRecord, effects: &mut Vec<ReplicaEffect>) {
        assert_eq!(record.seq, self.last + 1, "an append would leave a gap in the log");
        self.last = record.seq;
        if self.epoch_starts.last().is_none_or(|(epoch, _)| *epoch != record.epoch) {
            self.epoch_starts.push((record.epoch, record.seq));
        }
        if let Some(ReplicaEffect::Append { records, .. }) = effects.last_mut() {
            records.push(record);
            if let Some((_, last)) = self.unsynced.back_mut() {
                *last = self.last;
            }
            return;
        }
        self.last_op += 1;
        self.unsynced.push_back((self.last_op, self.last));
        effects.push(ReplicaEffect::Append { op: self.last_op, records: vec![record] });
    }

    /// Removes all records after `after`.
    pub fn truncate(&mut self, after: u64, effects: &mut Vec<ReplicaEffect>) {
        assert!(after >= self.base.seq, "truncated a compacted record");
        if after >= self.last {
            return;
        }
        self.last = after;
        self.durable = self.durable.min(after);
        self.epoch_starts.retain(|(_, first)| *first <= after);
        for (_, last) in &mut self.unsynced {
            *last = (*last).min(after);
        }
        self.last_op += 1;
        self.unsynced.push_back((self.last_op, after));
        effects.push(ReplicaEffect::Truncate { op: self.last_op, after });
    }

    /// Marks all writes up to operation `op` as durable.
    pub fn mark_synced(&mut self, op: u64) {
        while let Some((_, last)) = self.unsynced.pop_front_if(|(number, _)| *number <= op) {
            self.durable = self.durable.max(last);
            assert!(self.durable <= self.last, "a truncated record counts as durable");
        }
    }

    /// Moves the base to `through`, after the store has removed the records up to it.
    pub fn mark_compacted(&mut self, through: u64) {
        let Some(point) = self.point(through) else { return };
        self.base = point;
        let later = self.epoch_starts.iter().skip(1).map(|(_, first)| *first);
        let removed = later.take_while(|first| *first <= through + 1).count();
        self.epoch_starts.drain(..removed);
        if self.last == through {
            self.epoch_starts.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn record(epoch: u64, seq: u64) -> ReplicaRecord {
        ReplicaRecord { epoch: ReplicaEpoch(epoch), seq, body: Bytes::new() }
    }

    fn log_with_epochs(epochs: &[u64]) -> (ReplicaLogIndex, Vec<ReplicaEffect>) {
        let (mut log, mut effects) = (ReplicaLogIndex::new(&OpenedLog::default()), Vec::new());
        for (at, epoch) in epochs.iter().enumerate() {
            log.append(record(*epoch, at as u64 + 1), &mut effects);
        }
        (log, effects)
    }

    #[test]
    fn epochs_survive_truncation_and_compaction() {
        let (mut log, mut effects) = log_with_epochs(&[1, 1, 2, 2, 5]);
        let epochs = |log: &ReplicaLogIndex| {
            (0..7).map(|seq| log.epoch_at(seq).map(|t| t.0)).collect::<Vec<_>>()
        };
        assert_eq!(
            epochs(&log),
            [0, 1, 1, 2, 2, 5].map(Some).into_iter().chain([None]).collect::<Vec<_>>()
        );
        log.mark_compacted(3);
        assert_eq!(epochs(&log), [None, None, None, Some(2), Some(2), Some(5), None]);
        log.truncate(4, &mut effects);
        assert_eq!(log.last(), LogPoint { epoch: ReplicaEpoch(2), seq: 4 });
        log.append(record(6, 5), &mut effects);
        log.mark_compacted(5);
        assert_eq!(epochs(&log), [None, None, None, None, None, Some(6), None]);
        log.append(record(6, 6), &mut effects);
        assert_eq!(log.epoch_at(6), Some(ReplicaEpoch(6)));
    }

    #[test]
    fn syncing_truncated_records_makes_nothing_durable() {
        let (mut log, mut effects) = log_with_epochs(&[1, 1, 1]);
        log.mark_synced(1);
        assert_eq!(log.durable(), 3);
        effects.clear();
        log.append(record(1, 4), &mut effects);
        log.truncate(2, &mut effects);
        assert_eq!(log.durable(), 2);
        log.append(record(2, 3), &mut effects);
        log.mark_synced(2);
        assert_eq!(log.durable(), 2, "record 4 of the old epoch was truncated");
        log.mark_synced(4);
        assert_eq!(log.durable(), 3);
    }
}
