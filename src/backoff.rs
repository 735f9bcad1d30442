//! Exponential backoff between retries.

use std::time::Duration;

/// A sequence of delays that double up to a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Backoff {
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, next: first }
    }

    pub fn pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.longest);
        pause
    }

    /// Returns the next delay, scaled to between 50% and 100% by `jitter` (a random number from 0
    /// to 1), so that nodes that lost the same peer do not reconnect simultaneously.
    pub fn pause_with(&mut self, jitter: f64) -> Duration {
        self.pause().mul_f64(0.5 + 0.5 * jitter.clamp(0.0, 1.0))
    }

    /// Returns to the initial delay, after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_millis(50);

    fn backoff() -> Backoff {
        Backoff::new(FIRST, Duration::from_secs(1))
    }

    #[test]
    fn pauses_double_up_to_the_limit_and_start_again_after_a_success() {
        let mut backoff = backoff();
        let pauses: Vec<u128> = (0..7).map(|_| backoff.pause().as_millis()).collect();
        assert_eq!(pauses, [50, 100, 200, 400, 800, 1000, 1000]);
        backoff.reset();
        assert_eq!(backoff.pause(), FIRST);
    }

    #[test]
    fn jitter_takes_up_to_half_away_whatever_number_comes() {
        for (jitter, ms) in [(0.0, 25), (0.5, 37), (1.0, 50), (-3.0, 25), (f64::INFINITY, 50)] {
            assert_eq!(backoff().pause_with(jitter).as_millis(), ms, "jitter {jitter}");
        }
    }
}
