//! Rate limiting, and the `Retry-After` times of rejected clients.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The rate at which retries are scheduled, for each user and for clients over the connection
/// limit. The more clients are rejected, the longer they are told to wait, which bounds the load
/// that their retries cause.
const REFUSALS: u32 = 250;
const LONGEST_RETRY: Duration = Duration::from_secs(30);

/// Spreads the retries of rejected clients over time.
#[derive(Debug, Default)]
pub struct RefusalQueue(Mutex<RequestRate>);

impl RefusalQueue {
    /// Records a rejection, and returns how long the client should wait before it retries.
    pub fn next(&self, now: Instant) -> Duration {
        self.0.lock().queue(REFUSALS, now)
    }
}

/// A rate limiter (generic cell rate algorithm) that allows a burst of one second's permits. The
/// caller supplies the time.
#[derive(Debug, Default)]
pub struct RequestRate {
    /// The theoretical arrival time: when the permits taken so far will have been replenished.
    earned: Option<Instant>,
}

impl RequestRate {
    /// Acquires one of `rate` permits per second, or returns the time until one is available.
    pub fn take(&mut self, rate: u32, now: Instant) -> Result<(), Duration> {
        let wait = self.over(rate, now);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.advance(rate, now);
        Ok(())
    }

    /// Returns the time until the next permit, and reserves it unless the wait has reached the
    /// maximum.
    fn queue(&mut self, rate: u32, now: Instant) -> Duration {
        let wait = self.over(rate, now);
        if wait < LONGEST_RETRY {
            self.advance(rate, now);
        }
        wait
    }

    fn over(&self, rate: u32, now: Instant) -> Duration {
        let earned = self.earned.map_or(now, |earned| earned.max(now));
        let ahead = earned.saturating_duration_since(now) + each(rate);
        ahead.saturating_sub(Duration::from_secs(1))
    }

    fn advance(&mut self, rate: u32, now: Instant) {
        let earned = self.earned.map_or(now, |earned| earned.max(now));
        self.earned = Some(earned + each(rate));
    }
}

fn each(rate: u32) -> Duration {
    Duration::from_secs(1) / rate.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_past_their_rate_wait_but_not_for_ever() {
        let (refusals, now) = (RefusalQueue::default(), Instant::now());
        let waits: Vec<Duration> = (0..5_000).map(|_| refusals.next(now)).collect();
        assert!(waits[..REFUSALS as usize].iter().all(Duration::is_zero));
        assert!(waits[REFUSALS as usize + 1] > Duration::ZERO);
        let longest = waits.iter().max().unwrap();
        assert!(*longest > Duration::from_secs(15) && *longest <= LONGEST_RETRY, "{longest:?}");
        let last = (0..50_000).map(|_| refusals.next(now)).last();
        assert!(last <= Some(LONGEST_RETRY + Duration::from_secs(1)), "{last:?}");
    }
}
