//! The placement policies, which choose a call's node from the load reports of all nodes.

use faasm_types::id::NodeId;
use faasm_wire::calls::load::ResourceReport;
use faasm_wire::function::PlacementPolicy;

use super::claim::has_permits;

/// A node that might run a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeCandidate {
    pub node: NodeId,
    pub resources: ResourceReport,
    /// Whether the node has compiled the call's module.
    pub has_module: bool,
}

impl NodeCandidate {
    /// Whether the node has the permits to start a call.
    pub fn has_capacity(&self) -> bool {
        has_permits(&self.resources)
    }
}

/// Chooses among the nodes with free capacity, or returns `None` if the call must wait. `here` is
/// this node, if it may run the call.
pub fn choose(
    policy: PlacementPolicy,
    here: Option<NodeCandidate>,
    others: impl Iterator<Item = NodeCandidate>,
) -> Option<NodeId> {
    let here = here.filter(NodeCandidate::has_capacity);
    let others = others.filter(NodeCandidate::has_capacity);
    let best = match policy {
        PlacementPolicy::BinPack => here.or_else(|| most_loaded(others)),
        PlacementPolicy::Spread => least_loaded(here.into_iter().chain(others)),
        PlacementPolicy::Locality => match here {
            Some(here) if here.has_module => Some(here),
            _ => prefer_module_locality(here, others),
        },
    };
    best.map(|candidate| candidate.node)
}

/// The order of the nodes breaks ties. It is random, so that origins make different choices.
fn most_loaded(nodes: impl Iterator<Item = NodeCandidate>) -> Option<NodeCandidate> {
    nodes.max_by_key(|c| (c.has_module, c.resources.capacity.running))
}

fn least_loaded(nodes: impl Iterator<Item = NodeCandidate>) -> Option<NodeCandidate> {
    nodes.min_by_key(|c| {
        // Waiting and sleeping calls count too, because all of them may resume at any moment.
        let free = std::cmp::Reverse(c.resources.capacity.free_run_permits);
        (c.resources.capacity.live, c.resources.capacity.running, free, !c.has_module, c.node)
    })
}

fn prefer_module_locality(
    here: Option<NodeCandidate>,
    others: impl Iterator<Item = NodeCandidate>,
) -> Option<NodeCandidate> {
    match most_loaded(others) {
        Some(other) if other.has_module || here.is_none() => Some(other),
        _ => here,
    }
}

#[cfg(test)]
mod tests {
    use faasm_wire::calls::CapacityReport;

    use super::*;

    fn node(node: u64, free_run_permits: u32, running: u32, has_module: bool) -> NodeCandidate {
        let capacity =
            CapacityReport { free_run_permits, free_instance_permits: 10, running, live: running };
        let resources = ResourceReport { capacity, ..ResourceReport::default() };
        NodeCandidate { node: NodeId(node), resources, has_module }
    }

    fn pick(policy: PlacementPolicy, here: NodeCandidate, others: &[NodeCandidate]) -> Option<u64> {
        choose(policy, Some(here), others.iter().copied()).map(|n| n.0)
    }

    #[test]
    fn bin_pack_fills_this_node_and_then_the_most_loaded() {
        let others = [node(2, 1, 7, false), node(3, 8, 0, false)];
        assert_eq!(pick(PlacementPolicy::BinPack, node(1, 1, 9, false), &others), Some(1));
        assert_eq!(pick(PlacementPolicy::BinPack, node(1, 0, 9, true), &others), Some(2));
    }

    #[test]
    fn spread_takes_the_node_that_has_the_fewest_calls() {
        let others = [node(2, 2, 3, true), node(3, 1, 1, false)];
        assert_eq!(pick(PlacementPolicy::Spread, node(1, 8, 2, true), &others), Some(3));
        assert_eq!(pick(PlacementPolicy::Spread, node(1, 8, 0, true), &others), Some(1));
    }

    #[test]
    fn spread_counts_sleeping_calls() {
        let holds = |id: u64, calls: u32| {
            let mut idle = node(id, 8, 0, true);
            idle.resources.capacity.live = calls;
            idle
        };
        let others = [holds(2, 1), NodeCandidate { has_module: false, ..holds(3, 0) }];
        assert_eq!(pick(PlacementPolicy::Spread, holds(1, 1), &others), Some(3));
    }

    #[test]
    fn locality_goes_where_the_module_is() {
        let others = [node(2, 2, 3, false), node(3, 1, 1, true)];
        assert_eq!(pick(PlacementPolicy::Locality, node(1, 8, 0, true), &others), Some(1));
        assert_eq!(pick(PlacementPolicy::Locality, node(1, 8, 0, false), &others), Some(3));
        assert_eq!(pick(PlacementPolicy::Locality, node(1, 8, 0, false), &others[..1]), Some(1));
        assert_eq!(pick(PlacementPolicy::Locality, node(1, 0, 0, false), &others[..1]), Some(2));
    }

    #[test]
    fn no_node_is_chosen_without_capacity() {
        let full = node(2, 0, 8, true);
        let mut no_instance_permit = node(3, 4, 0, true);
        no_instance_permit.resources.capacity.free_instance_permits = 0;
        for policy in [PlacementPolicy::BinPack, PlacementPolicy::Spread, PlacementPolicy::Locality]
        {
            assert_eq!(
                choose(policy, Some(node(1, 0, 9, true)), [full, no_instance_permit].into_iter()),
                None
            );
            assert_eq!(choose(policy, None, std::iter::empty()), None);
        }
    }
}
