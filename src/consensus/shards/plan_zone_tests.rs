//! The plan with zones, five replicas and nearly full disks.

use faasm_util::zones::{ZoneId, zone_limit};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

/// Node N is healthy, and in the zone that letter N names, or in none for `-`.
fn zoned(layout: &str) -> ShardNodes {
    let health = |name: char| MemberHealth {
        live: true,
        zone: (name != '-').then(|| ZoneId::of(&name.to_string())),
        ..MemberHealth::default()
    };
    (1..).map(NodeId).zip(layout.chars().map(health)).collect()
}

fn node(nodes: &mut ShardNodes, id: u64) -> &mut MemberHealth {
    nodes.get_mut(&NodeId(id)).unwrap()
}

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Every division of `nodes` nodes into zones of at most `largest` nodes.
fn layouts(nodes: usize, largest: usize, name: u8) -> Vec<String> {
    if nodes == 0 {
        return vec![String::new()];
    }
    let with_first_zone = |size: usize| {
        let zone = char::from(name).to_string().repeat(size);
        layouts(nodes - size, size, name + 1).into_iter().map(move |rest| format!("{zone}{rest}"))
    };
    (1..=nodes.min(largest)).flat_map(with_first_zone).collect()
}

impl ShardPlanFixture {
    fn settled(nodes: &ShardNodes, replicas: usize) -> Self {
        let mut world = Self { replicas, ..Self::new() };
        world.settle(nodes);
        world
    }

    fn load(&self, node: u64) -> usize {
        self.shards.in_sync_count(NodeId(node))
    }

    /// The most in-sync replicas that any shard has in one zone.
    fn most_in_one_zone(&self, nodes: &ShardNodes) -> usize {
        let of = |set: &[NodeId]| set.iter().map(|it| zone_peers(nodes, set, *it) + 1).max();
        self.shards.iter().filter_map(|(_, shard)| of(&shard.in_sync)).max().unwrap()
    }

    #[track_caller]
    fn assert_spread(&self, nodes: &ShardNodes, context: &str) {
        let count = self.replicas.min(nodes.len());
        for (id, shard) in self.shards.iter() {
            let is_complete = shard.targets.iter().all(|node| shard.in_sync.contains(node));
            assert!(is_complete && shard.in_sync.len() == count, "{context}: {id}: {shard:?}");
        }
        let limit = zone_limit(count, nodes.keys().map(|node| domain(nodes, *node)));
        assert!(self.most_in_one_zone(nodes) <= limit, "{context}");
    }

    fn unwritable(&self, nodes: &ShardNodes) -> usize {
        let live = |set: &[NodeId]| set.iter().filter(|node| is_live(nodes, **node)).count();
        self.shards.iter().filter(|(_, shard)| live(&shard.in_sync) < shard.quorum()).count()
    }

    /// Runs the leader until it waits for the primaries.
    fn run_leader_alone(&mut self, nodes: &ShardNodes) {
        assert!((0..20).any(|_| !self.run_leader(nodes)), "the plan oscillates");
    }
}

#[test]
fn every_layout_of_up_to_seven_nodes_is_spread_at_both_replica_counts() {
    for layout in (2..=7).flat_map(|nodes| layouts(nodes, nodes, b'a')) {
        let nodes = zoned(&layout);
        let mut world = ShardPlanFixture::settled(&healthy(1..=layout.len() as u64), 3);
        for replicas in [3, 5, 3] {
            world.replicas = replicas;
            world.settle(&nodes);
            world.assert_spread(&nodes, &format!("{replicas} replicas on {layout}"));
        }
        if layout.contains('c') {
            assert_eq!(world.most_in_one_zone(&nodes), 1, "{layout}");
        }
    }
}

#[test]
fn the_load_is_as_even_as_uneven_zones_allow() {
    for (layout, replicas, shares) in [
        ("aabbcc", 3, &[64; 6][..]),
        ("abbccc", 3, &[128, 64, 64, 43, 43, 43]),
        ("aaaa--", 3, &[32, 32, 32, 32, 128, 128]),
        ("aaaab", 3, &[64, 64, 64, 64, 128]),
        ("aaabbbc", 5, &[86, 86, 86, 86, 86, 86, 128]),
        ("aaaabbcd", 5, &[64, 64, 64, 64, 96, 96, 96, 96]),
    ] {
        let mut world = ShardPlanFixture::settled(&zoned(&layout[..1]), replicas);
        for joined in 2..=layout.len() {
            world.settle(&zoned(&layout[..joined]));
        }
        let loads: Vec<usize> = (1..=layout.len() as u64).map(|id| world.load(id)).collect();
        assert!(loads.iter().zip(shares).all(|(load, share)| load <= share), "{layout}: {loads:?}");
    }
}

#[test]
fn a_lost_zone_stops_no_writes_and_gets_its_replicas_back() {
    for (layout, replicas) in [("aabbcc", 3), ("aaabbbccc", 5)] {
        let mut nodes = zoned(layout);
        let mut world = ShardPlanFixture::settled(&nodes, replicas);
        for downtime in [Duration::ZERO, REPLACE_AFTER] {
            for health in nodes.values_mut().filter(|it| it.zone == Some(ZoneId::of("a"))) {
                health.live = false;
                health.downtime = downtime;
            }
            assert_eq!(world.unwritable(&nodes), 0, "{layout}");
            world.settle(&nodes);
        }
        nodes.retain(|_, health| health.live);
        world.assert_spread(&nodes, "two zones are left");
        world.settle(&zoned(layout));
        world.assert_spread(&zoned(layout), "the zone is back");
    }
}

#[test]
fn a_quorum_is_restored_in_the_zones_that_lost_their_replicas() {
    let mut nodes = zoned("aaabbbccc");
    let mut world = ShardPlanFixture::settled(&nodes, 3);
    node(&mut nodes, 1).live = false;
    node(&mut nodes, 4).live = false;
    assert!(world.unwritable(&nodes) > 0);
    world.settle(&nodes);
    assert_eq!((world.unwritable(&nodes), world.most_in_one_zone(&nodes)), (0, 1));
}

#[test]
fn a_drop_keeps_a_second_zone_in_sync() {
    let drops = |nodes: &ShardNodes, in_sync: &[u64], targets: &[u64]| {
        let (in_sync, targets) = (ids(in_sync), ids(targets));
        let shard = ShardEntry { epoch: 1, revision: 1, owner: NodeId(1), in_sync, targets };
        plan_steps(&shard, &shard.targets, nodes)
    };
    let drop = |id| [ShardStep::Drop { node: NodeId(id) }];
    let mut nodes = zoned("aaabb");
    assert_eq!(drops(&nodes, &[1, 2, 3, 4], &[1, 2, 3]), []);
    node(&mut nodes, 5).live = false;
    assert_eq!(drops(&nodes, &[1, 2, 4, 5], &[1, 2, 5]), drop(5), "n4 stays until n5 is back");
    node(&mut nodes, 2).live = false;
    assert_eq!(drops(&nodes, &[1, 5, 2], &[1, 5, 2]), drop(2), "the quorum allows one drop");
    node(&mut nodes, 2).live = true;
    node(&mut nodes, 4).draining = true;
    assert_eq!(drops(&nodes, &[1, 2, 3, 4], &[1, 2, 3]), drop(4), "a zone can be drained");
}

#[test]
fn no_change_of_the_replica_count_stops_writes() {
    for down in [None, Some(2)] {
        let mut nodes = healthy(1..=6);
        let mut world = ShardPlanFixture::settled(&nodes, 3);
        down.into_iter().for_each(|id| node(&mut nodes, id).live = false);
        world.settle(&nodes);
        for replicas in [5, 3] {
            world.replicas = replicas;
            for _ in 0..10 {
                world.run_leader_alone(&nodes);
                assert_eq!(world.unwritable(&nodes), 0, "{replicas} replicas, {down:?} down");
                world.run_primaries(&nodes);
            }
            assert!(world.shards.iter().all(|(_, shard)| shard.targets.len() == replicas));
        }
    }
}

#[test]
fn a_shard_on_its_way_to_five_targets_never_has_fewer_than_three() {
    let mut nodes = healthy(1..=5);
    nodes.values_mut().for_each(|health| health.draining = true);
    let (in_sync, targets) = (ids(&[1]), ids(&[1, 2, 3]));
    let shard = ShardEntry { epoch: 1, revision: 1, owner: NodeId(1), in_sync, targets };
    assert_eq!(next_targets(&shard, ids(&[1, 2, 3, 4, 5]), &nodes), shard.targets);
}

#[test]
fn lowering_the_replica_count_copies_little() {
    let nodes = zoned("aabbcc");
    let mut world = ShardPlanFixture::settled(&nodes, 5);
    world.replicas = 3;
    let (copied, _) = world.settle(&nodes);
    assert!(copied <= 8, "{copied} copies");
}

#[test]
fn a_nearly_full_disk_gets_only_the_replicas_that_no_other_node_can_take() {
    let mut world = ShardPlanFixture::settled(&healthy(1..=4), 3);
    let mut nodes = healthy(1..=5);
    node(&mut nodes, 5).awaits_report = true;
    assert_eq!(world.settle(&nodes).0, 0, "a new node first reports on its disk");
    node(&mut nodes, 5).awaits_report = false;
    world.run_leader_alone(&nodes);
    node(&mut nodes, 5).nearly_full = true;
    world.settle(&nodes);
    assert_eq!(world.load(5), 0, "copies that have not completed go elsewhere");
    node(&mut nodes, 4).draining = true;
    world.settle(&nodes);
    assert_eq!(world.load(5), 0);
    node(&mut nodes, 3).draining = true;
    world.settle(&nodes);
    assert_eq!(world.load(5), 128, "the number of replicas comes first");

    let mut nodes = zoned("aabbc");
    node(&mut nodes, 5).nearly_full = true;
    assert_eq!(ShardPlanFixture::settled(&nodes, 3).load(5), 128, "so does the zone limit");
}

#[test]
fn a_new_node_gets_its_share_if_all_disks_are_nearly_full() {
    let mut world = ShardPlanFixture::settled(&healthy(1..=3), 3);
    let mut nodes = healthy(1..=4);
    nodes.values_mut().for_each(|health| health.nearly_full = true);
    world.settle(&nodes);
    assert_eq!(world.copies(&nodes), (96, 96));
}

#[test]
fn the_plan_converges_after_any_sequence_of_events() {
    for seed in 0..12 {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(4..=9);
        let letter = |random: &mut StdRng| ['a', 'b', 'c', 'd', '-'][random.random_range(0..5)];
        let layout: String = (0..count).map(|_| letter(&mut random)).collect();
        let mut nodes = zoned(&layout);
        let mut world = ShardPlanFixture::settled(&nodes, 3);
        for _ in 0..12 {
            let health = node(&mut nodes, random.random_range(1..=count));
            match random.random_range(0..6) {
                0 => health.live = !health.live,
                1 => health.draining = !health.draining,
                2 => health.nearly_full = !health.nearly_full,
                3 => health.downtime = REPLACE_AFTER - health.downtime,
                4 => health.zone = Some(ZoneId::of(&letter(&mut random).to_string())),
                _ => world.replicas = if world.replicas == 3 { 5 } else { 3 },
            }
            world.run_leader_alone(&nodes);
            if random.random_bool(0.6) {
                world.run_primaries(&nodes);
            }
        }
        world.settle(&nodes);
        for health in nodes.values_mut() {
            health.live = true;
            health.draining = false;
        }
        world.settle(&nodes);
        world.assert_spread(&nodes, &format!("seed {seed}"));
    }
}
