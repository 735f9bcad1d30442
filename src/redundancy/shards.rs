//! Counts the missing replicas of shards. Pure.

use std::time::{Duration, Instant};

use faasm_blobs::CensusNodes;
use faasm_consensus::shards::plan::{self, MemberHealth, ShardNodes};
use faasm_consensus::shards::table::ShardTable;
use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;
use futures_util::future::BoxFuture;

use super::report::StoreCensus;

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
    nodes: &CensusNodes,
    me: NodeId,
    findings: &ShardFindings,
) -> StoreCensus {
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
