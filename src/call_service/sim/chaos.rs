//! Injects faults under load, then heals them and checks that the cluster recovers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_harness::{Violation, violation};
use faasm_types::errno::Errno;
use faasm_types::id::NodeId;
use faasm_wire::calls::CallPhase;
use rand::Rng;

use super::now;
use super::world::CallSimWorld;

const FAULT_PHASE: Duration = Duration::from_secs(14);
/// The longest deadline of a call, plus the grace for an unresponsive node and a margin.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(18);

/// Runs client load while injecting faults.
pub async fn inject_faults(world: &Arc<CallSimWorld>) -> Result<(), Violation> {
    // Wait until sessions are open and known to all nodes.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let from = now();
    if world.setup.faults {
        let mut state = world.state();
        state.network.paths.loss = [0, 20, 150][state.rng.random_range(0..3)];
        state.network.paths.duplicated = 50;
    }
    let mut next_fault = from + Duration::from_millis(world.state().rng.random_range(500..4_000));
    while now() < from + FAULT_PHASE {
        let pause = world.state().rng.random_range(1..150);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        world.run_client_operation();
        if world.setup.faults && now() >= next_fault {
            inject_fault(world);
            let pause = world.state().rng.random_range(50..3_000);
            next_fault = now() + Duration::from_millis(pause);
        }
        check(world)?;
    }
    Ok(())
}

fn check(world: &CallSimWorld) -> Result<(), Violation> {
    let mut state = world.state();
    let running: Vec<NodeId> = state
        .processes
        .values()
        .filter(|process| process.is_running())
        .map(|process| process.node)
        .collect();
    state.checks.check(now(), |node| running.contains(&node))
}

fn inject_fault(world: &Arc<CallSimWorld>) {
    let (choice, a, b, length) = {
        let mut state = world.state();
        let ids: Vec<NodeId> = state.processes.keys().copied().collect();
        let rng = &mut state.rng;
        let (a, b) = (ids[rng.random_range(0..ids.len())], ids[rng.random_range(0..ids.len())]);
        let length = Duration::from_millis(rng.random_range(50..6_000));
        (rng.random_range(0..14), a, b, length)
    };
    world.note((choice, a.0, b.0));
    match choice {
        0 => isolate(world, a, true, true),
        1 => isolate(world, a, false, true),
        2 => isolate(world, a, true, false),
        3 if a != b => world.state().network.paths.cut.extend([(a, b), (b, a)]),
        4 | 5 => world.state().network.paths.cut.clear(),
        6 => pause_node(world, a, length),
        7 => {
            world.kill(a);
            mark_lost_coordinator(world, a);
        }
        8 => start_all(world),
        12 => restart_gracefully(world, a, length / 4),
        13 if a == b => lose_power(world),
        10 | 11 => world.state().network.reset(a, b),
        _ => drop(world.state().network.paths.cut.insert((a, b))),
    }
    world.state().checks.last_fault = Some(now() + length);
    mark_unreachable_coordinators(world);
}

/// A partitioned or paused coordinator may be declared lost.
fn mark_unreachable_coordinators(world: &CallSimWorld) {
    let mut state = world.state();
    let ids: Vec<NodeId> = state.processes.keys().copied().collect();
    for id in ids {
        let reaches = state.network.paths.cut.iter().all(|(a, b)| *a != id && *b != id);
        let stopped = state.processes.get(&id).is_some_and(|process| process.is_paused());
        if !reaches || stopped {
            for acknowledged in
                state.checks.acknowledged.values_mut().filter(|a| a.coordinator == id)
            {
                acknowledged.coordinator_was_lost = true;
            }
        }
    }
}

fn mark_lost_coordinator(world: &CallSimWorld, node: NodeId) {
    for acknowledged in
        world.state().checks.acknowledged.values_mut().filter(|a| a.coordinator == node)
    {
        acknowledged.coordinator_was_lost = true;
    }
}

fn isolate(world: &CallSimWorld, node: NodeId, inward: bool, outward: bool) {
    let mut state = world.state();
    let ids: Vec<NodeId> = state.processes.keys().copied().collect();
    state.network.paths.isolate(node, &ids, inward, outward);
}

fn pause_node(world: &Arc<CallSimWorld>, node: NodeId, length: Duration) {
    let Some(process) = world.state().processes.get(&node).cloned() else { return };
    if !process.is_running() {
        return;
    }
    process.set_paused(true);
    world.state().checks.on_paused(node, length);
    let world = world.clone();
    tokio::spawn(async move {
        tokio::time::sleep(length).await;
        process.set_paused(false);
        world.tick();
    });
}

/// Simulates SIGTERM, followed by an immediate restart.
fn restart_gracefully(world: &Arc<CallSimWorld>, id: NodeId, grace: Duration) {
    let Some(node) = world.state().nodes.get(&id).cloned() else { return };
    let world = world.clone();
    node.process.spawn(Box::pin(async move {
        node.service.drain(grace).await;
        world.kill(id);
        world.start(id);
        let checks = &mut world.state().checks;
        checks.last_fault = checks.last_fault.max(Some(now()));
    }));
}

fn lose_power(world: &Arc<CallSimWorld>) {
    let ids: Vec<NodeId> = world.state().processes.keys().copied().collect();
    ids.into_iter().for_each(|id| world.kill(id));
    start_all(world);
}

fn start_all(world: &Arc<CallSimWorld>) {
    let ids: Vec<NodeId> = world.state().processes.keys().copied().collect();
    ids.into_iter().for_each(|id| world.start(id));
}

/// Heals all faults, and checks that every call completes and leaks nothing.
pub async fn heal(world: &Arc<CallSimWorld>) -> Result<(), Violation> {
    world.state().network.paths.heal();
    start_all(world);
    let from = now();
    let settle = if world.setup.impatient_clients {
        RECOVERY_TIMEOUT
    } else {
        RECOVERY_TIMEOUT + Duration::from_secs(45)
    };
    while now() < from + settle {
        tokio::time::sleep(Duration::from_millis(500)).await;
        check(world)?;
        let idle = {
            let state = world.state();
            state.checks.open.is_empty()
                && state.nodes.values().all(|node| node.service.records.active_call_count() == 0)
        };
        if !world.setup.impatient_clients && idle {
            break;
        }
    }
    check_records(world).await?;
    // Outputs are released by polling, some time after their parents have completed.
    tokio::time::sleep(Duration::from_secs(1)).await;
    check(world)?;
    let state = world.state();
    if !state.locks.parties.is_empty() {
        return Err(violation!("locks or waits are left: {:?}", state.locks.parties));
    }
    state.checks.check_final_state(&state.nodes)
}

/// Looks up every acknowledged call on every node.
async fn check_records(world: &Arc<CallSimWorld>) -> Result<(), Violation> {
    let calls: Vec<_> = {
        let state = world.state();
        state.checks.acknowledged.iter().map(|(call, a)| (*call, a.deadline)).collect()
    };
    let nodes = world.state().nodes.clone();
    for (call, deadline) in calls {
        for node in nodes.values() {
            let record = node.service.records.record(call).await;
            match record {
                Ok(record) if record.phase != CallPhase::Done => {
                    return Err(violation!(
                        "{call} has not ended for {}: {record:?}",
                        node.process.node
                    ));
                }
                Ok(record) => world.check_record(node, record).await,
                Err(error) if error.code == Errno::NoEnt => {
                    check_missing_record(world, call, deadline)?
                }
                Err(error) => return Err(violation!("{call} cannot be asked about: {error}")),
            }
        }
    }
    Ok(())
}

/// A durable record is never lost. A non-durable one may expire, or be lost with its holders.
fn check_missing_record(
    world: &CallSimWorld,
    call: faasm_types::id::CallId,
    deadline: Instant,
) -> Result<(), Violation> {
    let state = world.state();
    let old = now() > deadline + Duration::from_secs(80);
    let acknowledged = state.checks.acknowledged.get(&call);
    let is_durable = acknowledged.is_some_and(|acknowledged| acknowledged.is_durable);
    if !is_durable && (old || state.checks.last_fault.is_some()) {
        return Ok(());
    }
    Err(violation!("{call} was acknowledged, but no node knows it"))
}
