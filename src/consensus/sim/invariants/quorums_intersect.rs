//! All nodes apply the same sequence of configurations, and the quorums of successive
//! configurations intersect, so that a change never allows a split brain.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use crate::raft::group_config::GroupConfig;

/// The configurations, by the log index at which they took effect.
#[derive(Default)]
pub struct GroupHistory(BTreeMap<u64, GroupConfig>);

impl GroupHistory {
    pub fn all(&self) -> &BTreeMap<u64, GroupConfig> {
        &self.0
    }

    /// Records the initial configuration.
    pub fn begin(&mut self, conf: GroupConfig) {
        self.0.insert(1, conf);
    }

    /// A node applied a change.
    pub fn changed(&mut self, index: u64, conf: &GroupConfig) -> Result<(), Violation> {
        match self.0.get(&index) {
            Some(known) if known == conf => return Ok(()),
            Some(known) => {
                return Err(violation!("at {index} some are {known:?}, others {conf:?}"));
            }
            None => {}
        }
        let before = self.0.range(..index).next_back().map(|(_, before)| before);
        let after = self.0.range(index..).next().map(|(_, after)| after);
        for (a, b) in [(before, Some(conf)), (Some(conf), after)] {
            let (Some(a), Some(b)) = (a, b) else { continue };
            if let Some(side) = disjoint(a, b) {
                return Err(violation!("{side:?} decides alone in one of {a:?} and {b:?}"));
            }
        }
        self.0.insert(index, conf.clone());
        Ok(())
    }
}

/// A quorum of `a` that is disjoint from some quorum of `b`.
fn disjoint(a: &GroupConfig, b: &GroupConfig) -> Option<Vec<NodeId>> {
    let mut all: Vec<NodeId> =
        a.all().chain(b.all()).filter(|n| a.is_voter(*n) || b.is_voter(*n)).collect();
    all.sort_unstable();
    all.dedup();
    (0..1_u32 << all.len()).find_map(|bits| {
        let chosen = |node: NodeId| {
            let at = all.iter().position(|other| *other == node);
            at.is_some_and(|at| bits & (1 << at) != 0)
        };
        let both = a.has_quorum(chosen) && b.has_quorum(|node| !chosen(node));
        both.then(|| all.iter().copied().filter(|node| chosen(*node)).collect())
    })
}
