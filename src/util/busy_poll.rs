//! The busy-polling policy.
//!
//! Waking a sleeping thread takes tens of microseconds, which is longer than a short call or an MPI
//! message. A thread that expects work soon therefore polls for a bounded time before it sleeps.
//! All limits are multiples of one quantity, the cost of a wake-up, which the setting
//! `function.busy_poll_percent` scales. At 0 no thread polls.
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

/// The approximate cost of waking a thread on a virtual machine. Polling for as long as a wake-up
/// would take costs at most twice as much as the best choice in hindsight.
pub const WAKE_UP: Duration = Duration::from_micros(50);
/// How often a polling thread yields its core, which the thread that it waits for may need.
pub const YIELD_INTERVAL: Duration = Duration::from_micros(20);
/// The maximum number of consecutive waits that skip polling.
const MAX_SKIPPED_WAITS: u32 = 255;

static PERCENT: AtomicU32 = AtomicU32::new(100);

/// How long to poll for each kind of event.
#[derive(Debug, Clone, Copy)]
pub struct BusyPoll {
    percent: u32,
}

impl BusyPoll {
    /// Scales all limits in this process.
    pub fn configure(percent: u32) {
        PERCENT.store(percent, Ordering::Relaxed);
    }

    /// The policy of this process.
    pub fn current() -> Self {
        Self { percent: PERCENT.load(Ordering::Relaxed) }
    }

    /// The limit for an event from a thread that is running on this machine.
    pub fn local(self) -> Duration {
        WAKE_UP * self.percent / 100
    }

    /// The limit for an event that may come from another node. It covers a round trip to a nearby
    /// node whose threads are asleep; otherwise two nodes would never poll at the same time.
    pub fn remote(self) -> Duration {
        self.local() * 5
    }

    /// The limit for one non-blocking test. It is short, because the program may have other work.
    pub fn probe(self) -> Duration {
        self.local() / 10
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
            0 => BusyPoll::current().percent > 0,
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

    #[test]
    fn the_setting_scales_every_limit() {
        let micros = |percent| {
            let policy = BusyPoll { percent };
            [policy.probe(), policy.local(), policy.remote()].map(|limit| limit.as_micros())
        };
        assert_eq!(micros(0), [0, 0, 0]);
        assert_eq!(micros(100), [5, 50, 250]);
        assert_eq!(micros(400), [20, 200, 1_000]);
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
