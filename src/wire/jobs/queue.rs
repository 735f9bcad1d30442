//! The queue of MPI jobs, since protocol version 14: what ranks claim on a node, and which jobs wait.

use std::ops::{Add, Mul};

use faasm_types::id::{CallId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use super::ReserveRanks;

/// An amount of cores and memory.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RankResources {
    /// In thousandths of a core.
    pub cpus: u64,
    /// In bytes.
    pub memory: u64,
}

impl RankResources {
    pub fn covers(self, needed: Self) -> bool {
        needed.cpus <= self.cpus && needed.memory <= self.memory
    }

    pub fn saturating_sub(self, taken: Self) -> Self {
        Self {
            cpus: self.cpus.saturating_sub(taken.cpus),
            memory: self.memory.saturating_sub(taken.memory),
        }
    }

    /// The smaller amount of each resource.
    pub fn min(self, other: Self) -> Self {
        Self { cpus: self.cpus.min(other.cpus), memory: self.memory.min(other.memory) }
    }

    /// How often `each` fits into these.
    pub fn count(self, each: Self) -> u32 {
        let by_cpus = self.cpus.checked_div(each.cpus).unwrap_or(u64::MAX);
        let by_memory = self.memory.checked_div(each.memory).unwrap_or(u64::MAX);
        u32::try_from(by_cpus.min(by_memory)).unwrap_or(u32::MAX)
    }
}

/// The arithmetic saturates, because the amounts come from peers.
impl Add for RankResources {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            cpus: self.cpus.saturating_add(other.cpus),
            memory: self.memory.saturating_add(other.memory),
        }
    }
}

impl Mul<u32> for RankResources {
    type Output = Self;

    fn mul(self, ranks: u32) -> Self {
        Self {
            cpus: self.cpus.saturating_mul(ranks.into()),
            memory: self.memory.saturating_mul(ranks.into()),
        }
    }
}

/// What decides a job's position in the queue.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct JobSubmission {
    pub job: CallId,
    pub user: String,
    /// In microseconds since 1970. It survives restarts.
    pub submitted_us: u64,
}

/// Reserves instance permits, and claims cores and memory for as long as their ranks run.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ClaimRanks {
    pub permits: ReserveRanks,
    pub per_rank: RankResources,
    pub condition: ClaimCondition,
    pub submitted_us: u64,
    /// How long the ranks may run.
    pub time_limit_ms: u64,
}

/// When a node grants a claim.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClaimCondition {
    /// The cores and the memory are free.
    Free,
    /// The cores are free, or no other job has ranks on the node.
    Unshared,
    Always,
}

/// The ranks of one job on one node.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct HeldClaim {
    pub submission: JobSubmission,
    /// What they have claimed, or use if that is more.
    pub held: RankResources,
    /// The time until their limit.
    pub remaining_ms: u64,
}

/// A job in the queue.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct WaitingJob {
    pub submission: JobSubmission,
    pub ranks: u32,
    pub per_rank: RankResources,
    pub time_limit_ms: u64,
    pub layout: RankLayout,
    /// The nodes that it may use, in order; empty means all.
    pub hosts: Vec<AllowedHost>,
    /// The function's limit on concurrent instances per node.
    pub max_per_node: u32,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct AllowedHost {
    pub node: NodeId,
    pub max_ranks: u32,
}

/// How the ranks of a waiting job are divided among nodes.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RankLayout {
    FewestNodes,
    RoundRobin,
    /// This many on each node, and the rest on one more.
    PerNode(u32),
    /// The job restarts, and each group stays together.
    Groups(Vec<RankGroup>),
}

/// The ranks that first ran on `home`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RankGroup {
    pub home: NodeId,
    pub ranks: u32,
    /// Their size at the last checkpoint, in bytes.
    pub memory: u64,
}

/// One node's part of the queue.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct QueueReport {
    /// Whether it takes further ranks.
    pub accepting: bool,
    pub total: RankResources,
    pub free: RankResources,
    pub claims: Vec<HeldClaim>,
    /// The first of the jobs that it has launched and that wait.
    pub waiting: Vec<WaitingJob>,
}
