//! The tool information interface.

use faasm_testkit::ranks::Ranks;

#[test]
fn variables_and_categories_are_described_at_any_time() {
    Ranks::new().passes("mpi/tools_catalog", 1);
}

#[test]
fn performance_variables_count_traffic_and_queued_messages() {
    Ranks::new().passes("mpi/tools_measure", 2);
    let mut nodes = Ranks::linked(2);
    nodes.place(&[1, 2]);
    nodes.passes("mpi/tools_measure", 2);
}
