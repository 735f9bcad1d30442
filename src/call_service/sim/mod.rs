//! A deterministic simulation of whole clusters in one process and in virtual time. Calls, records
//! and schedulers are the production code; the network, sessions and instances are simulated.
//!
//! The seed determines the faults: messages are delayed, or lost with their connection; links are
//! partitioned in one or both directions; nodes pause, shut down, lose power and restart; clients
//! cancel and disconnect. The properties in [`invariants`] are checked throughout. At the end all
//! faults are healed, and every call must have completed and released its resources.
//!
//! `FAASM_SEED=7 ./scripts/test call_service::sim` replays one seed, and `FAASM_SIM_SEEDS=5000`
//! runs that many.

mod call_store;
mod cancel_descendants;
mod chaos;
mod clients;
mod deadlines;
mod durable_calls;
mod early_cancel;
mod functions;
mod guests;
mod handover;
mod idle_nodes;
mod invariants;
mod locks;
mod network;
mod ports;
mod process;
mod schedules;
mod scheduling;
mod sessions;
mod spawns;
mod upgrade;
mod world;

use std::time::{Duration, Instant};

use faasm_harness::{Violation, assert_seeds_pass, catch_violation, setting, violation};

use world::{CallFault, CallSimSetup, CallSimWorld};

const DEFAULT_SEEDS: u64 = 800;
/// The default number of seeds that are run twice to check determinism.
const REPLAYS: u64 = 12;
/// An injected bug must be found within this many seeds.
const INJECTED_BUG_SEEDS: u64 = 100;

/// The true time, from which the nodes' clocks drift.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Of every eight seeds, one has neither faults nor impatient clients, and one has no faults. A
/// third of the seeds finalize an upgrade, mostly during the faults.
fn setup(seed: u64, bug: Option<CallFault>) -> CallSimSetup {
    CallSimSetup {
        faults: seed % 8 > 1,
        impatient_clients: !seed.is_multiple_of(8),
        finalize_after: (seed % 3 == 2).then(|| Duration::from_secs(seed % 17)),
        injected_bug: bug,
    }
}

/// Runs one seed: faults, then recovery. Returns a digest of all events.
fn run(seed: u64, bug: Option<CallFault>) -> Result<u64, Violation> {
    catch_violation(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .map_err(|error| violation!("{error}"))?;
        runtime.block_on(async {
            let world = CallSimWorld::new(seed, setup(seed, bug));
            let mut done = chaos::inject_faults(&world).await;
            if done.is_ok() {
                done = chaos::heal(&world).await;
            }
            world.close();
            done.map(|()| world.digest())
        })
    })
}

#[test]
fn every_call_ends_once_and_leaves_nothing() {
    assert_seeds_pass("call_service::sim::every_call", DEFAULT_SEEDS, |seed| run(seed, None));
}

#[test]
fn a_seed_replays_the_same_run() {
    for seed in 0..setting("FAASM_SIM_REPLAYS").unwrap_or(REPLAYS) {
        assert_eq!(run(seed, None), run(seed, None), "seed {seed}");
    }
    assert_ne!(run(3, None), run(4, None), "the digest tells runs apart");
}

/// Checks that the simulation detects an injected bug.
fn assert_detected(bug: CallFault, expected: &str) {
    let found = (0..INJECTED_BUG_SEEDS).find_map(|seed| run(seed, Some(bug)).err());
    let reason = found.expect("no seed noticed it");
    assert!(reason.0.contains(expected), "found something else: {reason}");
}

#[test]
fn a_node_that_starts_calls_without_a_session_is_found() {
    assert_detected(CallFault::SessionNeverExpires, "which has no session");
}

#[test]
fn a_cancel_that_is_not_passed_on_is_found() {
    assert_detected(CallFault::CancelsDropped, "its root was cancelled");
}

#[test]
fn an_instance_that_ends_without_telling_is_found() {
    assert_detected(CallFault::OutcomesDropped, "");
}

#[test]
fn a_deadlock_that_is_not_reported_across_nodes_is_found() {
    // A child fails in a run without faults.
    assert_detected(CallFault::WaitsNotReported, "ended with Ok(255)");
}

#[test]
fn locks_that_outlive_their_call_are_found() {
    assert_detected(CallFault::LocksNotReleased, "");
}

#[test]
fn a_node_that_returns_a_call_after_running_it_is_found() {
    assert_detected(CallFault::StartedCallsReturned, "has no retries, but runs again");
}

#[test]
fn a_node_that_ignores_reservations_is_found() {
    assert_detected(CallFault::ReservationsDropped, "are reserved with");
}
