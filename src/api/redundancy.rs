//! The JSON type that says whether the cluster can lose a node.

use faasm_redundancy::{Deficit, RedundancyReport};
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
