//! Point-to-point messages. Each program checks a group of the standard's clauses against computed
//! values. Each rank communicates with its neighbours, or with itself if it is alone.

use faasm_testkit::ranks::Ranks;

/// Runs a program on one node with each number of ranks, and then across two nodes. With
/// three, a message could arrive after a later barrier, which the programs do not expect.
#[track_caller]
fn passes(program: &str, ranks: &[u32]) {
    let mut nodes = Ranks::linked(2);
    for ranks in ranks {
        nodes.passes(program, *ranks);
    }
    nodes.place(&[1, 2, 1]);
    nodes.passes(program, 3);
}

/// For programs whose thousands of round trips would take too long across nodes.
#[track_caller]
fn passes_on_one_node(program: &str, ranks: &[u32]) {
    let node = Ranks::new();
    for ranks in ranks {
        node.passes(program, *ranks);
    }
}

#[test]
fn a_number_goes_around_the_ring() {
    passes("mpi/ring", &[1, 2, 5, 17]);
}

#[test]
fn every_mode_in_every_form_delivers_every_length() {
    passes("mpi/p2p_modes", &[1, 2, 5]);
}

#[test]
fn messages_do_not_overtake_each_other() {
    passes("mpi/p2p_order", &[1, 2, 3, 5, 17]);
}

#[test]
fn small_messages_behave_like_large_ones() {
    passes("mpi/p2p_short", &[1, 2, 3]);
}

#[test]
fn wait_and_test_release_only_completed_requests() {
    passes("mpi/p2p_requests", &[1, 2, 5]);
}

#[test]
fn an_invalid_argument_returns_its_error_class() {
    passes("mpi/p2p_errors", &[1, 3]);
}

#[test]
fn a_probe_matches_the_same_message_as_a_receive() {
    passes("mpi/p2p_probe", &[1, 2, 5, 17]);
}

#[test]
fn a_persistent_request_is_started_a_thousand_times() {
    passes_on_one_node("mpi/p2p_persistent", &[1, 2, 3]);
}

#[test]
fn buffered_sends_occupy_the_buffer_until_they_are_sent() {
    passes("mpi/p2p_buffer", &[1, 2, 3]);
}

#[test]
fn a_cancelled_message_does_not_arrive() {
    passes("mpi/p2p_cancel", &[1, 2, 5]);
}

#[test]
fn a_send_and_a_receive_in_one_call() {
    passes("mpi/p2p_exchange", &[1, 2, 3, 17]);
}

#[test]
fn a_status_describes_the_received_message() {
    passes("mpi/p2p_status", &[1]);
}

#[test]
fn partitions_arrive_when_they_are_ready() {
    passes("mpi/p2p_partitioned", &[1, 2, 5, 17]);
}

#[test]
fn generalized_requests_call_the_program_back() {
    passes("mpi/p2p_generalized", &[1, 2]);
}

#[test]
fn messages_support_derived_datatypes() {
    passes("mpi/p2p_types", &[1, 2, 3]);
}

#[test]
fn messages_work_in_user_created_communicators() {
    passes("mpi/p2p_comms", &[1, 2, 3, 5, 17]);
}

#[test]
fn requests_handle_edge_cases() {
    passes_on_one_node("mpi/p2p_odd", &[1, 2, 3, 8]);
}

#[test]
fn a_wildcard_receiver_serves_many_senders() {
    passes_on_one_node("mpi/p2p_senders", &[2, 3, 8]);
}

#[test]
fn generalized_and_partitioned_requests_work() {
    passes("mpi/p2p_own", &[1, 2, 3, 8]);
}

#[test]
fn many_messages_may_be_sent_before_a_receive_is_posted() {
    let mut nodes = Ranks::linked(2);
    for on in [&[1, 2][..], &[1, 1], &[2, 1, 1]] {
        nodes.place(on);
        nodes.passes("mpi/p2p_flood", on.len() as u32);
    }
}
