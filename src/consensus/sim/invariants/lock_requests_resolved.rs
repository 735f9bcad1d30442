//! Every lock request gets exactly one response, and no lock remains after all calls complete.

use std::collections::BTreeSet;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use crate::core::ConsensusCore;
use crate::locks::request::LockEvent;
use crate::sim::disk::SimRaftDisk;

/// The requests that are waiting for a response.
#[derive(Default)]
pub struct PendingLockResponses {
    open: BTreeSet<(NodeId, u64)>,
    withdrawn: BTreeSet<(NodeId, u64)>,
}

impl PendingLockResponses {
    pub fn requested(&mut self, id: NodeId, ticket: u64) {
        self.open.insert((id, ticket));
    }

    /// A withdrawn request may still get a response.
    pub fn withdrawn(&mut self, id: NodeId, ticket: u64) {
        self.open.remove(&(id, ticket));
        self.withdrawn.insert((id, ticket));
    }

    pub fn on_event(&mut self, id: NodeId, event: &LockEvent) -> Result<(), Violation> {
        let LockEvent::Response { ticket, .. } = event else {
            if let LockEvent::Done(ticket) = event {
                self.open.remove(&(id, *ticket));
            }
            return Ok(());
        };
        let open = self.open.remove(&(id, *ticket));
        if !open && !self.withdrawn.remove(&(id, *ticket)) {
            return Err(violation!("request {ticket} of {id} was answered twice"));
        }
        Ok(())
    }

    pub fn killed(&mut self, id: NodeId) {
        self.open.retain(|(node, _)| *node != id);
        self.withdrawn.retain(|(node, _)| *node != id);
    }

    /// Checks that nothing remains, well after all calls have completed.
    pub fn check_all_resolved(
        &self,
        cores: &[&ConsensusCore<SimRaftDisk>],
    ) -> Result<(), Violation> {
        if let Some((id, ticket)) = self.open.first() {
            return Err(violation!("request {ticket} of {id} was never answered"));
        }
        for core in cores {
            if let Some(left) = core.machine().locks().view(1).first() {
                return Err(violation!("all calls have ended, and {left:?} is left"));
            }
        }
        Ok(())
    }
}
