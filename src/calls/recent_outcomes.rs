//! A bounded history of chained calls' outcomes, for lookups by id. Pure: the time is passed in.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::completion::{CallOutcome, CallPayload};
use super::spec::CallSpec;
use crate::id::{CallId, FunctionKey, Name};

const MAX_OUTCOMES: usize = 20_000;
/// Each log is truncated to this size.
const MAX_LOG_BYTES: usize = 4 << 10;
const MAX_TOTAL_LOG_BYTES: usize = 16 << 20;

/// The outcome of a chained call, with the metadata that its record needs.
#[derive(Debug, Clone)]
pub struct ChainedOutcome {
    pub call: CallId,
    pub key: FunctionKey,
    pub parent: Option<CallId>,
    /// Has no output.
    pub outcome: CallOutcome,
    /// W3C trace id of its tree.
    pub trace: u128,
    at: Instant,
}

/// The outcomes of the latest chained calls. Every call adds one and lookups are rare, so they are
/// searched linearly: a map would cost two cache misses per call.
#[derive(Debug, Default)]
pub struct RecentOutcomes {
    entries: VecDeque<ChainedOutcome>,
    /// The ids of the same entries, stored compactly for the search.
    calls: VecDeque<CallId>,
    log_bytes: usize,
}

impl RecentOutcomes {
    /// Adds an outcome without its output, which only the parent can request and already has.
    pub fn push(&mut self, spec: &CallSpec, outcome: &CallOutcome, now: Instant) {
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
            ..*outcome
        };
        self.log_bytes += outcome.log.memory_len();
        let (key, parent, trace) = (spec.key.clone(), spec.parent(), spec.tree.trace);
        let entry = ChainedOutcome { call: spec.call, key, parent, outcome, trace, at: now };
        while self.entries.len() >= MAX_OUTCOMES || self.log_bytes > MAX_TOTAL_LOG_BYTES {
            let Some(old) = self.entries.pop_front() else { break };
            self.calls.pop_front();
            self.log_bytes -= old.outcome.log.memory_len();
        }
        self.calls.push_back(spec.call);
        self.entries.push_back(entry);
    }

    pub fn remove_user(&mut self, user: &Name) {
        self.entries.retain(|entry| entry.key.user != *user);
        self.calls = self.entries.iter().map(|entry| entry.call).collect();
        self.log_bytes = self.entries.iter().map(|entry| entry.outcome.log.memory_len()).sum();
    }

    /// Returns the latest outcome of a call, unless it is older than `max_age`.
    pub fn get(&self, call: CallId, max_age: Duration, now: Instant) -> Option<&ChainedOutcome> {
        let entry = self.entries.get(self.calls.iter().rposition(|known| *known == call)?)?;
        (now.saturating_duration_since(entry.at) < max_age).then_some(entry)
    }
}
