//! Jobs that wait for cores and memory.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use faasm::api::calls::{CallView, CallsView};
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;

const LIMIT: Duration = Duration::from_secs(120);
const TWO_CORES: &str = "[function]\nworkers = 2\n";
/// A duration in milliseconds that outlasts the test.
const FOREVER: &str = "900000";

fn mpirun(cluster: &Processes, options: &str, args: &[&str]) -> std::process::Command {
    let mut command = cluster.command(&["mpirun"]);
    command.args(options.split(' ')).arg(guest("mpi/occupy")).args(args).stdin(Stdio::null());
    command
}

fn detach(cluster: &Processes, options: &str, args: &[&str]) -> String {
    let output = mpirun(cluster, &format!("--detach {options}"), args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn finished(cluster: &Processes, call: &str) -> CallView {
    let record = cluster.record(1, call, "100s");
    assert_eq!(record.result, Some(0), "{record:?}");
    record
}

/// Waits until `faasm ps` gives this reason for a job.
fn wait_for_reason(cluster: &Processes, call: &str, reason: &str) {
    wait_for(reason, LIMIT, || {
        cluster
            .run_ok(&["ps"])
            .lines()
            .any(|line| line.starts_with(call) && line.contains(reason))
            .then_some(())
    });
}

#[test]
fn a_sweep_of_jobs_that_each_fill_the_memory_completes() {
    let cluster =
        &Processes::with_options(1, "[function]\nworkers = 16\n[memory]\nlimit = \"1GiB\"\n");
    let submit = |_| detach(cluster, "-n 2 --memory-per-rank 200MiB", &["700", "180"]);
    let calls: Vec<_> = (0..6).map(submit).collect();
    wait_for_reason(cluster, &calls[5], "waiting for 400MiB of memory");
    calls.iter().for_each(|call| drop(finished(cluster, call)));

    let dir = tempfile::tempdir().unwrap();
    cluster.run_ok(&["output", &calls[5], "--save", dir.path().to_str().unwrap()]);
    assert_eq!(std::fs::read_to_string(dir.path().join("result")).unwrap(), "1\n");
    let rejected = mpirun(cluster, "-n 1 --memory-per-rank 2GiB", &["0"]).output().unwrap();
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("the largest node"), "{rejected:?}");
}

#[test]
fn a_large_job_keeps_its_turn_across_launchers_and_its_timeout_starts_with_its_ranks() {
    let cluster = &Processes::with_options(2, TWO_CORES);
    let blocker = detach(cluster, "-n 1 --queue", &[FOREVER]);
    cluster.running(1, &blocker);
    let large = detach(cluster, "-n 4 --queue --timeout 3s", &["0"]);
    wait_for_reason(cluster, &large, "waiting for 4 cores (only 3 cores free)");
    let small = detach(cluster, &format!("-n 1 --queue --cluster {}", cluster.base(2)), &["0"]);
    wait_for_reason(cluster, &small, &format!("waiting behind job {large}"));
    let demand = || cluster.request(1, "GET /v1/nodes/demand", b"").json::<serde_json::Value>();
    wait_for("the jobs count as demand", LIMIT, || {
        (demand()["unmet"]["cores"] == 5.0).then_some(())
    });

    // This one ends before the blocker may, and runs with the threads that it has asked for.
    let brief =
        mpirun(cluster, "-n 1 --queue --threads 2 --timeout 1m", &["3100"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&brief.stdout), "threads 2\n", "{brief:?}");
    cluster.run_ok(&["cancel", &blocker]);
    let [large, small] = [large, small].map(|call| finished(cluster, &call).times);
    assert!(large.started_us < small.started_us);
    let late = mpirun(cluster, "-n 1 --queue --timeout 1s", &[FOREVER]).output().unwrap();
    assert_eq!(late.status.code(), Some(124), "{late:?}");
}

#[test]
fn jobs_outside_the_queue_start_at_once_on_free_cores_and_say_when_they_share() {
    let cluster = &Processes::with_options(2, TWO_CORES);
    let start = |_| {
        let call = detach(cluster, "-n 2", &[FOREVER]);
        cluster.running(1, &call);
        let job = cluster.record(1, &call, "0s").job.unwrap();
        assert!(job.nodes.len() == 1 && !job.shares_cores, "{job:?}");
        job.nodes[0].node.clone()
    };
    assert_eq!(BTreeSet::from_iter((0..2).map(start)).len(), 2);
    let third = mpirun(cluster, "-n 2", &["0"]).output().unwrap();
    let messages = String::from_utf8_lossy(&third.stderr);
    assert!(
        third.status.success() && messages.contains("shares cores with other jobs"),
        "{messages}"
    );
}

#[test]
fn the_setting_queues_all_jobs_but_those_that_oversubscribe() {
    let cluster = &Processes::with_options(1, &format!("{TWO_CORES}[calls]\nqueue_jobs = true\n"));
    let blocker = detach(cluster, "-n 2", &[FOREVER]);
    cluster.running(1, &blocker);
    let waiting = detach(cluster, "-n 2 --checkpoint", &["0"]);
    wait_for_reason(cluster, &waiting, "waiting for 2 cores (none is free)");
    finished(cluster, &detach(cluster, "-n 2 --oversubscribe", &["0"]));
    cluster.run_ok(&["cancel", &blocker]);
    finished(cluster, &waiting);
}

#[test]
fn a_thousand_waiting_jobs_survive_an_outage_a_restart_and_a_crash() {
    const JOBS: usize = 1_000;
    let cluster = &Processes::up(3);
    cluster.run_ok(&["upload", "alice/occupy", guest("mpi/occupy").to_str().unwrap()]);
    let submit =
        |_| cluster.submit(1, "occupy", "mpi=4&ranks_per_node=1&cores_per_rank=0.25&arg=0", b"");
    let calls: Vec<_> = (0..JOBS).map(submit).collect();
    wait_for_reason(cluster, &calls[0], "waiting for more nodes");
    // The launcher's lease lapses, but its session may survive.
    let frozen = [2, 3].map(|node| cluster.freeze(node));
    wait_for("the quorum is lost", LIMIT, || cluster.ready(1).filter(|(_, view)| !view.accepting));
    drop(frozen);
    cluster.run_ok(&["upgrade", "wait"]);
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.run_ok(&["cluster", "up", "--workers", "1"]);
    calls.iter().for_each(|call| drop(finished(cluster, call)));
    let live: CallsView = serde_json::from_str(&cluster.run_ok(&["ps", "--json"])).unwrap();
    assert_eq!(live.calls, []);
}

#[test]
fn a_queued_job_fails_with_its_launcher_once_it_has_started_and_the_others_keep_their_order() {
    let cluster = &Processes::with_options(1, TWO_CORES);
    let started = detach(cluster, "-n 2 --queue", &[FOREVER]);
    cluster.running(1, &started);
    let waiting: Vec<_> = (0..6).map(|_| detach(cluster, "-n 2 --queue", &["0"])).collect();
    cluster.kill(1);
    cluster.restart();
    assert_eq!(cluster.record(1, &started, "60s").error.unwrap().code, "FAASM_EHOSTLOST");
    assert!(waiting.iter().map(|call| finished(cluster, call).times.started_us).is_sorted());
}

#[test]
fn the_files_beyond_the_output_of_a_detached_job_last_until_they_are_freed() {
    let cluster = Processes::with_options(1, TWO_CORES);
    let module = guest("mpi/occupy");
    cluster.run_ok(&["upload", "alice/small", module.to_str().unwrap(), "--output", "64"]);
    let mut submit = cluster.command(&["mpirun", "--detach", "-n", "1", "alice/small", "0"]);
    let submitted = submit.current_dir(cluster.dir()).stdin(Stdio::null()).output().unwrap();
    let call = String::from_utf8(submitted.stdout).unwrap().trim().to_owned();
    finished(&cluster, &call);
    let log = cluster.run_ok(&["logs", &call]);
    assert!(log.contains("1 file left out can be fetched: result"), "{log}");

    let saved = tempfile::tempdir().unwrap();
    cluster.run_ok(&["output", &call, "--save", saved.path().to_str().unwrap()]);
    assert_eq!(std::fs::read_to_string(saved.path().join("result")).unwrap(), "2\n");

    let files = format!("/v1/calls/{call}/files");
    assert_eq!(cluster.request(1, &format!("DELETE {files}"), b"").status, 200);
    wait_for("the files are freed", LIMIT, || {
        (!cluster.request(1, &format!("GET {files}"), b"").text().contains("result")).then_some(())
    });
}
