//! Busy-polling of the executors by a thread that waits for a message.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::{DataPlaneExecutor, ExecutorParts, TIME_SLICE};

/// Lets a thread that waits for a message from another node busy-poll the sockets itself.
#[derive(Clone)]
pub struct PacketReceiver(Arc<[Arc<ExecutorParts>]>);

impl PacketReceiver {
    pub(crate) fn new(executors: &[Arc<DataPlaneExecutor>]) -> Self {
        Self(executors.iter().map(|executor| executor.parts.clone()).collect())
    }

    /// Busy-polls until `done` returns true or `until` passes, and returns whether `done` did. The
    /// deadline must be short, because the dedicated threads do not read their sockets meanwhile.
    /// Each socket adds to the latency, so only executors with recent messages are polled.
    ///
    /// The receivers of all services may run on this thread, so it must not hold any lock that they
    /// take.
    pub fn receive_until(&self, until: Instant, mut done: impl FnMut() -> bool) -> bool {
        let active = self.0.iter().filter(|parts| parts.activity.load(Ordering::Relaxed) > 0);
        let polled: Vec<_> = active
            .filter_map(|parts| Some((parts.socket()?.start_polling(), parts.tasks.enter())))
            .collect();
        loop {
            for (reader, driver) in &polled {
                reader.mark_readable();
                driver.try_run(TIME_SLICE);
            }
            if done() {
                // Transmit anything that `done` has queued.
                polled.iter().for_each(|(_, driver)| driver.try_run(TIME_SLICE));
                return true;
            }
            if Instant::now() >= until {
                return false;
            }
        }
    }
}
