//! Applies placement commands to the state machine.

use std::sync::Arc;

use faasm_types::id::NodeId;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::placement::PlacementCommand;
use faasm_wire::protocol::PROTOCOL_0_5;

use super::table::{PlacementError, PlacementTable};
use crate::machine::{MachineChange, StateMachine};
use crate::rejection::rejected;

impl StateMachine {
    pub(crate) fn apply_placement(
        &mut self,
        proposer: NodeId,
        command: PlacementCommand,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        if !self.allows_placement() {
            return rejected(PlacementError::NotFinalized);
        }
        let mut table = PlacementTable::clone(&self.placement);
        if let Err(reason) = table.apply(proposer, command, &self.members) {
            return rejected(reason);
        }
        self.set_placement(table, changes);
        CommandResponse::Done
    }

    /// Deletes the reports of removed nodes.
    pub(crate) fn purge_placement(&mut self, changes: &mut Vec<MachineChange>) {
        let mut table = PlacementTable::clone(&self.placement);
        table.retain_members(&self.members);
        self.set_placement(table, changes);
    }

    /// Whether a member has yet to make its first report, and the cluster version allows it to.
    pub(crate) fn awaits_report(&self, node: NodeId) -> bool {
        self.allows_placement() && self.placement.node(node).is_none()
    }

    fn allows_placement(&self) -> bool {
        self.protocol.version() >= Some(PROTOCOL_0_5)
    }

    fn set_placement(&mut self, table: PlacementTable, changes: &mut Vec<MachineChange>) {
        if table != *self.placement {
            self.placement = Arc::new(table);
            changes.push(MachineChange::Placement(self.placement.clone()));
        }
    }
}

#[cfg(test)]
#[path = "apply_tests.rs"]
mod tests;
