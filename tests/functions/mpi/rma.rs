//! One-sided communication, on one node and on several.

use faasm_testkit::ranks::Ranks;

/// Runs a program with three ranks on one node, and with four on three nodes.
fn passes_everywhere(program: &str) {
    Ranks::new().passes(program, 3);
    let mut nodes = Ranks::linked(3);
    nodes.place(&[1, 2, 1, 3]);
    nodes.passes(program, 4);
}

#[test]
fn every_synchronisation_mode_works_on_every_flavour_of_window() {
    passes_everywhere("mpi/rma_sync");
    Ranks::new().passes("mpi/rma_sync", 1);
}

#[test]
fn shared_and_exclusive_locks_neither_deadlock_nor_starve() {
    let mut nodes = Ranks::linked(3);
    for placement in [[1, 1, 1, 1], [1, 2, 3, 1]] {
        nodes.place(&placement);
        nodes.passes("mpi/rma_locks", 4);
    }
    // More targets than `MPI_Win_lock_all` requests at once.
    nodes.place(&[&[1][..], &[2; 35]].concat());
    nodes.passes_with("mpi/rma_locks", 36, &["2"]);
}

#[test]
fn datatypes_and_operations_give_the_same_results_as_local_ones() {
    passes_everywhere("mpi/rma_data");
}

#[test]
fn shared_windows_attributes_and_hints_work() {
    passes_everywhere("mpi/rma_windows");
}

#[test]
fn invalid_calls_report_their_error_class_and_change_nothing() {
    passes_everywhere("mpi/rma_errors");
}

#[test]
fn operations_complete_while_the_target_computes() {
    passes_everywhere("mpi/rma_progress");
}

#[test]
fn threads_use_windows_concurrently() {
    passes_everywhere("mpi/rma_threads");
}

#[test]
fn a_lost_rank_fails_the_ranks_that_wait_for_it() {
    let mut nodes = Ranks::linked(3);
    for placement in [[1, 1, 1, 1], [1, 2, 1, 3], [1, 2, 3, 1]] {
        nodes.place(&placement);
        let mut outcomes = nodes.run("mpi/rma_failure", 4, &[]);
        outcomes.pop();
        for outcome in outcomes {
            assert_eq!(outcome.result, Ok(0), "{}", String::from_utf8_lossy(&outcome.log));
        }
    }
}

#[test]
fn operations_count_as_traffic_in_the_direction_of_their_data() {
    let mut nodes = Ranks::linked(2);
    for placement in [[1, 1], [1, 2]] {
        nodes.place(&placement);
        nodes.passes("mpi/rma_progress", 2);
        let mut traffic = nodes.traffic();
        traffic.retain(|pair| pair.messages >= 50 && pair.bytes >= 50 * 4);
        assert_eq!(traffic.len(), 2, "50 operands and results should be counted: {traffic:?}");
    }
}
