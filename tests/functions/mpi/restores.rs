//! Programs give the same results when they move to new instances and nodes. With
//! `FAASM_MPI_RESTORES`, all other MPI tests do that too.

use faasm::instance::PollScope;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::ranks::{Ranks, RestoreSchedule};

use crate::toolchain::has_full_toolchain;

/// Asserts the number of restores, and that each rank prints what it does without them.
#[track_caller]
fn is_unaffected(program: &str, schedule: RestoreSchedule) {
    let mut nodes = Ranks::linked(2);
    nodes.place(&[1, 2, 1]);
    let job = nodes.run_restoring((program, &guest_bytes(program).into()), 3, &[], schedule);
    for (restored, expected) in job.outcomes.iter().zip(nodes.run(program, 3, &[])) {
        assert_eq!((&restored.result, &restored.log), (&Ok(0), &expected.log), "{program}");
    }
    assert_eq!(job.restores, schedule.count, "{program}: {:?}", job.skipped);
}

/// Runs a program that checks its own results, with four ranks on three nodes.
#[track_caller]
fn passes(nodes: &mut Ranks, program: &str, args: &[&str], schedule: RestoreSchedule) {
    let chosen = RestoreSchedule::from_environment();
    let wasm = guest_bytes(program).into();
    nodes.place(&[1, 2, 3, 1]);
    let job = nodes.run_restoring((program, &wasm), 4, args, chosen.unwrap_or(schedule));
    let results: Vec<_> = job.outcomes.iter().map(|it| (&it.result, &it.log)).collect();
    assert!(results.iter().all(|it| *it.0 == Ok(0)), "{program} {args:?}: {results:?}");
    match chosen {
        Some(chosen) => job.assert_follows(program, chosen),
        None => assert_eq!(job.restores, schedule.count, "{program} {args:?}: {:?}", job.skipped),
    }
}

#[test]
fn idle_polling_and_competing_ranks_are_stopped_and_restored() {
    let (mut nodes, schedule) = (Ranks::linked(3), RestoreSchedule { count: 12, growth: 1.05 });
    for pattern in ["idle", "halos", "sparse", "epochs", "counter", "ahead"] {
        // A round of these two is only one call.
        let rounds = if matches!(pattern, "idle" | "ahead") { "200" } else { "50" };
        passes(&mut nodes, "mpi/checkpoint_patterns", &[rounds, pattern], schedule);
    }
}

#[test]
fn ranks_are_restored_in_every_level_of_a_barrier() {
    let (mut nodes, program) = (Ranks::linked(3), "mpi/checkpoint_barriers");
    nodes.place(&[1, 2, 3].repeat(7));
    for polls in [PollScope::OuterLoops, PollScope::Anywhere] {
        nodes.polls = polls;
        let schedule = RestoreSchedule { count: 8, growth: 1.1 };
        let job = nodes.run_restoring((program, &guest_bytes(program).into()), 21, &[], schedule);
        assert!(job.outcomes.iter().all(|it| it.result == Ok(0)), "{:?}", job.outcomes);
        assert_eq!(job.restores, schedule.count, "{polls:?}: {:?}", job.skipped);
    }
}

#[test]
fn collectives_that_follow_a_barrier_are_restored() {
    let mut nodes = Ranks::linked(3);
    nodes.polls = PollScope::Anywhere;
    for pattern in ["halos", "ahead"] {
        passes(
            &mut nodes,
            "mpi/checkpoint_patterns",
            &["100", pattern],
            RestoreSchedule { count: 6, growth: 1.05 },
        );
    }
}

#[test]
fn files_that_several_nodes_share_are_restored() {
    let mut nodes = Ranks::with_shared_files(3);
    let schedule = RestoreSchedule { count: 6, growth: 1.2 };
    for program in ["io_files", "io_views", "io_shared", "io_datarep", "io_series"] {
        passes(&mut nodes, &format!("mpi/{program}"), &[], schedule);
    }
    passes(&mut nodes, "mpi/checkpoint_state", &["20", "rounds"], schedule);
}

#[test]
fn stacks_with_exceptions_jumps_and_vectors_are_restored() {
    if has_full_toolchain() {
        is_unaffected("mpi/checkpoint_stack", RestoreSchedule { count: 40, growth: 1.0 });
    }
}

#[test]
fn openmp_teams_and_waiting_threads_are_restored() {
    if has_full_toolchain() {
        is_unaffected("threads/omp_mpi_checkpoint", RestoreSchedule { count: 15, growth: 1.0 });
    }
}

#[test]
fn requests_communicators_datatypes_and_windows_are_restored() {
    is_unaffected("mpi/comm_nodes", RestoreSchedule { count: 3, growth: 1.0 });
    is_unaffected("mpi/types_send", RestoreSchedule { count: 6, growth: 1.1 });
    for program in ["mpi/p2p_modes", "mpi/rma_sync"] {
        is_unaffected(program, RestoreSchedule { count: 6, growth: 1.3 });
    }
}

#[test]
fn pending_messages_locks_shared_windows_and_files_are_restored() {
    is_unaffected("mpi/checkpoint_state", RestoreSchedule { count: 18, growth: 1.07 });
}

#[test]
fn restores_do_not_change_the_traffic() {
    let (mut nodes, program, args) =
        (Ranks::linked(2), "mpi/coll_traffic", ["allreduce", "1", "40"]);
    nodes.place(&[1, 1, 1, 1, 2, 2, 2, 2]);
    let messages = |nodes: &Ranks| nodes.traffic().iter().map(|pair| pair.messages).sum::<u64>();
    nodes.passes_with(program, 8, &args);
    let (expected, schedule) = (messages(&nodes), RestoreSchedule { count: 6, growth: 1.0 });
    let job = nodes.run_restoring((program, &guest_bytes(program).into()), 8, &args, schedule);
    assert_eq!((job.restores, messages(&nodes)), (schedule.count, expected));
}
