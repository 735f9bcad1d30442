//! The network between simulated nodes.

use std::collections::BTreeSet;

use faasm_types::id::NodeId;
use faasm_wire::consensus::ConsensusMessage;
use raft::eraftpb::Message as RaftMessage;
use rand::Rng;
use rand::rngs::StdRng;

#[derive(Debug, Clone)]
pub enum RaftPacket {
    Raft(RaftMessage),
    Other(ConsensusMessage),
}

/// The current faults of the network.
#[derive(Debug, Clone, Default)]
pub struct RaftNetwork {
    /// Packets lost, per thousand.
    pub loss: u32,
    /// Packets duplicated, per thousand.
    pub duplicated: u32,
    /// Packets delayed enough to be reordered, per thousand.
    pub delayed: u32,
    /// Directed links that drop all packets.
    pub cut: BTreeSet<(NodeId, NodeId)>,
}

impl RaftNetwork {
    /// The delays, in microseconds, after which a packet arrives: none when it is lost.
    pub fn delays(&self, from: NodeId, to: NodeId, rng: &mut StdRng) -> Vec<u64> {
        let mut chance = |per_thousand| rng.random_range(0..1000) < per_thousand;
        if self.cut.contains(&(from, to)) || chance(self.loss) {
            return Vec::new();
        }
        let copies = 1 + usize::from(chance(self.duplicated));
        let late = chance(self.delayed);
        let longest = if late { 400_000 } else { 3_000 };
        (0..copies).map(|_| rng.random_range(100..longest)).collect()
    }

    /// Cuts all links between one side and the others.
    pub fn split(&mut self, side: &[NodeId], all: &[NodeId]) {
        for (a, b) in side.iter().flat_map(|a| all.iter().map(move |b| (*a, *b))) {
            if !side.contains(&b) {
                self.cut.insert((a, b));
                self.cut.insert((b, a));
            }
        }
    }

    /// Cuts a node off from all, one way or both.
    pub fn isolate(&mut self, node: NodeId, all: &[NodeId], inward: bool, outward: bool) {
        for other in all.iter().filter(|other| **other != node) {
            if inward {
                self.cut.insert((*other, node));
            }
            if outward {
                self.cut.insert((node, *other));
            }
        }
    }
}
