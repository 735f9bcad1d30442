//! The cluster never ends a session while its node still considers it live.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;
use faasm_wire::consensus::SessionId;

use crate::machine::MachineChange;
use crate::sim::world::SimRaftNode;

/// The sessions that ended.
#[derive(Default)]
pub struct EndedSessions(BTreeSet<SessionId>);

impl EndedSessions {
    /// Checks each ended session when the first node applies its end.
    pub fn changed(
        &mut self,
        changes: &[MachineChange],
        nodes: &BTreeMap<NodeId, SimRaftNode>,
        clocks: &BTreeMap<NodeId, Instant>,
    ) -> Result<(), Violation> {
        for change in changes {
            let MachineChange::SessionEnded(id) = change else { continue };
            if !self.0.insert(*id) {
                continue;
            }
            let Some(node) = nodes.get(&id.node) else { continue };
            // The process that held the session has been killed.
            if node.incarnation() != id.incarnation {
                continue;
            }
            if node.lease_expiry.is_some_and(|until| until > clocks[&id.node]) {
                return Err(violation!("{id:?} was ended, but its node still considers it live"));
            }
        }
        Ok(())
    }
}
