//! Makes the allocator, mimalloc, return free memory to the kernel, and reserve little address
//! space if that is limited.

use std::ffi::{c_int, c_long};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

// Links the library that defines `mi_collect`.
use mimalloc as _;
use parking_lot::{Condvar, Mutex};
use rustix::process::{Resource, getrlimit};
use tokio::runtime::Handle;

/// How often threads return their free memory. A busy thread soon takes it back, at the cost of
/// page faults.
const RELEASE_INTERVAL: Duration = Duration::from_secs(30);
/// How long a worker waits for the other workers of its runtime to take their turn.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(2);
/// `mi_option_arena_reserve` in `mimalloc.h`: the KiB of address space that are reserved at a time.
const ARENA_RESERVE_OPTION: c_int = 23;
/// Its value in a limited address space, instead of 1 GiB.
const LIMITED_ARENA_KIB: c_long = 64 << 10;

// SAFETY: this is the signature in `mimalloc.h`. Any thread may call the function at any time, and it
// only touches memory that is free.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

// SAFETY: this is the signature in `mimalloc.h`. The function ignores an unknown option. Test:
// `the_arena_option_has_its_documented_default`.
unsafe extern "C" {
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// Keeps the allocators from reserving much of a limited address space (`ulimit -v`). Must be called
/// before the process starts a thread.
pub fn limit_reservations() {
    if getrlimit(Resource::As).current.is_none() && getrlimit(Resource::Data).current.is_none() {
        return;
    }
    mi_option_set(ARENA_RESERVE_OPTION, LIMITED_ARENA_KIB);
    #[cfg(target_env = "gnu")]
    share_one_libc_arena();
}

/// Every thread makes a few allocations in glibc, which would reserve 64 MiB for each thread.
#[cfg(target_env = "gnu")]
fn share_one_libc_arena() {
    const M_ARENA_MAX: c_int = -8;
    // SAFETY: this is the signature in `malloc.h`, and the function takes the allocator's lock.
    unsafe extern "C" {
        safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }
    let is_set = mallopt(M_ARENA_MAX, 1) == 1;
    debug_assert!(is_set, "glibc accepts any positive number of arenas");
}

/// Whether a guest has run during the current period.
static IS_ACTIVE: AtomicBool = AtomicBool::new(false);
/// Whether this module has turned transparent huge pages off.
static HUGE_PAGES_SUSPENDED: Mutex<bool> = Mutex::new(false);

/// Turns transparent huge pages off for this process whenever no guest has run for a period. The
/// allocator returns memory in pieces of 64 KiB, and the kernel would fill those holes again to make
/// huge pages of 2 MiB, so that an idle node would stay near its peak size. The allocator itself
/// does not ask for huge pages, so this matters where the kernel is set to use them `always`.
pub fn suspend_huge_pages_when_idle(control: &Handle) {
    // They stay off if the administrator has turned them off.
    if rustix::thread::transparent_huge_pages_are_disabled() != Ok(false) {
        return;
    }
    control.spawn(async {
        loop {
            tokio::time::sleep(RELEASE_INTERVAL).await;
            if !IS_ACTIVE.swap(false, Ordering::Relaxed) {
                suspend_huge_pages(true);
            }
        }
    });
}

/// Notes that guests are running, which benefit from huge pages.
pub fn note_activity() {
    if !IS_ACTIVE.swap(true, Ordering::Relaxed) {
        suspend_huge_pages(false);
    }
}

fn suspend_huge_pages(suspend: bool) {
    let mut is_suspended = HUGE_PAGES_SUSPENDED.lock();
    if *is_suspended != suspend {
        match rustix::thread::disable_transparent_huge_pages(suspend) {
            Ok(()) => *is_suspended = suspend,
            Err(error) => {
                tracing::debug!(%error, "failed to toggle transparent huge pages")
            }
        }
    }
}

/// Makes the workers of `runtime` return their free memory periodically, until it shuts down. Each
/// thread owns megabytes of pages, and only notices that other threads have freed the blocks in them
/// when it allocates, which an idle thread never does. `control` provides the timer.
pub fn release_periodically(runtime: &Handle, control: &Handle) {
    let runtime = runtime.clone();
    control.spawn(async move {
        loop {
            tokio::time::sleep(RELEASE_INTERVAL).await;
            if !on_each_worker(&runtime, BARRIER_TIMEOUT, || mi_collect(true)).await {
                return;
            }
        }
    });
}

/// The counterpart of [`release_periodically`] for a thread that runs its own loop.
pub struct ReleaseSchedule {
    next: Instant,
}

impl ReleaseSchedule {
    pub fn starting_at(now: Instant) -> Self {
        Self { next: now + RELEASE_INTERVAL }
    }

    /// Returns the current thread's free memory to the kernel, at most once in each interval.
    pub fn release_if_due(&mut self, now: Instant) {
        if now >= self.next {
            mi_collect(true);
            *self = Self::starting_at(now);
        }
    }
}

/// Runs `work` once for each worker. Tokio cannot address a worker, so each task occupies its
/// thread until all have started, for at most `timeout`. A busy worker may therefore be skipped.
/// Returns false if the runtime has shut down.
async fn on_each_worker(
    runtime: &Handle,
    timeout: Duration,
    work: impl Fn() + Clone + Send + 'static,
) -> bool {
    let workers = runtime.metrics().num_workers();
    let missing = Arc::new((Mutex::new(workers), Condvar::new()));
    let tasks = (0..workers).map(|_| {
        let (missing, work) = (missing.clone(), work.clone());
        runtime.spawn(async move {
            let (count, changed) = &*missing;
            let mut count = count.lock();
            *count -= 1;
            if *count == 0 {
                changed.notify_all();
            }
            changed.wait_while_for(&mut count, |count| *count > 0, timeout);
            drop(count);
            work();
        })
    });
    futures_util::future::join_all(tasks).await.iter().all(Result::is_ok)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::os::unix::fs::FileExt;

    use super::*;

    #[global_allocator]
    static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

    fn resident_pages(blocks: &[usize]) -> usize {
        let pagemap = std::fs::File::open("/proc/self/pagemap").unwrap();
        let is_resident = |address: &&usize| {
            let mut entry = [0; 8];
            let offset = **address / rustix::param::page_size() * entry.len();
            pagemap.read_exact_at(&mut entry, offset as u64).unwrap();
            u64::from_ne_bytes(entry) >> 63 == 1
        };
        blocks.iter().filter(is_resident).count()
    }

    #[test]
    fn the_arena_option_has_its_documented_default() {
        // SAFETY: this is the signature in `mimalloc.h`.
        unsafe extern "C" {
            safe fn mi_option_get(option: c_int) -> c_long;
        }
        assert_eq!(mi_option_get(ARENA_RESERVE_OPTION), 1 << 20);
    }

    #[test]
    fn a_thread_returns_what_another_has_freed_once_the_interval_has_passed() {
        let start = Instant::now();
        let mut schedule = ReleaseSchedule::starting_at(start);
        let blocks: Vec<Vec<u8>> = (0..8).map(|_| vec![1; 200_000]).collect();
        let addresses: Vec<usize> = blocks.iter().map(|block| block.as_ptr().addr()).collect();
        std::thread::spawn(move || drop(blocks)).join().unwrap();
        schedule.release_if_due(start + RELEASE_INTERVAL / 2);
        assert_eq!(resident_pages(&addresses), 8);
        schedule.release_if_due(start + RELEASE_INTERVAL);
        assert_eq!(resident_pages(&addresses), 0);
    }

    #[tokio::test]
    async fn every_idle_worker_takes_a_turn_until_its_runtime_shuts_down() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(4).build().unwrap();
        let (handle, threads) = (runtime.handle().clone(), Arc::new(Mutex::new(HashSet::new())));
        let seen = threads.clone();
        let work = move || {
            seen.lock().insert(std::thread::current().id());
        };
        let ran = on_each_worker(&handle, Duration::from_secs(20), work.clone()).await;
        runtime.shutdown_background();
        assert_eq!((ran, threads.lock().len()), (true, 4));
        assert!(!on_each_worker(&handle, Duration::ZERO, work).await);
    }
}
