//! Nodes that crash or become unresponsive during each phase of a job.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use faasm::api::calls::{CallView, CallsView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::{Pid, Signal, kill_process};

use super::{ABORT_TIME, ABORT_TIME_WITH_ELECTION, upload, wait_until_idle};

/// The allowed memory growth of a node over many jobs, in bytes. One job's messages are larger.
const MAX_GROWTH: u64 = 24 << 20;

/// Starts a job of two ranks on each node, and waits until all run.
fn start(cluster: &Processes, nodes: usize, what: &str, left: usize) -> String {
    let hosts: Vec<_> = (1..=nodes).map(|node| format!("n{node}:2")).collect();
    let hosts = hosts.join(",");
    let ranks = nodes * 2;
    let query = format!("mpi={ranks}&hosts={hosts}&timeout=60s&arg={what}&arg={left}");
    let call = cluster.submit(1, "survive", &query, b"");
    // Ranks that go straight to MPI_Finalize may exit before they are seen running.
    if what != "finalize" {
        wait_for("all ranks run", WAIT_TIMEOUT, || {
            let calls: CallsView = cluster.request(1, "GET /v1/calls", b"").json();
            let runs = calls.calls.iter().filter(|c| c.rank.is_some() && c.phase == "running");
            (runs.count() == ranks).then_some(())
        });
    }
    if what != "init" {
        wait_until_started(cluster, &call, ranks);
    }
    call
}

/// Waits until all ranks have reported that they started.
fn wait_until_started(cluster: &Processes, call: &str, ranks: usize) {
    let mut follow = cluster.command(&["logs", "--follow", call, "--cluster", cluster.base(1)]);
    let mut follow = follow.stdout(Stdio::piped()).spawn().expect("faasm should start");
    let out = BufReader::new(follow.stdout.take().expect("a pipe"));
    let started = out.lines().map_while(Result::ok).filter(|line| line == "begun").take(ranks);
    assert_eq!(started.count(), ranks, "all ranks have started");
    follow.kill().expect("the process should be running");
    follow.wait().expect("the process should exit");
}

/// Returns the outcome of a job, which must terminate within the limit.
#[track_caller]
fn ends(cluster: &Processes, call: &str, started: Instant, led: bool, what: &str) -> CallView {
    let record = cluster.record(1, call, "15s");
    let (took, within) =
        (started.elapsed(), if led { ABORT_TIME_WITH_ELECTION } else { ABORT_TIME });
    assert!(took < within, "{what}: the job ended after {took:?}");
    wait_until_idle(cluster, 1);
    record
}

/// The number of rank permits that the idle nodes have.
fn permits(cluster: &Processes, nodes: usize) -> Vec<Option<f64>> {
    (1..=nodes).map(|node| cluster.metric(node, "faasm_scheduler_free_places", "")).collect()
}

/// Asserts that no node has leaked a call, an instance, a permit or a world.
#[track_caller]
fn assert_no_leaks(cluster: &Processes, before: &[Option<f64>]) {
    let nodes = before.len();
    (1..=nodes).for_each(|node| wait_until_idle(cluster, node));
    wait_for("no permit is reserved", WAIT_TIMEOUT, || {
        (permits(cluster, nodes) == before).then_some(())
    });
    for name in ["faasm_instances", "faasm_mpi_worlds", "faasm_mpi_early_bytes"] {
        for node in 1..=nodes {
            wait_for(&format!("{name} of n{node} is 0"), WAIT_TIMEOUT, || {
                (cluster.metric(node, name, "") == Some(0.0)).then_some(())
            });
        }
    }
}

#[test]
fn a_node_crash_aborts_the_job_in_every_phase() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "survive", &[]);
    let before = permits(&cluster, 2);
    for what in ["all", "later", "split", "init"] {
        let call = start(&cluster, 3, what, 0);
        let (led, started) = (cluster.leader(1) == 3, Instant::now());
        cluster.kill(3);
        let record = ends(&cluster, &call, started, led, what);
        assert_eq!(
            record.error.expect("the job should have failed").code,
            "FAASM_EHOSTLOST",
            "{what}"
        );
        wait_until_idle(&cluster, 2);
        wait_for("no permit is reserved", WAIT_TIMEOUT, || {
            (permits(&cluster, 2) == before).then_some(())
        });
        cluster.restart();
    }
    let call = start(&cluster, 3, "all", 0);
    assert_eq!(cluster.request(2, &format!("DELETE /v1/calls/{call}"), b"").status, 200);
    let record = ends(&cluster, &call, Instant::now(), false, "cancel");
    assert_eq!(record.error.expect("the job should be cancelled").code, "FAASM_ECANCELLED");
}

/// The number of rounds, each of which kills or cancels at a different moment.
fn rounds() -> u32 {
    std::env::var("FAASM_JOB_KILLS").ok().and_then(|n| n.parse().ok()).unwrap_or(2)
}

#[test]
fn a_node_crash_during_startup_or_finalization_aborts_the_job_in_time() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "survive", &[]);
    upload(&cluster, "job", &[]);
    let before = permits(&cluster, 2);
    for round in 0..rounds() {
        let (led, started) = (cluster.leader(1) == 3, Instant::now());
        // No hosts are named, because a job that is not yet placed would wait for the node to
        // return.
        let query = "mpi=6&map_by=node&timeout=60s&arg=ring";
        let call = cluster.submit(1, "job", query, b"");
        std::thread::sleep(Duration::from_millis(u64::from(round) * 7 % 60));
        cluster.kill(3);
        let record = ends(&cluster, &call, started, led, "start");
        let code = record.error.map(|error| error.code);
        let lost = code.as_deref() == Some("FAASM_EHOSTLOST");
        assert!(record.result == Some(0) || lost, "round {round}: {:?} {code:?}", record.result);
        assert_no_leaks(&cluster, &before);
        cluster.restart();
    }
    // The other ranks are in or past MPI_Finalize when the last node dies.
    let call = start(&cluster, 3, "finalize", 0);
    let (led, started) = (cluster.leader(1) == 3, Instant::now());
    cluster.kill(3);
    let record = ends(&cluster, &call, started, led, "finalize");
    assert_eq!(record.error.expect("the job should have failed").code, "FAASM_EHOSTLOST");
    assert_no_leaks(&cluster, &before);
}

#[test]
fn a_job_that_is_cancelled_in_any_phase_leaks_no_resources() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "survive", &[]);
    let before = permits(&cluster, 3);
    let resident = |node: usize| {
        let pid = cluster.pid(node).as_raw_nonzero();
        let text = std::fs::read_to_string(format!("/proc/{pid}/statm"))
            .expect("the process should be running");
        let pages = text.split_whitespace().nth(1).and_then(|pages| pages.parse::<u64>().ok());
        pages.expect("a number") * 4096
    };
    let mut after_some = [0; 3];
    let phases = ["all", "later", "p2p", "split", "init", "finalize"];
    let total = 10 * rounds();
    for round in 0..total {
        let what = phases[round as usize % phases.len()];
        let query = format!("mpi=6&hosts=n1:2,n2:2,n3:2&timeout=60s&arg={what}&arg=0");
        let wait = Duration::from_millis(u64::from(round * 13 % 80));
        if round % 3 == 0 {
            // Cancelled by Ctrl-C.
            let args = ["mpirun", "-n", "6", "--map-by", "node", "alice/survive", what, "0"];
            let mut command = cluster.command(&args);
            let command = command.stdin(Stdio::null()).stdout(Stdio::null());
            let mut running = command.spawn().expect("faasm should start");
            std::thread::sleep(wait + Duration::from_millis(30));
            let pid = Pid::from_child(&running);
            kill_process(pid, Signal::INT).expect("the process should be running");
            running.wait().expect("the process should exit");
        } else {
            let call = cluster.submit(1 + round as usize % 3, "survive", &query, b"");
            std::thread::sleep(wait);
            assert_eq!(cluster.request(2, &format!("DELETE /v1/calls/{call}"), b"").status, 200);
            let started = Instant::now();
            let error = cluster.record(3, &call, "15s").error.expect("the job should be cancelled");
            assert_eq!(error.code, "FAASM_ECANCELLED", "{what}: {}", error.detail);
            assert!(
                started.elapsed() < ABORT_TIME,
                "{what}: the job terminated after {:?}",
                started.elapsed()
            );
        }
        if round + 1 == total / 2 {
            assert_no_leaks(&cluster, &before);
            after_some = [1, 2, 3].map(resident);
        }
    }
    assert_no_leaks(&cluster, &before);
    for (node, before) in (1..).zip(after_some) {
        let now = resident(node);
        assert!(now < before + MAX_GROWTH, "n{node} grew from {before} to {now} bytes");
    }
}

#[test]
fn fault_tolerant_ranks_continue_without_the_failed_nodes() {
    let cluster = Processes::reordering(5, "");
    upload(&cluster, "survive", &[]);
    // The nodes fail in sequence, simultaneously, and while the survivors agree on who has failed.
    for (what, victims) in [("all", &[5, 4][..]), ("later", &[5]), ("p2p", &[4]), ("shrink", &[5])]
    {
        let call = start(&cluster, 5, what, 10 - victims.len() * 2);
        let mut started = Instant::now();
        let led = victims.contains(&cluster.leader(1));
        victims.iter().for_each(|victim| cluster.kill(*victim));
        if victims.len() > 1 {
            // They may hold two of the three replicas of the job's record, so the outcome is
            // reported only when one of them returns.
            std::thread::sleep(Duration::from_secs(5));
            cluster.restart();
            started = Instant::now();
        }
        let record = ends(&cluster, &call, started, led, what);
        let log = cluster.request(1, &format!("GET /v1/calls/{call}/logs"), b"").text();
        assert_eq!(record.result, Some(7), "{what}: {:?}\n{log}", record.error);
        cluster.restart();
    }
}

#[test]
fn an_unresponsive_node_is_declared_lost_and_aborts_its_ranks_when_it_resumes() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "survive", &[]);
    let before = permits(&cluster, 3);
    for (what, left, code) in [("all", 0, None), ("all", 4, Some(7)), ("later", 4, Some(7))] {
        let call = start(&cluster, 3, what, left);
        let (led, started) = (cluster.leader(1) == 3, Instant::now());
        let frozen = cluster.freeze(3);
        let record = ends(&cluster, &call, started, led, what);
        assert_eq!(record.result, code, "{:?}", record.error);
        drop(frozen);
        wait_for("the node is ready again", WAIT_TIMEOUT, || {
            cluster.ready(3).filter(|(status, _)| *status == 200).map(drop)
        });
        assert_no_leaks(&cluster, &before);
    }
}
