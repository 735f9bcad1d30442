//! Decides whether and when a failed one-way message or alarm runs again. Pure.

use faasm_types::cause::ErrorCause;
use faasm_types::errno::{CallError, Errno};
use faasm_wire::function::{FunctionEntry, RetryCause};

/// Each attempt restarts the instance, so retries must not follow each other without a pause.
const MIN_BACKOFF_MS: u64 = 100;
/// The same limits as for durable calls.
const MAX_BACKOFF_MS: u64 = 3_600_000;
const MAX_BACKOFF_DOUBLINGS: u32 = 20;

/// The default repeats nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    pub retries: u32,
    pub backoff_ms: u64,
    /// Whether only a turn that exceeds the run-time limit is retried.
    pub is_for_timeouts_only: bool,
}

impl RetryPolicy {
    /// The loss of a node never fails a durable turn, so `--retries` alone means all failures.
    pub fn of(entry: &FunctionEntry) -> Self {
        let causes = &entry.settings.retry_on;
        Self {
            retries: entry.options.retries,
            backoff_ms: entry.settings.backoff_ms,
            is_for_timeouts_only: !causes.is_empty() && !causes.contains(&RetryCause::Failure),
        }
    }

    /// The delay after attempt number `attempts` has failed; `None` if that was the last.
    pub fn delay_ms(self, error: &CallError, attempts: u32) -> Option<u64> {
        let is_timeout = error.has_cause(ErrorCause::RunTimeLimit);
        let is_retried = attempts <= self.retries
            && error.code != Errno::Cancelled
            && (is_timeout || !self.is_for_timeouts_only);
        let factor: u64 = 1 << attempts.saturating_sub(1).min(MAX_BACKOFF_DOUBLINGS);
        let delay_ms = self.backoff_ms.max(MIN_BACKOFF_MS).saturating_mul(factor);
        is_retried.then_some(delay_ms.min(MAX_BACKOFF_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_from_a_minimum_until_no_retry_is_left() {
        let policy = RetryPolicy { retries: 3, ..RetryPolicy::default() };
        let trap = CallError::new(Errno::Failed, "unreachable");
        let delays = [1, 2, 3, 4].map(|attempts| policy.delay_ms(&trap, attempts));
        assert_eq!(delays, [Some(100), Some(200), Some(400), None]);
        assert_eq!(RetryPolicy::default().delay_ms(&trap, 1), None);
    }

    #[test]
    fn a_policy_for_timeouts_retries_only_turns_that_ran_too_long() {
        let policy = RetryPolicy { retries: 1, backoff_ms: 500, is_for_timeouts_only: true };
        assert_eq!(policy.delay_ms(&CallError::run_time_limit(), 1), Some(500));
        assert_eq!(policy.delay_ms(&CallError::new(Errno::Failed, "unreachable"), 1), None);
    }
}
