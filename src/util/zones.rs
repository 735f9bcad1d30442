//! The rule by which shards, blobs and voters are spread over zones.
//!
//! No zone gets half of the replicas or more, so the others keep a majority when it is lost. Where
//! the zones are too few or too small for that, the limit is the lowest that can be met.

use std::collections::{BTreeMap, BTreeSet};

use faasm_types::id::NodeId;
use xxhash_rust::xxh3::xxh3_64;

/// Stands for the name of a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ZoneId(u64);

impl ZoneId {
    pub fn of(name: &str) -> Self {
        Self(xxh3_64(name.as_bytes()))
    }
}

/// Nodes that may fail together. A node without a zone is a domain of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureDomain {
    Zone(ZoneId),
    Node(NodeId),
}

impl FailureDomain {
    pub fn new(node: NodeId, zone: Option<ZoneId>) -> Self {
        zone.map_or(Self::Node(node), Self::Zone)
    }
}

/// The most of `replicas` that one domain may have. `domains` has an entry for each eligible node.
pub fn zone_limit(replicas: usize, domains: impl IntoIterator<Item = FailureDomain>) -> usize {
    let mut sizes: BTreeMap<FailureDomain, usize> = BTreeMap::new();
    for domain in domains {
        *sizes.entry(domain).or_default() += 1;
    }
    let capacity = |limit: usize| sizes.values().map(|size| limit.min(*size)).sum::<usize>();
    let placed = capacity(replicas).min(replicas);
    let minority = (replicas.saturating_sub(1) / 2).max(1);
    (minority..replicas).find(|limit| capacity(*limit) >= placed).unwrap_or(replicas.max(1))
}

/// The first `replicas` nodes of `preferred` that keep every domain within the [`zone_limit`], or
/// all of them if there are fewer.
pub fn spread(
    preferred: &[NodeId],
    replicas: usize,
    domain: impl Fn(NodeId) -> FailureDomain,
) -> Vec<NodeId> {
    let limit = zone_limit(replicas, preferred.iter().map(|node| domain(*node)));
    let mut counts: BTreeMap<FailureDomain, usize> = BTreeMap::new();
    let fits = |node: &NodeId| {
        let count = counts.entry(domain(*node)).or_default();
        *count += 1;
        *count <= limit
    };
    preferred.iter().copied().filter(fits).take(replicas).collect()
}

/// What the placement of replicas needs to know about the nodes, besides which of them there are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    pub zones: BTreeMap<NodeId, ZoneId>,
    /// The nodes whose disks are nearly full.
    pub nearly_full: BTreeSet<NodeId>,
    /// The number of replicas, if an admin has raised it above the default.
    pub raised_replicas: Option<usize>,
}

impl Topology {
    pub fn zone(&self, node: NodeId) -> Option<ZoneId> {
        self.zones.get(&node).copied()
    }

    pub fn domain(&self, node: NodeId) -> FailureDomain {
        FailureDomain::new(node, self.zone(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node N is in the zone that letter N names, or in none for `-`.
    fn domain(layout: &str, node: NodeId) -> FailureDomain {
        let name = &layout[node.0 as usize..][..1];
        FailureDomain::new(node, (name != "-").then(|| ZoneId::of(name)))
    }

    fn nodes(layout: &str) -> Vec<NodeId> {
        (0..layout.len() as u64).map(NodeId).collect()
    }

    #[test]
    fn the_limit_is_a_minority_or_else_the_lowest_that_can_be_met() {
        for (layout, replicas, limit) in [
            ("aabbcc", 3, 1),
            ("aaa--", 3, 1),
            ("aabb", 3, 2),
            ("aaaa", 3, 3),
            ("aabbc", 5, 2),
            ("abcdef", 5, 2),
            ("aaaabc", 5, 3),
            ("aaaaab", 5, 4),
            ("aa", 3, 2),
            ("aab", 1, 1),
        ] {
            let domains = nodes(layout).into_iter().map(|node| domain(layout, node));
            assert_eq!(zone_limit(replicas, domains), limit, "{replicas} replicas on {layout}");
        }
    }

    #[test]
    fn only_nodes_of_crowded_zones_are_skipped() {
        for (layout, replicas, expected) in [
            ("-----", 3, &[0, 1, 2][..]),
            ("aabbcc", 3, &[0, 2, 4]),
            ("aaab", 3, &[0, 1, 3]),
            ("aaabbbc", 5, &[0, 1, 3, 4, 6]),
            ("aa", 3, &[0, 1]),
        ] {
            let chosen = spread(&nodes(layout), replicas, |node| domain(layout, node));
            assert_eq!(chosen.iter().map(|node| node.0).collect::<Vec<_>>(), expected, "{layout}");
        }
    }
}
