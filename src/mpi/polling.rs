//! Ranks that wait by `MPI_Test` or `MPI_Iprobe` in a loop. They cannot sleep, for the program may
//! have work between its tests. So each test in vain lets other ranks and threads run.

use std::time::{Duration, Instant};

use super::engine::RankEndpoint;

/// Who keeps the core for this long when it is offered computes, and is not passing on a message.
const COMPUTES: Duration = Duration::from_millis(1);

/// What a rank remembers of its tests.
#[derive(Debug, Default)]
pub struct RankPolling {
    /// Until when it does not offer its core.
    keeps_core: Option<Instant>,
}

impl RankPolling {
    /// A test has found nothing.
    pub async fn in_vain(&mut self, endpoint: &RankEndpoint) {
        if endpoint.is_spread() {
            self.offer_core();
        }
        tokio::task::yield_now().await;
    }

    /// The thread that brings the message may be waiting for this core. One that computes takes a
    /// whole time slice for each offer, so the rank then keeps the core for a quarter of that time:
    /// were it as long, two ranks that poll would take each other for such threads for ever.
    fn offer_core(&mut self) {
        let before = Instant::now();
        if self.keeps_core.is_some_and(|until| before < until) {
            return;
        }
        std::thread::yield_now();
        let away = before.elapsed();
        self.keeps_core = (away >= COMPUTES).then(|| before + away + away / 4);
    }
}
