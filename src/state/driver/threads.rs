//! The driver's two threads. One runs its turns, and writes and syncs the log. It releases the
//! driver for that time, in which the other one serves the reads that arrive.
//!
//! Passing each commit to another thread would have the same effect on reads, but it would cost
//! every write two wake-ups. This way, only a read that meets a commit costs one.

use std::sync::Mutex;
use std::sync::mpsc::RecvTimeoutError;
use std::thread::Builder;

use faasm_util::clock;

use super::ShardDriver;
use super::read_signal::ReadSignal;

/// The mutex is poisoned if either thread panics, so that the driver restarts from its disk.
const POISONED: &str = "the driver's other thread should not panic";

/// Lets the thread for reads exit, also after a panic.
struct CloseOnDrop<'a>(&'a ReadSignal);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl ShardDriver {
    /// Runs until the driver is stopped.
    pub fn run(self) {
        let shared = self.shared.clone();
        let driver = Mutex::new(self);
        let signal = &shared.read_signal;
        signal.open();
        std::thread::scope(|scope| {
            let _close = CloseOnDrop(signal);
            let serve = || {
                while signal.wait() {
                    if driver.lock().expect(POISONED).serve_reads() {
                        signal.raise();
                    }
                }
            };
            if let Err(error) = Builder::new().name("shards-read".into()).spawn_scoped(scope, serve)
            {
                tracing::warn!(%error, "failed to start a thread, so reads will wait for writes");
            }
            while !shared.stopped() && run_turn(&driver, signal) {}
        });
        driver.into_inner().expect(POISONED).shut_down();
    }
}

/// Waits until a turn is due, and runs it. Returns `false` if the inbox has closed.
fn run_turn(lock: &Mutex<ShardDriver>, signal: &ReadSignal) -> bool {
    let mut driver = lock.lock().expect(POISONED);
    if let Some(commit) = driver.pending_commit() {
        signal.set_armed(true);
        // These arrived before the signal was armed.
        if driver.serve_reads() {
            signal.raise();
        }
        drop(driver);
        commit.perform();
        signal.set_armed(false);
        lock.lock().expect(POISONED).turn(None);
        return true;
    }
    let input = driver.inbox.lock().recv_timeout(clock::remaining(driver.next_turn()));
    if input.is_ok() || driver.starts_with_held_input() {
        std::thread::sleep(clock::remaining(driver.batch_until));
    }
    if matches!(input, Err(RecvTimeoutError::Disconnected)) {
        return false;
    }
    driver.turn(input.ok());
    true
}
