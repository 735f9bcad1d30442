//! Behaviour during network partitions.

use std::time::Duration;

use faasm::api::calls::ReadyView;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::netns::{self, Hosts, Request};
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::possible;

/// Both nodes still reach the third and keep their sessions, so a primary must proceed without the
/// unreachable replica.
#[test]
fn writes_succeed_while_two_of_three_nodes_are_partitioned() {
    if !possible(netns::missing()) {
        return;
    }
    let hosts = Hosts::up(3);
    let request = |host: usize, line: &str| {
        let request = Request { body: b"value", timeout: WAIT_TIMEOUT, ..Request::default() };
        hosts.request(host, line, request).expect("the node should respond")
    };
    let ready: ReadyView = request(1, "GET /readyz").json();
    let leader = ready.leader.expect("the value should be present");
    let leader: usize = leader.trim_start_matches('n').parse().expect("a node");
    let put_all = |round: usize| {
        for key in 0..12 {
            let response = request(leader, &format!("PUT /v1/state/alice/{round}-{key}"));
            assert!(matches!(response.status, 200 | 201), "{round}-{key}: {}", response.text());
        }
    };
    put_all(0);
    let [one, other] = [leader % 3 + 1, (leader + 1) % 3 + 1].map(|host| host.to_string());
    hosts.must(&["cut", &one, &other]);
    put_all(1);
    hosts.must(&["heal"]);
    put_all(2);
}

/// The third host of a job is temporarily partitioned, in one or both directions. The job either
/// continues or fails in time with a clear error, and its sums are always correct.
#[test]
fn a_job_survives_a_short_partition_and_fails_in_a_long_one() {
    if !possible(netns::missing()) {
        return;
    }
    let hosts = Hosts::up(3);
    let request = |host, line: &str, body: &[u8]| {
        let request = Request { body, timeout: Duration::from_secs(60), ..Request::default() };
        hosts.request(host, line, request).expect("the node responds")
    };
    let module = guest_bytes("mpi/sums");
    assert_eq!(request(1, "PUT /v1/functions/alice/sums", &module).status, 200);
    let all_ready = || {
        for host in 1..=3 {
            wait_for("the node is ready", WAIT_TIMEOUT, || {
                (request(host, "GET /readyz", b"").status == 200).then_some(())
            });
        }
    };
    let job = "POST /v1/functions/alice/sums/invoke?mpi=6&hosts=n1:2,n2:2,n3:2&timeout=60s";
    let begins = |query: &str| {
        let response = wait_for("all hosts have capacity", WAIT_TIMEOUT, || {
            let response = request(1, &format!("{job}&arg=1"), b"");
            (response.status == 200).then(|| request(1, &format!("{job}&async&{query}"), b""))
        });
        assert_eq!(response.status, 202, "{}", response.text());
        let call = response.json::<faasm::api::calls::SubmittedView>().call;
        wait_for("all ranks run", WAIT_TIMEOUT, || {
            let calls: faasm::api::calls::CallsView = request(1, "GET /v1/calls", b"").json();
            (calls.calls.iter().filter(|call| call.phase == "running").count() == 7).then_some(())
        });
        call
    };
    // The partition heals before or after the isolated node's session expires.
    let cuts = [
        (&["cut", "3"][..], 1_000),
        (&["cut", "2", "3", "--one-way"], 3_300),
        (&["cut", "3", "1", "--one-way"], 1_000),
        (&["cut", "3"], 4_000),
        (&["cut", "2", "3", "--one-way"], 4_000),
        (&["cut", "2", "3"], 10_000),
    ];
    for (cut, heals_after) in cuts {
        all_ready();
        // It runs for about 3 s.
        let call = begins("arg=3000");
        let started = std::time::Instant::now();
        hosts.must(cut);
        let healed = Duration::from_millis(heals_after);
        std::thread::sleep(healed);
        hosts.must(&["heal"]);
        let record = request(1, &format!("GET /v1/calls/{call}?wait=50s"), b"");
        let record: faasm::api::calls::CallView = record.json();
        let error = record.error.as_ref().map(|error| error.code.as_str());
        println!(
            "{cut:?} {heals_after} ms: {:?} {error:?} after {:?}",
            record.result,
            started.elapsed()
        );
        let goes_on = record.result == Some(0);
        // Two nodes that cannot reach each other report it themselves, although the coordinator
        // reaches both.
        let detail = record.error.as_ref().map_or("", |error| &error.detail);
        let lost = error == Some("FAASM_EHOSTLOST") || detail.contains("was lost with its node");
        assert!(goes_on || lost, "{cut:?}: {record:?}");
        assert!(goes_on || heals_after > 1_000, "a short partition aborted the job: {record:?}");
        let ended = Duration::from_secs(if goes_on { 30 } else { 8 }) + healed;
        assert!(
            started.elapsed() < ended,
            "{cut:?}: the job terminated after {:?}",
            started.elapsed()
        );
        for host in 1..=3 {
            wait_for("no call is left", WAIT_TIMEOUT, || {
                let response =
                    Some(request(host, "GET /v1/calls", b"")).filter(|it| it.status != 503)?;
                let calls: faasm::api::calls::CallsView = response.json();
                calls.calls.is_empty().then_some(())
            });
        }
    }
}
