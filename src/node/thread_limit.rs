//! The limit on threads, which `ulimit -u` or a cgroup sets for all processes of a user.
//!
//! A tokio runtime that cannot start a thread waits silently for one of its own, possibly forever.
//! The limit is shared with other processes, so the only way to test it is to start threads.

use std::convert::Infallible;
use std::io;
use std::thread::Builder;
use std::time::Duration;

use faasm_config::NodeOptions;
use faasm_util::rlimits::THREAD_LIMIT_REMEDY;
use parking_lot::RwLock;

/// The threads whose number does not follow the cores without a bound: those for HTTP, Raft, shards
/// and file trees, and a few for blocking work.
const OTHER_THREADS: usize = 32;
/// Small, so that the test does not depend on the limits on memory.
const PROBE_STACK: usize = 128 << 10;
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
#[error(
    "a node with {workers} workers needs {needed} threads, but only {started} could be started: \
     {error}; {}. With fewer cores, as with `taskset`, a node needs fewer threads",
    THREAD_LIMIT_REMEDY
)]
pub(crate) struct TooFewThreads {
    workers: usize,
    needed: usize,
    started: usize,
    error: io::Error,
}

/// Checks that all threads of a node can run at once.
pub(crate) fn check_threads(options: &NodeOptions) -> Result<(), TooFewThreads> {
    let cores = faasm_util::cores::available();
    let workers = match options.function.workers {
        0 => cores,
        workers => workers,
    };
    // A compilation has as many threads as there are guest workers. The control runtime has one for
    // every two cores.
    let needed = 2 * workers + cores / 2 + options.net.executor_count() + OTHER_THREADS;
    let barrier = RwLock::new(());
    std::thread::scope(|scope| {
        let closed = barrier.write();
        let mut threads = Vec::new();
        let outcome = (0..needed).try_for_each(|started| {
            let thread = Builder::new().stack_size(PROBE_STACK);
            let thread = thread.spawn_scoped(scope, || drop(barrier.read()));
            threads.push(thread.map_err(|error| TooFewThreads {
                workers,
                needed,
                started,
                error,
            })?);
            Ok(())
        });
        drop(closed);
        // Unlike the end of the scope, this waits until the threads have exited.
        for thread in threads {
            thread.join().expect("waiting for a lock does not panic");
        }
        outcome
    })
}

/// Checks that one more thread can be started.
pub fn probe_thread() -> io::Result<()> {
    Builder::new().stack_size(PROBE_STACK).spawn(|| {}).map(drop)
}

/// Logs an error for as long as no thread can be started.
pub(crate) async fn report_thread_limit() -> Infallible {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        if let Err(error) = probe_thread() {
            tracing::error!(
                %error,
                "failed to start a thread, so compilation fails and disk I/O may stall; \
                 {THREAD_LIMIT_REMEDY}"
            );
        }
    }
}
