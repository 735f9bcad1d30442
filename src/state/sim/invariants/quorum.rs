//! A committed record is durable on every member of the in-sync set, and the set is at least a
//! quorum.

use std::collections::{BTreeMap, BTreeSet};

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;

use crate::sim::table::SimShardTable;
use crate::sim::world::SimStateNode;

/// Checks the disks of all undamaged members when the primary commits record `seq`.
pub fn check(
    nodes: &BTreeMap<NodeId, SimStateNode>,
    table: &SimShardTable,
    damaged: &BTreeSet<(NodeId, ShardId)>,
    (primary, shard, seq): (NodeId, ShardId, u64),
) -> Result<(), Violation> {
    let process = nodes.get(&primary).and_then(|node| node.process.as_ref());
    let view = process.and_then(|process| process.replicas.get(&shard)?.table());
    let (Some(view), Some(truth)) = (view, table.shards.get(&shard)) else { return Ok(()) };
    if view.in_sync.len() < view.quorum() {
        return Err(violation!("{primary} commits for {shard} below the quorum: {view:?}"));
    }
    let record = |node: &NodeId| {
        let durable = &nodes.get(node)?.stores.get(&shard)?.durable;
        Some((durable.base.seq >= seq, durable.record(seq).cloned()))
    };
    let own = record(&primary).and_then(|(_, record)| record);
    // An admitted member must have the record even if the primary has not learned of the admission.
    for member in &truth.in_sync {
        if damaged.contains(&(*member, shard)) || truth.epoch != view.epoch {
            continue;
        }
        let has = record(member).is_some_and(|(is_compacted, record)| {
            is_compacted || (record.is_some() && record == own)
        });
        if !has {
            return Err(violation!(
                "record {seq} of {shard} is committed by {primary}, and is not durable on {member}"
            ));
        }
    }
    Ok(())
}
