use faasm_wire::consensus::members::{ClusterMember, MemberCommand};

use super::*;
use crate::membership::members::MemberTable;
use crate::shards::table::ShardChangeContext;

#[path = "plan_zone_tests.rs"]
mod zones;

const REPLACE_AFTER: Duration = Duration::from_secs(60);

fn healthy(all: impl IntoIterator<Item = u64>) -> ShardNodes {
    let health = MemberHealth { live: true, ..MemberHealth::default() };
    all.into_iter().map(|id| (NodeId(id), health)).collect()
}

/// A shard table whose primaries act immediately.
struct ShardPlanFixture {
    shards: ShardTable,
    members: MemberTable,
    replicas: usize,
    /// Replicas copied during the last `settle`.
    copied: usize,
    handovers: usize,
}

impl ShardPlanFixture {
    fn new() -> Self {
        let member = |id| ClusterMember {
            node: NodeId(id),
            quic: String::new(),
            http: String::new(),
            keys: vec![],
            draining: false,
        };
        let mut members = MemberTable::default();
        let members_of = (1..=9).map(member).collect();
        let (authority, admin, now_ms) = (None, None, 0);
        members.apply(MemberCommand::Bootstrap {
            members: members_of,
            ca: authority,
            admin,
            now_ms,
        });
        Self { shards: ShardTable::default(), members, replicas: 3, copied: 0, handovers: 0 }
    }

    fn apply(&mut self, change: &ShardChange, nodes: &ShardNodes, proposer: NodeId) {
        let live = |node| nodes.get(&node).is_some_and(|node: &MemberHealth| node.live);
        let judge = ShardChangeContext {
            members: &self.members,
            live: &live,
            proposer,
            replicas: self.replicas,
        };
        self.shards.apply_change(change, judge).unwrap();
    }

    /// Applies the leader's next batch, and returns whether there was one.
    fn run_leader(&mut self, nodes: &ShardNodes) -> bool {
        let command = next_changes(&self.shards, nodes, self.replicas, REPLACE_AFTER, true);
        let Some(command) = command else { return false };
        assert!(command.changes.len() <= usize::from(SHARDS));
        for change in &command.changes {
            self.apply(change, nodes, NodeId(99));
        }
        true
    }

    /// Lets each primary admit a target, or hand over to the preferred primary.
    fn run_primaries(&mut self, nodes: &ShardNodes) {
        let all: Vec<_> = self.shards.iter().map(|(id, s)| (id, ShardEntry::clone(s))).collect();
        for (id, shard) in all {
            let live = |node: &NodeId| nodes.get(node).is_some_and(|node| node.live);
            if !live(&shard.owner) {
                continue;
            }
            let missing = shard.targets.iter().find(|n| live(n) && !shard.in_sync.contains(n));
            let first = shard.targets[0];
            let step = match missing {
                Some(node) => {
                    self.copied += 1;
                    ShardStep::Admit { node: *node }
                }
                None if shard.owner != first && shard.in_sync.contains(&first) && live(&first) => {
                    self.handovers += 1;
                    ShardStep::Promote { owner: first }
                }
                None => continue,
            };
            let change = ShardChange { shard: id, expected_revision: shard.revision, step };
            self.apply(&change, nodes, shard.owner);
        }
    }

    /// Runs until nothing changes, and returns the numbers of replicas copied and of handovers.
    fn settle(&mut self, nodes: &ShardNodes) -> (usize, usize) {
        (self.copied, self.handovers) = (0, 0);
        for _ in 0..50 {
            let before = self.shards.clone();
            self.run_leader(nodes);
            self.run_primaries(nodes);
            if self.shards == before {
                return (self.copied, self.handovers);
            }
        }
        panic!("the plan does not converge");
    }

    /// The minimum and maximum number of shards per node, counting the nodes that `of` selects.
    fn spread<'a>(
        &'a self,
        nodes: &ShardNodes,
        of: impl Fn(&'a ShardEntry) -> &'a [NodeId],
    ) -> (usize, usize) {
        let count = |node: &NodeId| {
            self.shards.iter().filter(|(_, shard)| of(shard).contains(node)).count()
        };
        let counts: Vec<usize> = nodes.keys().map(count).collect();
        (*counts.iter().min().unwrap(), *counts.iter().max().unwrap())
    }

    fn owned(&self, nodes: &ShardNodes) -> (usize, usize) {
        self.spread(nodes, |shard| std::slice::from_ref(&shard.owner))
    }

    fn copies(&self, nodes: &ShardNodes) -> (usize, usize) {
        self.spread(nodes, |shard| &shard.in_sync)
    }
}

#[test]
fn shards_are_created_on_live_nodes_when_allowed() {
    let mut nodes = healthy(1..=3);
    assert_eq!(next_changes(&ShardTable::default(), &nodes, 3, REPLACE_AFTER, false), None);
    nodes.get_mut(&NodeId(3)).unwrap().live = false;
    let command = next_changes(&ShardTable::default(), &nodes, 3, REPLACE_AFTER, true).unwrap();
    assert_eq!(command.changes.len(), usize::from(SHARDS));
    for change in &command.changes {
        let ShardStep::Create { targets } = &change.step else { panic!("{change:?}") };
        let mut targets = targets.clone();
        targets.sort_unstable();
        assert_eq!((change.expected_revision, targets), (0, vec![NodeId(1), NodeId(2)]));
    }
}

/// Only the necessary replicas move: the share of a new node, or those of a leaving node.
#[test]
fn from_one_node_to_seven_and_back_to_three_the_load_is_even_and_little_moves() {
    let mut world = ShardPlanFixture::new();
    let all = usize::from(SHARDS);
    world.settle(&healthy([1]));
    assert_eq!(world.owned(&healthy([1])), (all, all));
    for count in 2..=7 {
        let nodes = healthy(1..=count);
        let (copied, handed) = world.settle(&nodes);
        let (few, many) = world.copies(&nodes);
        let total = all * SHARD_REPLICAS.min(count as usize);
        let share = total.div_ceil(count as usize);
        assert!(many <= share && few + 6 >= share, "{count} nodes: {few} to {many} of {share}");
        let (few, max) = world.owned(&nodes);
        let owns = all.div_ceil(count as usize);
        assert!(max <= owns && few + 6 >= owns, "{count} nodes own {few} to {max} of {owns}");
        assert!(copied <= share, "{copied} copies for node {count}, whose share is {share}");
        assert!(handed <= 2 * owns, "{handed} of {owns} were handed over for node {count}");
        assert_eq!(
            next_changes(&world.shards, &nodes, 3, REPLACE_AFTER, true),
            None,
            "the plan has converged"
        );
    }
    for count in (3..=6).rev() {
        let mut nodes = healthy(1..=count);
        nodes.extend(healthy([count + 1]));
        let before = world.copies(&nodes).1;
        nodes.get_mut(&NodeId(count + 1)).unwrap().draining = true;
        let (copied, _) = world.settle(&nodes);
        nodes.remove(&NodeId(count + 1));
        let (few, many) = world.copies(&nodes);
        let share = (all * SHARD_REPLICAS).div_ceil(count as usize);
        assert!(many <= share && few + 6 >= share, "{count} nodes: {few} to {many} of {share}");
        let (few, max) = world.owned(&nodes);
        let owns = all.div_ceil(count as usize);
        assert!(max <= owns && few + 6 >= owns, "{count} nodes own {few} to {max} of {owns}");
        assert!(copied <= before + 6, "{copied} copies, and the node had {before}");
        let left = world.shards.iter().all(|(_, s)| !s.in_sync.contains(&NodeId(count + 1)));
        assert!(left, "a node that drains has nothing left");
    }
}

#[test]
fn shards_fail_over_when_the_session_of_their_primary_ends() {
    let mut world = ShardPlanFixture::new();
    let mut nodes = healthy(1..=3);
    world.settle(&nodes);
    nodes.get_mut(&NodeId(2)).unwrap().live = false;
    let command = next_changes(&world.shards, &nodes, 3, REPLACE_AFTER, true).unwrap();
    let owned: Vec<_> =
        world.shards.iter().filter(|(_, s)| s.owner == NodeId(2)).map(|(id, _)| id).collect();
    for (id, shard) in world.shards.iter().filter(|(id, _)| owned.contains(id)) {
        let of = command.changes.iter().filter(|change| change.shard == id);
        let successor = shard.targets.iter().copied().find(|node| *node != NodeId(2)).unwrap();
        let (was, drop) = (shard.revision, ShardStep::Drop { node: NodeId(2) });
        let expected = [
            ShardChange {
                shard: id,
                expected_revision: was,
                step: ShardStep::Promote { owner: successor },
            },
            ShardChange { shard: id, expected_revision: was + 1, step: drop },
        ];
        assert_eq!(of.cloned().collect::<Vec<_>>(), expected);
    }
    let first = &command.changes[..2 * owned.len()];
    assert!(first.iter().all(|change| owned.contains(&change.shard)), "owners come first");
    world.settle(&nodes);
    assert_eq!(world.copies(&nodes), (0, 128), "the dead node is out of every set");
    let aims = world.shards.iter().all(|(_, shard)| shard.targets.contains(&NodeId(2)));
    assert!(aims, "it may come back");
    nodes.get_mut(&NodeId(2)).unwrap().live = true;
    assert_eq!(world.settle(&nodes), (128, owned.len()), "and gets back what it had");
}

#[test]
fn replicas_of_a_dead_node_move_to_a_spare() {
    let mut world = ShardPlanFixture::new();
    let mut nodes = healthy(1..=4);
    world.settle(&nodes);
    let had = world.shards.iter().filter(|(_, s)| s.in_sync.contains(&NodeId(4))).count();
    *nodes.get_mut(&NodeId(4)).unwrap() =
        MemberHealth { downtime: REPLACE_AFTER, ..MemberHealth::default() };
    assert_eq!(world.settle(&nodes).0, had);
    nodes.remove(&NodeId(4));
    assert_eq!(world.copies(&nodes), (128, 128));
}

#[test]
fn the_replica_count_is_kept_when_too_few_nodes_are_live() {
    let mut world = ShardPlanFixture::new();
    let mut nodes = healthy(1..=3);
    world.settle(&nodes);
    for id in [2, 3] {
        *nodes.get_mut(&NodeId(id)).unwrap() =
            MemberHealth { downtime: 2 * REPLACE_AFTER, ..MemberHealth::default() };
    }
    world.settle(&nodes);
    for (_, shard) in world.shards.iter() {
        assert_eq!(shard.targets.len(), 3, "as many as there are nodes");
        assert_eq!(shard.in_sync.len(), 2, "never below a majority of them");
    }
}

#[test]
fn shards_below_their_write_quorum_are_replicated_at_once_and_no_others_move() {
    for (count, down) in [(5, [1, 2]), (5, [3, 5]), (4, [2, 4]), (7, [1, 6])] {
        let mut world = ShardPlanFixture::new();
        let mut nodes = healthy(1..=count);
        world.settle(&nodes);
        let before = world.shards.clone();
        for id in down {
            nodes.get_mut(&NodeId(id)).unwrap().live = false;
        }
        let live = |set: &[NodeId]| set.iter().filter(|node| !down.contains(&node.0)).count();
        let (copied, _) = world.settle(&nodes);
        assert!(copied > 0, "some shards had replicas on both of {down:?}");
        for (id, shard) in world.shards.iter() {
            assert!(live(&shard.in_sync) >= shard.quorum(), "{id} takes no writes: {shard:?}");
            assert_eq!(live(&shard.in_sync), shard.in_sync.len(), "{id} waits for a dead node");
            assert_eq!(shard.targets.len(), SHARD_REPLICAS);
            let old = &before.get(id).unwrap().targets;
            let moved = shard.targets.iter().any(|node| !old.contains(node));
            assert_eq!(moved, live(old) == 1, "{id} was on {old:?}: {shard:?}");
        }

        let nodes = healthy(1..=count);
        world.settle(&nodes);
        let share = (usize::from(SHARDS) * SHARD_REPLICAS).div_ceil(count as usize);
        assert!(world.copies(&nodes).1 <= share, "the load is even when the nodes are back");
    }
}

#[test]
fn a_shard_without_a_live_in_sync_replica_keeps_its_targets() {
    let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    let (in_sync, mut targets) = (ids(&[1, 2]), ids(&[1, 2, 3]));
    let shard =
        ShardEntry { epoch: 1, revision: 1, owner: NodeId(1), in_sync, targets: targets.clone() };
    restore_quorum(&shard, &mut targets, &ids(&[5, 4, 3, 2, 1]), |node| node.0 > 2);
    assert_eq!(targets, shard.targets);
    restore_quorum(&shard, &mut targets, &ids(&[5, 4, 3, 2, 1]), |node| node.0 > 1);
    assert_eq!(targets, ids(&[2, 3, 5]));
}
