//! Expresses a [`RankPolicy`] in the terms that a job has: a number of ranks, a mapping, and hosts
//! with slots. Pure.

use faasm_jobs::{HostSpec, RankMapping};
use faasm_types::id::NodeId;
use faasm_util::plural::counted;
use faasm_wire::mpi::MAX_RANKS;

use super::policy::{RankDensity, RankPolicy};

/// A node that can run the job's function.
#[derive(Debug, Clone, Copy)]
pub struct AvailableNode {
    pub node: NodeId,
    pub cores: u32,
}

/// The placement that is sent with a job.
#[derive(Debug, PartialEq, Eq)]
pub struct JobPlacement {
    pub ranks: u32,
    pub map_by: Option<RankMapping>,
    pub hosts: Vec<HostSpec>,
    pub warnings: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RankPlacementError {
    #[error("no node is available for the job; `faasm nodes` shows their status")]
    NoNodes,
    #[error(
        "node {0} is unknown, down or draining, or the function is pinned to other nodes; `faasm \
         nodes` lists the nodes"
    )]
    Unavailable(NodeId),
    #[error("a job must have 1 to {MAX_RANKS} ranks, not {0}")]
    RankCount(u64),
    #[error(
        "cannot place {wanted} ranks on {node}, which has {}; give it more slots or use \
         --oversubscribe",
        counted(.slots, "slot")
    )]
    TooFewSlots { node: NodeId, slots: u32, wanted: u32 },
    #[error(
        "cannot place {ranks} ranks: the placement options allow only {slots} on {}; use fewer \
         ranks, more ranks per node, or more nodes",
        counted(.nodes, "node")
    )]
    TooManyRanks { ranks: u32, slots: u64, nodes: usize },
    #[error("the ranks on {node} need {needed} cores, but it has {cores}; allow oversubscription")]
    TooFewCores { node: NodeId, needed: u64, cores: u32 },
}

/// A host while ranks are assigned to it.
struct HostAllocation {
    node: NodeId,
    cores: u32,
    /// The number of ranks that it takes before any host is oversubscribed. At least 1.
    slots: u32,
    /// Whether it may take more ranks than that.
    can_grow: bool,
    ranks: u32,
}

impl RankPolicy {
    /// Whether the options determine the number of ranks, so that `-n` is optional.
    pub fn implies_ranks(&self, listed: &[HostSpec]) -> bool {
        self.density.is_some() || self.uses_all_cores() || !listed.is_empty()
    }

    fn uses_all_cores(&self) -> bool {
        self.mapping.is_some() || self.cores_per_rank.is_some()
    }

    /// Returns the placement if the cluster can carry out the policy itself. That leaves it free to
    /// choose the nodes by their load, and to choose others after a failure.
    pub fn delegate(&self, ranks: u32, listed: &[HostSpec]) -> Option<JobPlacement> {
        let slots: Option<u64> = listed.iter().map(|host| host.slots.map(u64::from)).sum();
        let fits = listed.is_empty() || slots.is_none_or(|slots| slots >= u64::from(ranks));
        let is_plain = self.density.is_none()
            && self.cores_per_rank.is_none()
            && self.ranking.is_none_or(|ranking| ranking == self.mapping.unwrap_or_default())
            && self.oversubscribe.is_none_or(|is_allowed| is_allowed && fits);
        let (map_by, hosts) = (self.mapping, listed.to_vec());
        is_plain.then(|| JobPlacement { ranks, map_by, hosts, warnings: Vec::new() })
    }

    /// Decides how many ranks each node gets. The nodes are the `listed` ones or, if there are none,
    /// the `available` ones, in order. Without `ranks`, every slot gets one.
    pub fn place(
        &self,
        ranks: Option<u32>,
        listed: &[HostSpec],
        available: &[AvailableNode],
    ) -> Result<JobPlacement, RankPlacementError> {
        let mut hosts = self.hosts(ranks.is_some(), listed, available)?;
        let slots: u64 = hosts.iter().map(|host| u64::from(host.slots)).sum();
        let wanted = ranks.map_or(slots, u64::from);
        let ranks = u32::try_from(wanted).ok().filter(|ranks| (1..=MAX_RANKS).contains(ranks));
        let ranks = ranks.ok_or(RankPlacementError::RankCount(wanted))?;
        let mapping = self.mapping.unwrap_or_default();
        if !assign(ranks, mapping, &mut hosts) {
            return Err(RankPlacementError::TooManyRanks { ranks, slots, nodes: hosts.len() });
        }
        let mut warnings: Vec<String> = self.check_cores(&hosts)?.into_iter().collect();
        let mut map_by = self.ranking.unwrap_or(mapping);
        if let Some(RankDensity::Cyclic(block)) = self.density.filter(|_| wanted > slots) {
            let nodes = counted(hosts.len(), "node");
            let mut warning =
                format!("-ppn {block}: {ranks} ranks on {nodes} exceed {block} per node");
            if block == 1 {
                map_by = self.ranking.unwrap_or(RankMapping::Node);
            } else if hosts.len() > 1 && map_by == RankMapping::Slot {
                warning.push_str("; unlike with MPICH, each node's ranks are consecutive");
            }
            warnings.push(warning);
        }
        let used = hosts.iter().filter(|host| host.ranks > 0);
        let hosts =
            used.map(|host| HostSpec { node: host.node, slots: Some(host.ranks) }).collect();
        Ok(JobPlacement { ranks, map_by: Some(map_by), hosts, warnings })
    }

    fn hosts(
        &self,
        has_rank_count: bool,
        listed: &[HostSpec],
        available: &[AvailableNode],
    ) -> Result<Vec<HostAllocation>, RankPlacementError> {
        if available.is_empty() {
            return Err(RankPlacementError::NoNodes);
        }
        let all = available.iter().map(|it| HostSpec { node: it.node, slots: None });
        let specs = if listed.is_empty() { all.collect() } else { listed.to_vec() };
        let may_exceed_slots = self.oversubscribe == Some(true);
        let allocate = |HostSpec { node, slots: limit }: HostSpec| {
            let found = available.iter().find(|it| it.node == node);
            let cores = found.ok_or(RankPlacementError::Unavailable(node))?.cores.max(1);
            let at_most = |wanted: u32| match limit {
                Some(slots) if slots < wanted && !may_exceed_slots => {
                    Err(RankPlacementError::TooFewSlots { node, slots, wanted })
                }
                _ => Ok((wanted, false)),
            };
            let (slots, can_grow) = match (self.density, limit) {
                (Some(RankDensity::PerNode(count)), _) => at_most(count)?,
                (Some(RankDensity::PerCore(count)), _) => at_most(count.saturating_mul(cores))?,
                (Some(RankDensity::Cyclic(count)), _) => (count, true),
                (None, Some(slots)) => (slots, may_exceed_slots),
                (None, None) if has_rank_count || self.uses_all_cores() => {
                    ((cores / self.cores_per_rank.unwrap_or(1)).max(1), true)
                }
                (None, None) => (1, true),
            };
            // As with Open MPI, a host that declares more slots than it has cores is believed.
            let cores = limit.map_or(cores, |slots| slots.max(cores));
            Ok(HostAllocation { node, cores, slots, can_grow, ranks: 0 })
        };
        specs.into_iter().map(allocate).collect()
    }

    /// Reports the first node whose ranks need more cores than it has: as an error if
    /// oversubscription is forbidden, and as a warning if the options ask for cores.
    fn check_cores(&self, hosts: &[HostAllocation]) -> Result<Option<String>, RankPlacementError> {
        let per_rank = u64::from(self.cores_per_rank.unwrap_or(1));
        let mut demands =
            hosts.iter().map(|it| (it.node, u64::from(it.ranks) * per_rank, it.cores));
        let Some((node, needed, cores)) = demands.find(|it| it.1 > u64::from(it.2)) else {
            return Ok(None);
        };
        match self.oversubscribe {
            Some(false) => Err(RankPlacementError::TooFewCores { node, needed, cores }),
            None if self.cores_per_rank.is_some() => Ok(Some(format!(
                "the ranks on {node} need {needed} cores, but it has {cores}; they will share them"
            ))),
            _ => Ok(None),
        }
    }
}

/// Assigns ranks to the hosts' slots, and then in further rounds to the hosts that can grow.
/// Returns whether all ranks were assigned.
fn assign(mut ranks: u32, mapping: RankMapping, hosts: &mut [HostAllocation]) -> bool {
    while ranks > 0 {
        let has_free_slots = hosts.iter().any(|host| host.ranks < host.slots);
        if !has_free_slots && !hosts.iter().any(|host| host.can_grow) {
            return false;
        }
        for host in hosts.iter_mut() {
            let is_open = if has_free_slots { host.ranks < host.slots } else { host.can_grow };
            let block = if mapping == RankMapping::Node { 1 } else { host.slots };
            let count = if is_open { block.min(ranks) } else { 0 };
            host.ranks += count;
            ranks -= count;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::super::policy::tests::parse;
    use super::*;
    use crate::commands::mpirun::hosts;

    /// Places a job on three nodes with four cores each.
    fn place(line: &str) -> Result<JobPlacement, RankPlacementError> {
        let args = parse(line);
        let named = hosts::entries(&args.hosts, || Ok(NodeId(3))).unwrap();
        let listed = hosts::resolve(&named, None).unwrap();
        let available = [1, 2, 3].map(|id| AvailableNode { node: NodeId(id), cores: 4 });
        args.policy().unwrap().place(args.ranks, &listed, &available)
    }

    fn layout(line: &str) -> String {
        let placement = place(line).unwrap();
        let hosts: Vec<_> = placement.hosts.iter().map(HostSpec::to_string).collect();
        format!("{} by {}", hosts.join(","), placement.map_by.unwrap())
    }

    #[test]
    fn ranks_per_node_fill_one_node_after_another() {
        assert_eq!(layout("-n 3 -N 2"), "n1:2,n2:1 by slot");
        assert_eq!(layout("-n 4 --ppn 2 -H n3:1,n1:1"), "n3:2,n1:2 by slot");
        assert_eq!(layout("-n 4 -N 2 --map-by node"), "n1:2,n2:1,n3:1 by node");
    }

    #[test]
    fn without_a_rank_count_every_slot_is_used() {
        assert_eq!(layout("--map-by ppr:1:node"), "n1:1,n2:1,n3:1 by slot");
        assert_eq!(layout("--map-by ppr:2:core -H n2"), "n2:8 by slot");
        assert_eq!(layout("--map-by slot:PE=2"), "n1:2,n2:2,n3:2 by slot");
        assert_eq!(layout("-H localhost:2,localhost"), "n3:3 by slot");
        assert_eq!(layout("-H n2:3,n1"), "n2:3,n1:1 by slot");
    }

    #[test]
    fn cores_per_rank_limit_the_ranks_on_a_node() {
        assert_eq!(layout("-n 3 --cpus-per-proc 2"), "n1:2,n2:1 by slot");
        assert_eq!(layout("-n 2 --map-by core:3"), "n1:1,n2:1 by slot");
        assert_eq!(place("-n 3 --cpus-per-proc 4").unwrap().warnings, [""; 0]);
        assert!(place("-n 4 --cpus-per-proc 4").unwrap().warnings[0].contains("need 8 cores"));
    }

    #[test]
    fn ranking_changes_the_numbering_but_not_the_counts() {
        assert_eq!(layout("-n 4 -N 2 --rank-by node"), "n1:2,n2:2 by node");
        assert_eq!(layout("-n 5 --map-by node --rank-by slot"), "n1:2,n2:2,n3:1 by slot");
    }

    #[test]
    fn ppn_and_oversubscription_wrap_around() {
        assert_eq!(layout("-n 6 --ppn 2 -H n1,n2"), "n1:4,n2:2 by slot");
        assert_eq!(layout("-n 4 --ppn 1"), "n1:2,n2:1,n3:1 by node");
        assert_eq!(place("-n 4 --ppn 1").unwrap().warnings.len(), 1);
        assert_eq!(layout("-n 5 -H n1:2,n2:1 --oversubscribe"), "n1:4,n2:1 by slot");
    }

    #[test]
    fn impossible_placements_are_rejected() {
        let node = NodeId(1);
        for (line, error) in [
            ("-n 4 -N 1", RankPlacementError::TooManyRanks { ranks: 4, slots: 3, nodes: 3 }),
            ("-N 2 -H n1:1", RankPlacementError::TooFewSlots { node, slots: 1, wanted: 2 }),
            ("-N 1 -H n9", RankPlacementError::Unavailable(NodeId(9))),
            ("-N 2000", RankPlacementError::RankCount(6000)),
            (
                "-n 13 --nooversubscribe",
                RankPlacementError::TooFewCores { node, needed: 5, cores: 4 },
            ),
        ] {
            assert_eq!(place(line), Err(error), "{line}");
        }
    }

    #[test]
    fn a_plain_mapping_is_left_to_the_cluster() {
        let is_delegated = |line: &str| parse(line).policy().unwrap().delegate(4, &[]).is_some();
        assert!(
            ["", "--map-by node", "--map-by core --oversubscribe"].into_iter().all(is_delegated)
        );
        assert!(!["-N 1", "--rank-by node", "--cpus-per-proc 2"].into_iter().any(is_delegated));
    }
}
