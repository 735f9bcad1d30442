//! Monotonic and wall-clock time.
//!
//! Calls and placement use tokio's monotonic clock, which tests can virtualize. The wall clock can
//! jump, so it is only for display, records and certificates.
//!
//! In a node, the wall clock is the system clock only while that agrees with the reference which the
//! timekeeper has set. Code that fires or deletes something durable needs more than that, and asks
//! `faasm_net::NodeClock`.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::boot_clock;

/// A clock that is further than this from the reference is wrong. Synchronized clocks are much
/// closer, and an error of this size does little harm.
pub const TOLERANCE_MS: i64 = 30_000;
/// The greatest difference between the times of two nodes that agree with the majority.
pub const MAX_SKEW_MS: u64 = 2 * TOLERANCE_MS as u64;
/// Exceeds any time that Linux can be set to, and is small enough that sums cannot overflow.
pub const MAX_TIME_MS: i64 = 1 << 48;

const NO_REFERENCE: i64 = i64::MIN;
/// The reference time minus the boot clock. Like the system clock, it applies to the whole process.
static REFERENCE_OFFSET_MS: AtomicI64 = AtomicI64::new(NO_REFERENCE);
static FOLLOWS_SYSTEM_CLOCK: AtomicBool = AtomicBool::new(true);

/// Sets the reference to the boot clock plus `offset_ms`. The wall clock then reads the reference,
/// unless it `follows_system_clock` and that is within [`TOLERANCE_MS`].
pub fn set_reference(offset_ms: i64, follows_system_clock: bool) {
    REFERENCE_OFFSET_MS.store(offset_ms, Ordering::Release);
    FOLLOWS_SYSTEM_CLOCK.store(follows_system_clock, Ordering::Release);
}

/// The time by which durable data expires, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryTime {
    pub now_ms: u64,
    /// How far the time has recently leapt without evidence that so much has passed.
    pub unverified_ms: u64,
    /// When the last of those leaps ended.
    pub verified_since_ms: u64,
}

impl ExpiryTime {
    /// A time that has not leapt. At 0, nothing expires.
    pub fn at(now_ms: u64) -> Self {
        Self { now_ms, unverified_ms: 0, verified_since_ms: 0 }
    }

    /// The current time for the purpose of expiring data whose retention began at `since_ms`.
    pub fn now_for(self, since_ms: u64) -> u64 {
        if since_ms < self.verified_since_ms {
            self.now_ms.saturating_sub(self.unverified_ms)
        } else {
            self.now_ms
        }
    }
}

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
    let system = system_time();
    let offset_ms = REFERENCE_OFFSET_MS.load(Ordering::Acquire);
    if offset_ms == NO_REFERENCE {
        return system;
    }
    let reference_ms = u64::try_from(boot_clock::now_ms() + offset_ms).unwrap_or(0);
    let reference = Duration::from_millis(reference_ms);
    let is_close = system.abs_diff(reference) <= Duration::from_millis(TOLERANCE_MS as u64);
    if is_close && FOLLOWS_SYSTEM_CLOCK.load(Ordering::Acquire) { system } else { reference }
}

fn system_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The unchecked system clock, in milliseconds since 1970. Only the timekeeper needs this.
pub fn system_ms() -> i64 {
    system_time().as_millis().min(MAX_TIME_MS as u128 - 1) as i64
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
