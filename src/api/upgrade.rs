//! JSON types for rolling upgrades.

use faasm_wire::protocol::ProtocolRange;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::redundancy::RedundancyView;

/// The cluster version, and the protocol versions that the members support.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeView {
    /// The node that served the request.
    pub answered_by: String,
    /// The version of the messages and formats that all nodes use.
    pub cluster_version: u16,
    /// The newest version that any member supports, to which finalizing raises the cluster version.
    pub newest_version: u16,
    /// The reasons why the upgrade cannot be finalized yet.
    pub obstacles: Vec<String>,
    /// The reasons why no node should be stopped now; empty if one can be restarted.
    pub unsettled: Vec<String>,
    /// The state of the replicas. Nodes before release 0.4 omit it.
    #[serde(default)]
    pub redundancy: Option<RedundancyView>,
    /// The members.
    pub nodes: Vec<NodeBuildView>,
}

/// The build that a member announced when it last started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeBuildView {
    /// The node id.
    pub node: String,
    /// Whether it has a session.
    pub up: bool,
    /// The release number of its build, unless it has never started.
    pub release: Option<String>,
    /// The protocol versions that it supports, unless it has never started.
    pub protocol: Option<ProtocolRange>,
    /// The version negotiated on its connection to the node that served the request, if it has one.
    pub negotiated: Option<u16>,
}
