//! Jobs that spawn ranks.

use std::process::Stdio;

use faasm::api::calls::CallsView;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{hosts, job, mpirun, prints, upload, wait_until_idle};

/// The command line of `spawn_job` with one initial rank on n1.
fn spawn_job<'a>(command: &'a str, host: &'a str, times: &'a str, action: &'a str) -> Vec<&'a str> {
    vec!["-n", "1", "--hosts", "n1", "alice/spawn_job", "--", command, host, times, action]
}

#[track_caller]
fn assert_fails_with(cluster: &Processes, args: &[&str], expected: &str) {
    let output = mpirun(cluster, args);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success() && text.contains(expected), "{text}");
}

#[test]
fn process_creation_works_on_one_node_and_on_three() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "spawn", &[]);
    prints(&cluster, 0, &["-n", "1", "--hosts", "n2", "alice/spawn"]);
    prints(&cluster, 0, &["-n", "3", "--map-by", "node", "alice/spawn"]);
    wait_until_idle(&cluster, 1);
}

#[test]
fn children_determine_the_output_and_the_outcome_of_their_job() {
    let cluster = Processes::reordering(2, "");
    upload(&cluster, "spawn_job", &[]);
    let printed = prints(&cluster, 0, &spawn_job("./spawn_job.wasm", "n1:1,n2:1", "20", "nothing"));
    assert_eq!(hosts(&printed), [("n1".to_owned(), 20), ("n2".to_owned(), 20)].into());
    prints(&cluster, 7, &spawn_job("spawn_job", "n2", "1", "exit"));
    prints(&cluster, 9, &spawn_job("spawn_job", "n2", "1", "abort"));
    assert_fails_with(&cluster, &spawn_job("spawn_job", "n2", "1", "trap"), "rank 2 on n2 failed");
    assert_fails_with(&cluster, &spawn_job("missing", "any", "1", "nothing"), "MPI_ERR_SPAWN");
    let late =
        cluster.invoke(1, "spawn_job", "mpi=1&timeout=2s&arg=spawn_job&arg=n2&arg=1&arg=wait", b"");
    assert_eq!(late.code(), "FAASM_ETIMEDOUT");
    wait_until_idle(&cluster, 1);
}

#[test]
fn a_command_is_a_module_in_the_files_of_the_job_or_a_function() {
    let cluster = Processes::reordering(2, "");
    upload(&cluster, "spawn_job", &[]);
    let directory = tempfile::tempdir().expect("a directory");
    // A custom section makes it a module that the cluster does not have.
    let module = guest_bytes("mpi/spawn_job");
    let worker = directory.path().join("worker.wasm");
    std::fs::write(&worker, [&module[..], b"\0\x02\x01x"].concat())
        .expect("the file should be writable");
    let mut command = cluster.command(&["mpirun", "--timeout", "60s", "--folder", "--in-place"]);
    command.args(spawn_job("./worker", "n2", "2", "write")).current_dir(directory.path());
    let output = command.stdin(Stdio::null()).output().expect("faasm should start");
    assert!(output.status.success(), "{output:?}");
    let written = std::fs::read_to_string(directory.path().join("child.txt"));
    assert_eq!(written.expect("the child's file was returned"), "from a child");
    let uploaded = cluster.faasm(&["upload", "alice/other", worker.to_str().expect("a path")]);
    assert!(uploaded.status.success(), "{uploaded:?}");
    prints(&cluster, 0, &spawn_job("other", "n2", "1", "nothing"));
}

#[test]
fn the_loss_of_a_node_with_only_children_fails_the_job() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "spawn_job", &[]);
    let query = "mpi=1&hosts=n1&timeout=60s&arg=spawn_job&arg=n3&arg=1&arg=wait";
    let call = cluster.submit(1, "spawn_job", query, b"");
    wait_for("the children are listed", WAIT_TIMEOUT, || {
        let calls: CallsView = cluster.request(1, "GET /v1/calls", b"").json();
        let running = calls.calls.iter().filter(|it| it.rank.is_some() && it.phase == "running");
        (running.count() == 3).then_some(())
    });
    cluster.kill(3);
    assert!(cluster.record(1, &call, "30s").error.is_some());
    assert_eq!(job(&cluster, 1, &call).ranks, 3);
    wait_until_idle(&cluster, 1);
}
