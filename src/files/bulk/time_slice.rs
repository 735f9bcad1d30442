//! Lets a long computation share its thread: an HTTP thread serves many connections, including health checks.

use std::time::{Duration, Instant};

/// How long a request may compute before other connections get their turn.
const SLICE: Duration = Duration::from_millis(2);

/// The time since a request last yielded.
pub struct TimeSlice(Instant);

impl Default for TimeSlice {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl TimeSlice {
    /// Yields to the other tasks of this thread if the slice is used up.
    pub async fn yield_if_over(&mut self) {
        if self.0.elapsed() >= SLICE {
            tokio::task::yield_now().await;
            self.0 = Instant::now();
        }
    }
}
