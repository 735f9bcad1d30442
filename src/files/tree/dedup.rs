//! Duplicate detection. A record is resent when the outcome of an append is indeterminate, so it
//! may appear in the log twice, but it must be applied only once. This works like the client
//! sessions of Raft. Pure.

use std::collections::BTreeMap;

use crate::error::FileError;

/// How long a sender's last record is remembered, which is longer than any record is retried.
pub const DEDUP_WINDOW_NS: u64 = 600_000_000_000;

/// The result of each change of a record.
pub type RecordResults = Vec<Result<u64, FileError>>;

/// Combines the sender and a sequence number. A sender has one record in flight at a time.
pub fn record_id(sender: u32, sequence: u32) -> u64 {
    u64::from(sender) << 32 | u64::from(sequence)
}

/// The sequence number, time and results of the last record of each recent sender.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecordDedupTable(BTreeMap<u32, (u32, u64, RecordResults)>);

impl RecordDedupTable {
    /// Whether this record, or a later one of its sender, has been applied.
    pub fn is_duplicate(&self, id: u64) -> bool {
        self.0.get(&sender_of(id)).is_some_and(|(last, ..)| *last >= sequence_of(id))
    }

    /// The results of a record, if it is the last one of its sender.
    pub fn results(&self, id: u64) -> Option<&RecordResults> {
        let (last, _, results) = self.0.get(&sender_of(id))?;
        (*last == sequence_of(id)).then_some(results)
    }

    /// Remembers a record that was applied at this time of the tree.
    pub fn insert(&mut self, id: u64, now: u64, results: &RecordResults) {
        debug_assert!(!self.is_duplicate(id), "record {id} was applied twice");
        if !self.0.contains_key(&sender_of(id)) {
            self.0.retain(|_, (_, at, _)| now.saturating_sub(*at) < DEDUP_WINDOW_NS);
        }
        self.0.insert(sender_of(id), (sequence_of(id), now, results.clone()));
    }

    /// The sender, sequence number, time and results of each entry.
    pub fn all(&self) -> impl Iterator<Item = (u32, u32, u64, RecordResults)> + '_ {
        self.0.iter().map(|(&sender, (seq, at, results))| (sender, *seq, *at, results.clone()))
    }

    /// Restores an entry from a snapshot.
    pub fn restore(&mut self, (sender, sequence, at, results): (u32, u32, u64, RecordResults)) {
        self.0.insert(sender, (sequence, at, results));
    }
}

fn sender_of(id: u64) -> u32 {
    (id >> 32) as u32
}

fn sequence_of(id: u64) -> u32 {
    id as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_remembered_until_its_sender_has_been_idle_for_long() {
        let mut last = RecordDedupTable::default();
        let (first, second) = (record_id(7, 1), record_id(7, 2));
        assert!(!last.is_duplicate(first));
        last.insert(second, 0, &vec![Ok(3)]);
        assert!(
            last.is_duplicate(first)
                && last.is_duplicate(second)
                && !last.is_duplicate(record_id(7, 3))
        );
        assert!(!last.is_duplicate(record_id(8, 1)));
        assert_eq!((last.results(first), last.results(second)), (None, Some(&vec![Ok(3)])));
        last.insert(record_id(8, 1), DEDUP_WINDOW_NS, &vec![]);
        assert!(!last.is_duplicate(second) && last.is_duplicate(record_id(8, 1)));
    }
}
