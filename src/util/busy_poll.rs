//! The busy-polling policy.
//!
//! Waking a sleeping thread takes tens of microseconds, which is longer than a short call or an MPI
//! message. A thread that expects work soon therefore polls for a bounded time before it sleeps.
//! The limits are multiples of the [measured](crate::wake_up) cost of a wake-up, and the setting
//! `function.busy_poll_percent` scales them. At 0 no thread polls.
//!
//! | waiter | waits for | limit |
//! |---|---|---|
//! | an idle guest worker | a call, or the result of a remote call | [`BusyPoll::remote`] |
//! | a rank in a blocking MPI call | a message or a collective | [`BusyPoll::remote`] |
//! | a rank in a loop of `MPI_Test` | a packet | [`BusyPoll::probe`] |
//! | a worker of a multi-threaded call | a thread that is ready | [`BusyPoll::local`] |
//! | a guest that reads a socket | a reply | [`BusyPoll::local`] |
//!
//! The policy is global to the process, because the cores are.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::wake_up;

/// Even with cheap wake-ups, the limits must cover the network and the work of a short call.
const MIN_WAKE_UP: Duration = Duration::from_micros(20);
/// A higher measurement comes from a busy machine, which has better uses for its cores.
const MAX_WAKE_UP: Duration = Duration::from_micros(75);
/// The limit for a non-blocking test, which is unrelated to wake-ups.
const PROBE_LIMIT: Duration = Duration::from_micros(5);
/// How often a polling thread yields its core, which the thread that it waits for may need.
pub const YIELD_INTERVAL: Duration = Duration::from_micros(20);
/// The maximum number of consecutive waits that skip polling.
const MAX_SKIPPED_WAITS: u32 = 255;

static PERCENT: AtomicU32 = AtomicU32::new(100);

/// How long to poll for each kind of event.
#[derive(Debug, Clone, Copy)]
pub struct BusyPoll {
    percent: u32,
    wake_up: Duration,
}

impl BusyPoll {
    /// Scales all limits in this process.
    pub fn configure(percent: u32) {
        PERCENT.store(percent, Ordering::Relaxed);
        wake_up::start_measurement();
    }

    /// The policy of this process.
    pub fn current() -> Self {
        Self::new(PERCENT.load(Ordering::Relaxed), wake_up::cost())
    }

    fn new(percent: u32, wake_up: Duration) -> Self {
        Self { percent, wake_up: wake_up.clamp(MIN_WAKE_UP, MAX_WAKE_UP) }
    }

    /// The cost of passing work to a sleeping thread and being woken with its result.
    pub fn handoff_cost(self) -> Duration {
        self.wake_up * 2
    }

    /// The limit for an event from a thread that is running on this machine. Polling for as long as
    /// sleeping would cost takes at most twice as long as the best choice in hindsight.
    pub fn local(self) -> Duration {
        self.handoff_cost() * self.percent / 100
    }

    /// The limit for an event that may come from another node. It covers a round trip to a nearby
    /// node whose threads are asleep and whose caches are cold. Otherwise both nodes would back
    /// off, and never poll at the same time again.
    pub fn remote(self) -> Duration {
        self.local() * 8
    }

    /// The limit for one non-blocking test. It is short, because the program may have other work.
    pub fn probe(self) -> Duration {
        PROBE_LIMIT * self.percent / 100
    }
}

/// Exponential backoff for polling that finds nothing. Threads that wait for each other share one,
/// because polling for a thread that sleeps only adds to the cost of waking it.
#[derive(Debug, Default)]
pub struct PollBackoff {
    /// How many of the next waits skip polling.
    remaining: AtomicU32,
    /// The length of the latest backoff, in waits.
    length: AtomicU32,
}

impl PollBackoff {
    /// Whether the next wait should start by polling.
    pub fn should_poll(&self) -> bool {
        match self.remaining.load(Ordering::Relaxed) {
            0 => PERCENT.load(Ordering::Relaxed) > 0,
            remaining => {
                self.remaining.store(remaining - 1, Ordering::Relaxed);
                false
            }
        }
    }

    /// Records the outcome of polling. Each miss doubles the backoff. A hit resets it, unless
    /// another thread has missed in the meantime.
    pub fn record(&self, hit: bool) {
        let length = self.length.load(Ordering::Relaxed);
        if !hit {
            let length = (length * 2 + 1).min(MAX_SKIPPED_WAITS);
            self.remaining.store(length, Ordering::Relaxed);
            self.length.store(length, Ordering::Relaxed);
        } else if length > 0 && self.remaining.load(Ordering::Relaxed) == 0 {
            self.length.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits_us(percent: u32, wake_up_us: u64) -> [u128; 3] {
        let policy = BusyPoll::new(percent, Duration::from_micros(wake_up_us));
        [policy.probe(), policy.local(), policy.remote()].map(|limit| limit.as_micros())
    }

    #[test]
    fn the_setting_scales_every_limit() {
        assert_eq!(limits_us(0, 25), [0, 0, 0]);
        assert_eq!(limits_us(100, 25), [5, 50, 400]);
        assert_eq!(limits_us(400, 25), [20, 200, 1_600]);
    }

    #[test]
    fn the_limits_follow_the_cost_of_a_wake_up_within_bounds() {
        assert_eq!(limits_us(100, 2), [5, 40, 320]);
        assert_eq!(limits_us(100, 50), [5, 100, 800]);
        assert_eq!(limits_us(100, 1_000), [5, 150, 1_200]);
    }

    #[test]
    fn misses_double_the_backoff_and_a_hit_resets_it() {
        let backoff = PollBackoff::default();
        let skipped = || (0..).take_while(|_| !backoff.should_poll()).count();
        let mut lengths = Vec::new();
        for _ in 0..10 {
            backoff.record(false);
            lengths.push(skipped());
        }
        assert_eq!(lengths, [1, 3, 7, 15, 31, 63, 127, 255, 255, 255]);
        backoff.record(true);
        backoff.record(false);
        backoff.record(true);
        assert_eq!(skipped(), 1, "a concurrent hit should not cancel a miss");
        backoff.record(false);
        assert_eq!(skipped(), 3);
    }
}
