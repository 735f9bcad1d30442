//! A bounded history of the outcomes of chained calls, for lookups by id. Pure: the time is passed
//! in.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::completion::{CallEnd, CallPayload};
use super::spec::CallSpec;
use crate::id::{CallId, FunctionKey, Name};

const RECENT: usize = 20_000;
/// Each log is truncated to this size.
const RECENT_LOG: usize = 4 << 10;
const RECENT_LOGS: usize = 16 << 20;

/// The outcome of a chained call, with the metadata that its record needs.
#[derive(Debug, Clone)]
pub struct ChainedEnd {
    pub call: CallId,
    pub key: FunctionKey,
    pub parent: Option<CallId>,
    /// Has no output.
    pub ended: CallEnd,
    /// W3C trace id of its tree.
    pub trace: u128,
    at: Instant,
}

/// The outcomes of the latest chained calls. Every call adds one and lookups are rare, so they are
/// searched linearly: a map would cost two cache misses per call.
#[derive(Debug, Default)]
pub struct RecentEnds {
    ends: VecDeque<ChainedEnd>,
    /// The ids of the same entries, stored compactly for the search.
    calls: VecDeque<CallId>,
    logs: usize,
}

impl RecentEnds {
    /// Adds an outcome without its output, which only the parent can request and already has.
    pub fn push(&mut self, spec: &CallSpec, ended: &CallEnd, now: Instant) {
        let log = match &ended.log {
            // Copy, because a slice would keep the whole buffer alive.
            CallPayload::Here(log) => {
                CallPayload::Here(Bytes::copy_from_slice(&log[..log.len().min(RECENT_LOG)]))
            }
            at => at.clone(),
        };
        let ended = CallEnd {
            result: ended.result.clone(),
            output: CallPayload::EMPTY,
            log,
            work: Vec::new(),
            rank: None,
            ..*ended
        };
        self.logs += ended.log.held();
        let key = spec.key.clone();
        let end = ChainedEnd {
            call: spec.call,
            key,
            parent: spec.parent(),
            ended,
            trace: spec.tree.trace,
            at: now,
        };
        while self.ends.len() >= RECENT || self.logs > RECENT_LOGS {
            let Some(old) = self.ends.pop_front() else { break };
            self.calls.pop_front();
            self.logs -= old.ended.log.held();
        }
        self.calls.push_back(spec.call);
        self.ends.push_back(end);
    }

    pub fn forget_user(&mut self, user: &Name) {
        self.ends.retain(|end| end.key.user != *user);
        self.calls = self.ends.iter().map(|end| end.call).collect();
        self.logs = self.ends.iter().map(|end| end.ended.log.held()).sum();
    }

    /// Returns the latest outcome of a call, unless it is older than `max_age`.
    pub fn get(&self, call: CallId, age: Duration, now: Instant) -> Option<&ChainedEnd> {
        let end = self.ends.get(self.calls.iter().rposition(|known| *known == call)?)?;
        (now.saturating_duration_since(end.at) < age).then_some(end)
    }
}
