//! State machine safety: once a node has applied an entry at an index, no node ever applies a
//! different entry there.

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use crate::sim::disk::SimRaftDisk;

/// The log as the nodes applied it.
#[derive(Default)]
pub struct CommittedLog {
    entries: BTreeMap<u64, (u64, Bytes)>,
    seen: BTreeMap<NodeId, u64>,
}

impl CommittedLog {
    /// Every entry that any node has applied, in order. An empty one is a new leader's first entry.
    pub fn entries(&self) -> impl Iterator<Item = (u64, &Bytes)> {
        self.entries.iter().map(|(index, (_, data))| (*index, data))
    }

    pub fn entry(&self, index: u64) -> Option<&Bytes> {
        self.entries.get(&index).map(|(_, data)| data)
    }

    /// A restarted process applies its entries again.
    pub fn killed(&mut self, id: NodeId) {
        self.seen.remove(&id);
    }

    pub fn after_step(
        &mut self,
        id: NodeId,
        applied: u64,
        disk: &SimRaftDisk,
    ) -> Result<(), Violation> {
        let seen = self.seen.entry(id).or_default();
        let low = *seen + 1;
        *seen = applied;
        if low > applied {
            return Ok(());
        }
        // Entries covered by a received snapshot are not in the history; `registries_equal` checks
        // them.
        for (index, found) in disk.history(low, applied) {
            let first = self.entries.entry(index).or_insert_with(|| found.clone());
            if *first != found {
                let (before, now) = (first.0, found.0);
                return Err(violation!(
                    "at {index} an entry of term {before} was applied, and {id} applies one of {now}"
                ));
            }
        }
        Ok(())
    }
}
