//! Maps the ranks of a job to nodes. Pure.

use faasm_types::id::{CallId, NodeId};
use faasm_wire::mpi::MAX_RANKS;
use serde::{Deserialize, Serialize};

use crate::QueueOptions;

/// The same as the limit on a function's retries.
const MAX_RETRIES: u32 = 100;
/// Checkpoints would be of little use without retries, so such a job has at least these by default.
const DEFAULT_CHECKPOINT_RETRIES: u32 = 3;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidJobSpec {
    #[error("invalid rank mapping `{0}`; use `slot` or `node`")]
    Mapping(String),
    #[error("invalid host `{0}`; use a node such as n2, or n2:4 to limit its ranks")]
    Host(String),
    #[error("a job must have 1 to {MAX_RANKS} ranks, not {0}")]
    RankCount(u32),
    #[error("node {0} is listed more than once in the hosts")]
    DuplicateHost(NodeId),
    #[error("the job has {0} ranks, but the hosts allow only {1}; allow more, as in n2:8")]
    TooFewSlots(u32, u64),
    #[error("a job can have at most {MAX_RETRIES} retries, not {0}")]
    Retries(u32),
}

/// How ranks are mapped to nodes, as with Open MPI's `--map-by`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RankMapping {
    /// Fill each node before moving to the next.
    #[default]
    Slot,
    /// Assign ranks to nodes round-robin.
    Node,
}

impl std::str::FromStr for RankMapping {
    type Err = InvalidJobSpec;

    fn from_str(s: &str) -> Result<Self, InvalidJobSpec> {
        match s.trim().to_ascii_lowercase().as_str() {
            "slot" => Ok(Self::Slot),
            "node" => Ok(Self::Node),
            _ => Err(InvalidJobSpec::Mapping(s.to_owned())),
        }
    }
}

impl std::fmt::Display for RankMapping {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Slot => "slot",
            Self::Node => "node",
        })
    }
}

/// A node that a job may use, as the request names it: `n2` or `n2:4`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSpec {
    pub node: NodeId,
    /// The maximum number of ranks on this node.
    pub slots: Option<u32>,
}

impl std::str::FromStr for HostSpec {
    type Err = InvalidJobSpec;

    fn from_str(s: &str) -> Result<Self, InvalidJobSpec> {
        let (node, slots) = s.split_once(':').map_or((s, None), |(node, max)| (node, Some(max)));
        let invalid = || InvalidJobSpec::Host(s.to_owned());
        let node = node.trim().parse().map_err(|_| invalid())?;
        let slots = slots.map(|slots| slots.trim().parse().ok().filter(|slots| *slots > 0));
        Ok(Self { node, slots: slots.map(|slots| slots.ok_or_else(invalid)).transpose()? })
    }
}

impl std::fmt::Display for HostSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.slots {
            Some(slots) => write!(f, "{}:{slots}", self.node),
            None => write!(f, "{}", self.node),
        }
    }
}

/// The parameters of a job. They are on disk as part of a durable job's stored spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    pub ranks: u32,
    pub map_by: RankMapping,
    /// The nodes to use, in order; empty means all.
    pub hosts: Vec<HostSpec>,
    /// Whether each line of output is prefixed with its rank.
    pub tag_output: bool,
    /// Whether stdin is streamed while the job runs.
    pub stdin: bool,
    /// Since protocol version 13, as is `retries`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoints: Option<CheckpointOptions>,
    /// Overrides the function's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// Since protocol version 14.
    #[serde(default, skip_serializing_if = "QueueOptions::is_default")]
    pub queue: QueueOptions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointOptions {
    /// The time from the end of one checkpoint to the start of the next. With 0, a job takes one
    /// only in order to be suspended or to move.
    pub every_ms: u64,
    /// Whether ranks also stop in all loops, in sleeps and before collectives. Since protocol version 14.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anywhere: bool,
    /// If the job continues others, the first of them, whose id names the images and the files. Since
    /// protocol version 14.
    #[serde(
        default,
        with = "faasm_wire::optional_call_id",
        skip_serializing_if = "Option::is_none"
    )]
    pub storage: Option<CallId>,
}

impl JobSpec {
    /// A job with default options.
    pub fn with_ranks(ranks: u32) -> Self {
        Self {
            ranks,
            map_by: RankMapping::default(),
            hosts: Vec::new(),
            tag_output: false,
            stdin: false,
            checkpoints: None,
            retries: None,
            queue: QueueOptions::default(),
        }
    }

    /// How often the job is retried, given its function's setting.
    pub fn max_retries(&self, of_function: u32) -> u32 {
        let least = self.checkpoints.map_or(0, |_| DEFAULT_CHECKPOINT_RETRIES);
        self.retries.unwrap_or(of_function.max(least))
    }

    /// Whether another launcher can run it. Only with checkpoints does the client resend its stdin.
    pub fn is_adoptable(&self) -> bool {
        !self.stdin || self.checkpoints.is_some()
    }

    /// Rejects a job that could not run with any amount of capacity.
    pub fn validate(&self) -> Result<(), InvalidJobSpec> {
        if !(1..=MAX_RANKS).contains(&self.ranks) {
            return Err(InvalidJobSpec::RankCount(self.ranks));
        }
        if let Some(retries) = self.retries.filter(|retries| *retries > MAX_RETRIES) {
            return Err(InvalidJobSpec::Retries(retries));
        }
        let occurrences =
            |host: &HostSpec| self.hosts.iter().filter(|h| h.node == host.node).count();
        if let Some(host) = self.hosts.iter().find(|host| occurrences(host) > 1) {
            return Err(InvalidJobSpec::DuplicateHost(host.node));
        }
        let slots: Option<u64> = self.hosts.iter().map(|h| h.slots.map(u64::from)).sum();
        match slots {
            Some(slots) if !self.hosts.is_empty() && slots < u64::from(self.ranks) => {
                Err(InvalidJobSpec::TooFewSlots(self.ranks, slots))
            }
            _ => Ok(()),
        }
    }
}

/// The capacity of a candidate node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostCapacity {
    pub node: NodeId,
    /// The number of ranks that it can admit.
    pub free: u32,
    /// The number of ranks that it can run in parallel.
    pub cores: u32,
    /// In bytes. It matters only for a restart, when the sizes of the ranks are known.
    pub memory_free: u64,
}

impl HostCapacity {
    /// Applies the number of slots from a host list, if it has one.
    pub fn with_slots(self, slots: Option<u32>) -> Self {
        slots.map_or(self, |slots| Self { free: self.free.min(slots), cores: slots, ..self })
    }
}

impl From<faasm_scheduler::NodeCapacity> for HostCapacity {
    fn from(host: faasm_scheduler::NodeCapacity) -> Self {
        Self { node: host.node, free: host.free, cores: host.cores, memory_free: host.memory_free }
    }
}

/// The nodes do not have capacity for all ranks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GangTooLarge {
    /// The number of ranks that would fit.
    pub free: u64,
    /// The number of nodes that were considered.
    pub nodes: usize,
}

/// Returns the node of each rank. `hosts` is in order of preference.
///
/// By slot, each node gets as many ranks as it has cores, and the rest are spread evenly within the
/// nodes' capacity; consecutive ranks share a node. By node, each rank goes to the next node that
/// has capacity.
pub fn plan(
    ranks: u32,
    map_by: RankMapping,
    hosts: &[HostCapacity],
) -> Result<Vec<NodeId>, GangTooLarge> {
    let free: u64 = hosts.iter().map(|host| u64::from(host.free)).sum();
    if free < u64::from(ranks) {
        return Err(GangTooLarge { free, nodes: hosts.len() });
    }
    Ok(match map_by {
        RankMapping::Node => round_robin(ranks, hosts),
        RankMapping::Slot => {
            let counts = ranks_per_host(ranks, hosts);
            let of = |(host, count): (&HostCapacity, u32)| vec![host.node; count as usize];
            hosts.iter().zip(counts).flat_map(of).collect()
        }
    })
}

fn round_robin(ranks: u32, hosts: &[HostCapacity]) -> Vec<NodeId> {
    let mut left: Vec<_> = hosts.iter().map(|host| (host.node, host.free)).collect();
    let mut nodes = Vec::with_capacity(ranks as usize);
    while nodes.len() < ranks as usize && !left.is_empty() {
        left.retain(|(_, free)| *free > 0);
        for (node, free) in &mut left {
            if nodes.len() < ranks as usize {
                nodes.push(*node);
                *free -= 1;
            }
        }
    }
    nodes
}

fn ranks_per_host(ranks: u32, hosts: &[HostCapacity]) -> Vec<u32> {
    let mut left = ranks;
    let mut counts: Vec<u32> = Vec::with_capacity(hosts.len());
    for host in hosts {
        let count = host.cores.max(1).min(host.free).min(left);
        counts.push(count);
        left -= count;
    }
    while left > 0 {
        let open: Vec<_> = (0..hosts.len()).filter(|&at| counts[at] < hosts[at].free).collect();
        if open.is_empty() {
            break;
        }
        let share = left.div_ceil(open.len() as u32);
        for at in open {
            let (count, host) = (&mut counts[at], &hosts[at]);
            let more = share.min(host.free - *count).min(left);
            *count += more;
            left -= more;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host_list(list: &[(u64, u32, u32)]) -> Vec<HostCapacity> {
        list.iter()
            .map(|(n, free, cores)| HostCapacity {
                node: NodeId(*n),
                free: *free,
                cores: *cores,
                memory_free: 0,
            })
            .collect()
    }

    fn planned(ranks: u32, by: RankMapping, list: &[(u64, u32, u32)]) -> Vec<u64> {
        plan(ranks, by, &host_list(list)).unwrap().iter().map(|node| node.0).collect()
    }

    #[test]
    fn by_slot_one_node_after_the_other_is_filled_to_its_cores() {
        let nodes = [(1, 100, 2), (2, 100, 3), (3, 100, 2)];
        assert_eq!(planned(2, RankMapping::Slot, &nodes), [1, 1]);
        assert_eq!(planned(6, RankMapping::Slot, &nodes), [1, 1, 2, 2, 2, 3]);
    }

    #[test]
    fn excess_ranks_are_spread_within_capacity() {
        let nodes = [(1, 100, 2), (2, 3, 2), (3, 100, 2)];
        let plan = planned(17, RankMapping::Slot, &nodes);
        let count = |node| plan.iter().filter(|n| **n == node).count();
        assert_eq!(plan.len(), 17);
        assert_eq!(count(2), 3, "its capacity is three");
        assert!(count(1).abs_diff(count(3)) <= 3, "{plan:?}");
        assert!(plan.is_sorted(), "neighbours share a node");
    }

    #[test]
    fn by_node_each_rank_goes_to_the_next_node_with_capacity() {
        let nodes = [(1, 1, 2), (2, 9, 2), (3, 2, 2)];
        assert_eq!(planned(6, RankMapping::Node, &nodes), [1, 2, 3, 2, 3, 2]);
    }

    #[test]
    fn it_is_all_or_nothing() {
        let nodes = host_list(&[(1, 2, 2), (2, 2, 2)]);
        for by in [RankMapping::Slot, RankMapping::Node] {
            assert_eq!(plan(5, by, &nodes), Err(GangTooLarge { free: 4, nodes: 2 }));
            assert_eq!(plan(4, by, &nodes).unwrap().len(), 4);
        }
        assert_eq!(plan(1, RankMapping::Slot, &[]), Err(GangTooLarge { free: 0, nodes: 0 }));
    }

    #[test]
    fn no_node_exceeds_its_capacity() {
        for ranks in 0..60 {
            let list = [(1, 7, 2), (2, 0, 4), (3, 20, 1), (4, 33, 8)];
            for by in [RankMapping::Slot, RankMapping::Node] {
                let plan = planned(ranks, by, &list);
                assert_eq!(plan.len(), ranks as usize);
                for (node, free, _) in list {
                    assert!(plan.iter().filter(|n| **n == node).count() <= free as usize);
                }
            }
        }
    }

    #[test]
    fn hosts_are_read_and_checked() {
        assert_eq!("n2:4".parse(), Ok(HostSpec { node: NodeId(2), slots: Some(4) }));
        assert_eq!("n2".parse(), Ok(HostSpec { node: NodeId(2), slots: None }));
        for wrong in ["", "n2:", "n2:0", "n2:x", ":4", "x"] {
            assert!(wrong.parse::<HostSpec>().is_err(), "{wrong}");
        }
        let gang = |ranks, hosts: &[&str]| JobSpec {
            hosts: hosts.iter().map(|host| host.parse().unwrap()).collect(),
            ..JobSpec::with_ranks(ranks)
        };
        assert!(gang(0, &[]).validate().is_err() && gang(MAX_RANKS + 1, &[]).validate().is_err());
        assert!(gang(5, &["n1:4"]).validate().is_err() && gang(4, &["n1:4"]).validate().is_ok());
        assert!(gang(5, &["n1:4", "n2"]).validate().is_ok());
        assert!(gang(2, &["n1", "n1:4"]).validate().is_err());
    }
}
