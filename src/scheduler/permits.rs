//! The permits that calls hold. Each is returned to the scheduler when it is dropped.

use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_wire::calls::load::StartTerms;

use super::requirements::Ticket;
use super::{CallPlacement, Scheduler};

/// Where a call starts.
pub enum StartTarget {
    Local(RunPermit),
    Remote(RemotePermit),
}

impl StartTarget {
    pub(super) fn new(scheduler: &Scheduler, placement: CallPlacement) -> Self {
        match placement.node == scheduler.inner.parts.me {
            true => Self::Local(RunPermit(scheduler.clone(), placement.ticket())),
            false => Self::Remote(RemotePermit(scheduler.clone(), placement)),
        }
    }
}

/// The right to run a call on this node, which the call holds until it completes. Its signals
/// decide what it takes meanwhile. Dropping the permit starts queued calls on the same thread.
pub struct RunPermit(pub(super) Scheduler, pub(super) Ticket);

impl RunPermit {
    pub fn ticket(&self) -> Ticket {
        self.1
    }
}

impl Drop for RunPermit {
    fn drop(&mut self) {
        self.0.apply(|state| state.release(self.1));
    }
}

/// A call on another node, until it completes, is rejected or is lost. The permit starts no calls,
/// so it may be used and dropped under a lock; [`Scheduler::dispatch`] should follow.
pub struct RemotePermit(pub(super) Scheduler, pub(super) CallPlacement);

impl RemotePermit {
    pub fn node(&self) -> NodeId {
        self.1.node
    }

    /// What to send with the call.
    pub fn terms(&self) -> StartTerms {
        self.1.terms
    }

    /// Records that the node has admitted the call.
    pub fn confirm(&self) {
        self.0.inner.state.lock().confirm(self.1.ticket());
    }

    /// Records how long the call ran, and the most bytes that it held.
    pub fn completed(&self, run_us: u64, peak_memory: u64) {
        let duration = Duration::from_micros(run_us);
        self.0.inner.state.lock().record_completion(self.1.ticket(), duration, peak_memory);
    }
}

impl Drop for RemotePermit {
    fn drop(&mut self) {
        self.0.inner.state.lock().release(self.1.ticket());
    }
}

/// The right to hold one instance on this node.
pub struct InstancePermit(pub(super) Scheduler);

impl Drop for InstancePermit {
    fn drop(&mut self) {
        self.0.inner.instance_permits.release();
    }
}
