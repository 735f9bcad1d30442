//! Monotonic and wall-clock time.
//!
//! Calls and placement use tokio's monotonic clock, which tests can virtualize. The wall clock can
//! jump, so it is only for display, records and certificates.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The current monotonic time.
pub fn now() -> Instant {
    let now = tokio::time::Instant::now().into_std();
    #[cfg(feature = "simulation")]
    let now = skew::to_node_time(now);
    now
}

/// The time remaining until `deadline`, or zero if it has passed.
pub fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(now())
}

/// Converts an instant of this clock for use with tokio's timers.
pub fn at(instant: Instant) -> tokio::time::Instant {
    #[cfg(feature = "simulation")]
    let instant = skew::to_real_time(instant);
    instant.into()
}

/// Wall-clock time since the Unix epoch, or zero if the clock is set earlier.
pub fn unix_time() -> Duration {
    #[cfg(feature = "simulation")]
    if let Some(micros) = skew::micros() {
        return Duration::from_micros(micros);
    }
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(unix_time().as_millis()).unwrap_or(u64::MAX)
}

/// Microseconds since 1970.
pub fn now_us() -> u64 {
    u64::try_from(unix_time().as_micros()).unwrap_or(u64::MAX)
}

/// Nanoseconds since 1970.
pub fn now_ns() -> u64 {
    u64::try_from(unix_time().as_nanos()).unwrap_or(u64::MAX)
}

/// Clock drift for simulated nodes.
#[cfg(feature = "simulation")]
pub mod skew {
    use std::cell::Cell;
    use std::time::{Duration, Instant};

    /// The instant at which a clock was correct, and its rate in percent.
    #[derive(Debug, Clone, Copy)]
    pub struct ClockSkew(pub Instant, pub u32);

    thread_local! {
        static CURRENT: Cell<Option<ClockSkew>> = const { Cell::new(None) };
    }

    /// Runs a closure with this clock as the current one.
    pub fn with<T>(skew: ClockSkew, act: impl FnOnce() -> T) -> T {
        let _before = SkewGuard(CURRENT.replace(Some(skew)));
        act()
    }

    /// Restores the previous clock, even after a panic.
    struct SkewGuard(Option<ClockSkew>);

    impl Drop for SkewGuard {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }

    /// Converts real time to the current node's time.
    pub fn to_node_time(now: Instant) -> Instant {
        CURRENT.get().map_or(now, |ClockSkew(zero, rate)| zero + scale(now - zero, rate, 100))
    }

    /// The microseconds that the current node's clock has counted, if it is simulated.
    pub fn micros() -> Option<u64> {
        let ClockSkew(zero, _) = CURRENT.get()?;
        u64::try_from((super::now() - zero).as_micros()).ok()
    }

    /// Converts the current node's time to real time.
    pub fn to_real_time(node_time: Instant) -> Instant {
        CURRENT
            .get()
            .map_or(node_time, |ClockSkew(zero, rate)| zero + scale(node_time - zero, 100, rate))
    }

    fn scale(length: Duration, by: u32, of: u32) -> Duration {
        length * by / of
    }
}
