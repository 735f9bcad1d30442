//! Places the ranks of a job that restarts. Pure.
//!
//! Ranks that started on one node may share memory, so they move as a group.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use faasm_types::id::NodeId;
use faasm_wire::jobs::queue::RankGroup;

use crate::HostCapacity;

/// A group that moves needs this fraction of its memory in addition, for stacks and buffers.
const MEMORY_MARGIN_DIVISOR: u64 = 16;

/// The ranks of a job that has run before.
#[derive(Clone, Copy)]
pub struct RankGroups<'a> {
    /// The node on which each rank first ran.
    pub homes: &'a [NodeId],
    /// The bytes that each rank needs, or empty if there is no checkpoint.
    pub memory: &'a [u64],
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct GroupSize {
    memory: u64,
    ranks: u32,
}

impl RankGroups<'_> {
    /// Returns the node of each rank. A group returns to its home if it fits, and otherwise goes to
    /// the host that then has the fewest ranks per core.
    pub fn place(self, hosts: &[HostCapacity]) -> Option<Vec<NodeId>> {
        let fits = |host: &HostCapacity, used: GroupSize, (home, size): (NodeId, GroupSize)| {
            let margin = if host.node == home { 0 } else { size.memory / MEMORY_MARGIN_DIVISOR };
            used.ranks + size.ranks <= host.free
                && used.memory + size.memory + margin <= host.memory_free
        };
        let (mut groups, unused) = (Vec::from_iter(self.sizes(self.homes)), GroupSize::default());
        groups.sort_by_cached_key(|&(home, size)| {
            Reverse((
                hosts.iter().any(|it| it.node == home && fits(it, unused, (home, size))),
                size,
            ))
        });
        let (mut placed, mut targets) = (vec![unused; hosts.len()], BTreeMap::new());
        for (home, size) in groups {
            let fitting = hosts
                .iter()
                .zip(&mut placed)
                .filter(|(host, used)| fits(host, **used, (home, size)));
            let (host, used) = fitting.min_by_key(|(host, used)| {
                (host.node != home, (used.ranks + size.ranks) * 1024 / host.cores.max(1))
            })?;
            used.ranks += size.ranks;
            used.memory += size.memory;
            targets.insert(home, host.node);
        }
        Some(self.homes.iter().map(|home| targets[home]).collect())
    }

    /// Describes the groups for the queue.
    pub fn describe(self) -> Vec<RankGroup> {
        let group = |(home, GroupSize { memory, ranks })| RankGroup { home, ranks, memory };
        self.sizes(self.homes).into_iter().map(group).collect()
    }

    /// Adds to `hosts` what the ranks will free when they stop running on `placement`.
    pub fn vacate(self, placement: &[NodeId], hosts: &mut [HostCapacity]) {
        let sizes = self.sizes(placement);
        for host in hosts {
            let Some(own) = sizes.get(&host.node) else { continue };
            host.free = host.free.saturating_add(own.ranks);
            host.memory_free = host.memory_free.saturating_add(own.memory);
        }
    }

    /// Whether each group fits on its home, if that is among `hosts`.
    pub fn fit_at_home(self, hosts: &[HostCapacity]) -> bool {
        let sizes = self.sizes(self.homes);
        hosts.iter().all(|host| {
            let own = sizes.get(&host.node);
            own.is_none_or(|own| own.ranks <= host.free && own.memory <= host.memory_free)
        })
    }

    fn sizes(self, placement: &[NodeId]) -> BTreeMap<NodeId, GroupSize> {
        let mut sizes: BTreeMap<NodeId, GroupSize> = BTreeMap::new();
        for (node, memory) in placement.iter().zip(self.memory.iter().chain(std::iter::repeat(&0)))
        {
            let size = sizes.entry(*node).or_default();
            size.ranks += 1;
            size.memory += memory;
        }
        sizes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: RankGroups =
        RankGroups { homes: &[NodeId(1), NodeId(2), NodeId(3), NodeId(1)], memory: &[160; 4] };

    fn host(node: u64, free: u32, memory_free: u64) -> HostCapacity {
        HostCapacity { node: NodeId(node), free, cores: 2, memory_free }
    }

    fn placed(hosts: &[HostCapacity]) -> Option<Vec<u64>> {
        Some(GROUPS.place(hosts)?.iter().map(|it| it.0).collect())
    }

    #[test]
    fn only_the_groups_of_missing_nodes_move_and_none_is_split() {
        let large = |node| host(node, 9, 1000);
        assert_eq!(placed(&[4, 3, 2, 1].map(large)), Some(vec![1, 2, 3, 1]));
        assert_eq!(placed(&[1, 3].map(large)), Some(vec![1, 3, 3, 1]));
        assert_eq!(placed(&[2, 3, 4].map(large)), Some(vec![4, 2, 3, 4]));
        assert_eq!(placed(&[2, 3, 4, 5].map(|node| host(node, 1, 1000))), None);
    }

    #[test]
    fn a_group_moves_only_to_a_node_that_has_memory_for_it() {
        assert_eq!(placed(&[host(1, 9, 489), host(3, 9, 329)]), None);
        let mut hosts = [host(1, 9, 170), host(3, 9, 0)];
        assert!(!GROUPS.fit_at_home(&hosts));
        GROUPS.vacate(GROUPS.homes, &mut hosts);
        assert!(GROUPS.fit_at_home(&hosts));
        assert_eq!(placed(&hosts), Some(vec![1, 1, 3, 1]));
    }
}
