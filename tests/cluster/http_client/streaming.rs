//! Streamed bodies, concurrent requests and cancellation.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, mpsc};

use faasm_testkit::guests::guest;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::server::{Exchange, TestServer};
use super::{NODE, assert_fails, fetch, query_of};

/// More than the buffers of the node and of both sockets hold.
const LARGE: &str = "40000000";

#[test]
fn a_streamed_body_is_chunked_unless_its_length_is_declared() {
    let url = TestServer::plain(|it| {
        let summary = format!("{} {}", it.read_body()?.len(), it.head.contains("chunked"));
        it.respond("200 OK", summary)
    })
    .url("/");
    let put = |options: &[&str]| fetch(&[&["-X", "PUT"], options, &[&url]].concat());
    assert_eq!(put(&["-s", "1000000"]), "200\n1000000 true");
    assert_eq!(put(&["-s", "0"]), "200\n0 true");
    assert_eq!(put(&["-s", "1000000", "-l", "1000000"]), "200\n1000000 false");
    assert_fails(&put(&["-s", "9", "-l", "10"]), -1, "before its declared length");
    assert!(put(&["-s", "11", "-l", "10"]).starts_with("stopped -1 "));
}

#[test]
fn both_bodies_stream_at_once() {
    let url = TestServer::plain(Exchange::echo_chunks).url("/");
    assert_eq!(fetch(&["-X", "POST", "-e", LARGE, &url]), format!("0 {LARGE}\n"));
}

#[test]
fn an_early_rejection_reaches_the_guest_and_stops_the_upload() {
    let url = TestServer::plain(|it| {
        it.send_last("HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno")
    })
    .url("/");
    assert_eq!(fetch(&["-X", "POST", "-s", LARGE, &url]), "stopped 413\nno");
    assert_eq!(fetch(&["-X", "POST", "-b", LARGE, &url]), "413\nno");
}

#[test]
fn an_upload_continues_after_an_early_success() {
    let (report, lengths) = mpsc::channel();
    let server = TestServer::plain(move |it| {
        it.respond("202 Accepted", "")?;
        report.send(it.read_body().map(|body| body.len().to_string()).ok()).unwrap();
        Ok(())
    });
    for mode in ["-b", "-s"] {
        assert_eq!(fetch(&["-X", "POST", mode, LARGE, &server.url("/")]), "202\n");
        assert_eq!(lengths.recv_timeout(WAIT_TIMEOUT).unwrap().as_deref(), Some(LARGE), "{mode}");
    }
}

#[test]
fn requests_are_in_flight_together() {
    let barrier = Barrier::new(3);
    let server = TestServer::plain(move |it| {
        barrier.wait();
        it.respond("200 OK", "together\n")
    });
    let url = server.url("/");
    assert_eq!(fetch(&["-a", &url, &url, &url]), "200\ntogether\n".repeat(3));
}

#[test]
fn a_call_has_a_limited_number_of_open_requests() {
    let output = fetch(&["-m", &TestServer::plain(Exchange::hang).url("/")]);
    let limit = "64 -10 the call has too many open requests; close finished ones\n";
    assert_eq!(output, format!("{limit}-6 0 -1 64\n"));
}

#[test]
fn a_waiting_call_holds_no_worker_and_cancelling_it_aborts_its_request() {
    let events = Arc::new(AtomicUsize::new(0));
    let counter = events.clone();
    let server = TestServer::plain(move |it| {
        if it.path() != "/hang" {
            return it.respond("200 OK", "");
        }
        counter.fetch_add(1, Ordering::SeqCst);
        let result = it.hang();
        counter.fetch_add(1, Ordering::SeqCst);
        result
    });
    let has_reached = |count| (events.load(Ordering::SeqCst) == count).then_some(());
    let call = NODE.submit(1, "client", &query_of(&[&server.url("/hang")]), b"");
    wait_for("the request arrives", WAIT_TIMEOUT, || has_reached(1));
    assert_eq!(fetch(&[&server.url("/")]), "200\n");
    NODE.run_ok(&["cancel", &call]);
    wait_for("the connection closes", WAIT_TIMEOUT, || has_reached(2));
}

#[test]
fn the_threads_of_ranks_share_a_request() {
    let server = TestServer::plain(Exchange::echo_chunks);
    let program = guest("threads/fetch_mpi");
    let rule = server.address.to_string();
    NODE.run_ok(&["upload", "alice/ranks", program.to_str().unwrap(), "--net", &rule]);
    let query = format!("mpi=2&fail=status&{}", query_of(&[&server.url("/")]));
    let response = NODE.invoke(1, "ranks", &query, b"");
    assert_eq!(response.status, 200, "{}", response.text());
}
