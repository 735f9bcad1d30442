//! Pure functions that plan the changes that lead to the placement of [`plan_targets`].

use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_wire::state::shards::{
    SHARD_REPLICAS, SHARDS, ShardChange, ShardCommand, ShardEntry, ShardStep,
};

pub use super::health::{MemberHealth, ShardNodes};
use super::health::{domain, is_live, lacks_quorum, zone_peers};
use super::table::ShardTable;
pub use super::targets::{plan_targets, restore_quorum};

/// Plans the next changes towards `replicas` replicas of each shard, or returns `None` if there are
/// none. The replicas of a node that has been down for `replace_after` are moved. Missing shards are
/// created only if `can_create` is set.
pub fn next_changes(
    shards: &ShardTable,
    nodes: &ShardNodes,
    replicas: usize,
    replace_after: Duration,
    can_create: bool,
) -> Option<ShardCommand> {
    let targets = plan_targets(shards, nodes, replicas, replace_after);
    let mut urgent = Vec::new();
    let mut others = Vec::new();
    for (id, mut targets) in targets {
        let change = |(expected_revision, step): (u64, ShardStep)| ShardChange {
            shard: id,
            expected_revision,
            step,
        };
        match shards.get(id) {
            None if can_create => {
                targets.retain(|node| is_live(nodes, *node));
                if !targets.is_empty() {
                    others.push(change((0, ShardStep::Create { targets })));
                }
            }
            None => {}
            Some(shard) => {
                let steps = plan_steps(shard, &next_targets(shard, targets, nodes), nodes);
                let promotes = matches!(steps.first(), Some(ShardStep::Promote { .. }));
                let stalled = lacks_quorum(shard, |node| is_live(nodes, node));
                let list = if promotes || stalled { &mut urgent } else { &mut others };
                list.extend((shard.revision..).zip(steps).map(change));
            }
        }
    }
    urgent.append(&mut others);
    urgent.truncate(usize::from(SHARDS));
    (!urgent.is_empty()).then_some(ShardCommand { changes: urgent })
}

/// The targets to set now, on the way to the `planned` ones. A fourth target raises the write quorum
/// to three, so a shard stays at three targets until it has three live replicas in sync.
fn next_targets(shard: &ShardEntry, planned: Vec<NodeId>, nodes: &ShardNodes) -> Vec<NodeId> {
    let grows = shard.targets.len() <= SHARD_REPLICAS && planned.len() > SHARD_REPLICAS;
    let serving = shard.in_sync.iter().filter(|node| is_live(nodes, **node)).count();
    if !grows || serving >= SHARD_REPLICAS {
        return planned;
    }
    if serving == 0 {
        return shard.targets.clone();
    }
    // The current targets come first, so that a copy in progress is not abandoned.
    let mut targets = shard.targets.clone();
    targets.retain(|node| planned.contains(node) || nodes.get(node).is_some_and(|it| !it.draining));
    targets.extend(planned.into_iter().filter(|node| !shard.targets.contains(node)));
    targets.sort_by_key(|node| !is_live(nodes, *node));
    targets.truncate(SHARD_REPLICAS);
    targets
}

/// Plans the steps for one shard. Each step applies to the result of the previous one.
fn plan_steps(shard: &ShardEntry, targets: &[NodeId], nodes: &ShardNodes) -> Vec<ShardStep> {
    let live = |node: &NodeId| is_live(nodes, *node);
    let mut shard = shard.clone();
    let mut steps = Vec::new();
    if !live(&shard.owner) {
        let preferred = shard.targets.iter().filter(|node| shard.in_sync.contains(node));
        let successor = preferred.chain(&shard.in_sync).find(|node| live(node)).copied();
        // Without a live in-sync replica, the shard is unavailable until one returns.
        if let Some(owner) = successor {
            steps.push(ShardStep::Promote { owner });
            shard.owner = owner;
        }
    }
    if shard.targets != targets {
        steps.push(ShardStep::SetTargets { targets: targets.to_vec() });
        shard.targets = targets.to_vec();
    }
    while shard.in_sync.len() > shard.quorum()
        && let Some(node) = next_drop(&shard, nodes)
    {
        steps.push(ShardStep::Drop { node });
        shard.in_sync.retain(|member| *member != node);
    }
    steps
}

/// The next replica to leave the in-sync set. One that is down blocks all writes, so it is dropped
/// even if it is the last of its zone, but after those whose zone has another.
fn next_drop(shard: &ShardEntry, nodes: &ShardNodes) -> Option<NodeId> {
    let followers = shard.in_sync.iter().copied().filter(|node| *node != shard.owner);
    let down = followers.clone().filter(|node| !is_live(nodes, *node));
    let is_complete = shard.targets.iter().all(|node| shard.in_sync.contains(node));
    let is_surplus = |node: &NodeId| {
        let others = shard.in_sync.iter().filter(|other| *other != node);
        let mut zones = others.map(|other| domain(nodes, *other));
        let primary_zone = domain(nodes, shard.owner);
        let keeps_two_zones =
            domain(nodes, *node) == primary_zone || zones.any(|zone| zone != primary_zone);
        let is_leaving = nodes.get(node).is_none_or(|node| node.draining);
        is_complete && !shard.targets.contains(node) && (keeps_two_zones || is_leaving)
    };
    down.min_by_key(|node| zone_peers(nodes, &shard.in_sync, *node) == 0)
        .or_else(|| followers.clone().find(is_surplus))
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
