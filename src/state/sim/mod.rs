//! Deterministic simulation of the global tier, in virtual time and from a seed.
//!
//! The client, the driver, the replicas, the store, raft-engine, the repairs, the shard table and its
//! planner are the real code. Only what lies behind the [ports](crate::ports) and the
//! [file system](crate::store::disk) is simulated.
//!
//! | Modules | Purpose |
//! |---|---|
//! | `executor`, `engine_cache` | The order of the tasks |
//! | `disk`, `network`, `consensus` | The surroundings of a node |
//! | `node`, `world` | The processes, and the cluster that a seed describes |
//! | `workload`, `model`, `history` | The operations, and whether they are linearizable |
//! | `faults`, `damage`, `scenarios` | What goes wrong |
//! | `checks` | What must hold afterwards |
//!
//! `FAASM_SEED=7 ./scripts/test state::sim` replays one seed with the nodes' logs, and
//! `FAASM_SIM_SEEDS=5000` sets the number of seeds.

mod checks;
mod consensus;
mod damage;
pub mod disk;
mod engine_cache;
mod executor;
mod faults;
mod history;
mod model;
mod network;
mod node;
mod scenarios;
mod workload;
mod world;

use faasm_harness::{Violation, assert_seeds_pass, first_failure, setting};
use faasm_wire::protocol::PROTOCOL_0_5;
use tracing::subscriber::DefaultGuard;

use self::damage::Disaster;
use self::world::{SimConfig, SimWorld, simulate};

/// The default numbers of seeds: for random faults, and for each disaster.
const SEEDS: u64 = 150;
const DISASTER_SEEDS: u64 = 15;

/// Prefers tmpfs, because the engine syncs the directories in it.
fn temporary_directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn log_if_replaying() -> Option<DefaultGuard> {
    let subscriber = tracing_subscriber::fmt().without_time().with_target(false).with_ansi(false);
    let subscriber = subscriber.with_max_level(tracing::Level::DEBUG).with_test_writer().finish();
    setting("FAASM_SEED").map(|_| tracing::subscriber::set_default(subscriber))
}

fn run(seed: u64) -> Result<u64, Violation> {
    simulate(seed, SimConfig::random(seed), scenarios::random_faults)
}

/// A random cluster with this many nodes, at the newest protocol version.
fn cluster_of(nodes: u64, seed: u64) -> SimConfig {
    SimConfig { nodes, version: PROTOCOL_0_5, ..SimConfig::random(seed) }
}

/// Alternates between the sizes.
fn assert_survives(test: &str, disaster: Disaster, sizes: &[u64]) {
    assert_seeds_pass(test, DISASTER_SEEDS, |seed| {
        let config = cluster_of(sizes[seed as usize % sizes.len()], seed);
        simulate(seed, config, |world| scenarios::disaster(world, disaster))
    });
}

#[test]
fn random_faults_lose_nothing() {
    assert_seeds_pass("state::sim::random_faults", SEEDS, run);
}

#[test]
fn damage_in_different_places_of_every_replica_is_repaired() {
    assert_survives("state::sim::damage_in", Disaster::ScatteredDamage, &[3, 3, 2, 1]);
}

#[test]
fn damaged_logs_on_all_nodes_lose_nothing() {
    assert_survives("state::sim::damaged_logs", Disaster::AllLogs, &[3, 3, 2, 1]);
}

#[test]
fn records_without_an_intact_copy_fail_only_their_items() {
    assert_survives("state::sim::records_without", Disaster::AllRecords, &[1, 3, 1, 2]);
}

#[test]
fn a_value_without_an_intact_copy_fails_alone() {
    assert_survives("state::sim::a_value_without", Disaster::LostValue, &[1, 3]);
}

#[test]
fn truncated_logs_wait_for_the_intact_one() {
    assert_survives("state::sim::truncated_logs", Disaster::IntactNodeReturnsLast, &[3]);
}

#[test]
fn an_imported_replica_does_not_serve_before_it_has_caught_up() {
    assert_survives("state::sim::an_imported", Disaster::SourceLostAfterImport, &[3]);
}

#[test]
fn a_replica_that_was_replaced_still_supplies_the_last_copy() {
    assert_survives("state::sim::a_replica_that", Disaster::IntactReplicaMoved, &[4, 5]);
}

#[test]
fn values_can_be_read_and_deleted_without_free_inodes() {
    assert_seeds_pass("state::sim::values_can_be_read", 4, |seed| {
        simulate(seed, cluster_of(1 + seed % 2 * 2, seed), scenarios::exhaust_inodes)
    });
}

#[test]
fn a_failed_removal_of_a_replica_is_repeated() {
    assert_seeds_pass("state::sim::a_failed_removal", 4, |seed| {
        simulate(seed, cluster_of(4, seed), scenarios::drain_full_disk)
    });
}

#[test]
fn five_nodes_that_lose_two_commit_again_within_ten_seconds() {
    assert_seeds_pass("state::sim::five_nodes", 4, |seed| {
        simulate(seed, cluster_of(5, seed), scenarios::lose_two_of_five)
    });
}

#[test]
fn a_seed_replays_the_same_run() {
    assert_seeds_pass("state::sim::a_seed_replays", 6, |seed| {
        let digest = run(seed)?;
        assert_eq!(run(seed)?, digest, "seed {seed} has taken another course");
        Ok(())
    });
    assert_ne!(run(0), run(1), "different runs should have different digests");
}

/// Checks that the simulation detects a bug in the surroundings of the nodes.
fn assert_detected(inject: fn(&SimWorld), expected: &str) {
    let run = |seed| {
        let result = simulate(seed, cluster_of(3, seed), |world| {
            inject(&world);
            scenarios::random_faults(world)
        });
        result.or_else(|found| if found.0.contains(expected) { Err(found) } else { Ok(0) })
    };
    let mut seeds = (0..SEEDS).step_by(4);
    let found = seeds.find_map(|first| first_failure(first..first + 4, run));
    assert!(found.is_some(), "no seed has detected the bug");
}

#[test]
fn a_primary_that_serves_without_a_lease_is_found() {
    let inject = |world: &SimWorld| world.cluster.raft.faults.lock().leases_never_expire = true;
    assert_detected(inject, "not linearizable");
}

#[test]
fn a_disk_that_ignores_syncs_is_found() {
    let inject = |world: &SimWorld| {
        world.nodes.iter().for_each(|node| node.disk.lock().faults.ignores_syncs = true);
    };
    assert_detected(inject, "not healthy");
}
