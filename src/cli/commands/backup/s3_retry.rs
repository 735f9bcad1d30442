//! Decides whether a failed request to S3 is repeated. Pure.
//!
//! The client's own retries are silent, and for a download they count from its first byte.

use std::error::Error as StdError;
use std::time::{Duration, Instant};

use object_store::Error;
use object_store::client::{HttpError, HttpErrorKind};

/// How long the service may fail without any progress. The node waits longer for a stalled client.
const MAX_OUTAGE: Duration = Duration::from_secs(600);
/// A service that has never accepted a connection is more likely to be misconfigured than down.
const MAX_INITIAL_OUTAGE: Duration = Duration::from_secs(30);
const MIN_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct S3Retries {
    has_connected: bool,
    failing_since: Option<Instant>,
}

impl S3Retries {
    pub fn record_progress(&mut self) {
        *self = Self { has_connected: true, failing_since: None };
    }

    pub fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Returns the delay before the next attempt, or `None` if the error is final.
    pub fn record_failure(&mut self, error: &Error, now: Instant) -> Option<Duration> {
        let transport = transport_failure(error);
        self.has_connected |= transport != Some(HttpErrorKind::Connect);
        let limit = if self.has_connected { MAX_OUTAGE } else { MAX_INITIAL_OUTAGE };
        let outage = now - *self.failing_since.get_or_insert(now);
        let is_transient = transport.is_some() || is_transient_response(&error.to_string());
        (is_transient && outage < limit).then(|| (outage / 2).clamp(MIN_DELAY, MAX_DELAY))
    }
}

fn transport_failure(error: &Error) -> Option<HttpErrorKind> {
    let mut causes = std::iter::successors(error.source(), |&cause| StdError::source(cause));
    causes.find_map(|cause| cause.downcast_ref::<HttpError>()).map(HttpError::kind)
}

/// The client exposes a response only in its message. S3 reports an idle upload with status 400,
/// and may report a failed completion with status 200.
fn is_transient_response(message: &str) -> bool {
    let status =
        message.split_once("status code: ").and_then(|(_, it)| it.get(..3)?.parse::<u16>().ok());
    let codes = [">RequestTimeout<", ">InternalError<", ">SlowDown<"];
    matches!(status, Some(408 | 429 | 500 | 502..)) || codes.iter().any(|it| message.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(kind: HttpErrorKind) -> Error {
        let source = Box::new(HttpError::new(kind, std::io::Error::other("failed")));
        Error::Generic { store: "S3", source }
    }

    #[test]
    fn each_outage_has_its_own_time_limit() {
        let (mut retries, error) = (S3Retries::default(), failure(HttpErrorKind::Interrupted));
        for hour in 0..3 {
            let start = Instant::now() + Duration::from_secs(3600 * hour);
            assert_eq!(retries.record_failure(&error, start), Some(MIN_DELAY));
            assert_eq!(retries.record_failure(&error, start + MAX_OUTAGE / 2), Some(MAX_DELAY));
            assert_eq!(retries.record_failure(&error, start + MAX_OUTAGE), None);
            retries.record_progress();
        }
    }

    #[test]
    fn an_endpoint_that_never_connects_fails_sooner() {
        let (mut retries, error) = (S3Retries::default(), failure(HttpErrorKind::Connect));
        let start = Instant::now();
        for expected in [None, Some(MAX_DELAY)] {
            retries.record_failure(&error, start);
            assert_eq!(retries.record_failure(&error, start + MAX_INITIAL_OUTAGE), expected);
            retries.record_progress();
        }
    }
}
