//! Rate limiting, and the `Retry-After` times of rejected clients.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The rate at which retries are scheduled, for each user and for clients over the connection
/// limit. The more clients are rejected, the longer they are told to wait, which bounds the load
/// that their retries cause.
const RETRIES_PER_SECOND: u32 = 250;
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// Spreads the retries of rejected clients over time.
#[derive(Debug, Default)]
pub struct RetryScheduler(Mutex<RequestRateLimiter>);

impl RetryScheduler {
    /// Records a rejection, and returns how long the client should wait before it retries.
    pub fn schedule_retry(&self, now: Instant) -> Duration {
        self.0.lock().reserve(RETRIES_PER_SECOND, now)
    }
}

/// A rate limiter (generic cell rate algorithm) that allows a burst of one second's permits. The
/// caller supplies the time.
#[derive(Debug, Default)]
pub struct RequestRateLimiter {
    /// The theoretical arrival time: when the permits taken so far will have been replenished.
    replenished_at: Option<Instant>,
}

impl RequestRateLimiter {
    /// Acquires one of `rate` permits per second, or returns the time until one is available.
    pub fn try_acquire(&mut self, rate: u32, now: Instant) -> Result<(), Duration> {
        let wait = self.wait_time(rate, now);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.advance(rate, now);
        Ok(())
    }

    /// Returns the time until the next permit, and reserves it unless the wait has reached the
    /// maximum.
    fn reserve(&mut self, rate: u32, now: Instant) -> Duration {
        let wait = self.wait_time(rate, now);
        if wait < MAX_RETRY_AFTER {
            self.advance(rate, now);
        }
        wait
    }

    fn wait_time(&self, rate: u32, now: Instant) -> Duration {
        let replenished_at = self.replenished_at.map_or(now, |at| at.max(now));
        let ahead = replenished_at.saturating_duration_since(now) + permit_interval(rate);
        ahead.saturating_sub(Duration::from_secs(1))
    }

    fn advance(&mut self, rate: u32, now: Instant) {
        let replenished_at = self.replenished_at.map_or(now, |at| at.max(now));
        self.replenished_at = Some(replenished_at + permit_interval(rate));
    }
}

fn permit_interval(rate: u32) -> Duration {
    Duration::from_secs(1) / rate.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delays_grow_up_to_the_maximum() {
        let (retries, now) = (RetryScheduler::default(), Instant::now());
        let waits: Vec<Duration> = (0..5_000).map(|_| retries.schedule_retry(now)).collect();
        assert!(waits[..RETRIES_PER_SECOND as usize].iter().all(Duration::is_zero));
        assert!(waits[RETRIES_PER_SECOND as usize + 1] > Duration::ZERO);
        let longest = waits.iter().max().unwrap();
        assert!(*longest > Duration::from_secs(15) && *longest <= MAX_RETRY_AFTER, "{longest:?}");
        let last = (0..50_000).map(|_| retries.schedule_retry(now)).last();
        assert!(last <= Some(MAX_RETRY_AFTER + Duration::from_secs(1)), "{last:?}");
    }
}
