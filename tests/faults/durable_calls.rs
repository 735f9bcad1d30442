//! Durable calls while nodes stop, crash, or all lose power at once.

use std::time::Duration;

use faasm::api::calls::{CALL_HEADER, CallView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

/// The calls in flight when the power fails.
const CALLS: usize = 1_000;

#[test]
fn a_power_failure_of_all_nodes_loses_no_durable_call() {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "sleep", "retries=3");
    cluster.must_upload(1, "echo", "");
    let done = cluster.submit(1, "echo", "", b"before");
    assert_eq!(cluster.record(1, &done, "20s").result, Some(0));
    let submitted: Vec<Vec<String>> = std::thread::scope(|scope| {
        let clients = (1..=3).map(|node| {
            let cluster = &cluster;
            let submit = move |_| cluster.submit(node, "sleep", "arg=1000", b"");
            scope.spawn(move || (0..CALLS / 3).map(submit).collect())
        });
        clients.collect::<Vec<_>>().into_iter().map(|client| client.join().unwrap()).collect()
    });
    let calls: Vec<String> = submitted.concat();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.restart();
    // Most of them had not completed, so they run again.
    let limit = WAIT_TIMEOUT.max(Duration::from_secs(120));
    for (at, call) in calls.iter().enumerate() {
        let node = at % 3 + 1;
        let record = wait_for("the durable call completes", limit, || {
            let record = cluster.record(node, call, "20s");
            (record.phase == "done").then_some(record)
        });
        assert_eq!(record.result, Some(0), "{record:?}");
        let output = cluster.request(node, &format!("GET /v1/calls/{call}/output"), b"");
        assert_eq!(output.text(), "1000");
    }
    let before = cluster.request(2, &format!("GET /v1/calls/{done}/output"), b"");
    assert_eq!(before.text(), "before");
}

#[test]
fn a_job_is_retried_when_its_coordinator_dies_and_large_outputs_survive_a_node_stop() {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "announce", "retries=1");
    cluster.must_upload(1, "big_output", "");
    let job = cluster.submit(1, "announce", "mpi=3&map_by=node&arg=2000", b"");
    cluster.running(1, &job);
    cluster.kill(1);
    let record = wait_for("the job completes", WAIT_TIMEOUT, || {
        let response = cluster.request(2, &format!("GET /v1/calls/{job}?wait=20s"), b"");
        (response.status == 200)
            .then(|| response.json::<CallView>())
            .filter(|it| it.phase == "done")
    });
    assert_eq!((record.result, record.attempt), (Some(0), 1), "{record:?}");
    let log = cluster.request(3, &format!("GET /v1/calls/{job}/logs"), b"").text();
    assert_eq!(log.matches("after").count(), 3, "{log}");

    cluster.restart();
    let made = cluster.invoke(3, "big_output", "arg=3000000&node=3", b"");
    cluster.signal(3, Signal::TERM);
    wait_for("n3 to stop", WAIT_TIMEOUT, || cluster.ready(3).is_none().then_some(()));
    let line = format!("GET /v1/calls/{}/output", made.header(CALL_HEADER));
    for node in [1, 2] {
        assert!(cluster.request(node, &line, b"").body == made.body, "n{node}");
    }
}

#[test]
fn a_retry_counts_although_the_coordinator_that_made_it_is_killed() {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "sleep", "retries=1");
    let call = cluster.submit(1, "sleep", "arg=600000&node=2,3", b"");
    let job = cluster.submit(1, "sleep", "arg=600000&mpi=2&hosts=n2,n3&map_by=node", b"");
    let first = if cluster.running(1, &call) == "n2" { 2 } else { 3 };
    let job_runs = |epoch| {
        let job = cluster.record(1, &job, "0s").job.expect("the call should be a job");
        job.epoch == epoch && job.note.is_empty() && !job.nodes.is_empty()
    };
    wait_for("the job to start", WAIT_TIMEOUT, || job_runs(0).then_some(()));
    cluster.kill(first);
    cluster.restart();
    wait_for("both retries to start", WAIT_TIMEOUT, || {
        let retried = cluster.record(1, &call, "0s");
        (retried.attempt == 1 && retried.node.as_deref() != Some("n1") && job_runs(1)).then_some(())
    });
    cluster.kill(1);
    for id in [&call, &job] {
        let record = cluster.record(2, id, "30s");
        let error = record.error.as_ref().map(|error| error.code.as_str());
        assert_eq!((error, record.attempt), (Some("FAASM_EHOSTLOST"), 1), "{record:?}");
    }
}
