//! Deterministic simulation of shard replication, in virtual time and from a seed.
//!
//! The [replicas](super::replica::ShardReplica) are the real state machines. The network, the
//! disks, Raft's shard table and the values are simulated. The injected faults are:
//! - lost, duplicated and delayed messages, and one-way or two-way partitions;
//! - paused nodes, and crashes that lose unsynced writes;
//! - full disks, and truncated logs or wiped disks on one replica of a shard at a time;
//! - nodes that join and leave, and nodes that apply Raft's log late.
//!
//! The [`invariants`] are checked throughout. At the end all faults are healed, and every shard
//! must serve and converge within a time limit.
//!
//! `FAASM_SEED=7 ./scripts/test state::sim` replays one seed, and `FAASM_SIM_SEEDS=5000` sets the
//! number of seeds.

mod chaos;
mod clients;
mod disk;
mod driver;
mod invariants;
mod table;
mod world;

use faasm_harness::{Violation, assert_seeds_pass, catch_violation, first_failure};

use world::{InjectedStateBug, StateSimWorld};

/// The default number of seeds.
const SEEDS: u64 = 200;
/// An injected bug must be detected within this many seeds.
const INJECTED_BUG_SEEDS: u64 = 200;

/// Runs one seed: faults, and then healing. Returns a digest of all events.
fn run(seed: u64, bug: Option<InjectedStateBug>) -> Result<u64, Violation> {
    run_with(chaos::inject_fault, seed, bug)
}

fn run_with(
    inject: fn(&mut StateSimWorld),
    seed: u64,
    bug: Option<InjectedStateBug>,
) -> Result<u64, Violation> {
    catch_violation(|| {
        let mut world = StateSimWorld::new(seed, bug);
        chaos::inject_faults(&mut world, inject)?;
        chaos::heal(&mut world)?;
        Ok(world.digest())
    })
}

#[test]
fn no_schedule_of_failures_breaks_an_invariant() {
    assert_seeds_pass("state::sim::no_schedule", SEEDS, |seed| run(seed, None));
}

#[test]
fn lagging_shard_tables_break_no_invariant() {
    assert_seeds_pass("state::sim::lagging", SEEDS, |seed| {
        run_with(chaos::inject_raft_lag, seed, None)
    });
}

/// The primary's disk failed and lost a record that it had sent. A follower acknowledged the record
/// after the disk recovered, but before the primary restarted.
#[test]
fn a_primary_recovers_after_losing_a_replicated_record() {
    assert_eq!(run(70_023, None).err(), None);
}

/// A failed primary's promotions were all rejected, because the other member was down. When its
/// disk recovered, it still waited for the long backoff.
#[test]
fn a_primary_recovers_promptly_after_rejected_promotions() {
    assert_eq!(run(4_390, None).err(), None);
}

/// A node's session ended, another node was promoted, and the first node got a new session before
/// it had applied either change.
#[test]
fn a_session_counts_only_after_earlier_entries_are_applied() {
    assert_eq!(run(6_593, None).err(), None);
}

/// A follower had a stale tail that extended past the start of the primary's log, and was probed
/// forever.
#[test]
fn a_follower_whose_log_never_matches_is_rebuilt() {
    assert_eq!(run(69_738, None).err(), None);
}

#[test]
fn five_nodes_that_lose_two_commit_again_within_ten_seconds() {
    let worlds = (0..).map(|seed| (seed, StateSimWorld::new(seed, None)));
    for (seed, mut world) in worlds.filter(|(_, world)| world.nodes.len() == 5).take(6) {
        let outcome = chaos::lose_two_of_five(&mut world).and_then(|()| chaos::heal(&mut world));
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

#[test]
fn a_seed_replays_the_same_run() {
    let digest = |seed| run(seed, None).unwrap();
    assert_eq!(digest(3), digest(3));
    assert_ne!(digest(3), digest(4), "different runs should have different digests");
}

/// Checks that the simulation detects an injected bug, with one of the expected messages.
fn assert_detected(bug: InjectedStateBug, expected: &[&str]) {
    let (seed, reason) = first_failure(0..INJECTED_BUG_SEEDS, |seed| run(seed, Some(bug)))
        .expect("some seed should detect the injected bug");
    let fits = expected.iter().any(|what| reason.0.contains(what));
    assert!(fits, "seed {seed} found something else: {reason}");
}

#[test]
fn an_owner_that_serves_without_a_lease_is_found() {
    assert_detected(InjectedStateBug::NoLease, &["two primaries", "stale read"]);
}

#[test]
fn an_acknowledgement_before_the_sync_is_found() {
    assert_detected(InjectedStateBug::AckBeforeSync, &["is not durable"]);
}

#[test]
fn a_discard_that_relies_on_a_stale_table_is_found() {
    let run = |seed| run_with(chaos::inject_raft_lag, seed, Some(InjectedStateBug::NoBarrier));
    let (seed, reason) = first_failure(0..INJECTED_BUG_SEEDS, run)
        .expect("some seed should detect the injected bug");
    assert!(reason.0.contains("discards"), "seed {seed} found something else: {reason}");
}

#[test]
fn an_append_without_duplicate_detection_is_found() {
    assert_detected(InjectedStateBug::NoDedup, &["twice"]);
}
