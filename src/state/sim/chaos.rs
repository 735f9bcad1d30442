//! Fault injection and healing.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;
use rand::Rng;
use rand::seq::IndexedRandom;

use super::invariants::healed;
use super::world::{StateSimEvent, StateSimWorld};
use crate::replica::ReplicaEvent;

const SECOND: u64 = 1_000_000;
/// The number of faults injected in a run.
const STEPS: usize = 40;

/// Injects random faults while the clients run.
pub fn inject_faults(
    world: &mut StateSimWorld,
    inject: fn(&mut StateSimWorld),
) -> Result<(), Violation> {
    world.run_until(world.now + SECOND)?;
    for _ in 0..STEPS {
        inject(world);
        let length = [50_000, 500_000, 3 * SECOND][world.rng.random_range(0..3)];
        let length = world.rng.random_range(1_000..length);
        world.run_until(world.now + length)?;
    }
    Ok(())
}

/// Delays a node's Raft log and changes the membership, so that replicas move while some nodes
/// still use an old shard table. Other faults occur less often.
pub fn inject_raft_lag(world: &mut StateSimWorld) {
    let Some(node) = world.ids().choose(&mut world.rng).copied() else { return };
    world.batches_events = world.rng.random();
    match world.rng.random_range(0..8) {
        0 | 1 => {
            let until = world.now + world.rng.random_range(SECOND..10 * SECOND);
            if let Some(node) = world.nodes.get_mut(&node) {
                node.lags_until = until;
            }
        }
        2 | 3 => world.table.members.extend(world.ids()),
        4 | 5 if world.table.members.len() > 2 => {
            world.table.members.remove(&node);
        }
        _ => inject_fault(world),
    }
}

/// Injects a fault of the network, a process or a disk, or changes the membership.
pub fn inject_fault(world: &mut StateSimWorld) {
    let ids = world.ids();
    let Some(node) = ids.choose(&mut world.rng).copied() else { return };
    match world.rng.random_range(0..25) {
        0 => {
            let side: Vec<NodeId> =
                ids.iter().filter(|id| id.0 % 2 == node.0 % 2).copied().collect();
            world.network.partition(&side, &ids);
        }
        1 | 2 => {
            let inward = world.rng.random();
            let outward = world.rng.random();
            world.network.isolate(node, &ids, inward, outward);
        }
        3..=5 => world.network.cut.clear(),
        6..=8 => world.kill(node),
        9..=12 => ids.into_iter().for_each(|id| world.start(id)),
        13 => ids.into_iter().for_each(|id| world.kill(id)),
        14..=16 => {
            let length = world.rng.random_range(SECOND / 20..6 * SECOND);
            let until = world.now + length;
            if let Some(node) = world.nodes.get_mut(&node) {
                node.paused_until = node.paused_until.max(until);
            }
        }
        17 => {
            world.network.loss = [0, 10, 100][world.rng.random_range(0..3)];
            world.network.duplicated = [0, 50][world.rng.random_range(0..2)];
            world.network.delayed = [0, 20, 80][world.rng.random_range(0..3)];
        }
        18 => world.raft_fails = [0, 100, 500][world.rng.random_range(0..3)],
        19 | 20 => damage(world, node),
        21 => {
            let slow = [1_000, 5_000, 60_000, 400_000][world.rng.random_range(0..4)];
            if let Some(node) = world.nodes.get_mut(&node) {
                node.disk_latency = slow;
            }
        }
        22 => fail_disk(world, node),
        23 => {
            world.table.members.insert(node);
        }
        _ => {
            if world.table.members.len() > 2 {
                world.table.members.remove(&node);
            }
        }
    }
}

/// Wipes a node's disk or truncates its logs, unless that would leave a shard without an intact
/// member.
fn damage(world: &mut StateSimWorld, node: NodeId) {
    world.checks.clear_recovered(&world.nodes, &world.table);
    for (shard, table) in &world.table.shards {
        let damaged = |member: &NodeId| world.checks.damaged.contains(&(*member, *shard));
        let mut others = table.in_sync.iter().filter(|member| **member != node).peekable();
        let is_last_intact = others.peek().is_none() || others.any(damaged);
        if table.in_sync.contains(&node) && is_last_intact {
            return;
        }
    }
    world.kill(node);
    let wipe = world.rng.random_bool(0.5);
    let lost_records: usize = world.rng.random_range(1..20);
    let Some(damaged) = world.nodes.get_mut(&node) else { return };
    for (shard, store) in &mut damaged.stores {
        world.checks.damaged.insert((node, *shard));
        match wipe {
            true => *store = Default::default(),
            false => store.lose_tail(lost_records, lost_records.is_multiple_of(2)),
        }
    }
}

/// Makes a node's disk reject writes for a while, and lose unsynced ones.
fn fail_disk(world: &mut StateSimWorld, node: NodeId) {
    let Some(incarnation) = world.process(node).map(|process| process.incarnation) else { return };
    for shard in world.shards_of(node) {
        let mut rng = world.rng.clone();
        let Some(store) = world.store(node, shard) else { continue };
        store.crash(&mut rng);
        world.rng = rng;
        let result = world.deliver(node, shard, ReplicaEvent::Failed("no space".into()));
        world.checks.record(result);
        let until = world.now + world.rng.random_range(1_000..8 * SECOND);
        world.schedule(until, StateSimEvent::Reopen(node, incarnation, shard));
    }
}

/// Kills two replicas of a shard in a healthy cluster of five nodes. Every shard must commit writes
/// again within ten seconds, while both nodes stay down.
pub fn lose_two_of_five(world: &mut StateSimWorld) -> Result<(), Violation> {
    world.table.restores_quorums = true;
    world.table.members = world.ids().into_iter().collect();
    world.run_until(world.now + 10 * SECOND)?;
    let replicas = world.table.shards[&ShardId(0)].in_sync.clone();
    let victims: Vec<NodeId> = replicas.choose_multiple(&mut world.rng, 2).copied().collect();
    victims.iter().for_each(|node| world.kill(*node));
    let killed = world.now;
    let mut writes = BTreeMap::new();
    let mut stalled: Vec<ShardId> = world.table.shards.keys().copied().collect();
    while !stalled.is_empty() {
        if world.now > killed + 10 * SECOND {
            return Err(violation!("{stalled:?} commit nothing: {:?}", world.table.shards));
        }
        world.run_until(world.now + SECOND / 10)?;
        stalled.retain(|shard| {
            let primary = world.table.shards[shard].owner;
            let replica = world.process(primary).and_then(|process| process.replicas.get(shard));
            // The record that was next when the primary was first seen serving must be committed.
            replica.filter(|replica| replica.serving_epoch().is_some()).is_none_or(|replica| {
                replica.committed() < *writes.entry(*shard).or_insert(replica.next_seq())
            })
        });
    }
    Ok(())
}

/// Removes all faults, and checks that every shard serves and converges in time.
pub fn heal(world: &mut StateSimWorld) -> Result<(), Violation> {
    world.network.heal();
    (world.raft_fails, world.batches_events) = (0, false);
    for id in world.ids() {
        if let Some(node) = world.nodes.get_mut(&id) {
            node.paused_until = node.paused_until.min(world.now);
            node.lags_until = 0;
            node.disk_latency = node.disk_latency.min(5_000);
        }
        world.start(id);
    }
    let began = world.now;
    world.run_until(began + healed::AVAILABILITY_TIMEOUT)?;
    healed::check_available(world, began)?;
    world.clients.iter_mut().for_each(|client| client.stopped = true);
    world.run_until(began + healed::CONVERGENCE_TIMEOUT)?;
    healed::check_converged(world)
}
