//! Collectives.

use faasm_testkit::ranks::Ranks;

/// Small sizes, a power of two, and a size that is not one.
const SIZES: [u32; 6] = [1, 2, 3, 5, 8, 17];

#[test]
fn data_movement_collectives_work_in_all_forms() {
    let node = Ranks::new();
    SIZES.iter().for_each(|ranks| node.passes("mpi/coll_moves", *ranks));
}

#[test]
fn reductions_work_in_all_forms() {
    let node = Ranks::new();
    SIZES.iter().for_each(|ranks| node.passes("mpi/coll_reduce", *ranks));
}

#[test]
fn user_defined_operations_are_applied_in_rank_order() {
    let node = Ranks::new();
    SIZES.iter().for_each(|ranks| node.passes("mpi/coll_user", *ranks));
}

#[test]
fn nonblocking_and_persistent_collectives_work() {
    let node = Ranks::new();
    SIZES.iter().for_each(|ranks| node.passes("mpi/coll_later", *ranks));
}

#[test]
fn errors_are_found_before_anything_is_sent() {
    let node = Ranks::new();
    [1, 3].iter().for_each(|ranks| node.passes("mpi/coll_errors", *ranks));
}

#[test]
fn collectives_support_derived_datatypes() {
    let node = Ranks::new();
    [1, 2, 5, 8].iter().for_each(|ranks| node.passes("mpi/coll_types", *ranks));
}

#[test]
fn intercommunicator_collectives_work() {
    let node = Ranks::new();
    [2, 3, 8, 17].iter().for_each(|ranks| node.passes("mpi/coll_inter", *ranks));
}

#[test]
fn neighbourhood_collectives_work() {
    let node = Ranks::new();
    SIZES.iter().for_each(|ranks| node.passes("mpi/coll_neighbour", *ranks));
}

#[test]
fn operations_accept_the_datatypes_that_the_standard_lists() {
    let node = Ranks::new();
    [1, 3].iter().for_each(|ranks| node.passes("mpi/coll_ops", *ranks));
    Ranks::without_shared_memory().passes("mpi/coll_ops", 3);
}

#[test]
fn collectives_write_exactly_their_buffers() {
    let node = Ranks::new();
    [1, 2, 3].iter().for_each(|ranks| node.passes("mpi/coll_every", *ranks));
    Ranks::without_shared_memory().passes("mpi/coll_every", 4);
}

#[test]
fn a_wrong_length_affects_only_one_of_many_concurrent_collectives() {
    let node = Ranks::new();
    [1, 2, 3, 8].iter().for_each(|ranks| node.passes("mpi/coll_storm", *ranks));
    let node = Ranks::without_shared_memory();
    [2, 4, 7].iter().for_each(|ranks| node.passes("mpi/coll_storm", *ranks));
}

#[test]
fn small_collectives_mix_with_large_and_nonblocking_ones() {
    let node = Ranks::new();
    [2, 3, 8].iter().for_each(|ranks| node.passes("mpi/coll_small", *ranks));
}

#[test]
fn a_revocation_or_an_exit_interrupts_small_collectives() {
    let outcomes = Ranks::new().run("mpi/coll_interrupted", 3, &[]);
    for outcome in &outcomes[1..] {
        assert_eq!(outcome.result, Ok(0), "{}", String::from_utf8_lossy(&outcome.log));
    }
}

#[test]
fn collectives_over_messages_match_those_over_shared_memory() {
    let node = Ranks::without_shared_memory();
    let programs = ["moves", "reduce", "user", "later", "errors", "types", "neighbour"];
    for program in programs.map(|program| format!("mpi/coll_{program}")) {
        [2, 3, 8, 11].iter().for_each(|ranks| node.passes(&program, *ranks));
    }
}

#[test]
fn collectives_do_not_wait_for_an_exited_rank() {
    let outcomes = Ranks::new().run("mpi/coll_failure", 4, &[]);
    for outcome in &outcomes[..3] {
        assert_eq!(outcome.result, Ok(0), "{}", String::from_utf8_lossy(&outcome.log));
    }
}
