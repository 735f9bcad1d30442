//! Duplicate detection. A record is resent when the outcome of an append is indeterminate, so it
//! may appear in the log twice, but it must be applied only once. This works like the client
//! sessions of Raft. Pure.

use std::collections::BTreeMap;

use super::error::FileError;

/// How long the last record of a sender is remembered, in nanoseconds. This is longer than any
/// record is retried.
pub const KEPT_NS: u64 = 600_000_000_000;

/// The result of each change of a record.
pub type RecordResults = Vec<Result<u64, FileError>>;

/// A record id consists of the sender and a sequence number. A sender has one record in flight at a
/// time.
pub fn record_id(sender: u32, number: u32) -> u64 {
    u64::from(sender) << 32 | u64::from(number)
}

/// The sequence number, time and results of the last record of each recent sender.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LastRecords(BTreeMap<u32, (u32, u64, RecordResults)>);

impl LastRecords {
    /// Whether this record, or a later one of its sender, has been applied.
    pub fn has(&self, id: u64) -> bool {
        self.0.get(&sender(id)).is_some_and(|(last, ..)| *last >= number(id))
    }

    /// The results of a record, if it is the last one of its sender.
    pub fn results(&self, id: u64) -> Option<&RecordResults> {
        let (last, _, results) = self.0.get(&sender(id))?;
        (*last == number(id)).then_some(results)
    }

    /// Remembers a record that was applied at this time of the tree.
    pub fn note(&mut self, id: u64, now: u64, results: &RecordResults) {
        debug_assert!(!self.has(id), "record {id} was applied twice");
        if !self.0.contains_key(&sender(id)) {
            self.0.retain(|_, (_, at, _)| now.saturating_sub(*at) < KEPT_NS);
        }
        self.0.insert(sender(id), (number(id), now, results.clone()));
    }

    /// The sender, sequence number, time and results of each entry.
    pub fn all(&self) -> impl Iterator<Item = (u32, u32, u64, RecordResults)> + '_ {
        self.0
            .iter()
            .map(|(sender, (number, at, results))| (*sender, *number, *at, results.clone()))
    }

    /// Restores an entry from a snapshot.
    pub fn restore(&mut self, (sender, number, at, results): (u32, u32, u64, RecordResults)) {
        self.0.insert(sender, (number, at, results));
    }
}

fn sender(id: u64) -> u32 {
    (id >> 32) as u32
}

fn number(id: u64) -> u32 {
    id as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_known_until_its_sender_was_silent_for_long() {
        let mut last = LastRecords::default();
        let (first, second) = (record_id(7, 1), record_id(7, 2));
        assert!(!last.has(first));
        last.note(second, 0, &vec![Ok(3)]);
        assert!(last.has(first) && last.has(second) && !last.has(record_id(7, 3)));
        assert!(!last.has(record_id(8, 1)));
        assert_eq!((last.results(first), last.results(second)), (None, Some(&vec![Ok(3)])));
        last.note(record_id(8, 1), KEPT_NS, &vec![]);
        assert!(!last.has(second) && last.has(record_id(8, 1)));
    }
}
