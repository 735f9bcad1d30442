//! The in-memory table of records of non-durable calls, bounded by age, count and size. Pure: the
//! time is passed in.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use super::stored::StoredRecord;
use crate::id::CallId;

/// The number of stale entries that `order` may have, beyond two entries per record.
const SLACK: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct RecordLimits {
    /// The maximum time since a record's last change.
    pub age: Duration,
    pub count: usize,
    /// The total size of the records' payloads and strings.
    pub bytes: usize,
}

/// A record, with the time of its last change.
#[derive(Debug)]
struct RecordEntry {
    at: Instant,
    stored: StoredRecord,
}

#[derive(Debug)]
pub struct RecordTable {
    bounds: RecordLimits,
    /// Boxed, because every request on the node waits while a growing map moves its entries.
    kept: HashMap<CallId, Box<RecordEntry>>,
    order: VecDeque<(Instant, CallId)>,
    bytes: usize,
}

impl RecordTable {
    pub fn new(bounds: RecordLimits) -> Self {
        Self { bounds, kept: HashMap::new(), order: VecDeque::new(), bytes: 0 }
    }

    /// Inserts or updates a record, unless the existing one is complete.
    pub fn keep(&mut self, stored: StoredRecord, now: Instant) {
        let known = self.kept.get(&stored.record.call);
        if known.is_none_or(|entry| !entry.stored.has_ended()) {
            self.put(RecordEntry { at: now, stored });
        }
    }

    fn put(&mut self, entry: RecordEntry) {
        let (now, call) = (entry.at, entry.stored.record.call);
        self.bytes += entry.stored.bytes();
        if let Some(old) = self.kept.insert(call, Box::new(entry)) {
            self.bytes -= old.stored.bytes();
        }
        self.order.push_back((now, call));
        if self.order.len() > 2 * self.kept.len() + SLACK {
            // Records that change often leave stale entries behind one that does not change.
            let kept = &self.kept;
            self.order.retain(|(at, call)| kept.get(call).is_some_and(|entry| entry.at == *at));
        }
        self.trim(now);
    }

    /// Returns up to `limit` records that changed since `since`, newest first.
    pub fn since(&self, since: Option<Instant>, most: usize) -> Vec<StoredRecord> {
        let young = self.order.iter().rev().take_while(|(at, _)| since.is_none_or(|s| *at >= s));
        let current = young.filter_map(|(at, call)| {
            self.kept.get(call).filter(|entry| entry.at == *at).map(|entry| &entry.stored)
        });
        current.take(most).cloned().collect()
    }

    pub fn get(&self, call: CallId) -> Option<&StoredRecord> {
        self.kept.get(&call).map(|entry| &entry.stored)
    }

    pub fn iter(&self) -> impl Iterator<Item = &StoredRecord> {
        self.kept.values().map(|entry| &entry.stored)
    }

    pub fn forget_user(&mut self, user: &str) {
        let mut gone = 0;
        self.kept.retain(|_, entry| {
            let stays = entry.stored.record.user != user;
            gone += if stays { 0 } else { entry.stored.bytes() };
            stays
        });
        self.bytes -= gone;
    }

    /// Evicts records that exceed a limit, oldest first.
    pub fn trim(&mut self, now: Instant) {
        if self.order.capacity() > 8 * self.order.len() + SLACK {
            // Free the memory after a burst of calls.
            self.order.shrink_to_fit();
            self.kept.shrink_to_fit();
        }
        while let Some((at, call)) = self.order.front().copied() {
            let old = now.saturating_duration_since(at) >= self.bounds.age;
            let much = self.kept.len() > self.bounds.count || self.bytes > self.bounds.bytes;
            let current = self.kept.get(&call).is_some_and(|entry| entry.at == at);
            if current && !old && !much {
                return;
            }
            self.order.pop_front();
            if current && let Some(entry) = self.kept.remove(&call) {
                self.bytes -= entry.stored.bytes();
            }
        }
    }

    pub fn len(&self) -> usize {
        self.kept.len()
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
