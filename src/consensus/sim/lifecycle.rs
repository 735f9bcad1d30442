//! Starts the nodes that join the simulated cluster, and retires those that stop with a fatal
//! error.

use std::collections::BTreeSet;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use super::world::ConsensusSimWorld;
use crate::machine::MachineChange;
use crate::raft::fatal_error::FatalError;

impl ConsensusSimWorld {
    /// Starts every new member. A real node would retry its join until it got a response.
    pub(super) fn start_new_members(&mut self, changes: &[MachineChange]) -> Result<(), Violation> {
        let members = changes.iter().filter_map(|change| match change {
            MachineChange::Members(members) => Some(members.all().keys().copied()),
            _ => None,
        });
        for id in members.flatten().collect::<BTreeSet<_>>() {
            if !self.nodes.contains_key(&id) {
                self.add(id, None);
                self.start(id)?;
            }
        }
        Ok(())
    }

    /// Stops a node permanently. That is correct only if it was removed or lost its disk.
    pub(super) fn on_fatal_error(
        &mut self,
        id: NodeId,
        fatal: FatalError,
    ) -> Result<(), Violation> {
        let node = &self.nodes[&id];
        let is_expected = match &fatal {
            FatalError::Removed(_) => self.removed.contains(&id),
            FatalError::LogReplaced { .. }
            | FatalError::LogTruncated { .. }
            | FatalError::Rejected(_) => node.wiped,
            _ => false,
        };
        if !is_expected {
            return Err(violation!("{id} stopped unexpectedly: {fatal}"));
        }
        self.kill(id);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.fatal_error = Some(fatal);
        }
        Ok(())
    }
}
