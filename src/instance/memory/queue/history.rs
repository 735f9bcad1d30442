//! How a call and its peers have grown so far.

use std::time::{Duration, Instant};

/// Growth has stopped once no rise has followed for this many of its recent intervals.
const TIMEOUT_INTERVALS: u32 = 4;
/// A growing call may be descheduled for about this long.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Tracks the *rises* of a size: its increases by more than an eighth. A slow leak has few.
#[derive(Clone)]
pub struct GrowthHistory {
    size: u64,
    rose_at: Instant,
    /// The times between the last three rises.
    intervals: [Option<Duration>; 2],
}

impl GrowthHistory {
    pub fn new(now: Instant) -> Self {
        Self { size: 0, rose_at: now, intervals: [None; 2] }
    }

    pub fn observe(&mut self, size: u64, now: Instant) {
        if size > self.size + self.size / 8 {
            self.intervals = [(self.size > 0).then(|| self.age(now)), self.intervals[0]];
            (self.size, self.rose_at) = (size, now);
        }
    }

    /// Leaves out a time during which the size could not rise.
    pub fn skip(&mut self, waited: Duration) {
        self.rose_at += waited;
    }

    /// The time since the last rise.
    pub fn age(&self, now: Instant) -> Duration {
        now - self.rose_at
    }

    /// The age up to which the size counts as growing, if it has risen in steps.
    pub fn timeout(&self) -> Option<Duration> {
        let [last, previous] = self.intervals;
        Some((last?.min(previous?) * TIMEOUT_INTERVALS).max(MIN_TIMEOUT))
    }
}

/// What the calls of a peer group have done, for as long as it has any calls.
pub struct GroupHistory {
    pub calls: usize,
    /// The largest size that a call has requested.
    pub peak: u64,
    pub growth: GrowthHistory,
    /// Whether a call has been seen waiting for a child.
    pub has_children: bool,
    /// When a call last completed, or else when the first one was added.
    pub completed_at: Instant,
}

impl GroupHistory {
    pub fn new(now: Instant) -> Self {
        let growth = GrowthHistory::new(now);
        Self { calls: 0, peak: 0, growth, has_children: false, completed_at: now }
    }

    pub fn observe(&mut self, size: u64, now: Instant) {
        self.peak = self.peak.max(size);
        self.growth.observe(size, now);
    }
}
