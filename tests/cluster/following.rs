//! Following the progress and the outcome of a call over HTTP.

use std::io::{BufRead, BufReader};

use faasm::api::calls::CancelledView;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;

#[test]
fn the_log_of_a_running_call_is_readable_through_every_node() {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "announce", "");
    // n1 coordinates the call, n2 runs it, and n3 is not involved.
    let call = cluster.submit(1, "announce", "arg=600000&node=2", b"");
    let followers = [1, 2, 3].map(|node| {
        let mut logs =
            cluster.command(&["logs", "--follow", &call, "--cluster", cluster.base(node)]);
        let mut logs =
            logs.stdout(std::process::Stdio::piped()).spawn().expect("faasm should start");
        let mut lines = BufReader::new(logs.stdout.take().expect("a pipe")).lines();
        assert_eq!(lines.next().expect("a line").expect("text"), "before", "n{node}");
        (logs, lines)
    });
    let cancel =
        || cluster.request(3, &format!("DELETE /v1/calls/{call}"), b"").json::<CancelledView>();
    assert_eq!(cancel().ended, None, "the call should still be running");
    for (mut logs, mut lines) in followers {
        assert!(lines.next().is_none(), "nothing is read twice");
        logs.wait().expect("the stream should end with the call");
    }
    let ended = cancel().ended.expect("the call should have completed");
    assert_eq!(ended.error.expect("how").code, "FAASM_ECANCELLED");
    for query in ["stream&arg=300&node=1", "stream&arg=300&node=2", "stream"] {
        assert_eq!(cluster.invoke(1, "announce", query, b"").text(), "before\nafter\n", "{query}");
    }
}

#[test]
fn a_nonzero_result_is_a_502_on_request() {
    let cluster = Processes::up(1);
    let wasm = guest_bytes("exit_code");
    assert_eq!(cluster.request(1, "PUT /v1/functions/alice/returns", &wasm).status, 200);
    for (query, status, result) in
        [("arg=7", 200, "7"), ("arg=7&fail=status", 502, "7"), ("arg=0&fail=Status", 200, "0")]
    {
        let response = cluster.invoke(1, "returns", query, b"");
        assert_eq!((response.status, response.header("faasm-result")), (status, result), "{query}");
    }
    for query in ["fail=maybe", "fail=status&async"] {
        assert_eq!(cluster.invoke(1, "returns", query, b"").status, 400, "{query}");
    }
}
