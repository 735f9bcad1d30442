//! Counts the missing replicas of shards. Pure.

use std::time::Duration;

use faasm_blobs::CensusNodes;
use faasm_consensus::shards::plan::{self, MemberHealth, ShardNodes};
use faasm_consensus::shards::table::ShardTable;
use faasm_types::id::NodeId;

use super::report::StoreCensus;

/// Compares the in-sync sets with the placement that the leader is working towards. The recorded
/// targets would look complete between a change of the membership and the leader's reaction.
pub(super) fn census(table: &ShardTable, nodes: &CensusNodes) -> StoreCensus {
    let health = |node: &NodeId| {
        let (live, draining) = (nodes.live.contains(node), !nodes.storing.contains(node));
        (*node, MemberHealth { live, draining, downtime: Duration::ZERO })
    };
    let members: ShardNodes = nodes.storing.iter().chain(&nodes.live).map(health).collect();
    let mut census = StoreCensus { is_replicated: true, ..StoreCensus::default() };
    for (id, targets) in plan::plan_targets(table, &members, Duration::MAX) {
        // Writes need a majority of the targets.
        census.is_replicated &= targets.len() > 2;
        let in_sync = table.get(id).map_or(&[][..], |shard| &shard.in_sync);
        if !in_sync.is_empty() && !in_sync.iter().any(|node| nodes.live.contains(node)) {
            census.not_found += 1;
            continue;
        }
        for node in targets {
            if nodes.subjects.contains(&node) && !in_sync.contains(&node) {
                *census.lacking.entry(node).or_default() += 1;
            }
        }
    }
    census
}
