//! Remembers cancellations that arrived before their call, which happens when they overtake a large
//! input. Bounded by age and count. Pure: the time is passed in.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use crate::id::{Attempt, CallId};

/// Longer than the fetch of an input may take.
const AGE: Duration = Duration::from_secs(120);
const MOST: usize = 10_000;

/// The highest cancelled attempt of each call.
#[derive(Debug, Default)]
pub struct RecentCancels {
    tries: HashMap<CallId, (Attempt, Instant)>,
    order: VecDeque<(Instant, CallId)>,
}

impl RecentCancels {
    /// Records that this attempt and all earlier ones were cancelled.
    pub fn note(&mut self, call: CallId, attempt: Attempt, now: Instant) {
        let known = self.tries.get(&call).map_or(attempt, |(known, _)| *known);
        self.tries.insert(call, (attempt.max(known), now));
        self.order.push_back((now, call));
        self.trim(now);
    }

    /// Whether this attempt was cancelled, and must not start.
    pub fn covers(&mut self, call: CallId, attempt: Attempt, now: Instant) -> bool {
        self.trim(now);
        self.tries.get(&call).is_some_and(|(cancelled, _)| attempt <= *cancelled)
    }

    fn trim(&mut self, now: Instant) {
        while let Some((at, call)) = self.order.front().copied() {
            if self.order.len() <= MOST && now.saturating_duration_since(at) < AGE {
                return;
            }
            self.order.pop_front();
            if self.tries.get(&call).is_some_and(|(_, noted)| *noted == at) {
                self.tries.remove(&call);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALL: CallId = CallId(1);

    #[test]
    fn a_cancel_is_of_one_try_and_of_those_before() {
        let (mut cancelled, now) = (RecentCancels::default(), Instant::now());
        cancelled.note(CALL, Attempt(1), now);
        cancelled.note(CALL, Attempt(0), now);
        let covered = [0, 1, 2].map(|attempt| cancelled.covers(CALL, Attempt(attempt), now));
        assert_eq!(covered, [true, true, false]);
        assert!(!cancelled.covers(CallId(2), Attempt(0), now));
    }

    #[test]
    fn old_ones_are_forgotten_and_the_oldest_of_too_many() {
        let (mut cancelled, now) = (RecentCancels::default(), Instant::now());
        cancelled.note(CALL, Attempt(0), now);
        cancelled.note(CALL, Attempt(0), now + AGE / 2);
        assert!(cancelled.covers(CALL, Attempt(0), now + AGE));
        assert!(!cancelled.covers(CALL, Attempt(0), now + AGE / 2 + AGE));
        (0..=MOST as u128).for_each(|call| cancelled.note(CallId(call), Attempt(0), now));
        assert!(!cancelled.covers(CallId(0), Attempt(0), now));
        assert!(cancelled.covers(CALL, Attempt(0), now));
        assert!(cancelled.tries.len() == MOST && cancelled.order.len() == MOST);
    }
}
