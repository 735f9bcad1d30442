//! Rate-limits the logging of rejected connections, so that outsiders cannot flood the log.

use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(1);

/// Allows one log line per [`LOG_INTERVAL`], and counts the suppressed ones.
#[derive(Debug, Default)]
pub(super) struct LogThrottle {
    next: Option<Instant>,
    withheld: u64,
}

impl LogThrottle {
    /// If a line may be logged now, returns the number suppressed since the previous one.
    pub(super) fn pass(&mut self, now: Instant) -> Option<u64> {
        if self.next.is_some_and(|next| now < next) {
            self.withheld += 1;
            return None;
        }
        self.next = Some(now + PAUSE);
        Some(std::mem::take(&mut self.withheld))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_passes_per_pause_and_says_how_many_did_not() {
        let mut gate = LogThrottle::default();
        let start = Instant::now();
        let at = |gate: &mut LogThrottle, ms| gate.pass(start + Duration::from_millis(ms));
        assert_eq!(at(&mut gate, 0), Some(0));
        assert_eq!(at(&mut gate, 1), None);
        assert_eq!(at(&mut gate, 999), None);
        assert_eq!(at(&mut gate, 1000), Some(2));
        assert_eq!(at(&mut gate, 5000), Some(0));
    }
}
