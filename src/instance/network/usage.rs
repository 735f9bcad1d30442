//! Per-user bandwidth limits, and network metrics.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;

use crate::instance::metrics::{NETWORK_BYTES, NETWORK_REFUSED, NETWORK_SOCKETS};

/// How far a user may get ahead of the rate, so that small transfers are not delayed.
const AHEAD: Duration = Duration::from_millis(100);

/// A leaky-bucket rate limiter. The caller passes in the time.
#[derive(Debug)]
pub struct BytePace {
    /// In bytes per second; 0 means unlimited.
    rate: u64,
    /// When all bytes so far would have been transferred at that rate.
    paid: Instant,
}

impl BytePace {
    pub fn new(rate: u64, now: Instant) -> Self {
        Self { rate, paid: now }
    }

    pub fn spend(&mut self, bytes: usize, now: Instant) {
        if self.rate > 0 {
            let took = Duration::from_secs_f64(bytes as f64 / self.rate as f64);
            self.paid = self.paid.max(now) + took;
        }
    }

    /// Returns how long to wait before the next transfer.
    pub fn wait(&self, now: Instant) -> Duration {
        self.paid.saturating_duration_since(now).saturating_sub(AHEAD)
    }
}

/// The rate limiters of the users who are using the network.
pub struct NetworkUsers {
    rate: u64,
    paces: Mutex<HashMap<Box<str>, Weak<Mutex<BytePace>>>>,
}

impl NetworkUsers {
    /// `rate` limits each user's sent and received bytes per second; 0 means unlimited.
    pub fn new(rate: u64) -> Self {
        Self { rate, paces: Mutex::default() }
    }

    /// Returns the limiter that all of a user's sockets share.
    pub fn pace(&self, user: &str) -> Arc<Mutex<BytePace>> {
        let mut paces = self.paces.lock();
        if let Some(pace) = paces.get(user).and_then(Weak::upgrade) {
            return pace;
        }
        paces.retain(|_, pace| pace.strong_count() > 0);
        let pace = Arc::new(Mutex::new(BytePace::new(self.rate, Instant::now())));
        paces.insert(user.into(), Arc::downgrade(&pace));
        pace
    }
}

/// Metric handles, which are looked up only once.
pub struct NetworkMetrics {
    pub sockets: Gauge,
    pub sent: Counter,
    pub received: Counter,
    pub refused: Counter,
}

impl NetworkMetrics {
    pub fn register() -> Self {
        describe_gauge!(NETWORK_SOCKETS, "Sockets that functions have open");
        describe_counter!(NETWORK_BYTES, "Bytes sent and received by functions, by direction");
        describe_counter!(NETWORK_REFUSED, "Connections and name lookups denied by network rules");
        Self {
            sockets: gauge!(NETWORK_SOCKETS),
            sent: counter!(NETWORK_BYTES, "direction" => "sent"),
            received: counter!(NETWORK_BYTES, "direction" => "received"),
            refused: counter!(NETWORK_REFUSED),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_ahead_of_its_rate_waits_until_it_is_paid() {
        let begin = Instant::now();
        let mut pace = BytePace::new(1_000, begin);
        pace.spend(100, begin);
        assert_eq!(pace.wait(begin), Duration::ZERO, "a small transfer should not be delayed");
        pace.spend(1_000, begin);
        assert_eq!(pace.wait(begin), Duration::from_secs(1));
        let later = begin + Duration::from_secs(60);
        assert_eq!(pace.wait(later), Duration::ZERO);
        pace.spend(500, later);
        assert_eq!(pace.wait(later), Duration::from_millis(400), "idle time should not accumulate");
    }

    #[test]
    fn without_a_rate_nobody_waits() {
        let now = Instant::now();
        let mut pace = BytePace::new(0, now);
        pace.spend(usize::MAX, now);
        assert_eq!(pace.wait(now), Duration::ZERO);
    }

    #[test]
    fn the_sockets_of_a_user_share_its_pace_and_those_of_others_do_not() {
        let users = NetworkUsers::new(1);
        let alice = users.pace("alice");
        assert!(Arc::ptr_eq(&alice, &users.pace("alice")));
        assert!(!Arc::ptr_eq(&alice, &users.pace("bob")));
        drop(alice);
        let _carol = users.pace("carol");
        assert_eq!(users.paces.lock().len(), 1, "unused limiters should be removed");
    }
}
