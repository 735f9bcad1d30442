//! What a client sees of a call over HTTP while it runs, and of how it ended.

use std::io::{BufRead, BufReader};

use faasm::api::calls::CancelledView;

use crate::accepted::CLUSTER;

#[test]
fn what_a_call_prints_is_read_while_it_runs_through_every_node() {
    CLUSTER.must_upload(1, "announce", "");
    // n1 answers for it, n2 runs it, n3 knows nothing of it.
    let call = CLUSTER.submit(1, "announce", "arg=600000&node=2", b"");
    let followers = [1, 2, 3].map(|node| {
        let mut logs =
            CLUSTER.command(&["logs", "--follow", &call, "--cluster", CLUSTER.base(node)]);
        let mut logs = logs.stdout(std::process::Stdio::piped()).spawn().expect("faasm starts");
        let mut lines = BufReader::new(logs.stdout.take().expect("a pipe")).lines();
        assert_eq!(lines.next().expect("a line").expect("text"), "before", "n{node}");
        (logs, lines)
    });
    let cancel =
        || CLUSTER.ask(3, &format!("DELETE /v1/calls/{call}"), b"").json::<CancelledView>();
    assert_eq!(cancel().ended, None, "it still ran");
    for (mut logs, mut lines) in followers {
        assert!(lines.next().is_none(), "nothing is read twice");
        logs.wait().expect("it ends with the call");
    }
    let ended = cancel().ended.expect("it had ended");
    assert_eq!(ended.error.expect("how").code, "FAASM_ECANCELLED");
    for query in ["stream&arg=300&node=1", "stream&arg=300&node=2", "stream"] {
        assert_eq!(CLUSTER.invoke(1, "announce", query, b"").text(), "before\nafter\n", "{query}");
    }
}

#[test]
fn a_result_other_than_0_is_a_502_for_who_asks() {
    let wasm = std::fs::read(crate::common::guests::guest("exit_code")).expect("it was compiled");
    assert_eq!(CLUSTER.ask(1, "PUT /v1/functions/alice/returns", &wasm).status, 200);
    for (query, status, result) in
        [("arg=7", 200, "7"), ("arg=7&fail=status", 502, "7"), ("arg=0&fail=Status", 200, "0")]
    {
        let answer = CLUSTER.invoke(1, "returns", query, b"");
        assert_eq!((answer.status, answer.header("faasm-result")), (status, result), "{query}");
    }
    for query in ["fail=maybe", "fail=status&async"] {
        assert_eq!(CLUSTER.invoke(1, "returns", query, b"").status, 400, "{query}");
    }
}
