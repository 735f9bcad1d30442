//! Runs the seeds of a deterministic simulation, and reports the invariants that they violate.

use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

/// Each thread of [`assert_seeds_pass`] stops after this many failures.
const MAX_FAILURES_PER_THREAD: usize = 12;

/// The description of an invariant that a simulated run has violated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(pub String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

/// Creates a [`Violation`] from the arguments of `format!`.
#[macro_export]
macro_rules! violation {
    ($($argument:tt)*) => {
        $crate::Violation(format!($($argument)*))
    };
}

/// Runs a simulation. A panic, such as a failed assertion in a node, is a violation too.
pub fn catch_violation<T>(run: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(violation!("a node panicked: {}", text.unwrap_or_default()))
    })
}

/// Runs seeds on all cores, and returns the lowest that fails.
pub fn first_failure<T>(
    seeds: Range<u64>,
    run: impl Fn(u64) -> Result<T, Violation> + Sync,
) -> Option<(u64, Violation)> {
    failures(seeds, None, 1, run).into_iter().next()
}

/// Runs `FAASM_SEED`, or else new seeds for `FAASM_SIM_SECONDS`, or else `FAASM_SIM_SEEDS` seeds, or
/// else `default_seeds`. A failure says how to replay it with the test filter `test`.
pub fn assert_seeds_pass<T>(
    test: &str,
    default_seeds: u64,
    run: impl Fn(u64) -> Result<T, Violation> + Sync,
) {
    let duration = crate::setting("FAASM_SIM_SECONDS").map(Duration::from_secs);
    let seeds = match (crate::setting("FAASM_SEED"), duration) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(_)) => u64::from(rand::random::<u32>())..u64::MAX,
        (None, None) => 0..crate::setting("FAASM_SIM_SEEDS").unwrap_or(default_seeds),
    };
    let deadline = duration.map(|duration| Instant::now() + duration);
    let failed = failures(seeds, deadline, MAX_FAILURES_PER_THREAD, run);
    let Some((seed, _)) = failed.first() else { return };
    let all: String =
        failed.iter().map(|(seed, reason)| format!("seed {seed}: {reason}\n")).collect();
    panic!("{all}replay it: FAASM_SEED={seed} ./scripts/test {test}");
}

/// Runs seeds on all cores, and returns the first failures of each thread, sorted by seed.
fn failures<T>(
    seeds: Range<u64>,
    deadline: Option<Instant>,
    per_thread: usize,
    run: impl Fn(u64) -> Result<T, Violation> + Sync,
) -> Vec<(u64, Violation)> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let failure = |seed| run(seed).err().map(|violation| (seed, violation));
    std::thread::scope(|scope| {
        let spawn = |thread| {
            let seeds = seeds.clone().skip(thread).step_by(threads);
            let seeds = seeds.take_while(move |_| deadline.is_none_or(|at| Instant::now() < at));
            scope.spawn(move || seeds.filter_map(failure).take(per_thread).collect::<Vec<_>>())
        };
        let workers: Vec<_> = (0..threads).map(spawn).collect();
        let mut failed: Vec<_> = workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("a run should catch its own panics"))
            .collect();
        failed.sort_by_key(|(seed, _)| *seed);
        failed
    })
}
