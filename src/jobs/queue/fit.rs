//! Chooses the nodes for one waiting job. Pure.
//!
//! A job that needs more cores than its nodes have could wait forever. It takes whole nodes instead, and
//! its ranks share their cores.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use faasm_types::id::NodeId;
use faasm_wire::jobs::queue::{RankGroup, RankLayout, RankResources, WaitingJob};

/// An amount of resources on each node.
pub type NodeResources = BTreeMap<NodeId, RankResources>;

/// Where a job starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobAllocation {
    /// The node of each rank or, if the job restarts, of each group.
    pub nodes: Vec<NodeId>,
    pub claims: NodeResources,
}

/// Finds allocations for one job.
pub struct JobFit<'a> {
    job: &'a WaitingJob,
    /// Set if the job takes whole nodes.
    exclusive: Option<JobAllocation>,
}

/// A node on which a job may start.
struct Candidate {
    node: NodeId,
    free: RankResources,
    max_ranks: u32,
}

impl<'a> JobFit<'a> {
    /// Returns `None` if the job does not fit even while all nodes are idle.
    pub fn new(job: &'a WaitingJob, totals: &NodeResources) -> Option<Self> {
        if allocate(job, job.per_rank, totals).is_some() {
            return Some(Self { job, exclusive: None });
        }
        Some(Self { job, exclusive: Some(allocate_whole_nodes(job, totals)?) })
    }

    pub fn is_exclusive(&self) -> bool {
        self.exclusive.is_some()
    }

    pub fn within(&self, free: &NodeResources) -> Option<JobAllocation> {
        let Some(exclusive) = &self.exclusive else {
            return allocate(self.job, self.job.per_rank, free);
        };
        let is_free = |(node, claim): (&NodeId, &RankResources)| {
            free.get(node).is_some_and(|free| free.covers(*claim))
        };
        exclusive.claims.iter().all(is_free).then(|| exclusive.clone())
    }

    /// The cores and memory that the job needs in all.
    pub fn total(&self) -> RankResources {
        match &self.exclusive {
            Some(all) => all.claims.values().fold(RankResources::default(), |sum, it| sum + *it),
            None => self.job.per_rank * self.job.ranks,
        }
    }
}

fn candidates(job: &WaitingJob, free: &NodeResources) -> Vec<Candidate> {
    let candidate = |node, max_ranks: u32| {
        Some(Candidate {
            node,
            free: *free.get(&node)?,
            max_ranks: max_ranks.min(job.max_per_node),
        })
    };
    if job.hosts.is_empty() {
        return free.keys().filter_map(|node| candidate(*node, u32::MAX)).collect();
    }
    job.hosts.iter().filter_map(|host| candidate(host.node, host.max_ranks)).collect()
}

fn allocate(
    job: &WaitingJob,
    per_rank: RankResources,
    free: &NodeResources,
) -> Option<JobAllocation> {
    let hosts = candidates(job, free);
    let capacity = |host: &Candidate| (host.node, host.free.count(per_rank).min(host.max_ranks));
    let capacities: Vec<_> = hosts.iter().map(capacity).collect();
    let nodes = match &job.layout {
        RankLayout::Groups(groups) => return allocate_groups(groups, per_rank, hosts),
        RankLayout::RoundRobin => round_robin(job.ranks, &capacities)?,
        RankLayout::FewestNodes => fill(job.ranks, None, capacities)?,
        RankLayout::PerNode(ranks) => fill(job.ranks, Some((*ranks).max(1)), capacities)?,
    };
    let nodes = in_order_of_hosts(job, nodes);
    let mut claims = NodeResources::new();
    for node in &nodes {
        let claim = claims.entry(*node).or_default();
        *claim = *claim + per_rank;
    }
    Some(JobAllocation { nodes, claims })
}

/// Takes the node with the most capacity until the rest fits on one, and then the smallest such node, so
/// that large gaps remain for later jobs.
fn fill(ranks: u32, per_node: Option<u32>, mut hosts: Vec<(NodeId, u32)>) -> Option<Vec<NodeId>> {
    hosts.sort_by_key(|(_, capacity)| *capacity);
    let mut nodes = Vec::new();
    let mut left = ranks;
    while left > 0 {
        let wanted = per_node.map_or(left, |ranks| ranks.min(left));
        let (_, largest) = *hosts.last()?;
        if largest == 0 || (per_node.is_some() && largest < wanted) {
            return None;
        }
        let chosen = hosts.partition_point(|(_, capacity)| *capacity < wanted.min(largest));
        let (node, capacity) = hosts.remove(chosen);
        let count = capacity.min(wanted);
        nodes.extend(std::iter::repeat_n(node, count as usize));
        left -= count;
    }
    Some(nodes)
}

fn round_robin(ranks: u32, hosts: &[(NodeId, u32)]) -> Option<Vec<NodeId>> {
    let rounds = hosts.iter().map(|(_, capacity)| *capacity).max()?.min(ranks);
    let round = |number| hosts.iter().filter(move |(_, capacity)| *capacity > number);
    let nodes: Vec<_> = (0..rounds).flat_map(round).map(|it| it.0).take(ranks as usize).collect();
    (nodes.len() == ranks as usize).then_some(nodes)
}

/// Gives consecutive ranks to each node, in the order of the job's list.
fn in_order_of_hosts(job: &WaitingJob, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    if matches!(job.layout, RankLayout::FewestNodes) {
        nodes.sort_by_cached_key(|node| (job.hosts.iter().position(|it| it.node == *node), *node));
    }
    nodes
}

fn needs_of(group: &RankGroup, per_rank: RankResources) -> RankResources {
    let declared = per_rank * group.ranks;
    RankResources { memory: declared.memory.max(group.memory), ..declared }
}

/// Places each group on its home, or else on the node that it fills best.
fn allocate_groups(
    groups: &[RankGroup],
    per_rank: RankResources,
    hosts: Vec<Candidate>,
) -> Option<JobAllocation> {
    let preference =
        |group: &RankGroup, host: &Candidate, _| (host.node != group.home, host.free.cpus);
    place_groups(groups, per_rank, hosts, preference)
}

/// `preference` also gets the number of ranks that a host would have. The least value wins.
fn place_groups<K: Ord>(
    groups: &[RankGroup],
    per_rank: RankResources,
    hosts: Vec<Candidate>,
    preference: impl Fn(&RankGroup, &Candidate, u32) -> K,
) -> Option<JobAllocation> {
    let mut hosts: Vec<_> = hosts.into_iter().map(|host| (host, 0_u32)).collect();
    let mut order: Vec<_> = groups.iter().enumerate().collect();
    let has_home = |group: &RankGroup| hosts.iter().any(|(host, _)| host.node == group.home);
    order.sort_by_cached_key(|(_, group)| Reverse((has_home(group), group.ranks, group.memory)));
    let mut nodes = BTreeMap::new();
    let mut claims = NodeResources::new();
    for (index, group) in order {
        let needs = needs_of(group, per_rank);
        let with_group = |ranks: u32| ranks.saturating_add(group.ranks);
        let fitting = hosts.iter_mut().filter(|(host, ranks)| {
            host.free.covers(needs) && with_group(*ranks) <= host.max_ranks
        });
        let (host, ranks) =
            fitting.min_by_key(|(host, ranks)| preference(group, host, with_group(*ranks)))?;
        host.free = host.free.saturating_sub(needs);
        *ranks = with_group(*ranks);
        nodes.insert(index, host.node);
        let claim = claims.entry(host.node).or_default();
        *claim = *claim + needs;
    }
    Some(JobAllocation { nodes: nodes.into_values().collect(), claims })
}

/// Spreads the ranks in proportion to the cores, and claims all cores of the nodes that get any.
fn allocate_whole_nodes(job: &WaitingJob, totals: &NodeResources) -> Option<JobAllocation> {
    let memory_only = RankResources { cpus: 0, ..job.per_rank };
    let load = |_: &RankGroup, host: &Candidate, ranks: u32| {
        (u64::from(ranks) << u32::BITS) / host.free.cpus.max(1)
    };
    let hosts = candidates(job, totals);
    let mut allocation = match &job.layout {
        RankLayout::Groups(groups) => place_groups(groups, memory_only, hosts, load)?,
        RankLayout::RoundRobin | RankLayout::PerNode(_) => allocate(job, memory_only, totals)?,
        RankLayout::FewestNodes => {
            let single = RankGroup { home: NodeId(0), ranks: 1, memory: 0 };
            let spread = place_groups(&vec![single; job.ranks as usize], memory_only, hosts, load)?;
            JobAllocation { nodes: in_order_of_hosts(job, spread.nodes), ..spread }
        }
    };
    for (node, claim) in &mut allocation.claims {
        claim.cpus = totals[node].cpus;
    }
    Some(allocation)
}
