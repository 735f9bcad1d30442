//! A bounded history of chained calls' outcomes, for lookups by id. Pure: the time is passed in.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{CallId, FunctionKey, Name};

use super::completion::{CallOutcome, CallPayload};
use super::spec::CallSpec;

const MAX_OUTCOMES: usize = 20_000;
/// The number of failures that are retained because their parent's summary lists them.
const MAX_LISTED_OUTCOMES: usize = 4_000;
/// Each log is truncated to this size.
const MAX_LOG_BYTES: usize = 4 << 10;
/// The maximum size of the logs and child summaries in each queue.
const MAX_TOTAL_BYTES: usize = 16 << 20;

/// The outcome of a chained call, with the metadata that its record needs.
#[derive(Debug, Clone)]
pub struct ChainedOutcome {
    pub call: CallId,
    pub key: FunctionKey,
    pub version_number: u64,
    pub parent: Option<CallId>,
    /// Has no output.
    pub outcome: CallOutcome,
    /// W3C trace id of its tree.
    pub trace: u128,
    at: Instant,
}

impl ChainedOutcome {
    fn heap_size(&self) -> usize {
        let CallOutcome { log, children, .. } = &self.outcome;
        log.memory_len() + children.as_ref().map_or(0, |children| children.heap_size())
    }
}

/// The outcomes of the latest chained calls.
#[derive(Debug, Default)]
pub struct RecentOutcomes {
    all: OutcomeQueue,
    /// Users look up the failures that a summary lists, so these are not evicted by age or by the
    /// outcomes of their many siblings.
    listed: OutcomeQueue,
}

impl RecentOutcomes {
    /// Adds an outcome without its output, which only the parent can request and already has.
    /// `is_listed` says whether the parent's summary lists it as a failure.
    pub fn push(&mut self, spec: &CallSpec, outcome: &CallOutcome, is_listed: bool, now: Instant) {
        let log = match &outcome.log {
            // Copy, because a slice would keep the whole buffer alive.
            CallPayload::InMemory(log) => {
                CallPayload::InMemory(Bytes::copy_from_slice(&log[..log.len().min(MAX_LOG_BYTES)]))
            }
            at => at.clone(),
        };
        let outcome = CallOutcome {
            result: outcome.result.clone(),
            output: CallPayload::EMPTY,
            log,
            work: Vec::new(),
            rank: None,
            children: outcome.children.clone(),
            ..*outcome
        };
        let (key, parent, trace) = (spec.key.clone(), spec.parent(), spec.tree.trace);
        let (call, version_number) = (spec.call, spec.entry.meta.number);
        let entry = ChainedOutcome { call, key, version_number, parent, outcome, trace, at: now };
        if is_listed {
            self.listed.push(entry.clone(), MAX_LISTED_OUTCOMES);
        }
        self.all.push(entry, MAX_OUTCOMES);
    }

    pub fn remove_user(&mut self, user: &Name) {
        self.all.remove_user(user);
        self.listed.remove_user(user);
    }

    /// Returns the latest outcome of a call, if it is younger than `max_age` or a listed failure.
    pub fn get(&self, call: CallId, max_age: Duration, now: Instant) -> Option<&ChainedOutcome> {
        let is_young = |entry: &&ChainedOutcome| now.saturating_duration_since(entry.at) < max_age;
        self.all.get(call).filter(is_young).or_else(|| self.listed.get(call))
    }
}

/// Every call adds an outcome and lookups are rare, so they are searched linearly: a map would cost
/// two cache misses per call.
#[derive(Debug, Default)]
struct OutcomeQueue {
    entries: VecDeque<ChainedOutcome>,
    /// The ids of the same entries, stored compactly for the search.
    calls: VecDeque<CallId>,
    bytes: usize,
}

impl OutcomeQueue {
    fn push(&mut self, entry: ChainedOutcome, max_entries: usize) {
        self.bytes += entry.heap_size();
        while self.entries.len() >= max_entries || self.bytes > MAX_TOTAL_BYTES {
            let Some(old) = self.entries.pop_front() else { break };
            self.calls.pop_front();
            self.bytes -= old.heap_size();
        }
        self.calls.push_back(entry.call);
        self.entries.push_back(entry);
    }

    fn remove_user(&mut self, user: &Name) {
        self.entries.retain(|entry| entry.key.user != *user);
        self.calls = self.entries.iter().map(|entry| entry.call).collect();
        self.bytes = self.entries.iter().map(ChainedOutcome::heap_size).sum();
    }

    fn get(&self, call: CallId) -> Option<&ChainedOutcome> {
        self.entries.get(self.calls.iter().rposition(|known| *known == call)?)
    }
}
