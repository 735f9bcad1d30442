//! Per-user bandwidth limits, and network metrics.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};
use parking_lot::Mutex;

use crate::metrics::{
    FETCH_CONNECTIONS, FETCH_DURATION, FETCH_REQUESTS, NETWORK_BYTES, NETWORK_DENIED,
    NETWORK_SOCKETS,
};

/// How far a user may get ahead of the rate, so that small transfers are not delayed.
const BURST_ALLOWANCE: Duration = Duration::from_millis(100);

/// A leaky-bucket rate limiter. The caller passes in the time.
#[derive(Debug)]
pub struct ByteRateLimiter {
    /// In bytes per second; 0 means unlimited.
    rate: u64,
    /// When all bytes so far would have been transferred at that rate.
    paid_until: Instant,
}

impl ByteRateLimiter {
    pub fn new(rate: u64, now: Instant) -> Self {
        Self { rate, paid_until: now }
    }

    pub fn record(&mut self, bytes: usize, now: Instant) {
        if self.rate > 0 {
            let cost = Duration::from_secs_f64(bytes as f64 / self.rate as f64);
            self.paid_until = self.paid_until.max(now) + cost;
        }
    }

    /// Returns how long to wait before the next transfer.
    pub fn delay(&self, now: Instant) -> Duration {
        self.paid_until.saturating_duration_since(now).saturating_sub(BURST_ALLOWANCE)
    }
}

/// The rate limiters of the users who are using the network.
pub struct UserRateLimiters {
    rate: u64,
    limiters: Mutex<HashMap<Box<str>, Weak<Mutex<ByteRateLimiter>>>>,
}

impl UserRateLimiters {
    /// `rate` limits each user's sent and received bytes per second; 0 means unlimited.
    pub fn new(rate: u64) -> Self {
        Self { rate, limiters: Mutex::default() }
    }

    /// Returns the limiter that all of a user's sockets share.
    pub fn for_user(&self, user: &str) -> Arc<Mutex<ByteRateLimiter>> {
        let mut limiters = self.limiters.lock();
        if let Some(limiter) = limiters.get(user).and_then(Weak::upgrade) {
            return limiter;
        }
        limiters.retain(|_, limiter| limiter.strong_count() > 0);
        let limiter = Arc::new(Mutex::new(ByteRateLimiter::new(self.rate, Instant::now())));
        limiters.insert(user.into(), Arc::downgrade(&limiter));
        limiter
    }
}

/// Metric handles, which are looked up only once.
pub struct NetworkMetrics {
    pub sockets: Gauge,
    pub sent: Counter,
    pub received: Counter,
    pub denied: Counter,
    pub http_connections: Counter,
    http_responses: Counter,
    http_duration: Histogram,
}

impl NetworkMetrics {
    pub fn register() -> Self {
        describe_gauge!(NETWORK_SOCKETS, "Sockets that functions have open");
        describe_counter!(NETWORK_BYTES, "Bytes sent and received by functions, by direction");
        describe_counter!(NETWORK_DENIED, "Connections and name lookups denied by network rules");
        describe_counter!(FETCH_CONNECTIONS, "Connections opened for HTTP requests of functions");
        describe_counter!(FETCH_REQUESTS, "HTTP requests of functions, by result");
        describe_histogram!(FETCH_DURATION, "Duration of HTTP requests of functions, in seconds");
        Self {
            http_connections: counter!(FETCH_CONNECTIONS),
            http_responses: counter!(FETCH_REQUESTS, "result" => "ok"),
            http_duration: histogram!(FETCH_DURATION),
            sockets: gauge!(NETWORK_SOCKETS),
            sent: counter!(NETWORK_BYTES, "direction" => "sent"),
            received: counter!(NETWORK_BYTES, "direction" => "received"),
            denied: counter!(NETWORK_DENIED),
        }
    }

    /// Records an HTTP request, with the kind of its failure unless it got a complete response.
    pub fn record_http_request(&self, failure: Option<&'static str>, elapsed: Duration) {
        match failure {
            None => self.http_responses.increment(1),
            Some(kind) => counter!(FETCH_REQUESTS, "result" => kind).increment(1),
        }
        self.http_duration.record(elapsed.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_above_the_rate_is_delayed() {
        let start = Instant::now();
        let mut limiter = ByteRateLimiter::new(1_000, start);
        limiter.record(100, start);
        assert_eq!(limiter.delay(start), Duration::ZERO, "a small transfer should not be delayed");
        limiter.record(1_000, start);
        assert_eq!(limiter.delay(start), Duration::from_secs(1));
        let later = start + Duration::from_secs(60);
        assert_eq!(limiter.delay(later), Duration::ZERO);
        limiter.record(500, later);
        assert_eq!(
            limiter.delay(later),
            Duration::from_millis(400),
            "idle time should not accumulate"
        );
    }

    #[test]
    fn without_a_rate_nobody_waits() {
        let now = Instant::now();
        let mut limiter = ByteRateLimiter::new(0, now);
        limiter.record(usize::MAX, now);
        assert_eq!(limiter.delay(now), Duration::ZERO);
    }

    #[test]
    fn each_user_has_one_limiter() {
        let users = UserRateLimiters::new(1);
        let alice = users.for_user("alice");
        assert!(Arc::ptr_eq(&alice, &users.for_user("alice")));
        assert!(!Arc::ptr_eq(&alice, &users.for_user("bob")));
        drop(alice);
        let _carol = users.for_user("carol");
        assert_eq!(users.limiters.lock().len(), 1, "unused limiters should be removed");
    }
}
