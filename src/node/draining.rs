//! Draining: the node stops accepting calls and moves its blobs to other nodes. The Raft leader
//! separately demotes it from voter.

use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use crate::blobs::Blobs;
use crate::scheduler::Scheduler;

/// The time limit of one attempt to move the blobs, and the interval between attempts.
const ATTEMPT: Duration = Duration::from_secs(60);

/// Applies the node's drain state, and owns the task that moves its blobs.
pub(super) struct DrainMode {
    scheduler: Scheduler,
    blobs: Blobs,
    control: Handle,
    leaving: Option<AbortHandle>,
}

impl DrainMode {
    pub fn new(scheduler: Scheduler, blobs: Blobs, control: Handle) -> Self {
        Self { scheduler, blobs, control, leaving: None }
    }

    /// Starts or cancels draining.
    pub fn set(&mut self, draining: bool) {
        self.scheduler.set_draining(draining);
        match (draining, self.leaving.take()) {
            (true, None) => {
                self.leaving = Some(self.control.spawn(leave(self.blobs.clone())).abort_handle());
            }
            (true, leaving) => self.leaving = leaving,
            (false, Some(leaving)) => {
                leaving.abort();
                self.blobs.stay();
            }
            (false, None) => {}
        }
    }
}

impl Drop for DrainMode {
    fn drop(&mut self) {
        self.leaving.iter().for_each(AbortHandle::abort);
    }
}

async fn leave(blobs: Blobs) {
    loop {
        let until = Instant::now() + ATTEMPT;
        match blobs.leave(until).await {
            Ok(()) => return tracing::info!("moved all blobs to other nodes"),
            Err(error) => {
                tracing::warn!(%error, "failed to move all blobs to other nodes; retrying")
            }
        }
        // Avoid a tight loop if an attempt fails immediately.
        tokio::time::sleep_until(until.into()).await;
    }
}
