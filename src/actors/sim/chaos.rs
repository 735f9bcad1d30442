//! A random workload with random faults.

use faasm_types::id::NodeId;

use super::clients::{Action, Source};
use super::world::{LEASE_MS, NODES, World};
use crate::{ActivationEvent, ActorEvent, MoveRequest, RetryPolicy};

const ROUNDS: u64 = 120;
const ACTORS: [&str; 8] = ["d1", "d1", "d2", "v1", "v2", "dx", "dsx", "vx"];
const CHAINS: [&[&str]; 4] = [&["d1"], &["d2"], &["v1"], &["v2", "d2"]];

pub fn inject_faults(world: &mut World) {
    world.fault_percent = world.pick(&[0, 1, 3, 8]);
    world.workload.outage_percent = world.pick(&[0, 10, 50]);
    world.retry_policy = RetryPolicy { retries: world.pick(&[0, 1, 3]), ..RetryPolicy::default() };
    let backup_round = world.between(ROUNDS / 4..ROUNDS);
    for round in 0..ROUNDS {
        if round == backup_round {
            // Messages between actors are in flight during the cut.
            for (from, to) in [("d1", "d2"), ("d2", "d1")] {
                for delay in (0..200).step_by(20) {
                    world.after(delay, move |world| {
                        _ = world.send(Source::Client(2), from, Action::Post(to))
                    });
                }
            }
            world.after(50, |world| world.start_backup(&ACTORS));
        }
        let node = world.pick(&NODES);
        match world.between(0..10) {
            _ if world.nodes[&node].paused_until > world.now => {}
            0 => fail_node(world, node),
            1 => disturb_actors(world, node),
            2 => disturb_sender(world, node),
            _ => send_burst(world, node),
        }
        // Short pauses let a fault strike in the middle of a turn or a commit.
        world.run_for(world.between(0..world.pick(&[4, 20, 1_000])));
    }
    world.fault_percent = 0;
}

fn send_burst(world: &mut World, node: NodeId) {
    let key = world.pick(&ACTORS);
    let source = world.pick(&[Source::Node(node), Source::Client(world.between(0..2).into())]);
    for _ in 0..world.between(1..6) {
        let action = match world.between(0..60) {
            0 => Action::Trap,
            1 => Action::Upgrade,
            2 => Action::Ask(world.pick(&CHAINS)),
            3 => Action::Sleep(world.between(0..2 * LEASE_MS)),
            4..8 => Action::Alarm(world.between(0..15_000)),
            8..18 => Action::Post(world.pick(&ACTORS)),
            18..22 if key.ends_with('x') => Action::DeleteSelf,
            22..28 if key.ends_with('x') => Action::AddToExisting(None),
            29..40 if key == "d1" => Action::Pay,
            28 => Action::RetryFailed,
            _ => Action::Add,
        };
        world.send(source, key, action);
    }
}

fn fail_node(world: &mut World, node: NodeId) {
    let duration = world.between(0..3 * LEASE_MS);
    let until = world.now + duration;
    match world.between(0..15) {
        0..3 => world.restart(node, duration),
        3..6 => world.node(node).paused_until = until,
        6..9 => world.node(node).isolated_until = until,
        9..12 => world.node(node).draining_until = until,
        12 => world.node(node).clock_skew_ms = duration,
        13 => NODES.into_iter().for_each(|node| world.node(node).isolated_until = until),
        _ => NODES.into_iter().for_each(|node| world.restart(node, duration)),
    }
}

fn disturb_actors(world: &mut World, node: NodeId) {
    match world.between(0..12) {
        0..2 => world.handle(node, ActorEvent::Evict { scope: Default::default(), count: 2 }),
        2..4 => {
            let request = MoveRequest { to: world.pick(&NODES), count: 4, is_for_cores: false };
            world.handle(node, ActorEvent::Move(request));
        }
        4..7 => world.delete(node, world.pick(&["dx", "vx"])),
        7..9 => world.workload.save_hook_traps ^= true,
        9 => world.workload.quota_exhausted_until = world.now + world.between(0..500),
        _ => {
            if let Some((&id, _)) = world.shells.iter().find(|(_, shell)| shell.node == node) {
                world.terminate(id, ActivationEvent::Interrupted);
            }
        }
    }
}

fn disturb_sender(world: &mut World, node: NodeId) {
    let Some((&call, &(gateway, token))) = world.workload.calls.iter().next() else { return };
    let is_paused = |node: &NodeId| world.nodes[node].paused_until > world.now;
    match (world.workload.messages[token].source, world.between(0..3)) {
        // The client has lost its connection, and the first node keeps trying.
        (Source::Client(_), 0) => _ = world.submit_on(node, token),
        _ if is_paused(&gateway) => {}
        (Source::Client(_), 1) => {
            world.workload.calls.remove(&call);
            world.handle(gateway, ActorEvent::Detach(call));
            world.resend(token);
        }
        (Source::Timer, _) => {}
        _ => world.cancel(token),
    }
}
