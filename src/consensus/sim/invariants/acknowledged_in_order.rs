//! Linearizability: a proposal takes effect between its submission and its response, and a read
//! sees everything that was acknowledged before it began. Every acknowledged proposal is in the
//! log.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use super::committed_never_lost::CommittedLog;
use crate::entry::decode_entry;

/// What clients saw.
#[derive(Default)]
pub struct AcknowledgedOrder {
    /// The highest index that has been acknowledged to any client.
    acknowledged: u64,
    proposals: BTreeMap<(NodeId, u64), u64>,
    reads: BTreeMap<(NodeId, u64), u64>,
    settled: Vec<(NodeId, u64, u64)>,
}

impl AcknowledgedOrder {
    pub fn proposed(&mut self, node: NodeId, number: u64) {
        self.proposals.insert((node, number), self.acknowledged);
    }

    /// A client's proposal was acknowledged at this index.
    pub fn settled(&mut self, node: NodeId, number: u64, index: u64) -> Result<(), Violation> {
        let Some(before) = self.proposals.remove(&(node, number)) else {
            return Err(violation!("proposal {number} of {node} was settled twice, or never made"));
        };
        if index <= before {
            return Err(violation!("a proposal was applied at {index}, before {before} was known"));
        }
        self.acknowledged = self.acknowledged.max(index);
        self.settled.push((node, number, index));
        Ok(())
    }

    pub fn timed_out(&mut self, node: NodeId, number: u64) {
        self.proposals.remove(&(node, number));
    }

    pub fn read_began(&mut self, node: NodeId, number: u64) {
        self.reads.insert((node, number), self.acknowledged);
    }

    /// A client's read completed at this applied index.
    pub fn read_done(&mut self, node: NodeId, number: u64, index: u64) -> Result<(), Violation> {
        let Some(before) = self.reads.remove(&(node, number)) else {
            return Err(violation!("read {number} of {node} was done twice, or never begun"));
        };
        self.acknowledged = self.acknowledged.max(index);
        if index >= before {
            return Ok(());
        }
        Err(violation!("a read at {node} saw {index} when {before} had been acknowledged"))
    }

    pub fn read_timed_out(&mut self, node: NodeId, number: u64) {
        self.reads.remove(&(node, number));
    }

    /// The clients of a killed node no longer wait.
    pub fn killed(&mut self, node: NodeId) {
        self.proposals.retain(|(of, _), _| *of != node);
        self.reads.retain(|(of, _), _| *of != node);
    }

    /// Checks that no client is still waiting after healing.
    pub fn all_settled(&self) -> Result<(), Violation> {
        match self.proposals.keys().chain(self.reads.keys()).next() {
            None => Ok(()),
            Some((node, number)) => {
                Err(violation!("request {number} of {node} is still waiting after healing"))
            }
        }
    }

    /// Checks that each acknowledged proposal is in the log at its acknowledged index.
    pub fn check_in_log(&self, log: &CommittedLog) -> Result<(), Violation> {
        for (node, number, index) in &self.settled {
            let id = log.entry(*index).and_then(|data| decode_entry(data).ok()).map(|p| p.id);
            if id.is_none_or(|id| (id.node, id.number) != (*node, *number)) {
                return Err(violation!(
                    "proposal {number} of {node} is not at index {index}: {id:?}"
                ));
            }
        }
        Ok(())
    }
}
