//! `fd_readdir` with buffers larger than the pieces in which the host fills them.

use faasm_testkit::processes::Processes;

#[test]
fn a_directory_is_listed_whole_through_a_buffer_of_any_size() {
    let cluster = Processes::up(1);
    cluster.must_upload(1, "large_listing", "");
    let output = cluster.faasm(&["invoke", "alice/large_listing"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
