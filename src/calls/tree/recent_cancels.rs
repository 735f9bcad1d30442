//! Remembers cancellations that arrived before their call, which happens when they overtake a large
//! input. Bounded by age and count. Pure: the time is passed in.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use faasm_types::id::{Attempt, CallId};

/// Longer than the fetch of an input may take.
const MAX_AGE: Duration = Duration::from_secs(120);
const MAX_ENTRIES: usize = 10_000;

/// The highest cancelled attempt of each call.
#[derive(Debug, Default)]
pub struct RecentCancels {
    attempts: HashMap<CallId, (Attempt, Instant)>,
    order: VecDeque<(Instant, CallId)>,
}

impl RecentCancels {
    /// Records that this attempt and all earlier ones were cancelled.
    pub fn insert(&mut self, call: CallId, attempt: Attempt, now: Instant) {
        let known = self.attempts.get(&call).map_or(attempt, |(known, _)| *known);
        self.attempts.insert(call, (attempt.max(known), now));
        self.order.push_back((now, call));
        self.trim(now);
    }

    /// Whether this attempt was cancelled, and must not start.
    pub fn covers(&mut self, call: CallId, attempt: Attempt, now: Instant) -> bool {
        self.trim(now);
        self.attempts.get(&call).is_some_and(|(cancelled, _)| attempt <= *cancelled)
    }

    fn trim(&mut self, now: Instant) {
        while let Some((at, call)) = self.order.front().copied() {
            if self.order.len() <= MAX_ENTRIES && now.saturating_duration_since(at) < MAX_AGE {
                return;
            }
            self.order.pop_front();
            if self.attempts.get(&call).is_some_and(|(_, inserted)| *inserted == at) {
                self.attempts.remove(&call);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALL: CallId = CallId(1);

    #[test]
    fn a_cancel_covers_earlier_attempts() {
        let (mut cancelled, now) = (RecentCancels::default(), Instant::now());
        cancelled.insert(CALL, Attempt(1), now);
        cancelled.insert(CALL, Attempt(0), now);
        let covered = [0, 1, 2].map(|attempt| cancelled.covers(CALL, Attempt(attempt), now));
        assert_eq!(covered, [true, true, false]);
        assert!(!cancelled.covers(CallId(2), Attempt(0), now));
    }

    #[test]
    fn entries_are_evicted_by_age_and_count() {
        let (mut cancelled, now) = (RecentCancels::default(), Instant::now());
        cancelled.insert(CALL, Attempt(0), now);
        cancelled.insert(CALL, Attempt(0), now + MAX_AGE / 2);
        assert!(cancelled.covers(CALL, Attempt(0), now + MAX_AGE));
        assert!(!cancelled.covers(CALL, Attempt(0), now + MAX_AGE / 2 + MAX_AGE));
        (0..=MAX_ENTRIES as u128).for_each(|call| cancelled.insert(CallId(call), Attempt(0), now));
        assert!(!cancelled.covers(CallId(0), Attempt(0), now));
        assert!(cancelled.covers(CALL, Attempt(0), now));
        assert!(cancelled.attempts.len() == MAX_ENTRIES && cancelled.order.len() == MAX_ENTRIES);
    }
}
