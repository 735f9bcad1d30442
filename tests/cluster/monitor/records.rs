//! What a record says about a call's children and its input.

use faasm::api::call_details::{CallRequestView, ChildrenView};
use faasm::api::calls::CallView;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::CLUSTER;

/// Uploads the guest `outcomes` as a function that is pinned to a node.
pub fn upload_outcomes(cluster: &Processes, name: &str, node: &str) {
    let module = guest_bytes("outcomes");
    let response =
        cluster.request(1, &format!("PUT /v1/functions/alice/{name}?pin={node}"), &module);
    assert_eq!(response.status, 200, "{}", response.text());
}

/// The query that passes each word as an argument.
pub fn arguments(words: &str) -> String {
    words.split(' ').map(|word| format!("arg={word}")).collect::<Vec<_>>().join("&")
}

fn counts(record: &CallView) -> Option<(u32, u32, u32)> {
    let ChildrenView { succeeded, failed, unfinished, .. } = *record.children.as_ref()?;
    Some((succeeded, failed, unfinished))
}

#[test]
fn children_on_other_nodes_are_counted_and_their_failures_can_be_looked_up() {
    upload_outcomes(&CLUSTER, "parent", "n2");
    upload_outcomes(&CLUSTER, "child", "n3");
    let response = CLUSTER.invoke(1, "parent", &arguments("child 30 0 1 trap 11 7"), b"");
    let root = response.header("faasm-call-id");
    let record = CLUSTER.record(3, root, "10s");
    assert_eq!(record.version_number, Some(1));
    assert_eq!(counts(&record), Some((30, 12, 0)));
    let failures = record.children.unwrap().failures;
    assert_eq!((failures.len(), failures[1].result), (10, Some(7)));
    assert_eq!((failures[0].function.as_str(), failures[0].node.as_str()), ("alice/child", "n3"));
    let trapped = CLUSTER.record(1, &failures[0].call, "0s");
    assert_eq!((trapped.parent.as_deref(), counts(&trapped)), (Some(root), None));
    assert_eq!(trapped.error.unwrap().code, failures[0].error.as_ref().unwrap().code);
    let printed = CLUSTER.run_ok(&["status", root]);
    for expected in ["30 succeeded, 12 failed\n", &failures[9].call, "returned 7\nand 2 more\n"] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }

    let running = CLUSTER.submit(1, "parent", &arguments("child 2 0 1 1 1 hang"), b"");
    wait_for("the progress of a running call", WAIT_TIMEOUT, || {
        (counts(&CLUSTER.record(3, &running, "0s")) == Some((2, 1, 1))).then_some(())
    });
    CLUSTER.request(1, &format!("DELETE /v1/calls/{running}"), b"");
    let (succeeded, failed, unfinished) = counts(&CLUSTER.record(3, &running, "20s")).unwrap();
    assert_eq!((succeeded, failed + unfinished), (2, 2));
}

#[test]
fn small_inputs_and_those_of_failed_durable_calls_are_retained() {
    CLUSTER.must_upload(1, "exit_code", "");
    let get =
        |call: &str, what: &str| CLUSTER.request(2, &format!("GET /v1/calls/{call}/{what}"), b"");
    let small = CLUSTER.invoke(1, "exit_code", "arg=0&arg=a%20b", b"\xff\0\r\n");
    let small = small.header("faasm-call-id");
    let request: CallRequestView = get(small, "request").json();
    assert_eq!((request.args, request.input_bytes), (vec!["0".to_owned(), "a b".to_owned()], 4));
    assert_eq!(get(small, "input").body, b"\xff\0\r\n");

    let large: Vec<u8> = (0..700_000_u32).map(|at| (at % 251) as u8).collect();
    let [succeeded, failed] =
        ["arg=0", "arg=1"].map(|it| CLUSTER.submit(1, "exit_code", it, &large));
    assert_eq!(CLUSTER.record(2, &succeeded, "20s").result, Some(0));
    assert_eq!(CLUSTER.record(2, &failed, "20s").result, Some(1));
    assert_eq!(get(&failed, "request").json::<CallRequestView>().input_bytes, 700_000);
    assert!(get(&failed, "input").body == large, "the input should be returned unchanged");
    let missing = get(&succeeded, "input");
    assert!(missing.status == 404 && missing.text().contains("not retained"), "{}", missing.text());
}
