//! Graceful cancellation, as a module sees it. Python's tests cover what an interpreter makes of it.

use faasm::api::calls::{CallView, SubmittedView};
use faasm::errno::Errno;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

const WORD: u32 = 64;
const SPIN_UNTIL_SET: &str = "(loop $again (br_if $again (i32.eqz (i32.load (i32.const 64)))))";

/// Uploads a module that accepts an interruption, with one store of the bits 5 to `address`. The
/// result of that import is in `$code`. It then appends to the value `ready`.
fn upload(cluster: &Processes, options: &str, address: u32, body: &str) {
    let text = format!(
        r#"(module
          (import "faasm" "interruption_accept" (func $accept (param i32 i32) (result i32)))
          (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
          (import "faasm" "state_append" (func $append (param i32 i32 i32 i32) (result i32)))
          (memory (export "memory") 1)
          (data (i32.const 16) "ready")
          (func (export "_start") (local $code i32)
            (i32.store (i32.const 0) (i32.const {address}))
            (i32.store (i32.const 4) (i32.const 5))
            (local.set $code (call $accept (i32.const 0) (i32.const 1)))
            (drop (call $append (i32.const 16) (i32.const 5) (i32.const 16) (i32.const 1)))
            {body}))"#
    );
    let request = format!("PUT /v1/functions/alice/guest?{options}");
    let response = cluster.request(1, &request, &wat::parse_str(text).unwrap());
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Starts a call through the first node, and cancels it gracefully through the last.
fn interrupt(cluster: &Processes, last_node: usize) -> CallView {
    let call = cluster.invoke(1, "guest", "async", b"").json::<SubmittedView>().call;
    wait_for("the call accepts an interruption", WAIT_TIMEOUT, || {
        (cluster.request(1, "DELETE /v1/state/alice/ready", b"").status < 300).then_some(())
    });
    let response = cluster.request(last_node, &format!("DELETE /v1/calls/{call}?graceful"), b"");
    assert_eq!(response.status, 200, "{}", response.text());
    cluster.record(1, &call, "30s")
}

#[test]
fn an_interrupted_call_stops_by_itself_on_any_node() {
    let cluster = &Processes::with_options(2, "");
    let body = format!("{SPIN_UNTIL_SET} (call $exit (i32.load (i32.const {WORD})))");
    for node in [1, 2] {
        upload(cluster, &format!("pin={node}"), WORD, &body);
        assert_eq!(interrupt(cluster, 2).result, Some(5));
    }
}

#[test]
fn a_call_that_ignores_an_interruption_is_cancelled() {
    let cluster = &Processes::with_options(1, "");
    upload(cluster, "", WORD, "(loop $again (br $again))");
    assert_eq!(interrupt(cluster, 1).error.unwrap().code, "FAASM_ECANCELLED");
}

#[test]
fn an_interruption_needs_valid_addresses() {
    let cluster = &Processes::with_options(1, "");
    let check = format!(
        "(if (i32.ne (local.get $code) (i32.const {})) (then unreachable))",
        Errno::Inval.code()
    );
    upload(cluster, "", WORD + 1, &check);
    assert_eq!(cluster.invoke(1, "guest", "", b"").status, 200);
    upload(cluster, "", 1 << 16, "");
    let response = cluster.invoke(1, "guest", "", b"");
    assert!(response.status != 200 && response.text().contains("bounds"), "{}", response.text());
}
