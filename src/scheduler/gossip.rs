//! Decides which nodes receive load reports, and when. It performs no I/O; the time is passed in.
//!
//! In a small cluster, a node reports to all others in every period. In a larger one it uses push
//! gossip: it reports to a few random nodes and relays the freshest reports of the others, so that
//! its traffic does not grow with the cluster. A node that stays idle reports less often.

use std::time::Instant;

use faasm_types::id::NodeId;
use faasm_wire::load::{LoadReport, MAX_MODULES_WITH_RUMORS, MAX_RUMORS, NodeLoad};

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
    pub fn random_below(&mut self, bound: usize) -> usize {
        // A linear congruential generator with Knuth's constants. Its low bits are not random.
        let (factor, increment) = (6_364_136_223_846_793_005, 1_442_695_040_888_963_407);
        self.rng_state = self.rng_state.wrapping_mul(factor).wrapping_add(increment);
        (self.rng_state >> 33).checked_rem(bound as u64).unwrap_or(0) as usize
    }

    /// Advances by one period, and returns the recipients, chosen from `up`, and their report.
    pub fn tick(
        &mut self,
        mut own: NodeLoad,
        up: &[NodeId],
        views: &NodeViews,
        now: Instant,
    ) -> (Vec<NodeId>, LoadReport) {
        self.periods += 1;
        let idle = own.live == 0 && own.queued == 0 && own.accepting;
        let small = up.len() <= MAX_BROADCAST_PEERS;
        let every = if small { IDLE_REPORT_PERIODS.0 } else { IDLE_REPORT_PERIODS.1 };
        let skip = idle && self.was_idle && !self.periods.is_multiple_of(every);
        self.was_idle = idle;
        if skip {
            return (Vec::new(), LoadReport::default());
        }
        if small {
            return (up.to_vec(), LoadReport { own, rumors: Vec::new() });
        }
        own.modules.truncate(MAX_MODULES_WITH_RUMORS);
        let mut recipients = Vec::with_capacity(FANOUT);
        while recipients.len() < FANOUT {
            let node = up[self.random_below(up.len())];
            if !recipients.contains(&node) {
                recipients.push(node);
            }
        }
        (recipients, LoadReport { own, rumors: views.freshest(MAX_RUMORS, now) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy() -> NodeLoad {
        NodeLoad { live: 1, accepting: true, modules: vec![1; 20], ..NodeLoad::default() }
    }

    fn idle() -> NodeLoad {
        NodeLoad { live: 0, ..busy() }
    }

    fn nodes(count: u64) -> Vec<NodeId> {
        (2..2 + count).map(NodeId).collect()
    }

    #[test]
    fn in_a_small_cluster_all_are_told_each_period() {
        let (mut gossip, up) = (LoadGossip::new(NodeId(1)), nodes(MAX_BROADCAST_PEERS as u64));
        for _ in 0..3 {
            let (recipients, report) =
                gossip.tick(busy(), &up, &NodeViews::default(), Instant::now());
            assert_eq!((recipients, report.own.modules.len()), (up.clone(), 20));
        }
    }

    #[test]
    fn in_a_large_cluster_a_few_others_are_told_and_over_time_all() {
        let (mut gossip, up) = (LoadGossip::new(NodeId(1)), nodes(50));
        let mut all = std::collections::BTreeSet::new();
        for _ in 0..200 {
            let (recipients, report) =
                gossip.tick(busy(), &up, &NodeViews::default(), Instant::now());
            assert_eq!(
                (recipients.len(), report.own.modules.len()),
                (FANOUT, MAX_MODULES_WITH_RUMORS)
            );
            all.extend(recipients);
        }
        assert_eq!(all.len(), 50);
    }

    #[test]
    fn an_idle_node_reports_less_often_until_it_is_busy() {
        let (mut gossip, up) = (LoadGossip::new(NodeId(1)), nodes(2));
        let mut spoke =
            |load| !gossip.tick(load, &up, &NodeViews::default(), Instant::now()).0.is_empty();
        assert!(spoke(idle()), "that it became idle is told at once");
        assert_eq!((0..10).filter(|_| spoke(idle())).count(), 2);
        assert!(spoke(busy()));
    }
}
