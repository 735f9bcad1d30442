//! Outputs of chained calls that exceed a node's memory, outlast its records, or lose their node.

use std::io::Read;

use faasm_testkit::client::agent;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

/// A user's calls may hold 4 MiB on a node, and other large outputs are kept up to 1 MiB for 1 s.
const SMALL_NODES: &str =
    "[calls]\nheld_bytes = '8MiB'\nrecord_bytes = '2MiB'\nrecord_age = '1s'\n";

/// Runs `gather` on n1 with its children on `node`, and calls `meanwhile` once they have completed.
fn gather(cluster: &Processes, node: usize, args: &str, meanwhile: impl FnOnce()) -> String {
    let wasm = guest_bytes("gather");
    let uploaded = cluster.request(1, &format!("PUT /v1/functions/alice/part?pin=n{node}"), &wasm);
    assert_eq!(uploaded.status, 200, "{}", uploaded.text());
    let call = cluster.submit(1, "gather", &format!("node=1&{args}"), b"");
    let log = agent().get(format!("{}/v1/calls/{call}/logs?follow", cluster.base(1))).call();
    let mut log = log.expect("the log should be followed").into_body().into_reader();
    log.read_exact(&mut [0]).expect("the parent should print a line");
    meanwhile();
    assert_eq!(cluster.record(1, &call, "60s").result, Some(0));
    cluster.request(1, &format!("GET /v1/calls/{call}/output"), b"").text()
}

fn spill_files(cluster: &Processes, node: usize) -> usize {
    let directory = cluster.dir().join(format!("n{node}/spill"));
    std::fs::read_dir(directory).map_or(0, Iterator::count)
}

#[test]
fn outputs_are_kept_while_their_parent_runs_and_deleted_afterwards() {
    let cluster = Processes::with_options(2, SMALL_NODES);
    cluster.must_upload(1, "gather", "");
    // The node of the children, their outputs, and the node that keeps these.
    for (node, args, reaper) in [
        (2, "arg=30&arg=200000&arg=2100", 2),
        (1, "arg=30&arg=200000&arg=500", 1),
        (2, "arg=100&arg=60000&arg=500", 1),
    ] {
        let mut spilled = 0;
        let output = gather(&cluster, node, args, || spilled = spill_files(&cluster, reaper));
        assert_eq!(output, "all", "{args} on n{node}");
        assert!(spilled > 0, "{args} on n{node}");
        let are_deleted = || (spill_files(&cluster, reaper) == 0).then_some(());
        wait_for("the spill files to be deleted", WAIT_TIMEOUT, are_deleted);
    }
}

#[test]
fn outputs_outlive_a_node_that_stops_and_call_error_names_one_that_is_killed() {
    let cluster = Processes::with_options(3, SMALL_NODES);
    cluster.must_upload(1, "gather", "");
    let stop = || cluster.signal(2, Signal::TERM);
    assert_eq!(gather(&cluster, 2, "arg=10&arg=200000&arg=4000", stop), "all");
    wait_for("n2 to stop", WAIT_TIMEOUT, || cluster.ready(2).is_none().then_some(()));
    cluster.restart();
    let output = gather(&cluster, 3, "arg=1&arg=200000&arg=2000", || cluster.kill(3));
    assert!(output.contains("FAASM_EHOSTLOST") && output.contains("n3"), "{output}");
}
