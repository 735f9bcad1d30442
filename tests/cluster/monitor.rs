//! Observability: call trees, `faasm top`, the web UI, traces, the OpenAPI document and the
//! dashboard.

pub mod browser;
mod demand;
mod metrics;
mod openapi;
mod otlp;
mod page;
mod page_operations;
mod records;
mod schedules;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use faasm::api::monitor::{ClusterUsageView, SpansView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

/// A cluster of three nodes without users, which starts on first use.
/// It is not shared, because each test runs in its own process.
static CLUSTER: LazyLock<Processes> = LazyLock::new(|| Processes::up(3));

/// Uploads `fan`, which runs on n1, and its child `sleep`, which runs on n2.
fn upload_fan() {
    CLUSTER.must_upload(1, "fan", "pin=n1");
    CLUSTER.must_upload(1, "sleep", "pin=n2");
}

fn tree(call: &str, query: &str) -> SpansView {
    CLUSTER.request(3, &format!("GET /v1/calls/{call}/tree?{query}"), b"").json()
}

/// Uploads and runs a function on n1 that chains three calls on n2. Returns the id of its call.
fn fan_of_three() -> String {
    upload_fan();
    let response = CLUSTER.invoke(1, "fan", "arg=sleep&arg=3&arg=20", b"");
    assert_eq!(response.status, 200, "{}", response.text());
    response.header("faasm-call-id").to_owned()
}

#[test]
fn a_tree_says_where_and_when_each_call_ran() {
    let root = fan_of_three();
    let spans = tree(&root, "").spans;
    assert_eq!((spans.len(), &spans[0].call, spans[0].node.as_str()), (4, &root, "n1"));
    for child in &spans[1..] {
        assert_eq!((child.function.as_str(), child.node.as_str()), ("alice/sleep", "n2"));
        assert_eq!((child.parent.as_ref(), child.result), (Some(&root), Some(0)));
        assert!(child.times.ended_us - child.times.started_us >= 20_000, "{child:?}");
        assert!(child.times.ended_us <= spans[0].times.ended_us, "{spans:?}");
    }
    assert_eq!(tree(&spans[2].call, "").spans, spans, "a child's id should select its tree");
    let cut = tree(&root, "limit=2");
    assert_eq!((&cut.spans[..], cut.total), (&spans[..2], 4));
}

#[test]
fn a_tree_shows_running_calls_and_then_their_outcomes() {
    upload_fan();
    let root = CLUSTER.submit(1, "fan", "arg=sleep&arg=2&arg=600000", b"");
    CLUSTER.running(1, &root);
    let all_are = |phase: &str| {
        let spans = tree(&root, "").spans;
        (spans.len() == 3 && spans.iter().all(|span| span.phase == phase)).then_some(spans)
    };
    wait_for("all calls are running", WAIT_TIMEOUT, || all_are("running"));
    CLUSTER.request(1, &format!("DELETE /v1/calls/{root}"), b"");
    for span in wait_for("all calls have completed", WAIT_TIMEOUT, || all_are("done")) {
        assert_eq!(span.error.expect("an error").code, "FAASM_ECANCELLED");
    }
}

#[test]
fn users_see_their_own_spans_and_a_lost_node_is_named() {
    let cluster = Processes::up(2);
    let alice = cluster.add_user("alice", &[]);
    let bob = cluster.add_user("bob", &[]);
    assert_eq!(alice.upload(1, "mpi/ring", "ring").status, 200);
    let job = alice.invoke(1, "ring", "mpi=2&map_by=node", b"");
    let line = format!("GET /v1/calls/{}/tree", job.header("faasm-call-id"));
    for (user, status, jobs) in [(&alice, 200, 1), (&cluster.admin(), 200, 1), (&bob, 404, 0)] {
        assert_eq!(user.request(2, &line, b"").status, status, "{}", user.name);
        assert_eq!(user.request(2, "GET /v1/jobs", b"").json::<SpansView>().total, jobs);
    }
    cluster.kill(2);
    let rest: SpansView = alice.request(1, &line, b"").json();
    assert_eq!((rest.spans.len(), rest.silent), (2, vec!["n2".to_owned()]));
    let nodes = alice.request(1, "GET /v1/nodes/usage", b"").json::<ClusterUsageView>().nodes;
    let usage = nodes[0].usage.as_ref().expect("n1 responds");
    assert!((1..usage.memory_total).contains(&usage.memory_used) && usage.disk_total > 0);
    assert_eq!(nodes[1].usage, None);
}

#[test]
fn top_prints_its_views_without_a_terminal() {
    let root = fan_of_three();
    let all = CLUSTER.run_ok(&["top"]);
    for expected in ["3 of 3 nodes up", "leader", &root, "alice/sleep", "IN SYNC"] {
        assert!(all.contains(expected), "no {expected} in:\n{all}");
    }
    let one = CLUSTER.run_ok(&["top", &root]);
    let is_child = |line: &&str| line.starts_with(" alice/sleep  n2") && line.ends_with('━');
    assert_eq!(one.lines().filter(is_child).count(), 3, "{one}");
}

#[test]
fn the_dashboard_queries_only_existing_metrics_and_labels() {
    fan_of_three();
    let dashboard: Value =
        serde_json::from_str(include_str!("../../cluster/grafana.json")).unwrap();
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let queries: Vec<_> = targets.map(|target| target["expr"].as_str().unwrap()).collect();
    assert!(queries.len() >= 20, "{queries:?}");
    for query in queries {
        let words = query.split(|c: char| !c.is_alphanumeric() && c != '_');
        let metrics: BTreeSet<_> = words.filter(|word| word.starts_with("faasm_")).collect();
        assert!(!metrics.is_empty(), "{query}");
        let grouped = query.split("by (").skip(1).filter_map(|rest| rest.split(')').next());
        // Prometheus adds `instance`.
        let labels: Vec<_> =
            grouped.flat_map(|list| list.split(", ")).filter(|name| *name != "instance").collect();
        for metric in metrics {
            let fits = |line: &str| {
                line.split([' ', '{']).next() == Some(metric)
                    && labels.iter().all(|label| line.contains(&format!("{label}=\"")))
            };
            wait_for(&format!("n1 has {metric} with {labels:?}"), WAIT_TIMEOUT, || {
                CLUSTER.request(1, "GET /metrics", b"").text().lines().any(fits).then_some(())
            });
        }
    }
}
