//! Generated programs of file operations, checked against Linux and under faults.
//!
//! | file | job |
//! |---|---|
//! | `op.rs` | the operations that the interpreter, `tests/guests/threads/file_ops.c`, understands |
//! | `session.rs` | runs the interpreter natively, as calls or as an MPI job |
//! | `generate.rs`, `scripts.rs` | make a program from a seed |
//! | `oracle.rs`, `lookup.rs` | run it on Linux, which supplies the expected responses |
//! | `visibility.rs` | decides which responses close-to-open consistency determines |
//! | `schedule.rs` | decides which operations run concurrently |
//! | `compare.rs` | runs it on a cluster, compares, and shrinks a failure |
//! | `durability.rs` | the second mode: an exhausted quota and killed nodes |
//!
//! `FAASM_FILE_SEEDS` sets the number of programs, `FAASM_FILE_FAULTS` the number of runs with
//! faults, and `FAASM_SEED` the first seed of either.

mod compare;
mod durability;
mod generate;
mod lookup;
mod op;
mod oracle;
mod schedule;
mod scripts;
mod session;
mod visibility;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use faasm_harness::{announce_seed, setting};
use faasm_testkit::processes::Processes;
use parking_lot::Mutex;

use self::session::Launcher;

const NODES: usize = 3;
/// Programs that run at once. Each has its own user, so that none revalidates another's tree.
const WORKERS: usize = 4;
/// The most kinds of difference that are shrunk and printed.
const MAX_REPORTS: usize = 8;

/// The seeds to run. `FAASM_SEED` alone selects one; `count_variable` sets their number.
fn seeds(count_variable: &str, default_count: u64) -> Range<u64> {
    let first = setting("FAASM_SEED");
    let count = setting(count_variable).unwrap_or(if first.is_some() { 1 } else { default_count });
    let first = first.unwrap_or(0);
    first..first + count
}

#[test]
fn programs_get_the_same_results_as_on_linux() {
    let cluster = Processes::up(NODES);
    let seeds = seeds("FAASM_FILE_SEEDS", generate::CYCLE);
    let (queue, operations) = (Mutex::new(seeds.clone()), AtomicUsize::new(0));
    // The failing seeds, by the kind of their first difference.
    let failures = Mutex::new(BTreeMap::<String, Vec<u64>>::new());
    let work = |launcher: Launcher| {
        let next = || queue.lock().next();
        while let Some(seed) = next() {
            announce_seed(seed);
            let (program, linux) = generate::generate(&launcher, seed);
            let count = linux.phases.iter().map(|phase| phase.lines.len()).sum();
            operations.fetch_add(count, Ordering::Relaxed);
            let Err(difference) = compare::check(&launcher, &program.layout, &linux) else {
                continue;
            };
            let is_reported = {
                let mut failures = failures.lock();
                let alike = failures.entry(difference.kind()).or_default();
                alike.push(seed);
                alike.len() == 1 && failures.len() <= MAX_REPORTS
            };
            if is_reported {
                let first = difference.describe();
                let shrunk = compare::shrink(&launcher, program, (linux, difference));
                let replay = format!("FAASM_SEED={seed} ./scripts/test file_model::programs");
                println!("seed {seed}: {first}\n  replay: {replay}\n  shrunk:\n{shrunk}\n");
            }
        }
    };
    std::thread::scope(|scope| {
        for (worker, _) in (0..WORKERS).zip(seeds.clone()) {
            let launcher = Launcher::new(&cluster, format!("user{worker}"));
            scope.spawn(|| work(launcher));
        }
    });
    println!("seeds {seeds:?}: {} operations", operations.into_inner());
    let failures = failures.into_inner();
    assert!(failures.is_empty(), "seeds by `operation: Linux / faasm`: {failures:?}");
}

#[test]
fn acknowledged_changes_survive_a_full_quota_and_killed_nodes() {
    let options = format!("[state]\nuser_bytes = {}\n", durability::QUOTA);
    let cluster = Processes::with_options(NODES, &options);
    for seed in seeds("FAASM_FILE_FAULTS", 1) {
        announce_seed(seed);
        durability::run(&Launcher::new(&cluster, format!("user{seed}")), seed);
    }
}
