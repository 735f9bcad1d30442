//! The courses that a run can take.

use std::time::Duration;

use faasm_harness::{Violation, violation};
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::OpRejection;
use rand::Rng;
use rand::seq::IndexedRandom;
use rustix::io::Errno;
use tokio::time::{sleep, timeout};

use super::damage::Disaster;
use super::disk::CrashKind;
use super::faults::FaultKind;
use super::model::ModelOp;
use super::workload::{destination, random_bytes};
use super::world::SimWorld;
use crate::global::StateError;

const ROUNDS: usize = 2;
const FAULTS_PER_ROUND: usize = 10;
/// Longer than a checkpoint, once the cluster version allows one in the new format.
const UPGRADE_DURATION: Duration = Duration::from_secs(7);

/// Several rounds, each with random faults or a disaster, and each followed by the checks.
pub async fn random_faults(mut world: SimWorld) -> Result<(), Violation> {
    world.heal_and_check().await?;
    for _ in 0..ROUNDS {
        world.run_for(8_000).await;
        let disaster = world.survivable_disasters().choose(&mut world.rng).copied();
        match disaster.filter(|_| world.rng.random_ratio(1, 3)) {
            Some(disaster) => world.cause(disaster).await,
            None => inject_faults(&mut world).await,
        }
        world.heal_and_check().await?;
        if !world.repairs() && world.rng.random() {
            world.cluster.raft.append(|state| state.version = PROTOCOL_0_5);
            sleep(UPGRADE_DURATION).await;
        }
    }
    let completed = world.workload.state.lock().completed;
    assert!(completed > 20, "only {completed} operations have completed");
    Ok(())
}

/// Injects faults of a few kinds, because all kinds at once would mostly keep the cluster down.
async fn inject_faults(world: &mut SimWorld) {
    let count = world.pick(&[1, 2, 3, 6]);
    let mut kinds: Vec<_> =
        FaultKind::ALL.choose_multiple(&mut world.rng, count).copied().collect();
    kinds.push(FaultKind::Crash);
    let damage_at = world.rng.random_range(0..2 * FAULTS_PER_ROUND);
    for step in 0..FAULTS_PER_ROUND {
        if step == damage_at && world.nodes.len() > 1 {
            world.damage_one_node().await;
        }
        let kind = world.pick(&kinds);
        world.inject(kind).await;
        let duration = world.pick(&[100, 2_000, 8_000]);
        world.run_for(duration).await;
        world.heal(0.5);
    }
}

/// One disaster on a cluster that has just been written to.
pub async fn disaster(mut world: SimWorld, disaster: Disaster) -> Result<(), Violation> {
    world.heal_and_check().await?;
    world.run_for(15_000).await;
    world.cause(disaster).await;
    world.heal_and_check().await
}

/// Creates values until the inodes run out. All of them can then still be read and deleted.
pub async fn exhaust_inodes(mut world: SimWorld) -> Result<(), Violation> {
    world.heal_and_check().await?;
    world.workload.state.lock().is_paused = true;
    for node in &world.nodes {
        let mut disk = node.disk.lock();
        disk.faults.inode_limit = Some(disk.tree.used_inodes() + 100);
    }
    let node = world.random_node().running().expect("the node should be running");
    let mut created = Vec::new();
    loop {
        let key = world.workload.new_key();
        let append = ModelOp::Append(vec![random_bytes(5_000, &mut world.rng)]);
        match world.perform(&node, &key, append).await {
            Ok(()) => created.push(key),
            Err(StateError::Rejected(OpRejection::NoSpace)) => break,
            Err(error) => {
                return Err(violation!("a write without inodes has failed with: {error}"));
            }
        }
    }
    for key in &created {
        for op in [ModelOp::Read, ModelOp::Delete] {
            let performed = world.perform(&node, key, op).await;
            performed.map_err(|error| violation!("{key} is unusable without inodes: {error}"))?;
        }
    }
    world.heal_and_check().await
}

/// Drains a node that cannot write to its disk. It must delete its replicas once it can.
pub async fn drain_full_disk(mut world: SimWorld) -> Result<(), Violation> {
    world.heal_and_check().await?;
    let state = world.cluster.raft.state();
    let (_, entry) = state.table.iter().next().expect("there is a shard");
    let node = world.node(entry.owner).clone();
    node.disk.lock().faults.error = Some((Errno::NOSPC, 1.0));
    world.cluster.raft.faults.lock().draining.insert(node.id);
    sleep(Duration::from_secs(30)).await;
    world.heal_and_check().await
}

/// Kills two replicas of a shard in a cluster of five nodes. Every shard must commit writes again
/// within ten seconds, while both stay down.
pub async fn lose_two_of_five(mut world: SimWorld) -> Result<(), Violation> {
    world.heal_and_check().await?;
    let state = world.cluster.raft.state();
    let (_, entry) = state.table.iter().next().expect("there is a shard");
    for victim in entry.in_sync.choose_multiple(&mut world.rng, 2) {
        world.node(*victim).crash(CrashKind::Kill);
    }
    let node = world.nodes.iter().find_map(|node| node.running()).expect("three nodes are left");
    let write_to_each_shard = async {
        for shard in world.shards() {
            let mut keys = std::iter::repeat_with(|| world.workload.new_key());
            let key = keys.find(|key| key.shard() == shard).expect("the iterator is endless");
            let to = destination(&key, Duration::from_secs(60));
            world.workload.perform(&node.client, &to, ModelOp::Create { len: 1 }).await?;
        }
        Ok::<(), StateError>(())
    };
    let written = timeout(Duration::from_secs(10), write_to_each_shard).await;
    if written != Ok(Ok(())) {
        return Err(violation!("writes do not resume: {written:?}"));
    }
    drop(node);
    world.heal_and_check().await
}
