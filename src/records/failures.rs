//! The latest failures of each function, which outlive other records so that their logs can still
//! be read when someone notices. Pure: the time is passed in.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use faasm_calls::FAILURE_RETENTION;
use faasm_types::id::CallId;

use super::stored::StoredRecord;

/// Enough to see a pattern, and few enough that one function does not displace the others.
const FAILURES_PER_FUNCTION: usize = 50;

/// When it is full, it evicts the oldest failure of the largest function of the largest user.
#[derive(Debug)]
pub struct RecentFailures {
    max_bytes: usize,
    bytes: usize,
    records: BTreeMap<CallId, Box<StoredRecord>>,
    users: BTreeMap<String, BTreeMap<String, FunctionFailures>>,
    /// No record expires before this.
    next_expiry: Option<Instant>,
}

#[derive(Debug, Default)]
struct FunctionFailures {
    bytes: usize,
    /// With the times at which they expire, oldest first.
    calls: VecDeque<(Instant, CallId)>,
}

fn size(stored: &StoredRecord) -> usize {
    size_of::<StoredRecord>() + stored.heap_size()
}

impl FunctionFailures {
    /// Returns the number of bytes freed.
    fn evict_oldest(&mut self, records: &mut BTreeMap<CallId, Box<StoredRecord>>) -> usize {
        let (_, call) = self.calls.pop_front().expect("only existing failures are evicted");
        let freed = size(&records.remove(&call).expect("each listed call has a record"));
        self.bytes -= freed;
        freed
    }
}

impl RecentFailures {
    pub fn new(max_bytes: usize) -> Self {
        let (records, users) = Default::default();
        Self { max_bytes, bytes: 0, records, users, next_expiry: None }
    }

    /// Retains a record if it is a failure. A job is left out, because its files are kept for as
    /// long as its record.
    pub fn offer(&mut self, stored: &StoredRecord, now: Instant) {
        let record = &stored.record;
        if !stored.is_failure() || record.job.is_some() || self.records.contains_key(&record.call) {
            return;
        }
        // The payloads may be slices of much larger buffers.
        let [output, log] = [&stored.output, &stored.log].map(|it| Bytes::copy_from_slice(it));
        let copy = Box::new(StoredRecord { record: record.clone(), output, log });
        let functions = self.users.entry(record.user.clone()).or_default();
        let function = functions.entry(record.name.clone()).or_default();
        function.calls.push_back((now + FAILURE_RETENTION, record.call));
        function.bytes += size(&copy);
        self.bytes += size(&copy);
        self.records.insert(record.call, copy);
        self.next_expiry.get_or_insert(now + FAILURE_RETENTION);
        if function.calls.len() > FAILURES_PER_FUNCTION {
            self.bytes -= function.evict_oldest(&mut self.records);
        }
        while self.bytes > self.max_bytes {
            let user = self
                .users
                .values_mut()
                .max_by_key(|user| user.values().map(|it| it.bytes).sum::<usize>());
            let largest = user.and_then(|user| user.values_mut().max_by_key(|it| it.bytes));
            let largest = largest.expect("all bytes belong to a function");
            self.bytes -= largest.evict_oldest(&mut self.records);
            if largest.calls.is_empty() {
                self.evict_where(|_, _| false);
            }
        }
    }

    pub fn get(&self, call: CallId) -> Option<&StoredRecord> {
        self.records.get(&call).map(Box::as_ref)
    }

    pub fn iter(&self) -> impl Iterator<Item = &StoredRecord> {
        self.records.values().map(Box::as_ref)
    }

    pub fn remove_user(&mut self, user: &str) {
        self.evict_where(|owner, _| owner == user);
    }

    pub fn expire(&mut self, now: Instant) {
        if self.next_expiry.is_some_and(|expiry| expiry <= now) {
            self.evict_where(|_, expiry| expiry <= now);
        }
    }

    /// Evicts failures by their user and expiry, and removes the functions that have none left.
    fn evict_where(&mut self, is_evicted: impl Fn(&str, Instant) -> bool) {
        self.users.retain(|user, functions| {
            functions.retain(|_, function| {
                while function.calls.front().is_some_and(|(expiry, _)| is_evicted(user, *expiry)) {
                    self.bytes -= function.evict_oldest(&mut self.records);
                }
                !function.calls.is_empty()
            });
            !functions.is_empty()
        });
        let functions = self.users.values().flat_map(BTreeMap::values);
        self.next_expiry = functions.map(|function| function.calls[0].0).min();
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::NodeId;
    use faasm_wire::calls::{CallPhase, CallRecord};

    use super::*;
    use crate::stored::empty_record;

    fn failure(call: u128, user: &str, name: &str) -> StoredRecord {
        let record = empty_record(CallId(call), user, name, NodeId(1));
        CallRecord { phase: CallPhase::Done, result: Some(Ok(1)), ..record }.into()
    }

    #[test]
    fn each_function_keeps_its_latest_failures_until_they_expire() {
        let (mut failures, now) = (RecentFailures::new(1 << 30), Instant::now());
        failures.offer(&failure(0, "alice", "rare"), now);
        (1..=500).for_each(|call| failures.offer(&failure(call, "alice", "frequent"), now));
        failures.expire(now + FAILURE_RETENTION / 2);
        let retained: Vec<_> = failures.iter().map(|stored| stored.record.call.0).collect();
        assert_eq!(retained, Vec::from_iter([0].into_iter().chain(451..=500)));
        failures.expire(now + FAILURE_RETENTION);
        assert_eq!((failures.bytes, failures.records.len(), failures.users.len()), (0, 0, 0));
    }

    #[test]
    fn a_user_with_many_functions_does_not_displace_another() {
        let (mut failures, now) = (RecentFailures::new(64 << 10), Instant::now());
        failures.offer(&failure(0, "alice", "f"), now);
        (1..=500).for_each(|call| failures.offer(&failure(call, "bob", &call.to_string()), now));
        assert!(failures.bytes <= failures.max_bytes && failures.records.len() < 500);
        failures.remove_user("bob");
        assert_eq!(failures.bytes, size(failures.get(CallId(0)).unwrap()));
    }
}
