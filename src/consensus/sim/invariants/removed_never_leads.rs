//! A node that has left the group never becomes the leader of a later term.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use crate::core::ConsensusCore;
use crate::sim::disk::SimRaftDisk;

/// The term in which each node was first seen to have left.
#[derive(Default)]
pub struct RemovedNodes(BTreeMap<NodeId, u64>);

impl RemovedNodes {
    pub fn after_step(
        &mut self,
        id: NodeId,
        core: &ConsensusCore<SimRaftDisk>,
    ) -> Result<(), Violation> {
        let (machine, term) = (core.machine(), core.raft().term());
        let has_left =
            |node: &NodeId| machine.members().was_removed(*node) && !machine.conf().contains(*node);
        for node in (1..=machine.conf().all().map(|node| node.0).max().unwrap_or(0)).map(NodeId) {
            if has_left(&node) {
                self.0.entry(node).or_insert(term);
            }
        }
        match self.0.get(&id) {
            Some(since) if core.raft().is_leader() && term > *since => {
                Err(violation!("{id} was removed in term {since}, but leads in term {term}"))
            }
            _ => Ok(()),
        }
    }
}
