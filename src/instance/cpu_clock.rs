//! Measures the CPU time of a guest, whose fiber may run on a different worker in each poll.
//!
//! The duration of a poll would include time in which the kernel ran other processes, but reading a
//! worker's CPU clock takes a system call. The clock is therefore read only for a poll that follows
//! a long one, or in which the guest asks for its CPU time. Any other poll counts with its duration,
//! up to one time slice.

use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use super::ticker::TICK;

/// After a poll of this length, two system calls cost at most a few percent, and usually far less.
const LONG_POLL_NS: u64 = 100_000;
/// Marks a poll whose start was not measured.
const UNMEASURED: u64 = 0;

/// Nanoseconds since an arbitrary instant in this process; never 0.
pub fn monotonic_ns() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX).saturating_add(1)
}

/// The CPU time of the calling thread of this process.
pub fn worker_cpu_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for the call. Test:
    // `time_in_which_the_worker_does_not_run_is_not_counted`.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) };
    debug_assert_eq!(status, 0, "every thread has a CPU clock");
    time.tv_sec.cast_unsigned() * 1_000_000_000 + time.tv_nsec.cast_unsigned()
}

/// The CPU time of one fiber. Only the worker that polls the fiber may use it.
#[derive(Debug, Default)]
pub struct FiberClock {
    /// The total of the earlier polls.
    before_ns: AtomicU64,
    /// When the current poll started, in [`monotonic_ns`]; 0 between polls.
    polled_at: AtomicU64,
    /// The worker's CPU time at that instant.
    worker_start_ns: AtomicU64,
    was_last_poll_long: AtomicBool,
}

/// How long a poll took.
pub struct PollTimes {
    pub elapsed: Duration,
    pub cpu_ns: u64,
}

impl FiberClock {
    pub fn starting_at(cpu_ns: u64) -> Self {
        Self { before_ns: cpu_ns.into(), ..Self::default() }
    }

    pub fn time_poll<T>(&self, poll: impl FnOnce() -> T) -> (T, PollTimes) {
        let start = monotonic_ns();
        let is_measured = self.was_last_poll_long.load(Relaxed);
        self.worker_start_ns.store(if is_measured { worker_cpu_ns() } else { UNMEASURED }, Relaxed);
        self.polled_at.store(start, Relaxed);
        let result = poll();
        self.polled_at.store(0, Relaxed);
        let elapsed_ns = monotonic_ns().saturating_sub(start);
        let cpu_ns = match self.worker_start_ns.load(Relaxed) {
            UNMEASURED => estimate(elapsed_ns),
            worker_start => worker_cpu_ns().saturating_sub(worker_start),
        };
        self.was_last_poll_long.store(elapsed_ns >= LONG_POLL_NS, Relaxed);
        self.before_ns.store(self.before_ns.load(Relaxed) + cpu_ns, Relaxed);
        (result, PollTimes { elapsed: Duration::from_nanos(elapsed_ns), cpu_ns })
    }

    /// The CPU time of the current poll, whose rest is measured from now on.
    pub fn current_poll_ns(&self) -> u64 {
        let polled_at = self.polled_at.load(Relaxed);
        if polled_at == 0 {
            return 0;
        }
        let now = worker_cpu_ns();
        if self.worker_start_ns.load(Relaxed) == UNMEASURED {
            let so_far = estimate(monotonic_ns().saturating_sub(polled_at));
            self.worker_start_ns.store(now.saturating_sub(so_far).max(1), Relaxed);
        }
        now.saturating_sub(self.worker_start_ns.load(Relaxed))
    }

    pub fn total_ns(&self) -> u64 {
        self.before_ns.load(Relaxed) + self.current_poll_ns()
    }
}

/// A guest that computes is preempted after a tick, so the rest of a longer poll was not its own.
fn estimate(elapsed_ns: u64) -> u64 {
    elapsed_ns.min(TICK.as_nanos() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compute(ns: u64) {
        let start = worker_cpu_ns();
        while worker_cpu_ns() - start < ns {}
    }

    #[test]
    fn time_in_which_the_worker_does_not_run_is_not_counted() {
        let clock = FiberClock::default();
        let before = worker_cpu_ns();
        for _ in 0..20 {
            clock.time_poll(|| {
                compute(500_000);
                std::thread::sleep(Duration::from_millis(3));
            });
        }
        let used = worker_cpu_ns() - before;
        let counted = clock.total_ns();
        assert!((10_000_000..used + 1_000_000).contains(&counted), "{counted} of {used} ns");
    }

    #[test]
    fn a_reading_within_a_poll_never_exceeds_the_total_after_it() {
        let clock = FiberClock::default();
        let (within, _) = clock.time_poll(|| {
            let first = clock.total_ns();
            compute(3_000_000);
            assert!(clock.total_ns() >= first + 3_000_000);
            clock.total_ns()
        });
        assert!(clock.total_ns() >= within);
    }
}
