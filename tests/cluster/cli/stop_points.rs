//! Jobs are saved while their ranks compute, sleep or wait for each other.

use std::time::Duration;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;

use super::checkpoints::Client;

/// Suspends and resumes `checkpoint_loops.c`. Returns its log at the checkpoint, and its whole output.
fn suspend_and_resume(option: &str, loops: &str) -> (String, String) {
    let cluster = Processes::up(1);
    let (mut client, call) =
        Client::submit(&cluster, &["-n", "4", option], "mpi/checkpoint_loops", &[loops, "done"]);
    wait_for("the start of the loop", Duration::from_secs(90), || {
        client.read(".out").contains("started").then_some(())
    });
    assert!(cluster.run_ok(&["suspend", &call]).contains("at checkpoint 1"));
    let saved = cluster.run_ok(&["logs", &call]);
    cluster.run_ok(&["resume", &call, "--detach"]);
    cluster.request(1, "PUT /v1/state/admin/done", b"1");
    client.finish();
    (saved.trim().to_owned(), client.read(".out"))
}

#[test]
fn a_loop_nest_and_spare_ranks_in_a_barrier_are_saved_by_default() {
    let (saved, output) = suspend_and_resume("--checkpoint", "outer");
    assert_eq!([saved, output], ["started", "started\nsum 6\n"]);
}

#[test]
fn any_loop_a_sleep_and_a_reduction_are_saved_on_request() {
    let (saved, output) = suspend_and_resume("--checkpoint-anywhere", "inner");
    assert_eq!(saved, "started");
    // The lines of two ranks have no order.
    let mut lines: Vec<_> = output.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["slept", "started", "sum 6"]);
}
