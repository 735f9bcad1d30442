//! Checks that calls which stay on their origin, because they should be brief, really are.
//!
//! The durations of a function's earlier calls are only a prediction, and the origin's cores may be
//! taken. A batch therefore stays only while its queue moves quickly, and otherwise spreads as any
//! other does.

use std::time::{Duration, Instant};

use super::TIMER_PERIOD;

/// A queue is slow if its calls start here at longer intervals than this.
const MAX_START_INTERVAL: Duration = Duration::from_micros(250);

/// Measures the rate at which the queued calls of a batch start on this node.
pub(super) struct LocalRate {
    since: Instant,
    starts: u32,
    /// The result of the last complete period.
    pub is_slow: bool,
}

impl LocalRate {
    pub fn new(now: Instant) -> Self {
        Self { since: now, starts: 0, is_slow: false }
    }

    /// Starts a period, because the queue is no longer empty.
    pub fn restart(&mut self, now: Instant) {
        self.since = now;
        self.starts = 0;
    }

    pub fn on_started(&mut self) {
        self.starts = self.starts.saturating_add(1);
    }

    /// Completes the period, if it is long enough.
    pub fn on_timer(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.since);
        if elapsed >= TIMER_PERIOD {
            self.is_slow = MAX_START_INTERVAL.saturating_mul(self.starts) < elapsed;
            self.restart(now);
        }
    }
}
