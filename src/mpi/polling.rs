//! Scheduling for ranks that call `MPI_Test` or `MPI_Iprobe` in a loop.
//!
//! Such a rank cannot sleep, because the program may have work to do between tests. Instead, an
//! unsuccessful test yields to guests that are waiting for a worker, and back-to-back tests also
//! poll the network.

use std::time::{Duration, Instant};

use faasm_instance::has_waiting_guests;
use faasm_util::busy_poll::{BusyPoll, YIELD_INTERVAL};
use faasm_util::coop::yield_now;

use super::engine::RankEndpoint;

/// A gap shorter than this between two tests, or across a yield, means that nothing else ran.
const IDLE_GAP: Duration = Duration::from_micros(2);
/// A thread that keeps the core this long after a yield is computing, not relaying a message.
const COMPUTE_THRESHOLD: Duration = Duration::from_millis(1);

/// The timing of a rank's recent unsuccessful tests.
#[derive(Debug, Default)]
pub struct TestLoopState {
    /// When the latest test finished.
    last_test: Option<Instant>,
    /// The rank does not yield its core before this time.
    keep_core_until: Option<Instant>,
}

impl TestLoopState {
    /// Handles a test that found nothing.
    pub async fn on_miss(&mut self, endpoint: &RankEndpoint) {
        self.make_progress(endpoint);
        if has_waiting_guests() {
            // Not tokio's `yield_now`: a task that it defers does not count as waiting for a
            // worker.
            yield_now().await;
            self.last_test = self.last_test.map(|_| Instant::now());
        }
    }

    /// Yields the core and polls the network as needed, but keeps the worker.
    pub fn make_progress(&mut self, endpoint: &RankEndpoint) {
        let now = Instant::now();
        self.yield_core(now);
        if !endpoint.is_distributed() {
            return;
        }
        let limit = BusyPoll::current().probe();
        if !limit.is_zero() && self.last_test.is_some_and(|last_test| now - last_test < IDLE_GAP) {
            endpoint.poll_network(if has_waiting_guests() { now } else { now + limit });
        }
        self.last_test = Some(Instant::now());
    }

    /// Yields the core, which the thread that sends or delivers the message may need.
    ///
    /// A computing thread takes a whole time slice at each yield, so the rank then keeps the core
    /// for a quarter of that time. If it kept it for as long, two polling ranks would mistake each
    /// other for computing threads forever.
    fn yield_core(&mut self, before: Instant) {
        if self.keep_core_until.is_some_and(|until| before < until) {
            return;
        }
        std::thread::yield_now();
        let descheduled = before.elapsed();
        let keep_for = match descheduled >= IDLE_GAP {
            true if descheduled >= COMPUTE_THRESHOLD => descheduled / 4,
            // Other threads need the core.
            true => Duration::ZERO,
            false => YIELD_INTERVAL,
        };
        self.keep_core_until = Some(before + descheduled + keep_for);
    }
}
