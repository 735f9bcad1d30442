//! Exponential backoff between retries.

use std::time::Duration;

/// A sequence of delays that double up to a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, next: initial }
    }

    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        delay
    }

    /// Returns the next delay, scaled to between 50% and 100% by `jitter` (a random number from 0
    /// to 1), so that nodes that lost the same peer do not reconnect simultaneously.
    pub fn next_delay_with_jitter(&mut self, jitter: f64) -> Duration {
        self.next_delay().mul_f64(0.5 + 0.5 * jitter.clamp(0.0, 1.0))
    }

    /// Returns to the initial delay, after a success.
    pub fn reset(&mut self) {
        self.next = self.initial;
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
        let pauses: Vec<u128> = (0..7).map(|_| backoff.next_delay().as_millis()).collect();
        assert_eq!(pauses, [50, 100, 200, 400, 800, 1000, 1000]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), FIRST);
    }

    #[test]
    fn jitter_takes_up_to_half_away_whatever_number_comes() {
        for (jitter, ms) in [(0.0, 25), (0.5, 37), (1.0, 50), (-3.0, 25), (f64::INFINITY, 50)] {
            assert_eq!(backoff().next_delay_with_jitter(jitter).as_millis(), ms, "jitter {jitter}");
        }
    }
}
