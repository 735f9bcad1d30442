//! Counts the allocations and the system calls of this process.

use std::alloc::{GlobalAlloc, Layout, System};
use std::collections::BTreeMap;
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use faasm_testkit::wait::wait_for;
use rustix::process::{PTracer, set_ptracer};
use tempfile::NamedTempFile;

/// Waits, wake-ups, clocks, and the measurement of stacks at each tick.
const IGNORED_CALLS: &str =
    "futex,epoll_pwait,?epoll_wait,clock_nanosleep,sched_yield,clock_gettime,mincore";

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every method passes its arguments to the system's allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the same contract.
        unsafe { System.dealloc(block, layout) }
    }
}

pub fn allocations() -> u64 {
    ALLOCATIONS.load(Ordering::Relaxed)
}

/// An strace that follows all threads of this process.
pub struct SystemCallCounter {
    strace: Child,
    trace: NamedTempFile,
}

impl SystemCallCounter {
    /// Reports a skip and returns `None` if strace is missing or not permitted.
    pub fn attach() -> Option<Self> {
        // Only a kernel with Yama knows this option, and only such a kernel needs it.
        let _ = set_ptracer(PTracer::Any);
        let trace = NamedTempFile::new().unwrap();
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-e", "raw=all", "-e", &format!("trace=!{IGNORED_CALLS}"), "-o"]);
        strace.arg(trace.path()).args(["-p", &std::process::id().to_string()]);
        let Ok(strace) = strace.stdin(Stdio::null()).spawn() else {
            faasm_harness::skip("strace is not installed");
            return None;
        };
        let mut counter = Self { strace, trace };
        let is_attached = wait_for("strace attaches", Duration::from_secs(60), || {
            let has_failed = counter.strace.try_wait().unwrap().is_some();
            (has_failed || counter.count() > 0).then_some(!has_failed)
        });
        faasm_harness::require(is_attached, "strace may not attach").then_some(counter)
    }

    pub fn count(&self) -> u64 {
        self.counts_by_name().values().sum()
    }

    pub fn summary(&self) -> String {
        format!("{:?}", self.counts_by_name())
    }

    fn counts_by_name(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        // Reading to the end would never finish, because each read adds a line.
        let mut file = self.trace.reopen().unwrap();
        let mut trace = vec![0; file.metadata().unwrap().len() as usize];
        file.read_exact(&mut trace).unwrap();
        // A line has a thread's id, and then a call or the rest of an interrupted one.
        for line in String::from_utf8_lossy(&trace).lines() {
            let call = line.split_whitespace().nth(1).and_then(|word| word.split_once('('));
            if let Some((name, _)) = call {
                *counts.entry(name.to_owned()).or_default() += 1;
            }
        }
        counts
    }
}

impl Drop for SystemCallCounter {
    fn drop(&mut self) {
        // It may have exited.
        let _ = self.strace.kill();
        self.strace.wait().unwrap();
    }
}
