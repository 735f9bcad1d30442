//! The in-memory table of records of non-durable calls, bounded by age, count and size. Pure: the
//! time is passed in.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use faasm_types::id::CallId;

use super::failures::RecentFailures;
use super::stored::StoredRecord;

/// The number of stale entries that `order` may have, beyond two entries per record.
const MAX_STALE_ENTRIES: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct RecordLimits {
    /// The maximum time since a record's last change.
    pub age: Duration,
    pub count: usize,
    /// The total size of the records' payloads and strings.
    pub bytes: usize,
    /// The total size of the failures that are retained beyond the other limits.
    pub failure_bytes: usize,
}

/// A record, with the time of its last change.
#[derive(Debug)]
struct RecordEntry {
    at: Instant,
    stored: StoredRecord,
}

#[derive(Debug)]
pub struct RecordTable {
    limits: RecordLimits,
    /// Boxed, because every request on the node waits while a growing map moves its entries.
    entries: HashMap<CallId, Box<RecordEntry>>,
    order: VecDeque<(Instant, CallId)>,
    bytes: usize,
    failures: RecentFailures,
}

impl RecordTable {
    pub fn new(limits: RecordLimits) -> Self {
        Self {
            limits,
            entries: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            failures: RecentFailures::new(limits.failure_bytes),
        }
    }

    /// Inserts or updates a record, unless the existing one is complete.
    pub fn insert(&mut self, stored: StoredRecord, now: Instant) {
        if self.get(stored.record.call).is_none_or(|known| !known.is_complete()) {
            self.failures.offer(&stored, now);
            self.put(RecordEntry { at: now, stored });
        }
    }

    fn put(&mut self, entry: RecordEntry) {
        let (now, call) = (entry.at, entry.stored.record.call);
        self.bytes += entry.stored.heap_size();
        if let Some(old) = self.entries.insert(call, Box::new(entry)) {
            self.bytes -= old.stored.heap_size();
        }
        self.order.push_back((now, call));
        if self.order.len() > 2 * self.entries.len() + MAX_STALE_ENTRIES {
            // Records that change often leave stale entries behind one that does not change.
            let entries = &self.entries;
            self.order.retain(|(at, call)| entries.get(call).is_some_and(|entry| entry.at == *at));
        }
        self.trim(now);
    }

    /// Returns up to `limit` records that changed since `since`, newest first.
    pub fn changed_since(&self, since: Option<Instant>, limit: usize) -> Vec<StoredRecord> {
        let recent = self.order.iter().rev().take_while(|(at, _)| since.is_none_or(|s| *at >= s));
        let current = recent.filter_map(|(at, call)| {
            self.entries.get(call).filter(|entry| entry.at == *at).map(|entry| &entry.stored)
        });
        current.take(limit).cloned().collect()
    }

    pub fn get(&self, call: CallId) -> Option<&StoredRecord> {
        self.entries.get(&call).map(|entry| &entry.stored).or_else(|| self.failures.get(call))
    }

    pub fn iter(&self) -> impl Iterator<Item = &StoredRecord> {
        let is_evicted = |stored: &&StoredRecord| !self.entries.contains_key(&stored.record.call);
        self.entries
            .values()
            .map(|entry| &entry.stored)
            .chain(self.failures.iter().filter(is_evicted))
    }

    pub fn remove_user(&mut self, user: &str) {
        self.failures.remove_user(user);
        let removed = self.entries.extract_if(|_, entry| entry.stored.record.user == user);
        self.bytes -= removed.map(|(_, entry)| entry.stored.heap_size()).sum::<usize>();
    }

    /// Evicts records that exceed a limit, oldest first.
    pub fn trim(&mut self, now: Instant) {
        self.failures.expire(now);
        if self.order.capacity() > 8 * self.order.len() + MAX_STALE_ENTRIES {
            // Free the memory after a burst of calls.
            self.order.shrink_to_fit();
            self.entries.shrink_to_fit();
        }
        while let Some((at, call)) = self.order.front().copied() {
            let is_expired = now.saturating_duration_since(at) >= self.limits.age;
            let is_over_limit =
                self.entries.len() > self.limits.count || self.bytes > self.limits.bytes;
            let current = self.entries.get(&call).is_some_and(|entry| entry.at == at);
            if current && !is_expired && !is_over_limit {
                return;
            }
            self.order.pop_front();
            if current && let Some(entry) = self.entries.remove(&call) {
                self.bytes -= entry.stored.heap_size();
            }
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
