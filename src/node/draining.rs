//! Draining: the node stops accepting calls and moves its blobs to other nodes. The Raft leader
//! separately demotes it from voter.

use std::time::{Duration, Instant};

use faasm_blobs::Blobs;
use faasm_scheduler::Scheduler;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

/// The time limit of one attempt to move the blobs, and the interval between attempts.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Applies the node's drain state, and owns the task that moves its blobs.
pub(super) struct DrainMode {
    scheduler: Scheduler,
    blobs: Blobs,
    control: Handle,
    evacuation: Option<AbortHandle>,
}

impl DrainMode {
    pub fn new(scheduler: Scheduler, blobs: Blobs, control: Handle) -> Self {
        Self { scheduler, blobs, control, evacuation: None }
    }

    /// Starts or cancels draining.
    pub fn set(&mut self, draining: bool) {
        self.scheduler.set_draining(draining);
        match (draining, self.evacuation.take()) {
            (true, None) => {
                self.evacuation =
                    Some(self.control.spawn(evacuate_blobs(self.blobs.clone())).abort_handle());
            }
            (true, evacuation) => self.evacuation = evacuation,
            (false, Some(evacuation)) => {
                evacuation.abort();
                self.blobs.cancel_leave();
            }
            (false, None) => {}
        }
    }
}

impl Drop for DrainMode {
    fn drop(&mut self) {
        self.evacuation.iter().for_each(AbortHandle::abort);
    }
}

async fn evacuate_blobs(blobs: Blobs) {
    loop {
        let deadline = Instant::now() + EVACUATION_TIMEOUT;
        match blobs.leave(deadline).await {
            Ok(()) => return tracing::info!("moved all blobs to other nodes"),
            Err(error) => {
                tracing::warn!(%error, "failed to move all blobs to other nodes; retrying")
            }
        }
        // Avoid a tight loop if an attempt fails immediately.
        tokio::time::sleep_until(deadline.into()).await;
    }
}
