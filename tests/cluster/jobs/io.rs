//! MPI-IO, on one node and on three. The programs in `tests/guests/mpi/io_*.c` check the results.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use faasm::net::metrics::FRAMES_RECEIVED;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

/// Runs a program in a directory whose files it shares.
fn run_in(cluster: &Processes, directory: &Path, layout: &[&str], program: &[&str]) -> Output {
    let mut command = cluster.command(&["mpirun", "--timeout", "280s", "--in-place"]);
    command.args(layout).arg(guest(&format!("mpi/{}", program[0]))).args(&program[1..]);
    command.current_dir(directory).stdin(Stdio::null()).output().expect("faasm should start")
}

fn assert_pass(cluster: &Processes, layout: &[&str]) {
    for program in ["io_files", "io_views", "io_shared", "io_datarep"] {
        let directory = tempfile::tempdir().unwrap();
        let output = run_in(cluster, directory.path(), layout, &[program]);
        assert!(output.status.success(), "{program} with {layout:?}: {output:?}");
    }
}

const THREE_NODES: &[&str] = &["-n", "4", "--map-by", "node"];

#[test]
fn files_behave_as_the_standard_says_on_three_nodes() {
    assert_pass(&Processes::reordering(3, ""), THREE_NODES);
}

#[test]
fn a_series_of_collective_writes_is_consistent_without_a_flush_for_each() {
    let cluster = Processes::reordering(3, "");
    let directory = tempfile::tempdir().unwrap();
    let frames = || (1..=3).map(|n| cluster.metric(n, FRAMES_RECEIVED, "").unwrap()).sum::<f64>();
    let frames_of = |program: &[&str]| {
        let before = frames();
        let output = run_in(&cluster, directory.path(), THREE_NODES, program);
        assert!(output.status.success(), "{program:?}: {output:?}");
        frames() - before
    };
    frames_of(&["io_series"]);
    let [implicit, explicit] = ["true", "false"].map(|hint| frames_of(&["io_series", hint]));
    assert!(implicit < 2.0 * explicit, "{implicit} frames, but {explicit} without implicit_sync");
}

#[test]
fn a_failed_implicit_flush_fails_the_accesses_of_other_nodes() {
    let cluster = Processes::reordering(3, "[state]\nuser_bytes = 1048576\n");
    let directory = tempfile::tempdir().unwrap();
    for (signal, code) in [("recall", 0), ("message", 0), ("discard", 42)] {
        let output = run_in(&cluster, directory.path(), THREE_NODES, &["io_unflushed", signal]);
        assert_eq!(output.status.code(), Some(code), "{signal}: {output:?}");
    }
}

#[test]
fn one_node_gives_the_same_results() {
    let cluster = Processes::up(1);
    assert_pass(&cluster, &["-n", "1"]);
    assert_pass(&cluster, &["-n", "3"]);
}

#[test]
fn unusual_endings_never_lose_data_silently() {
    let cluster = Processes::reordering(3, "[state]\nuser_bytes = 16777216\n");
    let directory = tempfile::tempdir().unwrap();
    let run = |case| run_in(&cluster, directory.path(), THREE_NODES, &["io_endings", case]);

    let output = run("open");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::read_to_string(directory.path().join("open")).unwrap(), "abcd");

    for case in ["lost", "deferred"] {
        let output = run(case);
        let log = String::from_utf8_lossy(&output.stdout);
        assert_eq!(log.lines().filter(|line| *line == "survived").count(), 3, "{output:?}");
        assert!(!output.status.success(), "{output:?}");
    }

    let output = run("truncated");
    assert!(output.status.success(), "{output:?}");

    // The program ignores that its data was not stored, so the job fails.
    let output = run("full");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("quota"), "{output:?}");
}
