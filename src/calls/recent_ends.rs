//! How chained calls ended, for people who ask by an id. Bounded. Pure; time is passed in.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::completion::{CallEnd, CallPayload};
use super::spec::CallSpec;
use crate::id::{CallId, FunctionKey, Name};

/// Most chained calls whose end is remembered.
const RECENT: usize = 20_000;
/// Logs of remembered calls, longest and in total, in bytes.
const RECENT_LOG: usize = 4 << 10;
const RECENT_LOGS: usize = 16 << 20;

/// How a chained call ended, for people who ask by its id.
#[derive(Debug, Clone)]
pub struct ChainedEnd {
    /// The call.
    pub call: CallId,
    /// Its function.
    pub key: FunctionKey,
    /// Its parent.
    pub parent: Option<CallId>,
    /// How it ended, without its output.
    pub ended: CallEnd,
    /// W3C trace id of its tree.
    pub trace: u128,
    at: Instant,
}

/// The ends of chained calls, the newest [`RECENT`]. Each call adds one and few are asked for, so
/// they are searched: a map would miss the cache twice a call.
#[derive(Debug, Default)]
pub struct RecentEnds {
    ends: VecDeque<ChainedEnd>,
    /// Their ids, close together.
    calls: VecDeque<CallId>,
    logs: usize,
}

impl RecentEnds {
    /// Remembers an end, without its output: only the parent can ask for that, and has it.
    pub fn push(&mut self, spec: &CallSpec, ended: &CallEnd, now: Instant) {
        let log = match &ended.log {
            // Copied, since a slice would keep all of the buffer.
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

    /// Forgets the calls of a user.
    pub fn forget_user(&mut self, user: &Name) {
        self.ends.retain(|end| end.key.user != *user);
        self.calls = self.ends.iter().map(|end| end.call).collect();
        self.logs = self.ends.iter().map(|end| end.ended.log.held()).sum();
    }

    /// How a call ended last, if that is remembered and not older than `age`.
    pub fn get(&self, call: CallId, age: Duration, now: Instant) -> Option<&ChainedEnd> {
        let end = self.ends.get(self.calls.iter().rposition(|known| *known == call)?)?;
        (now.saturating_duration_since(end.at) < age).then_some(end)
    }
}
