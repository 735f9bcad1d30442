//! Deterministic simulation of a cluster of [`ConsensusCore`](super::core::ConsensusCore)s, in
//! virtual time and from a seed.
//!
//! Messages are lost, duplicated, delayed and reordered. Links fail in one or both directions.
//! Nodes pause, crash with the loss of unsynced writes, and restart, and their clocks drift. In
//! three of four seeds, nodes also join, drain, are removed and lose their disks. The safety
//! properties in [`invariants`] are checked after each step. At the end, all faults are healed and
//! liveness is checked.
//!
//! `FAASM_SEED=7 ./scripts/test consensus::sim` replays one seed, and `FAASM_SIM_SEEDS=5000` sets
//! the number of seeds.

mod chaos;
mod describe;
mod disk;
mod invariants;
mod lifecycle;
mod lockers;
mod operator;
mod setup;
mod worker_tests;
mod world;

use faasm_harness::{
    Violation, assert_seeds_pass, catch_violation, first_failure, setting, violation,
};

use setup::ConsensusSimSetup;
use world::ConsensusSimWorld;

/// Seeds tried by default: half a minute on two cores in a debug build.
const DEFAULT_SEEDS: u64 = 1_000;
/// The number of seeds within which an injected bug must be found.
const INJECTED_BUG_SEEDS: u64 = 200;

/// Runs one seed: faults, then healing. Returns a digest of the run.
fn run(seed: u64, setup: ConsensusSimSetup) -> Result<u64, Violation> {
    // raft-rs panics when one of its own invariants is violated.
    catch_violation(|| {
        let mut world = ConsensusSimWorld::new(seed, setup);
        match chaos::inject_faults(&mut world).and_then(|()| chaos::heal(&mut world)) {
            Ok(()) => Ok(world.digest()),
            Err(reason) => Err(violation!("{reason}{}", world.describe())),
        }
    })
}

#[test]
fn no_schedule_of_failures_violates_an_invariant() {
    assert_seeds_pass("consensus::sim::no_schedule", DEFAULT_SEEDS, |seed| {
        run(seed, ConsensusSimSetup::for_seed(seed))
    });
}

#[test]
fn a_node_that_loses_its_disk_while_it_joins_does_not_replace_its_predecessor() {
    let outcomes = [621, 638].map(|seed| run(seed, ConsensusSimSetup::for_seed(seed)));
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:#?}");
}

/// After the leader is killed, a survivor's proposal is applied and the dead node's session ends
/// within 8 s of virtual time.
#[test]
fn within_8_seconds_of_a_leader_crash_the_cluster_recovers() {
    for seed in setting("FAASM_SEED").map_or(0..100, |seed| seed..seed + 1) {
        let mut world = ConsensusSimWorld::new(seed, ConsensusSimSetup::default());
        let took = chaos::kill_the_leader(&mut world).unwrap_or_else(|reason| {
            panic!("{reason}\nreplay it: FAASM_SEED={seed} ./scripts/test consensus::sim::within")
        });
        assert!(took < 8_000_000, "seed {seed} took {took} µs");
    }
}

/// No session is lost when each sync takes about two seconds.
#[test]
fn on_very_slow_disks_sessions_are_opened_and_kept() {
    for seed in setting("FAASM_SEED").map_or(0..10, |seed| seed..seed + 1) {
        let mut world = ConsensusSimWorld::new(
            seed,
            ConsensusSimSetup { sync: (1_500_000, 2_500_000), ..ConsensusSimSetup::default() },
        );
        chaos::run_on_slow_disks(&mut world).unwrap_or_else(|reason| {
            panic!("{reason}\nreplay it: FAASM_SEED={seed} ./scripts/test consensus::sim::on_very")
        });
    }
}

#[test]
fn a_seed_replays_the_same_run() {
    let digest = |seed| run(seed, ConsensusSimSetup::for_seed(seed)).unwrap();
    assert_eq!(digest(3), digest(3));
    assert_ne!(digest(3), digest(4), "different seeds should have different digests");
}

/// Checks that the simulation detects real bugs. A disk that reports a sync too early is equivalent
/// to sending a vote or an acknowledgement before it is durable.
#[test]
fn a_disk_that_lies_is_found() {
    let setup = ConsensusSimSetup { disks_lie: true, ..ConsensusSimSetup::default() };
    assert!(
        first_failure(0..INJECTED_BUG_SEEDS, |seed| run(seed, setup)).is_some(),
        "the bug was not detected in {INJECTED_BUG_SEEDS} seeds"
    );
}

/// With more than the tolerated 10 % of clock drift, a node relies on a session that has ended.
#[test]
fn clocks_that_run_too_far_apart_are_found() {
    let setup = ConsensusSimSetup { clock_drift_percent: 40, ..ConsensusSimSetup::default() };
    let found = first_failure(0..INJECTED_BUG_SEEDS, |seed| run(seed, setup));
    let reason = found.expect("some seed should detect the drift").1;
    assert!(reason.0.contains("still considers it live"), "found something else: {reason}");
}
