//! The replicated table of zones and replica counts. It is pure and deterministic.

use std::collections::BTreeMap;

use faasm_config::{InvalidZone, parse_zone};
use faasm_types::id::NodeId;
use faasm_util::plural::counted;
use faasm_util::zones::{Topology, ZoneId};
use faasm_wire::consensus::placement::{PlacementCommand, REPLICA_COUNTS};
use faasm_wire::state::shards::SHARD_REPLICAS;
use serde::{Deserialize, Serialize};

use crate::membership::members::MemberTable;
use crate::rejection::InvalidMetadata;

/// What a node last reported about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodePlacement {
    pub zone: Option<String>,
    pub nearly_full: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementTable {
    /// `None` until an admin sets it.
    replicas: Option<u8>,
    nodes: BTreeMap<u64, NodePlacement>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PlacementError {
    #[error(
        "zones and the number of replicas need a newer cluster version; upgrade all nodes, and \
         run `faasm upgrade finalize`"
    )]
    NotFinalized,
    #[error(transparent)]
    Zone(#[from] InvalidZone),
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    #[error("the number of replicas must be 3 or 5, not {0}")]
    Count(u8),
    #[error(
        "{count} replicas need {count} nodes that are not draining, but the cluster has {}; add \
         nodes first",
        counted(.nodes, "such node")
    )]
    TooFewNodes { count: u8, nodes: usize },
}

impl PlacementTable {
    /// The number of replicas of a shard, if the cluster has that many nodes.
    pub fn replicas(&self) -> usize {
        self.replicas.map_or(SHARD_REPLICAS, usize::from)
    }

    /// `None` until the node's first report.
    pub fn node(&self, node: NodeId) -> Option<&NodePlacement> {
        self.nodes.get(&node.0)
    }

    pub fn zone(&self, node: NodeId) -> Option<&str> {
        self.node(node)?.zone.as_deref()
    }

    pub fn is_nearly_full(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|node| node.nearly_full)
    }

    pub fn topology(&self) -> Topology {
        let nodes = self.nodes.keys().copied().map(NodeId);
        let zone = |node| Some((node, ZoneId::of(self.zone(node)?)));
        Topology {
            zones: nodes.clone().filter_map(zone).collect(),
            nearly_full: nodes.filter(|node| self.is_nearly_full(*node)).collect(),
            raised_replicas: Some(self.replicas()).filter(|count| *count > SHARD_REPLICAS),
        }
    }

    /// Applies a command. Nothing changes if it is rejected.
    pub(crate) fn apply(
        &mut self,
        proposer: NodeId,
        command: PlacementCommand,
        members: &MemberTable,
    ) -> Result<(), PlacementError> {
        match command {
            PlacementCommand::Report { zone, nearly_full } => {
                members.get(proposer).ok_or(PlacementError::NotMember(proposer))?;
                let zone = zone.as_deref().map(parse_zone).transpose()?;
                self.nodes.insert(proposer.0, NodePlacement { zone, nearly_full });
            }
            PlacementCommand::SetReplicas { count } => {
                if !REPLICA_COUNTS.contains(&count) {
                    return Err(PlacementError::Count(count));
                }
                let nodes = members.storage_nodes().filter(|member| !member.draining).count();
                if usize::from(count) > self.replicas().max(nodes) {
                    return Err(PlacementError::TooFewNodes { count, nodes });
                }
                self.replicas = Some(count);
            }
        }
        Ok(())
    }

    pub(crate) fn retain_members(&mut self, members: &MemberTable) {
        self.nodes.retain(|node, _| members.get(NodeId(*node)).is_some());
    }

    /// The section of a snapshot; `None` if the table is empty.
    pub(crate) fn to_section(&self) -> Option<Vec<u8>> {
        let encode = || serde_json::to_vec(self).expect("the table has no invalid JSON keys");
        (*self != Self::default()).then(encode)
    }

    pub(crate) fn from_section(bytes: &[u8]) -> Result<Self, InvalidMetadata> {
        serde_json::from_slice(bytes)
            .map_err(|error| InvalidMetadata::Section("placement table", error))
    }
}
