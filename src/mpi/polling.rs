//! Scheduling for ranks that call `MPI_Test` or `MPI_Iprobe` in a loop.
//!
//! Such a rank cannot sleep, because the program may have work to do between tests. Instead, an
//! unsuccessful test yields to guests that are waiting for a worker, and back-to-back tests also
//! poll the network.

use std::time::{Duration, Instant};

use super::engine::RankEndpoint;
use crate::busy_poll::{BusyPoll, YIELD_INTERVAL};
use crate::coop::yield_now;
use crate::instance::others_wait;

/// A gap shorter than this between two tests, or across a yield, means that nothing else ran.
const IDLE_GAP: Duration = Duration::from_micros(2);
/// A thread that keeps the core this long after a yield is computing, not relaying a message.
const COMPUTES: Duration = Duration::from_millis(1);

/// The timing of a rank's recent unsuccessful tests.
#[derive(Debug, Default)]
pub struct RankPolling {
    /// When the latest test finished.
    tested: Option<Instant>,
    /// The rank does not yield its core before this time.
    keeps_core: Option<Instant>,
}

impl RankPolling {
    /// Handles a test that found nothing.
    pub async fn in_vain(&mut self, endpoint: &RankEndpoint) {
        self.listen(endpoint);
        if others_wait() {
            // Not tokio's `yield_now`: a task that it defers does not count as waiting for a
            // worker.
            yield_now().await;
            self.tested = self.tested.map(|_| Instant::now());
        }
    }

    /// Yields the core and polls the network as needed, but keeps the worker.
    pub fn listen(&mut self, endpoint: &RankEndpoint) {
        let now = Instant::now();
        self.offer_core(now);
        if !endpoint.is_spread() {
            return;
        }
        let limit = BusyPoll::current().probe();
        if !limit.is_zero() && self.tested.is_some_and(|tested| now - tested < IDLE_GAP) {
            endpoint.listen(if others_wait() { now } else { now + limit });
        }
        self.tested = Some(Instant::now());
    }

    /// Yields the core, which the thread that sends or delivers the message may need.
    ///
    /// A computing thread takes a whole time slice at each yield, so the rank then keeps the core
    /// for a quarter of that time. If it kept it for as long, two polling ranks would mistake each
    /// other for computing threads forever.
    fn offer_core(&mut self, before: Instant) {
        if self.keeps_core.is_some_and(|until| before < until) {
            return;
        }
        std::thread::yield_now();
        let away = before.elapsed();
        let keeps = match away >= IDLE_GAP {
            true if away >= COMPUTES => away / 4,
            // Other threads need the core.
            true => Duration::ZERO,
            false => YIELD_INTERVAL,
        };
        self.keeps_core = Some(before + away + keeps);
    }
}
