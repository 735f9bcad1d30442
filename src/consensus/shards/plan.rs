//! Pure functions that place shards on nodes and plan the changes that lead to that placement.
//!
//! A replica stays on its node unless the node leaves or has more than its fair share. Unplaced
//! replicas are assigned by rendezvous hashing. A new node therefore takes only its share from the
//! others, and the replicas of a leaving node are spread over the rest.
//!
//! A node that is down keeps its replicas for a while, since it is probably restarting. A shard
//! that is below its write quorum does not wait for it: see [`restore_quorum`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_util::rendezvous;
use faasm_wire::state::shards::{
    SHARD_REPLICAS, SHARDS, ShardChange, ShardCommand, ShardEntry, ShardId, ShardStep,
};

use super::table::ShardTable;

/// The leader's view of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemberHealth {
    /// Whether it has a live session.
    pub live: bool,
    /// Whether an admin is draining it.
    pub draining: bool,
    /// How long it has been without a session.
    pub downtime: Duration,
}

pub type ShardNodes = BTreeMap<NodeId, MemberHealth>;

/// Plans the next changes, or returns `None` if there are none. The replicas of a node that has
/// been down for `replace_after` are moved. Missing shards are created only if `can_create` is set.
pub fn next_changes(
    shards: &ShardTable,
    nodes: &ShardNodes,
    replace_after: Duration,
    can_create: bool,
) -> Option<ShardCommand> {
    let targets = plan_targets(shards, nodes, replace_after);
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
                let steps = plan_steps(shard, &targets, nodes);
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
    let complete = targets.iter().all(|node| shard.in_sync.contains(node));
    for node in shard.in_sync.clone() {
        let surplus = complete && !targets.contains(&node);
        let drops = node != shard.owner && (surplus || !live(&node));
        if drops && shard.in_sync.len() > shard.quorum() {
            steps.push(ShardStep::Drop { node });
            shard.in_sync.retain(|member| *member != node);
        }
    }
    steps
}

/// Chooses the target nodes of each shard. The first is the preferred primary.
pub fn plan_targets(
    shards: &ShardTable,
    nodes: &ShardNodes,
    replace_after: Duration,
) -> BTreeMap<ShardId, Vec<NodeId>> {
    let (candidates, replica_count) = candidates(nodes, replace_after);
    let mut plan = ShardPlan::new(shards, &candidates, replica_count);
    plan.fill(&candidates, replica_count);
    // Balancing would move replicas back to the nodes that are down, which have the fewest.
    if candidates.iter().all(|node| is_live(nodes, *node)) {
        plan.balance_replicas(&candidates, replica_count);
    } else {
        plan.restore_quorums(shards, nodes, &candidates);
    }
    plan.balance_primaries(&candidates);
    debug_assert!(
        plan.targets.values().all(|targets| targets.len() == replica_count),
        "a shard was not planned with {replica_count} replicas"
    );
    plan.targets
}

fn is_live(nodes: &ShardNodes, node: NodeId) -> bool {
    nodes.get(&node).is_some_and(|node| node.live)
}

/// Whether too few in-sync replicas are live to commit a write, but one is left to copy from.
fn lacks_quorum(shard: &ShardEntry, live: impl Fn(NodeId) -> bool) -> bool {
    (1..shard.quorum()).contains(&shard.in_sync.iter().filter(|node| live(**node)).count())
}

/// If the shard is below its write quorum, replaces the `targets` that are down by live nodes of
/// `preferred`, in that order and as far as there are any. The number of targets, and with it the
/// quorum, stays the same.
pub fn restore_quorum(
    shard: &ShardEntry,
    targets: &mut Vec<NodeId>,
    preferred: &[NodeId],
    live: impl Fn(NodeId) -> bool,
) {
    if !lacks_quorum(shard, &live) {
        return;
    }
    for spare in preferred.iter().copied().filter(|node| live(*node)) {
        let Some(down) = targets.iter().position(|node| !live(*node)) else { return };
        if !targets.contains(&spare) {
            // The survivor moves to the front, so that it remains the primary.
            targets.remove(down);
            targets.push(spare);
        }
    }
}

/// The nodes that are eligible for replicas, and the number of replicas per shard.
fn candidates(nodes: &ShardNodes, replace_after: Duration) -> (Vec<NodeId>, usize) {
    let pick = |predicate: &dyn Fn(&MemberHealth) -> bool| -> Vec<NodeId> {
        nodes.iter().filter(|(_, node)| predicate(node)).map(|(id, _)| *id).collect()
    };
    let mut staying = pick(&|node| !node.draining);
    if staying.is_empty() {
        staying = pick(&|_| true);
    }
    let replica_count = SHARD_REPLICAS.min(staying.len());
    let healthy = pick(&|node| !node.draining && (node.live || node.downtime < replace_after));
    // If too few nodes are healthy, wait for those that are down. Reducing the number of replicas
    // would reduce the number of failures that an acknowledged write survives.
    let has_enough = healthy.len() >= replica_count && !healthy.is_empty();
    (if has_enough { healthy } else { staying }, replica_count)
}

/// The rendezvous hash of a shard and a node.
fn weight(shard: ShardId, node: NodeId) -> u64 {
    rendezvous::weight(&shard.0.to_le_bytes(), node)
}

struct ShardPlan {
    targets: BTreeMap<ShardId, Vec<NodeId>>,
    in_sync: BTreeMap<ShardId, Vec<NodeId>>,
}

impl ShardPlan {
    /// Starts from the current targets that are still candidates.
    fn new(shards: &ShardTable, candidates: &[NodeId], replica_count: usize) -> Self {
        let (mut targets, mut in_sync) = (BTreeMap::new(), BTreeMap::new());
        for id in (0..SHARDS).map(ShardId) {
            let shard = shards.get(id);
            let kept = shard.map(|shard| shard.targets.clone()).unwrap_or_default();
            let mut kept: Vec<_> = kept.into_iter().filter(|n| candidates.contains(n)).collect();
            kept.truncate(replica_count);
            targets.insert(id, kept);
            in_sync.insert(id, shard.map(|shard| shard.in_sync.clone()).unwrap_or_default());
        }
        Self { targets, in_sync }
    }

    fn loads(&self, candidates: &[NodeId]) -> BTreeMap<NodeId, usize> {
        let mut loads: BTreeMap<_, _> = candidates.iter().map(|node| (*node, 0)).collect();
        for node in self.targets.values().flatten() {
            *loads.entry(*node).or_default() += 1;
        }
        loads
    }

    /// Assigns nodes to the replicas that have none.
    fn fill(&mut self, candidates: &[NodeId], replica_count: usize) {
        let mut loads = self.loads(candidates);
        let max_load = fair_share(usize::from(SHARDS) * replica_count, candidates.len());
        for (id, nodes) in &mut self.targets {
            while nodes.len() < replica_count {
                let load = |node: &NodeId| loads.get(node).copied().unwrap_or(0);
                let free = candidates.iter().filter(|node| !nodes.contains(node));
                let best = free.max_by_key(|node| {
                    let over = load(node).saturating_sub(max_load - 1);
                    (Reverse(over), weight(*id, **node))
                });
                let best = *best.expect("there are at least as many candidates as replicas");
                nodes.push(best);
                *loads.entry(best).or_default() += 1;
            }
        }
    }

    /// Gives the shards that are below their write quorum new replicas on the least loaded nodes.
    fn restore_quorums(&mut self, shards: &ShardTable, nodes: &ShardNodes, candidates: &[NodeId]) {
        let live = |node| is_live(nodes, node);
        for (id, shard) in shards.iter().filter(|(_, shard)| lacks_quorum(shard, live)) {
            let loads = self.loads(candidates);
            let mut preferred = candidates.to_vec();
            preferred.sort_by_key(|node| (loads.get(node), Reverse(weight(id, *node))));
            if let Some(targets) = self.targets.get_mut(&id) {
                restore_quorum(shard, targets, &preferred, live);
            }
        }
    }

    /// Moves replicas from nodes that have more than their share to the least loaded nodes.
    fn balance_replicas(&mut self, candidates: &[NodeId], replica_count: usize) {
        let max_load = fair_share(usize::from(SHARDS) * replica_count, candidates.len());
        loop {
            let loads = self.loads(candidates);
            let over = loads.iter().find(|(_, load)| **load > max_load).map(|(node, _)| *node);
            let least = loads.iter().min_by_key(|(_, load)| **load);
            let (Some(from), Some(to)) = (over, least.map(|(node, _)| *node)) else { return };
            let moves = |(_, nodes): &(&ShardId, &mut Vec<NodeId>)| {
                nodes.contains(&from) && !nodes.contains(&to)
            };
            let in_sync = &self.in_sync;
            // Replicas that are not in sync yet are moved first, because less work is lost.
            let cost = |id: ShardId| in_sync.get(&id).is_some_and(|set| set.contains(&from));
            let movable = self.targets.iter_mut().filter(moves);
            let best = movable.min_by_key(|(id, _)| (cost(**id), Reverse(weight(**id, to))));
            let Some((_, nodes)) = best else { return };
            nodes.iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
        }
    }

    /// Reorders targets until no node is the preferred primary of more than its share of shards.
    /// This takes a chain of changes if a node has no shard in common with an underloaded one.
    fn balance_primaries(&mut self, candidates: &[NodeId]) {
        let max_load = fair_share(usize::from(SHARDS), candidates.len());
        loop {
            let mut loads: BTreeMap<NodeId, usize> = candidates.iter().map(|n| (*n, 0)).collect();
            for owner in self.targets.values().filter_map(|nodes| nodes.first()) {
                *loads.entry(*owner).or_default() += 1;
            }
            let Some((from, _)) = loads.iter().find(|(_, load)| **load > max_load) else { return };
            let has_capacity = |node: NodeId| loads.get(&node).is_some_and(|load| *load < max_load);
            let Some(chain) = self.find_chain(*from, has_capacity) else { return };
            for (id, to) in chain {
                if let Some(nodes) = self.targets.get_mut(&id) {
                    nodes.sort_by_key(|node| *node != to);
                }
            }
        }
    }

    /// Finds the shortest chain of changes that moves one primary's worth of load from `from` to a
    /// node with capacity. Each change makes another of a shard's targets its preferred primary.
    fn find_chain(
        &self,
        from: NodeId,
        has_capacity: impl Fn(NodeId) -> bool,
    ) -> Option<Vec<(ShardId, NodeId)>> {
        let mut predecessors: BTreeMap<NodeId, (ShardId, NodeId)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(node) = queue.pop_front() {
            if node != from && has_capacity(node) {
                let mut chain = Vec::new();
                let mut at = node;
                while let Some((shard, previous)) = predecessors.get(&at).filter(|_| at != from) {
                    chain.push((*shard, at));
                    at = *previous;
                }
                return Some(chain);
            }
            let owned = self.targets.iter().filter(|(_, nodes)| nodes.first() == Some(&node));
            for (id, nodes) in owned {
                for other in nodes.iter().skip(1) {
                    if *other != from && !predecessors.contains_key(other) {
                        predecessors.insert(*other, (*id, node));
                        queue.push_back(*other);
                    }
                }
            }
        }
        None
    }
}

/// The fair share of `total` for one of `nodes`, rounded up.
fn fair_share(total: usize, nodes: usize) -> usize {
    total.div_ceil(nodes.max(1)).max(1)
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
