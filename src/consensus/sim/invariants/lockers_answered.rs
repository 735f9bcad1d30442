//! Every lock request gets exactly one response, and no lock remains after all calls complete.

use std::collections::BTreeSet;

use crate::consensus::core::ConsensusCore;
use crate::consensus::locks::request::LockNews;
use crate::consensus::sim::disk::SimRaftDisk;
use crate::id::NodeId;

/// The requests that are waiting for a response.
#[derive(Default)]
pub struct LockerAnswers {
    open: BTreeSet<(NodeId, u64)>,
    given_up: BTreeSet<(NodeId, u64)>,
}

impl LockerAnswers {
    pub fn asked(&mut self, id: NodeId, ticket: u64) {
        self.open.insert((id, ticket));
    }

    /// A withdrawn request may still get a response.
    pub fn given_up(&mut self, id: NodeId, ticket: u64) {
        self.open.remove(&(id, ticket));
        self.given_up.insert((id, ticket));
    }

    pub fn told(&mut self, id: NodeId, told: &LockNews) -> Result<(), String> {
        let LockNews::Answer { ticket, .. } = told else {
            if let LockNews::Done(ticket) = told {
                self.open.remove(&(id, *ticket));
            }
            return Ok(());
        };
        let open = self.open.remove(&(id, *ticket));
        if !open && !self.given_up.remove(&(id, *ticket)) {
            return Err(format!("request {ticket} of {id} was answered twice"));
        }
        Ok(())
    }

    pub fn killed(&mut self, id: NodeId) {
        self.open.retain(|(node, _)| *node != id);
        self.given_up.retain(|(node, _)| *node != id);
    }

    /// Checks that nothing remains, well after all calls have completed.
    pub fn all(&self, cores: &[&ConsensusCore<SimRaftDisk>]) -> Result<(), String> {
        if let Some((id, ticket)) = self.open.first() {
            return Err(format!("request {ticket} of {id} was never answered"));
        }
        for core in cores {
            if let Some(left) = core.machine().locks().view(1).first() {
                return Err(format!("all calls have ended, and {left:?} is left"));
            }
        }
        Ok(())
    }
}
