//! Assigns blobs to nodes by rendezvous (highest random weight) hashing.

use faasm_types::id::{BlobHash, NodeId};
use faasm_util::rendezvous;
use faasm_util::zones::{self, Topology};

/// The distinct `nodes`, in descending order of their weight for this blob.
pub fn ranked(hash: &BlobHash, nodes: &[NodeId]) -> Vec<NodeId> {
    rendezvous::ranked(nodes.iter().copied(), |node| weight(hash, node))
}

/// The first `copies` nodes of [`ranked`], but at least one. A node is skipped if it would crowd a
/// zone, or if its disk is nearly full and another node can take its place.
pub fn targets(
    hash: &BlobHash,
    nodes: &[NodeId],
    copies: usize,
    topology: &Topology,
) -> Vec<NodeId> {
    let mut ranked = ranked(hash, nodes);
    ranked.sort_by_key(|node| topology.nearly_full.contains(node));
    if topology.zones.is_empty() {
        ranked.truncate(copies.max(1));
        return ranked;
    }
    zones::spread(&ranked, copies.max(1), |node| topology.domain(node))
}

pub fn weight(hash: &BlobHash, node: NodeId) -> u64 {
    rendezvous::weight(&hash.0, node)
}

#[cfg(test)]
mod tests {
    use faasm_util::zones::ZoneId;

    use super::*;

    const BLOBS: u32 = 20_000;

    /// The targets in a cluster without zones.
    fn targets(hash: &BlobHash, nodes: &[NodeId], copies: usize) -> Vec<NodeId> {
        super::targets(hash, nodes, copies, &Topology::default())
    }

    fn nodes(n: u64) -> Vec<NodeId> {
        (1..=n).map(NodeId).collect()
    }

    fn blobs() -> impl Iterator<Item = BlobHash> {
        (0..BLOBS).map(|i| BlobHash::of(&i.to_le_bytes()))
    }

    #[test]
    fn replicas_are_spread_evenly() {
        for count in [3, 5, 16] {
            let nodes = nodes(count);
            let mut held = vec![0u32; count as usize + 1];
            for hash in blobs() {
                for node in targets(&hash, &nodes, 3) {
                    held[node.0 as usize] += 1;
                }
            }
            let fair = f64::from(BLOBS) * 3.0 / count as f64;
            for held in &held[1..] {
                let off = (f64::from(*held) - fair).abs() / fair;
                assert!(off < 0.05, "{count} nodes: one has {held}, {fair} were fair");
            }
        }
    }

    #[test]
    fn removing_a_node_moves_only_its_own_replicas() {
        let before = nodes(7);
        let gone = NodeId(4);
        let after: Vec<NodeId> = before.iter().copied().filter(|n| *n != gone).collect();
        for hash in blobs() {
            let old = targets(&hash, &before, 3);
            let new = targets(&hash, &after, 3);
            let kept: Vec<NodeId> = old.iter().copied().filter(|n| *n != gone).collect();
            assert_eq!(new[..kept.len()], kept, "the remaining targets changed or moved");
            assert_eq!(new.len(), 3);
        }
    }

    #[test]
    fn the_order_of_members_and_repeated_members_do_not_matter() {
        let hash = BlobHash::of(b"x");
        let shuffled = [NodeId(3), NodeId(1), NodeId(3), NodeId(2)];
        assert_eq!(ranked(&hash, &nodes(3)), ranked(&hash, &shuffled));
    }

    #[test]
    fn every_zone_has_a_minority_of_the_replicas_even_if_a_disk_is_nearly_full() {
        let nodes = nodes(7);
        let zones = ["a", "a", "a", "a", "b", "b", "c"].map(ZoneId::of);
        let topology = Topology {
            zones: nodes.iter().copied().zip(zones).collect(),
            nearly_full: [NodeId(1), NodeId(7)].into(),
            raised_replicas: None,
        };
        for (hash, copies) in blobs().take(200).zip([3, 5].into_iter().cycle()) {
            let targets = super::targets(&hash, &nodes, copies, &topology);
            assert_eq!(targets.len(), copies);
            assert!(!targets.contains(&NodeId(1)), "its zone has nodes with free space");
            for zone in zones {
                let inside = targets.iter().filter(|node| topology.zone(**node) == Some(zone));
                assert!(2 * inside.count() < copies, "{targets:?}");
            }
        }
    }

    #[test]
    fn small_clusters_and_silly_settings_have_a_target() {
        let hash = BlobHash::of(b"x");
        assert_eq!(targets(&hash, &nodes(1), 3), nodes(1));
        assert_eq!(targets(&hash, &nodes(3), 0).len(), 1);
        assert_eq!(targets(&hash, &nodes(2), 3).len(), 2);
    }
}
