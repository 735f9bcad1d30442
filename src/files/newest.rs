//! The read lease on a tree's log. While it is valid, this node's tree is known to be current, and
//! a refresh needs no request. Pure.

use std::time::{Duration, Instant};

/// A lease delays writers, so it is requested only after the tree has been unchanged for this long.
const QUIET: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct NewestTree {
    until: Option<Instant>,
    changed: Option<Instant>,
}

impl NewestTree {
    /// While the lease is valid, every acknowledged change has been applied here.
    pub fn is_known(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Whether it is worth requesting a lease.
    pub fn is_quiet(&self, now: Instant) -> bool {
        self.changed.is_none_or(|changed| now.saturating_duration_since(changed) >= QUIET)
    }

    pub fn know(&mut self, until: Option<Instant>) {
        self.until = until;
    }

    pub fn change(&mut self, now: Instant) {
        self.changed = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_known_for_a_moment_and_quiet_after_a_while() {
        let (mut newest, now) = (NewestTree::default(), Instant::now());
        assert!(!newest.is_known(now) && newest.is_quiet(now));
        newest.know(Some(now + QUIET));
        assert!(newest.is_known(now) && !newest.is_known(now + QUIET));
        newest.change(now);
        assert!(!newest.is_quiet(now + QUIET / 2) && newest.is_quiet(now + QUIET));
        newest.know(None);
        assert!(!newest.is_known(now));
    }
}
