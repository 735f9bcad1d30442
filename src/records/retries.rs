//! Decides whether and when a durable call is retried. Pure.

use crate::calls::completion::CallEnd;
use crate::errno::Errno;
use crate::wire::function::{FunctionSettings, RetryCause};

/// Limits the exponent of the backoff.
const DOUBLINGS: u32 = 20;
const LONGEST_PAUSE: u64 = 3_600_000;
/// The delay for a call that no node had capacity for.
const NO_ROOM_AGAIN: u64 = 200;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct NextTry {
    pub pause_ms: u64,
    /// The number of attempts before the next one.
    pub tries: u32,
}

/// Decides what follows an attempt with this many prior attempts. Returns `None` if the outcome is
/// final.
pub(super) fn after(
    end: &CallEnd,
    tries: u32,
    retries: u32,
    settings: &FunctionSettings,
) -> Option<NextTry> {
    let cause = match end.result.as_ref().map_err(|error| error.code) {
        Ok(0) | Err(Errno::Cancelled) => return None,
        // An acknowledged call is never rejected, and an attempt that only waited uses no retry.
        Err(Errno::HostLost | Errno::Full | Errno::Quota) if end.never_began => {
            return Some(NextTry { pause_ms: NO_ROOM_AGAIN, tries });
        }
        _ if tries >= retries => return None,
        Err(Errno::HostLost) => return Some(NextTry { pause_ms: 0, tries: tries + 1 }),
        Err(Errno::TimedOut) => RetryCause::Timeout,
        _ => RetryCause::Failure,
    };
    let pause_ms = settings.backoff_ms.saturating_mul(1 << tries.min(DOUBLINGS)).min(LONGEST_PAUSE);
    settings.retry_on.contains(&cause).then_some(NextTry { pause_ms, tries: tries + 1 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::errno::CallError;
    use crate::id::{Attempt, NodeId};

    fn next(code: Errno, never_began: bool, tries: u32) -> Option<(u64, u32)> {
        let retry_on = vec![RetryCause::Failure];
        let settings = FunctionSettings { retry_on, backoff_ms: 100, ..Default::default() };
        let end = CallEnd::failed(NodeId(1), Attempt(0), CallError::new(code, ""));
        let next = after(&CallEnd { never_began, ..end }, tries, 3, &settings)?;
        Some((next.pause_ms, next.tries))
    }

    #[test]
    fn the_named_causes_are_retried_with_pauses_that_double_until_no_retry_is_left() {
        let tries = [0, 2, 3].map(|tries| next(Errno::Failed, false, tries));
        assert_eq!(tries, [Some((100, 1)), Some((400, 3)), None]);
        assert_eq!(next(Errno::TimedOut, false, 0), None);
        assert_eq!(next(Errno::Cancelled, true, 0), None);
    }

    #[test]
    fn a_lost_call_uses_a_retry_only_if_it_may_have_run() {
        assert_eq!(next(Errno::HostLost, false, 2), Some((0, 3)));
        assert_eq!(next(Errno::HostLost, false, 3), None);
        assert_eq!(next(Errno::HostLost, true, 3), Some((NO_ROOM_AGAIN, 3)));
    }
}
