//! The JSON types that say whether the cluster can lose a node, and which replicas are unhealthy.

use faasm_redundancy::{Deficit, RedundancyReport};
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
