//! MPI, which relies on busy-polling the most, also works when the setting turns it off.

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

#[test]
fn ranks_exchange_messages_without_busy_polling() {
    let cluster = Processes::with_options(2, "[function]\nbusy_poll_percent = 0\n");
    // Both programs check their own results, and use blocking calls and loops of `MPI_Test`.
    for name in ["mpi/p2p_requests", "mpi/coll_later"] {
        let program = guest(name);
        let program = program.to_str().expect("the path should be UTF-8");
        let output = cluster.faasm(&["mpirun", "-n", "3", "--map-by", "node", program]);
        assert!(output.status.success(), "{name}: {output:?}");
    }
}
