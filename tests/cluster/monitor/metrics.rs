//! Metrics by function and by schedule, and the alert rules that use them.

use std::collections::BTreeSet;

use faasm::gateway::metrics::{CERTIFICATE_EXPIRY, CERTIFICATE_RELOAD_FAILED, LAST_BACKUP};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::CLUSTER;

const ALERTS: &str = include_str!("../../../cluster/alerts.yml");

/// The metrics that a node has only after a backup, or with an operator's certificate.
const CONDITIONAL: [&str; 3] = [LAST_BACKUP, CERTIFICATE_EXPIRY, CERTIFICATE_RELOAD_FAILED];

fn scrape(cluster: &Processes) -> String {
    (1..=3).map(|node| cluster.request(node, "GET /metrics", b"").text()).collect()
}

/// The sum over all nodes of the series that contain `labels`.
fn total(name: &str, labels: &str) -> Option<f64> {
    (1..=3).filter_map(|node| CLUSTER.metric(node, name, labels)).reduce(|a, b| a + b)
}

#[track_caller]
fn request(line: &str, body: &[u8]) {
    let response = CLUSTER.request(1, line, body);
    assert!(response.status < 300, "{line}: {}", response.text());
}

/// Uploads a function that always traps, and a schedule of the same name that calls it once.
fn fail_on_schedule(name: &str) {
    let traps = wat::parse_str(r#"(module (func (export "_start") unreachable))"#).unwrap();
    request(&format!("PUT /v1/functions/bob/{name}"), &traps);
    request(&format!("PUT /v1/schedules/bob/{name}?function={name}&cron=@yearly"), b"");
    request(&format!("POST /v1/schedules/bob/{name}/run"), b"");
    wait_for("the schedule's failure", WAIT_TIMEOUT, || {
        let labels = format!("schedule=\"{name}\"");
        (total("faasm_schedule_last_run_failed", &labels) == Some(1.0)).then_some(())
    });
}

fn delete(name: &str) {
    request(&format!("DELETE /v1/schedules/bob/{name}"), b"");
    request(&format!("DELETE /v1/functions/bob/{name}"), b"");
}

#[test]
fn functions_and_schedules_have_series_until_they_are_deleted() {
    fail_on_schedule("counted");
    let succeeds = wat::parse_str(r#"(module (func (export "_start")))"#).unwrap();
    request("PUT /v1/functions/bob/counted", &succeeds);
    for node in ["n1", "n2", "n2"] {
        request(&format!("POST /v1/functions/bob/counted/invoke?node={node}"), b"");
    }
    let function = r#"user="bob",function="counted""#;
    let calls =
        |result| total("faasm_function_calls_total", &format!("{function},result=\"{result}\""));
    assert_eq!([calls("ok"), calls("nonzero"), calls("error")], [Some(3.0), Some(0.0), Some(1.0)]);
    assert_eq!(total("faasm_function_call_seconds_count", function), Some(4.0));
    let failed_runs = r#"user="bob",schedule="counted",result="error""#;
    assert_eq!(total("faasm_schedule_runs_total", failed_runs), Some(1.0));

    delete("counted");
    wait_for("the series to disappear", WAIT_TIMEOUT, || {
        (!scrape(&CLUSTER).contains("\"counted\"")).then_some(())
    });
}

#[test]
fn the_alerts_use_metrics_that_exist() {
    fail_on_schedule("alerting");
    let words = ALERTS.split(|c: char| !c.is_alphanumeric() && c != '_');
    let names: BTreeSet<&str> = words.filter(|word| word.starts_with("faasm_")).collect();
    assert!(names.len() >= 15, "{names:?}");
    for name in names.into_iter().filter(|name| !CONDITIONAL.contains(name)) {
        wait_for(&format!("a node to have {name}"), WAIT_TIMEOUT, || {
            let is_sample = |line: &str| line.split([' ', '{']).next() == Some(name);
            scrape(&CLUSTER).lines().any(is_sample).then_some(())
        });
    }
    delete("alerting");
}

#[test]
fn every_alert_has_a_runbook_and_a_unit_test() {
    let runbooks = include_str!("../../../docs/operations/runbooks.md");
    let sections: BTreeSet<&str> =
        runbooks.lines().filter_map(|it| it.strip_prefix("## ")).collect();
    let rules = ALERTS.split("- alert: ").skip(1).map(|rule| rule.split_once('\n').unwrap());
    let mut alerts = BTreeSet::new();
    for (name, rule) in rules {
        let link = format!("runbook: docs/operations/runbooks.md#{}\n", name.to_lowercase());
        assert!(rule.contains(&link), "{name} lacks `{link}`");
        assert!(include_str!("../../alerts/rules.yml").contains(name), "{name} has no unit test");
        alerts.insert(name);
    }
    assert_eq!(alerts, sections);
}
