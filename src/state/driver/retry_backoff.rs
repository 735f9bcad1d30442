//! Decides when to retry a replica that has failed because its disk was full or inaccessible.
//!
//! Retries back off exponentially, because rebuilding a replica that does not fit fills the disk
//! again. The wait ends early if clearly more space is free than at any earlier retry.

use std::time::{Duration, Instant};

/// The delay before the first retry, which doubles up to 160 s.
const INITIAL_DELAY: Duration = Duration::from_secs(5);
const MAX_DOUBLINGS: u32 = 5;
/// A replica that has worked for this long has recovered, so its next failure starts a new backoff.
const RECOVERED_AFTER: Duration = Duration::from_secs(300);
/// An in-sync replica is known to fit. This delay only limits the retries of one that keeps failing.
const IN_SYNC_RECOVERED_AFTER: Duration = INITIAL_DELAY;

#[derive(Default)]
pub struct ReplicaBackoff {
    retry_at: Option<Instant>,
    last_retry: Option<Instant>,
    failures: u32,
    /// The most spare bytes that the disk had at a retry.
    most_spare: u64,
}

impl ReplicaBackoff {
    pub fn is_waiting(&self) -> bool {
        self.retry_at.is_some()
    }

    pub fn record_failure(&mut self, now: Instant) {
        if self.last_retry.is_some_and(|retried| now >= retried + RECOVERED_AFTER) {
            self.reset();
        }
        self.retry_at = Some(now + INITIAL_DELAY * (1 << self.failures.min(MAX_DOUBLINGS)));
        self.failures += 1;
    }

    /// Called periodically while the replica is in the in-sync set, where it may be although it has
    /// failed.
    pub fn record_in_sync(&mut self, now: Instant) {
        let has_lasted = self.last_retry.is_some_and(|at| now >= at + IN_SYNC_RECOVERED_AFTER);
        if has_lasted && !self.is_waiting() {
            self.reset();
        }
    }

    /// Forgets the earlier failures, but keeps a pending retry.
    pub fn reset(&mut self) {
        *self = Self { retry_at: self.retry_at, ..Self::default() };
    }

    /// Ends the wait if a retry is due. `spare` is the free space beyond the reserve, in bytes.
    pub fn take_retry(&mut self, now: Instant, spare: u64) -> bool {
        let has_more_space = spare / 2 > self.most_spare;
        let is_due = self.retry_at.take_if(|at| now >= *at || has_more_space).is_some();
        if is_due {
            self.last_retry = Some(now);
            self.most_spare = self.most_spare.max(spare);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a failure, and advances the time to the retry. Returns the delay in seconds.
    fn delay(backoff: &mut ReplicaBackoff, now: &mut Instant, spare: u64) -> u64 {
        backoff.record_failure(*now);
        let is_due =
            |seconds: &u64| backoff.take_retry(*now + Duration::from_secs(*seconds), spare);
        let seconds = (0..1_000).find(is_due).expect("the replica should be retried");
        *now += Duration::from_secs(seconds);
        seconds
    }

    #[test]
    fn retries_back_off_until_space_is_freed() {
        let (mut backoff, mut now) = (ReplicaBackoff::default(), Instant::now());
        let delays = [0, 0, 0, 0, 0, 0, 0, 100].map(|spare| delay(&mut backoff, &mut now, spare));
        assert_eq!(delays, [5, 10, 20, 40, 80, 160, 160, 0]);
        assert!(!backoff.take_retry(now, u64::MAX), "a working replica should not be retried");
    }

    #[test]
    fn separate_fills_do_not_share_a_backoff() {
        let (mut backoff, mut now) = (ReplicaBackoff::default(), Instant::now());
        for _ in 0..3 {
            assert_eq!([0, 0, 100].map(|spare| delay(&mut backoff, &mut now, spare)), [5, 10, 0]);
            now += INITIAL_DELAY;
            backoff.record_in_sync(now);
        }
    }

    #[test]
    fn an_in_sync_replica_that_keeps_failing_backs_off() {
        let (mut backoff, mut now) = (ReplicaBackoff::default(), Instant::now());
        for expected in [0, 10, 20] {
            assert_eq!(delay(&mut backoff, &mut now, 100), expected);
            backoff.record_in_sync(now);
        }
        backoff.record_failure(now);
        now += INITIAL_DELAY;
        backoff.record_in_sync(now);
        assert!(!backoff.take_retry(now, 100));
    }

    #[test]
    fn space_that_was_insufficient_before_does_not_end_the_wait() {
        let (mut backoff, mut now) = (ReplicaBackoff::default(), Instant::now());
        let delays = [100, 0, 110, 1_000].map(|spare| delay(&mut backoff, &mut now, spare));
        assert_eq!(delays, [0, 10, 20, 0]);
        now += RECOVERED_AFTER;
        assert_eq!([0, 100].map(|spare| delay(&mut backoff, &mut now, spare)), [5, 0]);
    }
}
