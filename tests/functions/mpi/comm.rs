//! Groups, communicators, attributes.

use faasm_testkit::ranks::Ranks;

const SIZES: [u32; 5] = [1, 2, 3, 8, 17];

#[test]
fn groups_are_created_compared_and_translated() {
    let node = Ranks::new();
    SIZES.into_iter().for_each(|ranks| node.passes("mpi/comm_groups", ranks));
}

#[test]
fn all_intracommunicator_constructors_work() {
    let node = Ranks::new();
    SIZES.into_iter().for_each(|ranks| node.passes("mpi/comm_make", ranks));
}

#[test]
fn two_groups_have_an_intercommunicator() {
    let node = Ranks::new();
    [2, 3, 5, 8, 17].into_iter().for_each(|ranks| node.passes("mpi/comm_inter", ranks));
}

#[test]
fn attribute_callbacks_copy_and_delete() {
    let node = Ranks::new();
    [1, 3, 8].into_iter().for_each(|ranks| node.passes("mpi/comm_attributes", ranks));
}

#[test]
fn finalize_deletes_the_attributes_of_comm_self() {
    let node = Ranks::new();
    let outcomes = node.run("mpi/comm_attributes", 2, &[]);
    for outcome in outcomes {
        assert!(String::from_utf8_lossy(&outcome.log).contains("all deleted"), "{outcome:?}");
    }
}

#[test]
fn nonblocking_duplicates_inherit_the_right_properties() {
    let node = Ranks::new();
    [1, 2, 3, 8, 17].into_iter().for_each(|ranks| node.passes("mpi/comm_later", ranks));
}

#[test]
fn invalid_arguments_and_failing_callbacks_return_their_error_codes() {
    let node = Ranks::new();
    [1, 2, 3, 8].into_iter().for_each(|ranks| node.passes("mpi/comm_errors", ranks));
}

#[test]
fn attribute_callbacks_can_reenter_mpi() {
    let node = Ranks::new();
    for ranks in [1, 2, 4] {
        for outcome in node.run("mpi/comm_callbacks", ranks, &[]) {
            let log = String::from_utf8_lossy(&outcome.log);
            assert!(outcome.result == Ok(0) && log.contains("all deleted"), "{outcome:?}");
        }
    }
}

#[test]
fn communicators_can_be_created_and_freed_indefinitely() {
    passes_both("mpi/comm_many", &[1, 2, 3, 4, 8]);
}

#[test]
fn messages_and_children_of_intercommunicators() {
    passes_both("mpi/comm_between", &[2, 3, 4, 8]);
}

#[test]
fn edge_cases_follow_the_standard() {
    passes_both("mpi/comm_edges", &[1, 2, 3, 5, 8]);
}

#[test]
fn overlapping_groups_can_use_the_same_tag() {
    passes_both("mpi/comm_overlap", &[1, 2, 3, 4, 8]);
}

/// Runs a program with collectives over shared memory and over messages.
fn passes_both(program: &str, ranks: &[u32]) {
    for node in [Ranks::new(), Ranks::without_shared_memory()] {
        ranks.iter().for_each(|ranks| node.passes(program, *ranks));
    }
}
