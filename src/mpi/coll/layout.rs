//! The placement of a group's ranks on nodes, and the choice of node leaders.

use crate::id::NodeId;
use crate::mpi::group::ProcessGroup;

/// The placement of a group, as one of its ranks sees it. Nodes are numbered in the order of their
/// lowest ranks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLayout {
    /// The ranks on each node, in ascending order.
    nodes: Vec<Vec<u32>>,
    /// For each rank, its node and its index among the ranks of that node.
    places: Vec<(u32, u32)>,
    here: u32,
    near: ProcessGroup,
    in_order: bool,
}

impl GroupLayout {
    /// Computes the layout for rank `me`. `node_of` maps a world rank to its node.
    pub fn new(group: &ProcessGroup, me: u32, node_of: impl Fn(u32) -> Option<NodeId>) -> Self {
        let (mut known, mut nodes) = (Vec::new(), Vec::<Vec<u32>>::new());
        let mut places = Vec::with_capacity(group.members().len());
        for (rank, world) in (0..).zip(group.members()) {
            let node = node_of(*world);
            let at = known.iter().position(|other| *other == node).unwrap_or_else(|| {
                known.push(node);
                nodes.push(Vec::new());
                nodes.len() - 1
            });
            places.push((number(at), number(nodes[at].len())));
            nodes[at].push(rank);
        }
        let (here, _) = places[me as usize];
        let in_order = nodes.iter().flatten().copied().eq(0..group.size());
        let near = nodes[here as usize].iter();
        let near = ProcessGroup::new(near.filter_map(|rank| group.world_rank(*rank)).collect());
        Self { nodes, places, here, near, in_order }
    }

    pub fn count(&self) -> u32 {
        number(self.nodes.len())
    }

    pub fn nodes(&self) -> &[Vec<u32>] {
        &self.nodes
    }

    pub fn ranks(&self, node: u32) -> &[u32] {
        &self.nodes[node as usize]
    }

    pub fn here(&self) -> u32 {
        self.here
    }

    /// Returns the ranks on this node as a group, in the order of [`Self::ranks`].
    pub fn near(&self) -> &ProcessGroup {
        &self.near
    }

    /// Returns a rank's node, and its index among the ranks of that node.
    pub fn place(&self, rank: u32) -> (u32, u32) {
        self.places[rank as usize]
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
            leaders[self.place(root).0 as usize] = root;
        }
        leaders
    }

    /// Groups per-rank items by node.
    pub fn by_node<T: Clone>(&self, of: &[T]) -> Vec<Vec<T>> {
        let some = |ranks: &Vec<u32>| {
            ranks.iter().filter_map(|rank| of.get(*rank as usize).cloned()).collect()
        };
        self.nodes.iter().map(some).collect()
    }
}

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(nodes: &[u64], me: u32) -> GroupLayout {
        // The group has the world ranks in reverse order.
        let last = number(nodes.len()) - 1;
        let group = ProcessGroup::new((0..=last).rev().collect());
        GroupLayout::new(&group, me, |world| Some(NodeId(nodes[(last - world) as usize])))
    }

    #[test]
    fn ranks_are_put_together_by_their_nodes() {
        let mixed = layout(&[3, 1, 3, 2, 1], 2);
        assert_eq!(mixed.nodes(), [vec![0, 2], vec![1, 4], vec![3]]);
        assert_eq!((mixed.count(), mixed.here(), mixed.is_in_order()), (3, 0, false));
        assert_eq!(mixed.near().members(), [4, 2]);
        assert_eq!((mixed.place(4), mixed.place(3)), ((1, 1), (2, 0)));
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
