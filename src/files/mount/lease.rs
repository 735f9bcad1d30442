//! The read lease on a tree's log. While it is valid, this node's tree is known to be current, and
//! a refresh needs no request. Pure.

use std::time::{Duration, Instant};

/// A lease delays writers, so it is requested only after the tree has been unchanged for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct TreeReadLease {
    expires_at: Option<Instant>,
    last_change: Option<Instant>,
}

impl TreeReadLease {
    /// While the lease is valid, every acknowledged change has been applied here.
    pub fn is_valid(&self, now: Instant) -> bool {
        self.expires_at.is_some_and(|expires_at| now < expires_at)
    }

    /// Whether it is worth requesting a lease.
    pub fn is_quiet(&self, now: Instant) -> bool {
        self.last_change.is_none_or(|at| now.saturating_duration_since(at) >= QUIET_PERIOD)
    }

    pub fn set_expiry(&mut self, expires_at: Option<Instant>) {
        self.expires_at = expires_at;
    }

    pub fn record_change(&mut self, now: Instant) {
        self.last_change = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_and_is_requested_only_when_the_tree_is_quiet() {
        let (mut lease, now) = (TreeReadLease::default(), Instant::now());
        assert!(!lease.is_valid(now) && lease.is_quiet(now));
        lease.set_expiry(Some(now + QUIET_PERIOD));
        assert!(lease.is_valid(now) && !lease.is_valid(now + QUIET_PERIOD));
        lease.record_change(now);
        assert!(!lease.is_quiet(now + QUIET_PERIOD / 2) && lease.is_quiet(now + QUIET_PERIOD));
        lease.set_expiry(None);
        assert!(!lease.is_valid(now));
    }
}
