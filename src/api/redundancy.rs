//! The JSON types that say whether the cluster can lose a node, and which replicas are unhealthy.

use faasm_redundancy::{Deficit, LossTolerance, RedundancyReport};
use faasm_state::health::{ReplicaCondition, ReplicaHealth};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of the replicas of all kinds of data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedundancyView {
    /// Whether all members are up and have all their replicas.
    pub in_sync: bool,
    /// Whether the loss of any one node would cost neither data nor the quorum.
    pub can_lose_node: bool,
    /// The members that are down.
    pub down: Vec<String>,
    /// What the running nodes have yet to copy or change.
    pub pending: Vec<String>,
    /// The data that cannot be reached now.
    pub unavailable: Vec<String>,
    /// The data that is needed, but that no member has.
    pub lost: Vec<String>,
    /// The losses that the cluster would survive now. Earlier releases omit it.
    #[serde(default)]
    pub survives: Option<ToleranceView>,
}

/// The losses after which the cluster would keep all its data, its Raft quorum and the write quorum
/// of every shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ToleranceView {
    /// Any this many nodes can be lost at once.
    pub nodes: usize,
    /// Why one more node cannot be lost.
    pub node_limits: Vec<String>,
    /// Whether any one zone can be lost.
    pub zone: bool,
    /// Why not every zone can be lost.
    pub zone_limits: Vec<String>,
}

impl From<&LossTolerance> for ToleranceView {
    fn from(tolerance: &LossTolerance) -> Self {
        let LossTolerance { nodes, node_limits, zone_limits } = tolerance.clone();
        Self { nodes, node_limits, zone: zone_limits.is_empty(), zone_limits }
    }
}

/// The body of `PUT /v1/nodes/replicas`, and the response of that path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaCountView {
    /// The number of replicas of shards and blobs: 3 or 5.
    pub replicas: u8,
}

impl From<&RedundancyReport> for RedundancyView {
    fn from(report: &RedundancyReport) -> Self {
        let (mut down, mut unavailable) = (Vec::new(), Vec::new());
        for deficit in report.deficits.iter().filter(|deficit| !deficit.is_pending()) {
            match deficit {
                Deficit::Down(node) => down.push(node.to_string()),
                other => unavailable.push(other.to_string()),
            }
        }
        Self {
            in_sync: report.is_in_sync(),
            can_lose_node: report.can_lose_node(),
            down,
            pending: report.pending(),
            unavailable,
            lost: report.lost.iter().map(ToString::to_string).collect(),
            survives: Some((&report.tolerance).into()),
        }
    }
}

/// The replicas on one node that are in the same condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnhealthyReplicasView {
    /// `failed`, `damaged`, `suspect` or `lost`.
    pub condition: String,
    /// Their shards.
    pub shards: Vec<u16>,
}

impl UnhealthyReplicasView {
    pub fn all(health: &ReplicaHealth) -> Vec<Self> {
        let view = |condition: ReplicaCondition| {
            let replicas = health.unhealthy.iter().filter(|(_, it)| *it == condition);
            let shards = replicas.map(|(shard, _)| shard.0).collect();
            Self { condition: condition.name().to_owned(), shards }
        };
        ReplicaCondition::ALL.into_iter().map(view).filter(|it| !it.shards.is_empty()).collect()
    }
}
