//! Deterministic simulation of actors, in virtual time and from a seed.
//!
//! Each node runs the product's [`ActorNode`](crate::ActorNode). The network, the sessions, the
//! store and the guests are simulated. The injected faults are:
//! - lost, delayed and reordered messages, lost responses, partitions, and the loss of the quorum;
//! - paused, crashed and draining nodes, power failures, and skewed clocks;
//! - writes that are rejected, or that time out and may take effect much later;
//! - a lack of memory, and spills that fail;
//! - traps, also of alarms and one-way messages with and without retries;
//! - failed starts and upgrades, evictions, moves, cancellations and deletions.
//!
//! The [`invariants`] are checked throughout, and again after all faults are healed.
//!
//! `FAASM_SEED=7 ./scripts/test actors::sim` replays one seed.
//! `FAASM_SIM_SEEDS=5000` sets the number of seeds.

mod backup;
mod chaos;
mod clients;
mod guests;
mod invariants;
mod scenarios;
pub(crate) mod spill;
mod store;
mod world;

use faasm_harness::{Violation, assert_seeds_pass, catch_violation, first_failure};

use self::world::{PlantedBug, World};

/// The default number of seeds.
const SEEDS: u64 = 200;
/// A planted bug must be detected within this many seeds.
const PLANTED_BUG_SEEDS: u64 = 200;
/// The bytes for a few senders and replies, so that actors spill, hold back clients and hibernate.
const SCARCE_MEMORY: u64 = 6 << 10;

/// Runs one seed: faults, healing, and the restore of a backup from among the faults. Returns the number of events.
fn run(seed: u64, bug: Option<PlantedBug>) -> Result<u64, Violation> {
    catch_violation(|| {
        let mut world = World::new(seed, bug);
        if seed % 4 == 3 {
            world.memory_capacity = SCARCE_MEMORY;
        }
        chaos::inject_faults(&mut world);
        world.memory_capacity = u64::MAX;
        world.settle();
        world.restore();
        world.settle();
        Ok(world.scheduled)
    })
}

#[test]
fn no_schedule_of_failures_breaks_an_invariant() {
    assert_seeds_pass("actors::sim::no_schedule", SEEDS, |seed| run(seed, None));
}

#[test]
fn a_seed_replays_the_same_run() {
    assert_eq!(run(3, None), run(3, None));
    assert_ne!(run(3, None), run(4, None));
}

fn assert_detected(bug: PlantedBug, expected: &[&str]) {
    let (seed, reason) = first_failure(0..PLANTED_BUG_SEEDS, |seed| run(seed, Some(bug)))
        .expect("some seed should detect the planted bug");
    let fits = expected.iter().any(|what| reason.0.contains(what));
    assert!(fits, "seed {seed} found something else: {reason}");
}

#[test]
fn a_claim_of_a_live_owners_actor_is_found() {
    assert_detected(PlantedBug::ClaimsFromLiveOwner, &["two activations"]);
}

#[test]
fn an_owner_that_ignores_its_lease_is_found() {
    assert_detected(PlantedBug::IgnoresLease, &["two activations"]);
}

#[test]
fn a_reply_before_its_commit_is_found() {
    assert_detected(PlantedBug::RepliesBeforeCommit, &["before its commit"]);
}

#[test]
fn a_commit_without_fencing_is_found() {
    assert_detected(
        PlantedBug::CommitsUnconditionally,
        &["two activations", "twice", "before its commit"],
    );
}

#[test]
fn an_actor_that_forgets_its_senders_is_found() {
    // The journal also has the alarm and the outbox, whose loss some seeds find first.
    let mut violations =
        (0..PLANTED_BUG_SEEDS).filter_map(|seed| run(seed, Some(PlantedBug::ForgetsJournal)).err());
    assert!(violations.any(|reason| reason.0.contains("twice")));
}

#[test]
fn a_mailbox_that_admits_gaps_is_found() {
    assert_detected(PlantedBug::AdmitsGaps, &["out of order", "skipped"]);
}

#[test]
fn a_volatile_actor_that_rewinds_is_found() {
    assert_detected(PlantedBug::KeepsStaleCheckpoint, &["rewound"]);
}

#[test]
fn a_turn_that_repeats_its_calls_is_found() {
    assert_detected(PlantedBug::OmitsCallKeys, &["twice"]);
}

#[test]
fn a_backup_that_does_not_wait_for_all_nodes_to_hold_their_writes_is_found() {
    assert_detected(PlantedBug::CutsWithoutHold, &["one-way messages"]);
}

#[test]
fn an_alarm_without_a_wake_up_is_found() {
    assert_detected(PlantedBug::SchedulesNoWake, &["never fired", "one-way messages"]);
}
