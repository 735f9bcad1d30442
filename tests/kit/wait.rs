//! Polling for a condition, and stopping background threads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The usual limit for [`wait_for`].
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(25);
/// The limit for work in the test process, which may include compiling a module.
pub const LOCAL_TIMEOUT: Duration = Duration::from_secs(120);

/// Polls another process until `poll` returns a value. Panics with `what` after `limit`.
#[track_caller]
pub fn wait_for<T>(what: &str, limit: Duration, poll: impl FnMut() -> Option<T>) -> T {
    poll_every(Duration::from_millis(10), what, limit, poll)
}

/// Polls a cheap condition in the test process. Panics with `what` after [`LOCAL_TIMEOUT`].
#[track_caller]
pub fn wait_until(what: &str, condition: impl Fn() -> bool) {
    poll_every(Duration::from_millis(1), what, LOCAL_TIMEOUT, || condition().then_some(()));
}

#[track_caller]
fn poll_every<T>(
    interval: Duration,
    what: &str,
    limit: Duration,
    mut poll: impl FnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out after {limit:?} waiting until {what}");
        std::thread::sleep(interval);
    }
}

/// Runs `work`, and logs its duration if that exceeds the duration of a failover.
pub fn report_delay<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let started = Instant::now();
    let result = work();
    if started.elapsed() > Duration::from_secs(12) {
        println!("  waited {:.1?}: {what}", started.elapsed());
    }
    result
}

/// Sets a stop flag when dropped, so that scoped threads also exit if an assertion fails.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
