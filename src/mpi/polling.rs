//! Ranks that wait by `MPI_Test` or `MPI_Iprobe` in a loop. They cannot sleep, for the program may
//! have work between its tests. So a test in vain lets guests run that wait for a worker, and one
//! that follows another at once reads the network.

use std::time::{Duration, Instant};

use super::engine::RankEndpoint;
use crate::busy_poll::{BusyPoll, YIELD_INTERVAL};
use crate::coop::yield_now;
use crate::instance::others_wait;

/// A gap shorter than this between two tests, or across a yield, means that nothing else ran.
const IDLE_GAP: Duration = Duration::from_micros(2);
/// Who keeps the core for this long when it is offered computes, and is not passing on a message.
const COMPUTES: Duration = Duration::from_millis(1);

/// What a rank remembers of its tests.
#[derive(Debug, Default)]
pub struct RankPolling {
    /// When the last one ended.
    tested: Option<Instant>,
    /// Until when it does not offer its core.
    keeps_core: Option<Instant>,
}

impl RankPolling {
    /// A test has found nothing.
    pub async fn in_vain(&mut self, endpoint: &RankEndpoint) {
        self.listen(endpoint);
        if others_wait() {
            // Not tokio's: a rank that is put off there does not count among those that wait.
            yield_now().await;
            self.tested = self.tested.map(|_| Instant::now());
        }
    }

    /// The part of that which keeps the worker.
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

    /// The thread that sends or brings the message may be waiting for this core. One that computes
    /// takes a whole time slice for each offer, so the rank then keeps the core for a quarter of that time:
    /// were it as long, two ranks that poll would take each other for such threads for ever.
    fn offer_core(&mut self, before: Instant) {
        if self.keeps_core.is_some_and(|until| before < until) {
            return;
        }
        std::thread::yield_now();
        let away = before.elapsed();
        let keeps = match away >= IDLE_GAP {
            true if away >= COMPUTES => away / 4,
            // Others want the core.
            true => Duration::ZERO,
            false => YIELD_INTERVAL,
        };
        self.keeps_core = Some(before + away + keeps);
    }
}
