//! The placement of a group's ranks on nodes, and the choice of node leaders.

use faasm_types::id::NodeId;

use crate::group::ProcessGroup;

/// The placement of a group, as one of its ranks sees it. Nodes are numbered in the order of their
/// lowest ranks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLayout {
    /// The ranks on each node, in ascending order.
    nodes: Vec<Vec<u32>>,
    /// For each rank, its node and its index among the ranks of that node.
    positions: Vec<(u32, u32)>,
    local_node: u32,
    local_group: ProcessGroup,
    in_order: bool,
}

impl GroupLayout {
    /// Computes the layout for rank `me`. `node_of` maps a world rank to its node.
    pub fn new(group: &ProcessGroup, me: u32, node_of: impl Fn(u32) -> Option<NodeId>) -> Self {
        let (mut node_ids, mut nodes) = (Vec::new(), Vec::<Vec<u32>>::new());
        let mut positions = Vec::with_capacity(group.members().len());
        for (rank, world) in (0..).zip(group.members()) {
            let node = node_of(*world);
            let at = node_ids.iter().position(|other| *other == node).unwrap_or_else(|| {
                node_ids.push(node);
                nodes.push(Vec::new());
                nodes.len() - 1
            });
            positions.push((to_u32(at), to_u32(nodes[at].len())));
            nodes[at].push(rank);
        }
        let (local_node, _) = positions[me as usize];
        let in_order = nodes.iter().flatten().copied().eq(0..group.size());
        let local_group = nodes[local_node as usize].iter();
        let local_group =
            ProcessGroup::new(local_group.filter_map(|rank| group.world_rank(*rank)).collect());
        Self { nodes, positions, local_node, local_group, in_order }
    }

    pub fn node_count(&self) -> u32 {
        to_u32(self.nodes.len())
    }

    pub fn nodes(&self) -> &[Vec<u32>] {
        &self.nodes
    }

    pub fn ranks(&self, node: u32) -> &[u32] {
        &self.nodes[node as usize]
    }

    pub fn local_node(&self) -> u32 {
        self.local_node
    }

    /// Returns the ranks on this node as a group, in the order of [`Self::ranks`].
    pub fn local_group(&self) -> &ProcessGroup {
        &self.local_group
    }

    /// Returns a rank's node, and its index among the ranks of that node.
    pub fn position(&self, rank: u32) -> (u32, u32) {
        self.positions[rank as usize]
    }

    /// Whether each node has a consecutive range of ranks, so that reducing node by node preserves
    /// the order of operands.
    pub fn is_in_order(&self) -> bool {
        self.in_order
    }

    /// Returns the leader of each node: its lowest rank, or the root if that is on the node.
    pub fn leaders(&self, root: Option<u32>) -> Vec<u32> {
        let mut leaders: Vec<u32> =
            self.nodes.iter().filter_map(|ranks| ranks.first()).copied().collect();
        if let Some(root) = root {
            leaders[self.position(root).0 as usize] = root;
        }
        leaders
    }

    /// Groups per-rank items by node.
    pub fn by_node<T: Clone>(&self, items: &[T]) -> Vec<Vec<T>> {
        let items_of = |ranks: &Vec<u32>| {
            ranks.iter().filter_map(|rank| items.get(*rank as usize).cloned()).collect()
        };
        self.nodes.iter().map(items_of).collect()
    }
}

fn to_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(nodes: &[u64], me: u32) -> GroupLayout {
        // The group has the world ranks in reverse order.
        let last = to_u32(nodes.len()) - 1;
        let group = ProcessGroup::new((0..=last).rev().collect());
        GroupLayout::new(&group, me, |world| Some(NodeId(nodes[(last - world) as usize])))
    }

    #[test]
    fn ranks_are_grouped_by_node() {
        let mixed = layout(&[3, 1, 3, 2, 1], 2);
        assert_eq!(mixed.nodes(), [vec![0, 2], vec![1, 4], vec![3]]);
        assert_eq!((mixed.node_count(), mixed.local_node(), mixed.is_in_order()), (3, 0, false));
        assert_eq!(mixed.local_group().members(), [4, 2]);
        assert_eq!((mixed.position(4), mixed.position(3)), ((1, 1), (2, 0)));
        assert_eq!(mixed.leaders(None), [0, 1, 3]);
        assert_eq!(mixed.leaders(Some(4)), [0, 4, 3]);
        assert_eq!(
            mixed.by_node(&["a", "b", "c", "d", "e"]),
            [vec!["a", "c"], vec!["b", "e"], vec!["d"]]
        );
        assert!(layout(&[2, 2, 1, 3, 3], 0).is_in_order());
        assert!(!layout(&[2, 1, 2], 0).is_in_order());
    }
}
