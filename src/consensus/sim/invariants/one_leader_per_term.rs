//! Election safety: each term has at most one leader.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use crate::core::ConsensusCore;
use crate::sim::disk::SimRaftDisk;

#[derive(Default)]
pub struct TermLeaders(BTreeMap<u64, NodeId>);

impl TermLeaders {
    pub fn after_step(
        &mut self,
        id: NodeId,
        core: &ConsensusCore<SimRaftDisk>,
    ) -> Result<(), Violation> {
        if !core.raft().is_leader() {
            return Ok(());
        }
        let term = core.raft().term();
        match *self.0.entry(term).or_insert(id) {
            first if first == id => Ok(()),
            first => Err(violation!("{first} and {id} both led in term {term}")),
        }
    }
}
