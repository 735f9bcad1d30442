//! Pure functions that choose the target nodes of each shard.
//!
//! A replica stays on its node unless the node leaves, has more than its fair share, or is in a
//! zone with too many of the shard's replicas. Unplaced replicas are assigned by rendezvous
//! hashing. A new node therefore takes only its share from the others, and the replicas of a
//! leaving node are spread over the rest. Where the goals conflict, the number of replicas comes
//! first, then the [`zone_limit`], then the avoidance of nearly full disks, and then an even load.
//!
//! A node that is down keeps its replicas for a while, since it is probably restarting. A shard
//! that is below its write quorum does not wait for it: see [`restore_quorum`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_util::rendezvous;
use faasm_util::zones::zone_limit;
use faasm_wire::state::shards::{SHARDS, ShardEntry, ShardId};

use super::health::{MemberHealth, ShardNodes, domain, is_live, lacks_quorum, zone_peers};
use super::shares::{MAX_NODE_LOAD, ShareClaim, even_share, fair_shares};
use super::table::ShardTable;

/// Chooses `replicas` target nodes for each shard, if there are that many. The first is the
/// preferred primary.
pub fn plan_targets(
    shards: &ShardTable,
    nodes: &ShardNodes,
    replicas: usize,
    replace_after: Duration,
) -> BTreeMap<ShardId, Vec<NodeId>> {
    let (candidates, replica_count) = candidates(nodes, replicas, replace_after);
    let mut plan = ShardPlan::new(shards, nodes, &candidates, replica_count);
    plan.trim();
    plan.fill();
    if !candidates.iter().all(|node| is_live(nodes, *node)) {
        // Balancing would move replicas back to the nodes that are down, which have the fewest.
        plan.restore_quorums();
    } else if !candidates.iter().any(|node| nodes[node].awaits_report) {
        plan.move_misplaced();
        plan.balance_replicas();
    }
    plan.balance_primaries();
    debug_assert!(
        plan.targets.values().all(|targets| targets.len() == replica_count),
        "a shard was not planned with {replica_count} replicas"
    );
    plan.targets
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
fn candidates(
    nodes: &ShardNodes,
    replicas: usize,
    replace_after: Duration,
) -> (Vec<NodeId>, usize) {
    let pick = |predicate: &dyn Fn(&MemberHealth) -> bool| -> Vec<NodeId> {
        nodes.iter().filter(|(_, node)| predicate(node)).map(|(id, _)| *id).collect()
    };
    let mut staying = pick(&|node| !node.draining);
    if staying.is_empty() {
        staying = pick(&|_| true);
    }
    let replica_count = replicas.min(staying.len());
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

struct ShardPlan<'a> {
    shards: &'a ShardTable,
    nodes: &'a ShardNodes,
    replica_count: usize,
    /// The most targets of one shard in one zone.
    zone_limit: usize,
    /// If all disks are nearly full, none is avoided, so that a new node still gets its share.
    avoids_full_disks: bool,
    targets: BTreeMap<ShardId, Vec<NodeId>>,
    /// The number of targets on each candidate.
    loads: BTreeMap<NodeId, usize>,
}

impl<'a> ShardPlan<'a> {
    /// Starts from the current targets that are still candidates.
    fn new(
        shards: &'a ShardTable,
        nodes: &'a ShardNodes,
        candidates: &[NodeId],
        replica_count: usize,
    ) -> Self {
        let mut plan = Self {
            shards,
            nodes,
            replica_count,
            zone_limit: zone_limit(replica_count, candidates.iter().map(|it| domain(nodes, *it))),
            avoids_full_disks: candidates.iter().any(|node| !nodes[node].nearly_full),
            targets: BTreeMap::new(),
            loads: candidates.iter().map(|node| (*node, 0)).collect(),
        };
        for id in (0..SHARDS).map(ShardId) {
            let mut kept = shards.get(id).map(|shard| shard.targets.clone()).unwrap_or_default();
            kept.retain(|node| candidates.contains(node));
            plan.set_targets(id, kept);
        }
        plan
    }

    fn set_targets(&mut self, id: ShardId, targets: Vec<NodeId>) {
        for node in &targets {
            *self.loads.get_mut(node).expect("a target is a candidate") += 1;
        }
        for node in self.targets.insert(id, targets).into_iter().flatten() {
            *self.loads.get_mut(&node).expect("a target is a candidate") -= 1;
        }
    }

    fn replace(&mut self, id: ShardId, from: NodeId, to: NodeId) {
        let targets = self.targets[&id].iter().map(|node| if *node == from { to } else { *node });
        self.set_targets(id, targets.collect());
    }

    fn is_in_sync(&self, id: ShardId, node: NodeId) -> bool {
        self.shards.get(id).is_some_and(|shard| shard.in_sync.contains(&node))
    }

    fn is_avoided(&self, node: NodeId) -> bool {
        self.avoids_full_disks && self.nodes[&node].nearly_full
    }

    /// By how much the zone of `node` exceeds its limit if `node` is one of `targets`.
    fn crowding(&self, targets: &[NodeId], node: NodeId) -> usize {
        (zone_peers(self.nodes, targets, node) + 1).saturating_sub(self.zone_limit)
    }

    /// A node with a nearly full disk has no more than its current load.
    fn shares(&self) -> BTreeMap<NodeId, usize> {
        let claim = |(node, load): (&NodeId, &usize)| ShareClaim {
            node: *node,
            domain: domain(self.nodes, *node),
            capacity: if self.is_avoided(*node) { *load } else { MAX_NODE_LOAD },
        };
        let claims: Vec<ShareClaim> = self.loads.iter().map(claim).collect();
        let shards = usize::from(SHARDS);
        fair_shares(&claims, shards * self.replica_count, shards * self.zone_limit)
    }

    /// The best node to add to the `targets` of a shard.
    fn best_addition(
        &self,
        id: ShardId,
        targets: &[NodeId],
        shares: &BTreeMap<NodeId, usize>,
    ) -> NodeId {
        let free = self.loads.keys().copied().filter(|node| !targets.contains(node));
        let best = free.min_by_key(|node| {
            let over = (self.loads[node] + 1).saturating_sub(shares[node]);
            let weight = Reverse(weight(id, *node));
            (self.crowding(targets, *node), self.is_avoided(*node), over, weight)
        });
        best.expect("there are at least as many candidates as replicas")
    }

    /// Of `among`, the target that a shard can best do without.
    fn most_expendable(&self, id: ShardId, among: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let targets = &self.targets[&id];
        targets.iter().copied().filter(|node| among(*node)).max_by_key(|node| {
            let is_behind = !is_live(self.nodes, *node) || !self.is_in_sync(id, *node);
            let is_follower = targets.first() != Some(node);
            let crowding = self.crowding(targets, *node);
            (is_behind, crowding, self.is_avoided(*node), is_follower, self.loads[node])
        })
    }

    /// Removes the targets that exceed the number of replicas.
    fn trim(&mut self) {
        for id in (0..SHARDS).map(ShardId) {
            while self.targets[&id].len() > self.replica_count {
                let removed = self.most_expendable(id, |_| true).expect("the shard has targets");
                self.set_targets(id, without(&self.targets[&id], removed));
            }
        }
    }

    /// Assigns nodes to the replicas that have none.
    fn fill(&mut self) {
        let shares = self.shares();
        for id in (0..SHARDS).map(ShardId) {
            while self.targets[&id].len() < self.replica_count {
                let mut targets = self.targets[&id].clone();
                targets.push(self.best_addition(id, &targets, &shares));
                self.set_targets(id, targets);
            }
        }
    }

    /// Gives the shards that are below their write quorum new replicas, in the least crowded zones
    /// and on the least loaded nodes. A crowded zone is better than a shard that takes no writes.
    fn restore_quorums(&mut self) {
        let nodes = self.nodes;
        let live = |node| is_live(nodes, node);
        for (id, shard) in self.shards.iter().filter(|(_, shard)| lacks_quorum(shard, live)) {
            let mut targets = self.targets[&id].clone();
            let mut preferred: Vec<_> = targets.iter().copied().filter(|it| live(*it)).collect();
            while preferred.len() < targets.len() {
                let spares = self.loads.keys().filter(|it| live(**it) && !preferred.contains(it));
                let best = spares.copied().min_by_key(|node| {
                    let crowding = self.crowding(&preferred, *node);
                    (crowding, self.is_avoided(*node), self.loads[node], Reverse(weight(id, *node)))
                });
                let Some(best) = best else { break };
                preferred.push(best);
            }
            restore_quorum(shard, &mut targets, &preferred, live);
            self.set_targets(id, targets);
        }
    }

    /// Moves the replicas that crowd a zone, and those that a nearly full disk has yet to receive.
    fn move_misplaced(&mut self) {
        let shares = self.shares();
        for id in (0..SHARDS).map(ShardId) {
            while let Some(from) =
                self.most_expendable(id, |node| self.crowding(&self.targets[&id], node) > 0)
            {
                let others = without(&self.targets[&id], from);
                let to = self.best_addition(id, &others, &shares);
                assert_eq!(self.crowding(&others, to), 0, "the zone limit cannot be met");
                self.replace(id, from, to);
            }
            for from in self.targets[&id].clone() {
                if self.is_avoided(from) && !self.is_in_sync(id, from) {
                    let to = self.best_addition(id, &without(&self.targets[&id], from), &shares);
                    if !self.is_avoided(to) {
                        self.replace(id, from, to);
                    }
                }
            }
        }
    }

    /// Moves replicas from nodes that have more than their share to the least loaded nodes.
    fn balance_replicas(&mut self) {
        let shares = self.shares();
        while let Some((id, from, to)) = self.next_move(&shares) {
            self.replace(id, from, to);
        }
    }

    fn next_move(&self, shares: &BTreeMap<NodeId, usize>) -> Option<(ShardId, NodeId, NodeId)> {
        let nodes = self.loads.keys().copied();
        let can_take = |node: &NodeId| self.loads[node] < shares[node] && !self.is_avoided(*node);
        let mut receivers: Vec<NodeId> = nodes.clone().filter(can_take).collect();
        receivers.sort_by_key(|node| self.loads[node]);
        nodes.filter(|node| self.loads[node] > shares[node]).find_map(|from| {
            receivers.iter().find_map(|to| Some((self.best_to_move(from, *to)?, from, *to)))
        })
    }

    /// The shard whose replica can best move between these nodes.
    fn best_to_move(&self, from: NodeId, to: NodeId) -> Option<ShardId> {
        let movable = self.targets.iter().filter(|(_, targets)| {
            targets.contains(&from)
                && !targets.contains(&to)
                && self.crowding(&without(targets, from), to) == 0
        });
        // Replicas that are not in sync yet are moved first, because less work is lost.
        let ids = movable.map(|(id, _)| *id);
        ids.min_by_key(|id| (self.is_in_sync(*id, from), Reverse(weight(*id, to))))
    }

    /// Reorders targets until no node is the preferred primary of more than its share of shards.
    /// This takes a chain of changes if a node has no shard in common with an underloaded one.
    fn balance_primaries(&mut self) {
        let replicas: Vec<usize> = self.loads.values().copied().collect();
        let max_load = even_share(&replicas, usize::from(SHARDS));
        loop {
            let mut loads: BTreeMap<NodeId, usize> = self.loads.keys().map(|n| (*n, 0)).collect();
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

fn without(nodes: &[NodeId], removed: NodeId) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| *node != removed).collect()
}
