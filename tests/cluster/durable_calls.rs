//! The guarantees of durable calls, on three node processes.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use faasm::api::calls::{CallsView, SETTINGS_HEADER, ScheduleView, SchedulesView, SubmittedView};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// A cluster of three nodes, which starts on first use.
/// It is not shared, because each test runs in its own process.
static CLUSTER: LazyLock<Processes> = LazyLock::new(|| Processes::up(3));

/// Uploads the function whose first attempts fail, with these settings.
fn upload_flaky(name: &str, retries: u32, settings: &str) {
    let wasm = guest_bytes("flaky");
    let line = format!("PUT /v1/functions/alice/{name}?retries={retries}");
    let response = CLUSTER.try_request_with(1, &line, &wasm, &[(SETTINGS_HEADER, settings)]);
    assert_eq!(response.expect("the node responds").status, 200);
}

fn list(node: usize, query: &str) -> CallsView {
    CLUSTER.request(node, &format!("GET /v1/calls?{query}"), b"").json()
}

#[test]
fn a_failed_call_is_retried_according_to_its_functions_settings() {
    upload_flaky("patient", 3, r#"{"retry_on":["failure"],"backoff_ms":100}"#);
    let started = Instant::now();
    let call = CLUSTER.submit(1, "patient", "arg=2&arg=tries-a", b"");
    let record = CLUSTER.record(2, &call, "30s");
    assert_eq!((record.phase.as_str(), record.result), ("done", Some(0)));
    assert_eq!(CLUSTER.request(3, &format!("GET /v1/calls/{call}/output"), b"").text(), "3");
    assert!(
        started.elapsed() >= Duration::from_millis(300),
        "the backoff should be 100 ms, then 200 ms"
    );

    // The client waits for the last attempt. Without an Idempotency-Key, there is only one.
    let line = "POST /v1/functions/alice/patient/invoke?arg=1&arg=tries-b";
    let headers = [("idempotency-key", "patience")];
    let response = CLUSTER.try_request_with(1, line, b"", &headers).expect("the node responds");
    assert_eq!((response.text().as_str(), response.header("faasm-result")), ("2", "0"));
    let response = CLUSTER.invoke(1, "patient", "arg=1&arg=tries-c", b"");
    assert_eq!((response.text().as_str(), response.header("faasm-result")), ("1", "5"));

    let call = CLUSTER.submit(1, "patient", "arg=9&arg=tries-d", b"");
    assert_eq!(CLUSTER.record(2, &call, "30s").result, Some(5));
    assert_eq!(CLUSTER.request(1, &format!("GET /v1/calls/{call}/output"), b"").text(), "4");
}

#[test]
fn completed_calls_are_listed_newest_first_on_every_node_and_failed_ones_can_be_rerun() {
    CLUSTER.must_upload(1, "exit_code", "");
    let mut made: Vec<String> = (0..7)
        .map(|code| CLUSTER.submit(code % 3 + 1, "exit_code", &format!("arg={}", code % 2), b""))
        .collect();
    made.iter().for_each(|call| drop(CLUSTER.record(1, call, "20s")));
    made.reverse();
    for node in 1..=3 {
        let (mut all, mut after) = (Vec::new(), String::new());
        loop {
            let page = list(node, &format!("function=alice/exit_code&phase=done&limit=3{after}"));
            all.extend(page.calls.into_iter().map(|call| call.call));
            let Some(next) = page.next else { break };
            after = format!("&after={next}");
        }
        assert_eq!(all, made, "n{node}");
    }
    let failed = list(1, "function=alice/exit_code&phase=failed").calls;
    assert!(failed.len() == 3 && failed.iter().all(|call| call.result == Some(1)), "{failed:?}");

    let again = CLUSTER.request(2, &format!("POST /v1/calls/{}/retry", failed[0].call), b"");
    let again: SubmittedView = again.json();
    assert_ne!(again.call, failed[0].call);
    assert_eq!(CLUSTER.record(1, &again.call, "20s").result, Some(1));
    let did_well = CLUSTER.request(2, &format!("POST /v1/calls/{}/retry", made[0]), b"");
    assert_eq!((did_well.status, did_well.code().as_str()), (400, "FAASM_EINVAL"));
}

#[test]
fn inputs_and_outputs_of_any_size_are_kept_with_the_record() {
    CLUSTER.must_upload(1, "big_output", "");
    CLUSTER.must_upload(1, "echo", "");
    let call = CLUSTER.submit(1, "big_output", "arg=5000000", b"");
    assert_eq!(CLUSTER.record(2, &call, "20s").output_bytes, 5_000_000);
    let expected: Vec<u8> = (0..5_000_000_u32).map(|i| (i * 31 + 7) as u8).collect();
    for node in 1..=3 {
        let output = CLUSTER.request(node, &format!("GET /v1/calls/{call}/output"), b"").body;
        assert!(output == expected, "n{node}: {} bytes", output.len());
    }
    let call = CLUSTER.submit(3, "echo", "", &expected[..3_000_000]);
    assert_eq!(CLUSTER.record(1, &call, "20s").output_bytes, 3_000_000);
    let output = CLUSTER.request(2, &format!("GET /v1/calls/{call}/output"), b"").body;
    assert!(output == expected[..3_000_000]);
}

#[test]
fn a_delayed_call_starts_when_it_is_due_and_can_be_cancelled_before() {
    CLUSTER.must_upload(1, "echo", "");
    let call = CLUSTER.submit(1, "echo", "in=1500ms", b"later");
    let waits = CLUSTER.record(2, &call, "0s");
    assert_eq!((waits.phase.as_str(), waits.result), ("queued", None));
    assert_eq!(CLUSTER.record(3, &call, "20s").result, Some(0));
    assert_eq!(CLUSTER.request(1, &format!("GET /v1/calls/{call}/output"), b"").text(), "later");

    let call = CLUSTER.submit(1, "echo", "in=1h", b"never");
    assert_eq!(CLUSTER.request(2, &format!("DELETE /v1/calls/{call}"), b"").status, 200);
    let record = CLUSTER.record(3, &call, "5s");
    let error = record.error.expect("the call should not have run");
    assert_eq!((record.phase.as_str(), error.code.as_str()), ("done", "FAASM_ECANCELLED"));
}

#[test]
fn a_schedule_fires_once_per_due_time_until_it_is_removed() {
    CLUSTER.must_upload(1, "echo", "");
    // With six fields, the first is the second of the minute.
    let line = "PUT /v1/schedules/alice/often?function=echo&cron=*/2%20*%20*%20*%20*%20*";
    let added: ScheduleView = CLUSTER.request(1, line, b"tick").json();
    assert_eq!((added.schedule.as_str(), added.zone.as_str()), ("alice/often", "UTC"));
    let listed: SchedulesView = CLUSTER.request(2, "GET /v1/schedules?user=alice", b"").json();
    assert_eq!(listed.schedules.len(), 1);
    let made = || {
        let all = list(3, "function=alice/echo&phase=done").calls;
        // Their request time is the whole second at which they were due.
        let due = all.into_iter().filter(|call| call.since_us.is_multiple_of(2_000_000));
        let times: Vec<u64> = due.map(|call| call.since_us / 1_000_000).collect();
        (times.len() >= 3).then_some(times)
    };
    let times = wait_for("three calls", WAIT_TIMEOUT, made);
    assert!(
        times.windows(2).all(|pair| pair[0] == pair[1] + 2),
        "each time should fire once: {times:?}"
    );
    assert_eq!(CLUSTER.request(3, "DELETE /v1/schedules/alice/often", b"").status, 200);
    assert_eq!(CLUSTER.request(1, "DELETE /v1/schedules/alice/often", b"").status, 404);
    for bad in ["cron=x&function=echo", "function=echo", "cron=@daily&function=echo&zone=Mars"] {
        let response = CLUSTER.request(1, &format!("PUT /v1/schedules/alice/bad?{bad}"), b"");
        assert_eq!(response.status, 400, "{bad}: {}", response.text());
    }
}

#[test]
fn records_expire_after_their_functions_retention_period() {
    upload_flaky("brief", 0, r#"{"keep_s":1}"#);
    let call = CLUSTER.submit(1, "brief", "arg=0&arg=tries-e", b"");
    assert_eq!(CLUSTER.record(2, &call, "20s").result, Some(0));
    let gone = || {
        let response = CLUSTER.request(3, &format!("GET /v1/calls/{call}"), b"");
        (response.status == 404).then_some(())
    };
    wait_for("the record is deleted", WAIT_TIMEOUT, gone);
}

#[test]
fn removing_a_user_deletes_its_records_and_schedules() {
    let cluster = Processes::up(1);
    let dora = cluster.add_user("dora", &[]);
    dora.must_upload("echo");
    dora.submit(1, "echo", "");
    dora.submit(1, "echo", "in=1h");
    assert_eq!(
        dora.request(1, "PUT /v1/schedules/dora/daily?function=echo&cron=@daily", b"").status,
        200
    );
    let admin = cluster.admin();
    let kept = || {
        let calls: CallsView = admin.request(1, "GET /v1/calls?user=dora&phase=all", b"").json();
        let all: SchedulesView = admin.request(1, "GET /v1/schedules", b"").json();
        (calls.calls.len(), all.schedules.len())
    };
    assert_eq!(kept(), (2, 1));
    assert_eq!(admin.request(1, "DELETE /v1/users/dora", b"").status, 200);
    wait_for("all rows are deleted", WAIT_TIMEOUT, || (kept() == (0, 0)).then_some(()));
}
