//! The clocks that functions read. Within a call tree they never go backwards or stall, even across
//! nodes. As in a hybrid logical clock, every call and result carries a timestamp, and the receiver
//! never reports an earlier time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use faasm_util::clock;

/// A clock that was advanced runs slower by one part in this many until the real time catches up.
const SLEW_DIVISOR: u64 = 100;
/// Timestamps that are further ahead than this are ignored, so that a node whose clock is badly
/// wrong does not affect others.
const MAX_AHEAD_NS: u64 = 60_000_000_000;
/// The initial value of a user's monotonic clock, which allows for skew between machines.
const INITIAL_MONOTONIC: Duration = Duration::from_secs(60);
/// A reference instant in this process, and its Unix time.
static START: LazyLock<(Instant, Duration)> =
    LazyLock::new(|| (Instant::now(), clock::unix_time()));

/// A node's clock for its functions, in nanoseconds since the Unix epoch.
#[derive(Debug, Default)]
pub struct GuestClock {
    /// The offset of the slowed clock, which reads this plus the time reduced by one part in
    /// [`SLEW_DIVISOR`].
    slewed_offset: AtomicU64,
}

impl GuestClock {
    /// Unix time that is unaffected by steps of the system clock. Messages carry it for the
    /// receiver's [`Self::observe`].
    pub fn timestamp(&self) -> u64 {
        self.at(steady())
    }

    /// Advances the clock to the timestamp of a received message.
    pub fn observe(&self, timestamp: u64) {
        self.observe_at(timestamp, steady());
    }

    /// Unix time according to the system clock.
    fn real(&self) -> u64 {
        let steady = steady();
        clock::now_ns().saturating_add(self.at(steady) - steady)
    }

    fn at(&self, now: u64) -> u64 {
        now.max(self.slewed_offset.load(Ordering::Acquire).saturating_add(now - now / SLEW_DIVISOR))
    }

    fn observe_at(&self, timestamp: u64, now: u64) {
        if timestamp > now && timestamp - now <= MAX_AHEAD_NS {
            self.slewed_offset.fetch_max(timestamp - (now - now / SLEW_DIVISOR), Ordering::AcqRel);
        }
    }
}

/// The Unix time at the reference instant, plus the monotonic time since then.
fn steady() -> u64 {
    let since = START.1 + START.0.elapsed();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// The clocks as one user's functions see them.
#[derive(Debug, Clone, Default)]
pub struct UserClock {
    node: Arc<GuestClock>,
    /// The Unix time at which the monotonic clock reads zero.
    origin: Duration,
}

impl UserClock {
    /// `created_ms` is the Unix time at which the user was created. Counting from it avoids
    /// revealing a machine's uptime.
    pub fn new(node: Arc<GuestClock>, created_ms: u64) -> Self {
        Self { node, origin: Duration::from_millis(created_ms).saturating_sub(INITIAL_MONOTONIC) }
    }

    /// Nanoseconds since shortly before the user was created.
    pub fn monotonic(&self) -> u64 {
        let since = u64::try_from(self.origin.as_nanos()).unwrap_or(u64::MAX);
        self.node.timestamp().saturating_sub(since)
    }

    /// Advances the clocks to a time that [`Self::monotonic`] has returned on another node.
    pub fn observe_monotonic(&self, ns: u64) {
        let since = u64::try_from(self.origin.as_nanos()).unwrap_or(u64::MAX);
        self.node.observe(ns.saturating_add(since));
    }

    /// Nanoseconds since the Unix epoch.
    pub fn real(&self) -> u64 {
        self.node.real()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000_000_000;

    #[test]
    fn a_later_timestamp_advances_the_clock_without_stalling_it() {
        let clock = GuestClock::default();
        assert_eq!(clock.at(HOUR), HOUR);
        clock.observe_at(HOUR + 5_000_000, HOUR);
        let mut last = 0;
        for step in 0..1_000 {
            let now = HOUR + step * 1_000_000;
            let reading = clock.at(now);
            assert!(
                reading > last && reading >= HOUR + 5_000_000,
                "the clock went backwards or stalled at step {step}"
            );
            last = reading;
        }
        // The clock has caught up after 100 times the offset.
        assert_eq!(clock.at(HOUR + 600_000_000), HOUR + 600_000_000);
    }

    #[test]
    fn earlier_and_implausible_timestamps_are_ignored() {
        let clock = GuestClock::default();
        clock.observe_at(HOUR - 1, HOUR);
        clock.observe_at(HOUR + MAX_AHEAD_NS + 1, HOUR);
        clock.observe_at(u64::MAX, HOUR);
        assert_eq!(clock.at(HOUR), HOUR);
    }

    #[test]
    fn a_users_clock_begins_with_the_user() {
        let node = Arc::new(GuestClock::default());
        let created = Duration::from_nanos(steady()).as_millis() as u64 - 5_000;
        let clock = UserClock::new(node, created);
        let reading = Duration::from_nanos(clock.monotonic());
        assert!(
            (Duration::from_secs(64)..Duration::from_secs(80)).contains(&reading),
            "{reading:?}"
        );
    }
}
