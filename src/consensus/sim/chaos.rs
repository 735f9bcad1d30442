//! The scenarios: fault injection under load, and the checks after healing.

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;
use rand::Rng;

use super::world::ConsensusSimWorld;
use super::{lockers, operator};
use crate::testnet;

const SECOND: u64 = 1_000_000;
const FAULT_PERIOD: u64 = 15 * SECOND;
/// The time after healing within which every node must have a session and every client a response.
const RECOVERY_TIME: u64 = 12 * SECOND;
/// The additional time within which the Raft configuration must converge.
const CONVERGENCE_TIME: u64 = 8 * SECOND;

/// Injects random faults while clients generate load.
pub fn inject_faults(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    world.network.loss = [0, 20, 150][world.rng.random_range(0..3)];
    world.network.duplicated = 30;
    world.network.delayed = 30;
    let mut next_fault = world.rng.random_range(SECOND..4 * SECOND);
    while world.now < FAULT_PERIOD {
        let pause = world.rng.random_range(1_000..150_000);
        world.run_until(world.now + pause)?;
        match world.rng.random_range(0..8) {
            4.. => lockers::act(world)?,
            0 => world.read()?,
            _ => world.propose()?,
        }
        if world.now >= next_fault {
            inject_fault(world)?;
            next_fault = world.now + world.rng.random_range(50_000..2 * SECOND);
        }
    }
    Ok(())
}

fn inject_fault(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    let ids = world.ids();
    let id = ids[world.rng.random_range(0..ids.len())];
    let kinds = if world.setup.operators { 18 } else { 12 };
    match world.rng.random_range(0..kinds) {
        12.. => return operator::act(world),
        10 | 11 => {
            // Partition the leader and one other node from the rest, so that it is briefly a stale
            // leader.
            let leader = world.leader().unwrap_or(id);
            world.network.partition(&[leader, id], &ids);
        }
        0 => world.network.isolate(id, &ids, true, true),
        1 => world.network.isolate(id, &ids, true, false),
        2 => world.network.isolate(id, &ids, false, true),
        3 => {
            let other = ids[world.rng.random_range(0..ids.len())];
            world.network.cut.insert((id, other));
            world.network.cut.insert((other, id));
        }
        4 | 5 => world.network.cut.clear(),
        6 => {
            let length = world.rng.random_range(100_000..6 * SECOND);
            stall(world, id, length);
        }
        7 => world.nodes[&id].disk.die_in_next_write(),
        8 => world.kill(id),
        _ => {
            for id in ids {
                world.start(id)?;
            }
        }
    }
    Ok(())
}

fn stall(world: &mut ConsensusSimWorld, id: NodeId, length: u64) {
    let until = world.now + length;
    if let Some(node) = world.nodes.get_mut(&id) {
        node.stalled_until = until;
    }
}

/// Starts the cluster and kills the leader. Returns the microseconds until a survivor's proposal is
/// applied everywhere and the dead node's session has ended.
pub fn kill_the_leader(world: &mut ConsensusSimWorld) -> Result<u64, Violation> {
    let up = 6 * SECOND + world.rng.random_range(0..SECOND);
    world.run_until(up)?;
    let dead = world.leader().ok_or_else(|| violation!("no leader after 6 seconds"))?;
    world.kill(dead);
    let killed = world.now;
    let survivors: Vec<NodeId> = world.ids().into_iter().filter(|id| *id != dead).collect();
    world.propose_at(survivors[0], testnet::put("after"))?;
    while world.now < killed + 20 * SECOND {
        let done = survivors.iter().all(|id| {
            world.nodes[id].core.as_ref().is_some_and(|core| {
                let is_applied = core.machine().functions().contains_key(&testnet::key("after"));
                let has_expired = core.machine().session(dead).is_none();
                is_applied
                    && has_expired
                    && core.live_until().is_some_and(|until| until > world.clock(*id))
            })
        });
        if done {
            return Ok(world.now - killed);
        }
        world.run_until(world.now + 10_000)?;
    }
    Err(violation!("the cluster did not recover within 20 seconds of the leader's crash"))
}

/// Starts a cluster on slow disks, and checks that each node keeps its session under load.
pub fn run_on_slow_disks(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    world.run_until(25 * SECOND)?;
    for _ in 0..400 {
        world.propose()?;
        world.run_until(world.now + SECOND / 20)?;
        for id in world.ids() {
            let until = world.nodes[&id].core.as_ref().and_then(|core| core.live_until());
            if until.is_none_or(|until| until <= world.clock(id)) {
                return Err(violation!("{id} has no live session after {} µs", world.now));
            }
        }
    }
    Ok(())
}

/// An operator removes the node that lost its disk.
fn remove_wiped_nodes(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    for id in world.ids() {
        if world.nodes[&id].wiped {
            // The cluster has never relied on the log of a learner that had no session yet.
            let is_first_log = world.nodes[&id].core.as_ref().is_some_and(|core| {
                let is_initial = core.machine().members().initial_members().contains(&id);
                !is_initial && core.machine().log_id(id) == Some(core.status().log_id)
            });
            if world.nodes[&id].fatal_error.is_none() && !is_first_log {
                return Err(violation!("{id} is still running after it lost its disk"));
            }
            operator::force_remove(world, id)?;
        }
    }
    world.run_until(world.now + CONVERGENCE_TIME)
}

/// Heals all faults, and checks that the cluster recovers and that all nodes converge.
pub fn heal(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    world.network.heal();
    for id in world.ids() {
        stall(world, id, 0);
        world.nodes[&id].disk.take_dying();
        world.end_if_closing(id);
        world.start(id)?;
    }
    world.run_until(world.now + RECOVERY_TIME)?;
    lockers::end_all(world)?;
    remove_wiped_nodes(world)?;
    for id in world.ids() {
        // A node that was removed before it received any entry is rejected by the network layer.
        let never_joined = world.removed.contains(&id) && world.nodes[&id].last_index == 0;
        if never_joined || world.nodes[&id].fatal_error.is_some() {
            world.kill(id);
            continue;
        }
        let clock = world.clock(id);
        let core = world.nodes[&id].core.as_ref();
        let live = core.and_then(|core| core.live_until()).is_some_and(|until| until > clock);
        if !live {
            return Err(violation!("{id} has no live session {RECOVERY_TIME} µs after healing"));
        }
        world.propose_at(id, testnet::put("last"))?;
    }
    // A slow disk needs a few syncs before everything is applied everywhere.
    world.run_until(world.now + 2 * SECOND + 6 * world.setup.sync.1)?;
    world.invariants.after_healing(&world.nodes)
}
