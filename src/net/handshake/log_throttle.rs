//! Rate-limits the logging of rejected connections, so that outsiders cannot flood the log.

use std::time::{Duration, Instant};

const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Allows one log line per [`LOG_INTERVAL`], and counts the suppressed ones.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle {
    next: Option<Instant>,
    suppressed: u64,
}

impl LogThrottle {
    /// If a line may be logged now, returns the number suppressed since the previous one.
    pub(crate) fn try_log(&mut self, now: Instant) -> Option<u64> {
        if self.next.is_some_and(|next| now < next) {
            self.suppressed += 1;
            return None;
        }
        self.next = Some(now + LOG_INTERVAL);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_is_logged_per_interval_with_the_suppressed_count() {
        let mut gate = LogThrottle::default();
        let start = Instant::now();
        let at = |gate: &mut LogThrottle, ms| gate.try_log(start + Duration::from_millis(ms));
        assert_eq!(at(&mut gate, 0), Some(0));
        assert_eq!(at(&mut gate, 1), None);
        assert_eq!(at(&mut gate, 999), None);
        assert_eq!(at(&mut gate, 1000), Some(2));
        assert_eq!(at(&mut gate, 5000), Some(0));
    }
}
