//! The simulated network. Messages arrive in order, except that some are delayed as if an older
//! connection delivered them.

use std::collections::{BTreeMap, BTreeSet};

use faasm_types::id::NodeId;
use rand::Rng;
use rand::rngs::StdRng;

#[derive(Debug, Clone, Default)]
pub struct StateNetwork {
    /// Messages lost, per thousand.
    pub loss: u32,
    /// Messages duplicated, per thousand.
    pub duplicated: u32,
    /// Messages delayed and thus reordered, per thousand.
    pub delayed: u32,
    /// Directed links that drop all messages.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    last: BTreeMap<(NodeId, NodeId), u64>,
}

impl StateNetwork {
    /// The arrival times of a message sent now, in microseconds. Empty if it is lost.
    pub fn arrivals(&mut self, from: NodeId, to: NodeId, now: u64, rng: &mut StdRng) -> Vec<u64> {
        if from == to {
            return vec![now + 10];
        }
        let mut chance = |per_thousand| rng.random_range(0..1000) < per_thousand;
        if self.cut.contains(&(from, to)) || chance(self.loss) {
            return Vec::new();
        }
        let (duplicated, delayed) = (chance(self.duplicated), chance(self.delayed));
        let last = self.last.entry((from, to)).or_default();
        let mut arrivals = Vec::new();
        if delayed {
            arrivals.push(now + rng.random_range(3_000..2_000_000));
        } else {
            *last = (*last + 1).max(now + rng.random_range(100..2_000));
            arrivals.push(*last);
        }
        if duplicated {
            arrivals.push(now + rng.random_range(100..800_000));
        }
        arrivals
    }

    /// Partitions `side` from the other nodes.
    pub fn partition(&mut self, side: &[NodeId], all: &[NodeId]) {
        for (a, b) in side.iter().flat_map(|a| all.iter().map(move |b| (*a, *b))) {
            if !side.contains(&b) {
                self.cut.insert((a, b));
                self.cut.insert((b, a));
            }
        }
    }

    /// Whether a node has two-way links with a majority, and so can reach Raft.
    pub fn in_majority(&self, node: NodeId, running: &[NodeId], all: usize) -> bool {
        let open = |other: &&NodeId| {
            !self.cut.contains(&(node, **other)) && !self.cut.contains(&(**other, node))
        };
        running.iter().filter(open).count() > all / 2
    }
}
