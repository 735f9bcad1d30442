//! Counts the missing replicas of shards. Pure.

use std::time::{Duration, Instant};

use faasm_blobs::CensusNodes;
use faasm_consensus::placement::table::PlacementTable;
use faasm_consensus::shards::plan::{self, MemberHealth, ShardNodes};
use faasm_consensus::shards::table::ShardTable;
use faasm_types::id::NodeId;
use faasm_util::zones::ZoneId;
use faasm_wire::state::shards::ShardId;
use futures_util::future::BoxFuture;

use super::report::StoreCensus;
use super::tolerance::{ReplicaGroup, ReplicaSpread};

/// What the replicas know, but the shard table does not show.
#[derive(Debug, Clone, Default)]
pub struct ShardFindings {
    /// The shards that have no complete replica on any running node.
    pub without_complete_replica: Vec<ShardId>,
    /// The shards whose replica on this node is damaged, suspect or lost.
    pub incomplete_here: Vec<ShardId>,
}

/// Asks the replicas, until a deadline.
pub type ShardInspector = Box<dyn Fn(Instant) -> BoxFuture<'static, ShardFindings> + Send + Sync>;

/// Compares the in-sync sets with the placement that the leader is working towards. The recorded
/// targets would look complete between a change of the membership and the leader's reaction.
pub(super) fn census(
    table: &ShardTable,
    placement: &PlacementTable,
    nodes: &CensusNodes,
    me: NodeId,
    findings: &ShardFindings,
) -> StoreCensus {
    let health = |node: &NodeId| {
        let health = MemberHealth {
            live: nodes.live.contains(node),
            draining: !nodes.storing.contains(node),
            zone: placement.zone(*node).map(ZoneId::of),
            nearly_full: placement.is_nearly_full(*node),
            ..MemberHealth::default()
        };
        (*node, health)
    };
    let members: ShardNodes = nodes.storing.iter().chain(&nodes.live).map(health).collect();
    let spread = spread(table, nodes, me, findings);
    let mut census = StoreCensus { is_replicated: true, spread, ..StoreCensus::default() };
    for (id, targets) in plan::plan_targets(table, &members, placement.replicas(), Duration::MAX) {
        // Writes need a majority of the targets.
        census.is_replicated &= targets.len() > 2;
        let in_sync = table.get(id).map_or(&[][..], |shard| &shard.in_sync);
        if !in_sync.is_empty() && !in_sync.iter().any(|node| nodes.live.contains(node)) {
            census.not_found += 1;
            continue;
        }
        if findings.without_complete_replica.contains(&id) {
            census.not_found += 1;
            // The remains on any node may be the best that there is.
            census.is_replicated = false;
            continue;
        }
        for node in targets {
            let is_incomplete = node == me && findings.incomplete_here.contains(&id);
            if nodes.subjects.contains(&node) && (is_incomplete || !in_sync.contains(&node)) {
                *census.lacking.entry(node).or_default() += 1;
            }
        }
    }
    census
}

fn spread(
    table: &ShardTable,
    nodes: &CensusNodes,
    me: NodeId,
    findings: &ShardFindings,
) -> ReplicaSpread {
    if table.is_empty() {
        return ReplicaSpread::Unknown("the shards have not been created yet".to_owned());
    }
    let groups = table.iter().map(|(id, shard)| {
        let is_complete = |node: &NodeId| {
            nodes.subjects.contains(node)
                && !findings.without_complete_replica.contains(&id)
                && (*node != me || !findings.incomplete_here.contains(&id))
        };
        let holders = shard.in_sync.iter().copied().filter(is_complete).collect();
        ReplicaGroup { holders, needed: shard.quorum(), units: 1 }
    });
    ReplicaSpread::Groups(groups.collect())
}
