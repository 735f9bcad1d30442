//! Decides which nodes receive load reports, and when. It performs no I/O; the time is passed in.
//!
//! In a small cluster, a node reports to all others in every period. In a larger one it uses push
//! gossip: it reports to a few random nodes and relays the freshest reports of the others, so that
//! its traffic does not grow with the cluster. A node that stays idle reports less often.

use std::time::Instant;

use faasm_types::id::NodeId;
use faasm_wire::calls::load::{MAX_MODULES_WITH_RUMORS, MAX_RESOURCE_RUMORS, ResourceRumor};

use super::views::NodeViews;

/// With at most this many peers, each receives a report directly.
const MAX_BROADCAST_PEERS: usize = 8;
/// The number of nodes that receive a report in a larger cluster.
const FANOUT: usize = 4;
/// The number of periods between an idle node's reports: in a small cluster, and in a larger one,
/// where other nodes depend on what it relays.
const IDLE_REPORT_PERIODS: (u64, u64) = (5, 2);

/// This node's reporting schedule and random number generator.
#[derive(Debug)]
pub struct LoadGossip {
    periods: u64,
    was_idle: bool,
    rng_state: u64,
}

impl LoadGossip {
    pub fn new(me: NodeId) -> Self {
        Self { periods: me.0, was_idle: false, rng_state: me.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) }
    }

    /// A pseudorandom number below `bound`, or 0 if `bound` is 0.
    fn random_below(&mut self, bound: usize) -> usize {
        // A linear congruential generator with Knuth's constants. Its low bits are not random.
        let (factor, increment) = (6_364_136_223_846_793_005, 1_442_695_040_888_963_407);
        self.rng_state = self.rng_state.wrapping_mul(factor).wrapping_add(increment);
        (self.rng_state >> 33).checked_rem(bound as u64).unwrap_or(0) as usize
    }

    /// Advances by one period. `modules` are the tags of this node's modules.
    pub fn tick(
        &mut self,
        idle: bool,
        mut modules: Vec<u64>,
        views: &NodeViews,
        now: Instant,
    ) -> GossipRound {
        self.periods += 1;
        let up = views.connected();
        let small = up.len() <= MAX_BROADCAST_PEERS;
        let every = if small { IDLE_REPORT_PERIODS.0 } else { IDLE_REPORT_PERIODS.1 };
        let skip = idle && self.was_idle && !self.periods.is_multiple_of(every);
        self.was_idle = idle;
        if skip {
            return GossipRound::default();
        }
        if small {
            let recipients = up.iter().map(|(node, _)| *node).collect();
            return GossipRound { recipients, modules, rumors: Vec::new() };
        }
        modules.truncate(MAX_MODULES_WITH_RUMORS);
        let mut recipients = Vec::with_capacity(FANOUT);
        while recipients.len() < FANOUT {
            let (node, _) = up[self.random_below(up.len())];
            if !recipients.contains(&node) {
                recipients.push(node);
            }
        }
        GossipRound { recipients, modules, rumors: views.freshest(MAX_RESOURCE_RUMORS, now) }
    }
}

/// Who receives this period's report, and what it contains besides this node's resources.
#[derive(Debug, Default)]
pub struct GossipRound {
    pub recipients: Vec<NodeId>,
    pub modules: Vec<u64>,
    pub rumors: Vec<ResourceRumor>,
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Incarnation;

    use super::*;

    fn tick(gossip: &mut LoadGossip, idle: bool, up: &[NodeId]) -> GossipRound {
        let mut views = NodeViews::default();
        views.set_connected(&up.iter().map(|node| (*node, Incarnation(1))).collect::<Vec<_>>());
        gossip.tick(idle, vec![1; 20], &views, Instant::now())
    }

    fn nodes(count: u64) -> Vec<NodeId> {
        (2..2 + count).map(NodeId).collect()
    }

    #[test]
    fn in_a_small_cluster_all_are_told_each_period() {
        let (mut gossip, up) = (LoadGossip::new(NodeId(1)), nodes(MAX_BROADCAST_PEERS as u64));
        for _ in 0..3 {
            let GossipRound { recipients, modules, .. } = tick(&mut gossip, false, &up);
            assert_eq!((recipients, modules.len()), (up.clone(), 20));
        }
    }

    #[test]
    fn in_a_large_cluster_a_few_others_are_told_and_over_time_all() {
        let (mut gossip, up) = (LoadGossip::new(NodeId(1)), nodes(50));
        let mut all = std::collections::BTreeSet::new();
        for _ in 0..200 {
            let GossipRound { recipients, modules, .. } = tick(&mut gossip, false, &up);
            assert_eq!((recipients.len(), modules.len()), (FANOUT, MAX_MODULES_WITH_RUMORS));
            all.extend(recipients);
        }
        assert_eq!(all.len(), 50);
    }

    #[test]
    fn an_idle_node_reports_less_often_until_it_is_busy() {
        let (mut gossip, up) = (LoadGossip::new(NodeId(1)), nodes(2));
        let mut spoke = |idle| !tick(&mut gossip, idle, &up).recipients.is_empty();
        assert!(spoke(true), "that it became idle is told at once");
        assert_eq!((0..10).filter(|_| spoke(true)).count(), 2);
        assert!(spoke(false));
    }
}
