//! Server errors in metrics and listings, retained failures, and the logs of a whole function.

use std::process::Child;

use faasm::api::calls::CALL_HEADER;
use faasm::api::monitor::ActivityView;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{Site, read_until};

/// Sends a request, and returns the id of its call.
fn call(site: &Site, action: &str) -> String {
    site.curl(&format!("/alice/hook/{action}"), &[]).header(CALL_HEADER).unwrap().to_owned()
}

#[test]
fn a_server_error_counts_as_a_failure_and_outlives_other_records() {
    let site = Site::start(2, "[calls]\nrecord_age = \"1s\"");
    let cluster = &site.cluster;
    site.upload_webhook("alice/hook", &["--pin", "n2"]);
    let [failed, verbose, succeeded] =
        ["fail?1", "fail-verbosely?2", "ok?3"].map(|it| call(&site, it));
    wait_for("the record of the success to expire", WAIT_TIMEOUT, || {
        (cluster.request(1, &format!("GET /v1/calls/{succeeded}"), b"").status == 404).then_some(())
    });
    let calls = |result| cluster.metric(2, "faasm_function_calls_total", result);
    assert_eq!([r#"result="ok""#, r#"result="error""#].map(calls), [Some(1.0), Some(2.0)]);
    let responses = |class| cluster.metric(1, "faasm_function_responses_total", class);
    assert_eq!(["2xx", "5xx"].map(responses), [Some(1.0), Some(2.0)]);
    let activity: ActivityView = cluster.request(1, "GET /v1/function-activity", b"").json();
    let [hook] = &activity.functions[..] else { panic!("{activity:?}") };
    assert_eq!((hook.function.as_str(), hook.calls, hook.failed), ("alice/hook", 3, 2));
    assert!(0 < hook.p50_us && hook.p50_us <= hook.p99_us, "{hook:?}");

    assert!(cluster.run_ok(&["ps", "--failed"]).contains(&failed));
    let logs = cluster.run_ok(&["logs", "alice/hook", "--failed"]);
    assert!(logs.contains("end 1\n") && logs.contains("GET /alice/hook/fail 500"), "{logs:.500}");
    assert!(cluster.run_ok(&["logs", &verbose]).ends_with("end 2\n"));

    let bob = format!("Bearer {}", cluster.add_user("bob", &[]).token);
    let as_bob = |line| cluster.try_request_with(1, line, b"", &[("authorization", &bob)]).unwrap();
    assert!(as_bob("GET /v1/function-activity").json::<ActivityView>().functions.is_empty());
    assert_eq!(as_bob("GET /v1/function-activity?function=alice/hook").status, 403);
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("the process should exit");
    }
}

#[test]
fn following_a_function_prints_each_log_once() {
    const BURST: usize = 300;
    let site = Site::start(2, "");
    site.upload_webhook("alice/hook", &["--policy", "spread", "--on-disconnect", "finish"]);
    for action in ["ok?skipped", "ok?earlier"] {
        site.cluster.record(1, &call(&site, action), "20s");
    }
    let output = tempfile::NamedTempFile::new().unwrap();
    let mut logs = site.cluster.command(&["logs", "alice/hook", "--all", "-f", "--last", "1"]);
    let _follower = KillOnDrop(logs.stdout(output.reopen().unwrap()).spawn().unwrap());
    let wait_for_lines = |count: usize, text: &str| {
        wait_for(text, WAIT_TIMEOUT, || {
            std::fs::read_to_string(&output).ok().filter(|all| all.matches(text).count() >= count)
        })
    };
    wait_for_lines(1, "end earlier");
    let mut running = site.send_head("GET /alice/hook/stream?running", "");
    read_until(&mut running, "tick");
    wait_for_lines(1, "begin running");
    drop(running);
    site.curl(&format!("/alice/hook/ok?[1-{BURST}]"), &[]);
    let all = wait_for_lines(BURST + 2, " 200 in ");
    for query in (1..=BURST).map(|it| it.to_string()).chain(["earlier".into(), "running".into()]) {
        assert_eq!(all.matches(&format!("] end {query}\n")).count(), 1, "{query}");
    }
    assert!(!all.contains("skipped"));
}
