//! Datatypes.

use faasm_testkit::ranks::Ranks;

#[test]
fn predefined_types_match_c_and_are_immutable() {
    Ranks::new().passes("mpi/types_named", 1);
}

#[test]
fn constructors_have_the_standard_bounds_and_report_their_arguments() {
    Ranks::new().passes("mpi/types_made", 1);
}

#[test]
fn large_counts_are_correct_or_reported_as_overflowing() {
    Ranks::new().passes("mpi/types_large", 1);
}

#[test]
fn programs_pack_and_unpack_also_in_the_external_format() {
    Ranks::new().passes("mpi/types_pack", 2);
}

#[test]
fn sender_and_receiver_may_use_different_layouts() {
    let node = Ranks::new();
    for ranks in [1, 2, 3, 6, 17] {
        node.passes("mpi/types_send", ranks);
    }
}

#[test]
fn received_elements_are_counted_and_types_have_attributes() {
    Ranks::new().passes("mpi/types_count", 1);
}

#[test]
fn nested_types_match_their_type_maps() {
    let node = Ranks::new();
    [1, 2].into_iter().for_each(|ranks| node.passes("mpi/types_model", ranks));
}
