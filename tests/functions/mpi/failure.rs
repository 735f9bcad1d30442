//! What the surviving ranks can do after a rank fails, on one node and on several.

use faasm_testkit::ranks::Ranks;

/// The node of each rank. The second or the last rank fails, with or without others on its node.
const LAYOUTS: [&[u64]; 3] = [&[1, 2, 3], &[1, 2, 2, 1, 3, 3], &[3, 3, 1, 1, 2, 2, 2]];

#[test]
fn ranks_on_other_nodes_continue_after_one_fails() {
    let mut nodes = Ranks::linked(3);
    for on in LAYOUTS {
        nodes.place(on);
        nodes.passes("mpi/env_failures", on.len() as u32);
    }
}

#[test]
fn a_wildcard_receive_continues_once_the_failure_is_known() {
    for ranks in [3, 5] {
        Ranks::new().passes("mpi/env_pending", ranks);
    }
    let mut nodes = Ranks::linked(3);
    for on in LAYOUTS {
        nodes.place(on);
        nodes.passes("mpi/env_pending", on.len() as u32);
    }
}

#[test]
fn a_collective_fails_at_all_ranks_when_one_has_failed() {
    let mut nodes = Ranks::linked(3);
    for on in LAYOUTS {
        nodes.place(on);
        let mut outcomes = nodes.run("mpi/coll_failure", on.len() as u32, &[]);
        outcomes.pop();
        for outcome in outcomes {
            assert_eq!(outcome.result, Ok(0), "{}", String::from_utf8_lossy(&outcome.log));
        }
    }
}

/// This requires the ranks to choose the same algorithm, which depends on the length.
#[test]
fn mismatched_lengths_do_not_hang_a_collective() {
    let mut nodes = Ranks::linked(3);
    nodes.place(&[1, 2, 2, 1, 3]);
    let (together, apart) = (Ranks::new(), Ranks::without_shared_memory());
    for count in ["40", "6000", "100000"] {
        nodes.passes_with("mpi/coll_lengths", 5, &[count]);
        together.passes_with("mpi/coll_lengths", 4, &[count]);
        apart.passes_with("mpi/coll_lengths", 5, &[count]);
    }
}

#[test]
fn every_form_of_wait_fails_when_its_sources_have_finalized() {
    Ranks::new().passes("mpi/p2p_finalized", 2);
    let mut nodes = Ranks::linked(2);
    nodes.place(&[1, 2]);
    nodes.passes("mpi/p2p_finalized", 2);
}
