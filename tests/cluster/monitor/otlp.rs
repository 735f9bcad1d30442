//! Traces, as an OTLP collector receives them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for, wait_until};
use http::StatusCode;
use parking_lot::Mutex;
use protobuf::Message;
use protobuf::well_known_types::Empty;

const TRACE: u128 = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;
const CLIENT_SPAN: u64 = 0x00f0_67aa_0ba9_02b7;

/// The values of a length-delimited field, selected by a path of field numbers.
fn fields(message: &[u8], path: &[u32]) -> Vec<Vec<u8>> {
    let [number, rest @ ..] = path else { return vec![message.to_vec()] };
    let parsed = Empty::parse_from_bytes(message).expect("a message");
    let values = parsed.unknown_fields.get(*number).into_iter();
    values.flat_map(|values| &values.length_delimited).flat_map(|one| fields(one, rest)).collect()
}

/// A collector that responds to its first request as if it were busy.
struct Collector {
    address: String,
    spans: Arc<Mutex<Vec<Vec<u8>>>>,
    _runtime: tokio::runtime::Runtime,
}

impl Collector {
    fn start() -> Self {
        let spans = Arc::new(Mutex::new(Vec::new()));
        let received = spans.clone();
        let busy = Arc::new(AtomicBool::new(true));
        let collect = move |request: Bytes| async move {
            if busy.swap(false, Ordering::Relaxed) {
                return StatusCode::SERVICE_UNAVAILABLE;
            }
            received.lock().extend(fields(&request, &[1, 2, 2]));
            StatusCode::OK
        };
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let listener =
            runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
        let address = listener.local_addr().expect("the local address").to_string();
        let router = Router::new().route("/v1/traces", post(collect));
        runtime.spawn(axum::serve(listener, router).into_future());
        Self { address, spans, _runtime: runtime }
    }
}

#[test]
fn a_tree_joins_its_clients_trace_although_the_collector_is_busy_at_first() {
    let collector = Collector::start();
    let spans = &collector.spans;
    let cluster = Processes::up(2);
    cluster.run_ok(&["cluster", "down"]);
    cluster.run_ok(&["cluster", "up", "--otlp", &collector.address]);
    cluster.must_upload(1, "fan", "pin=n2");
    cluster.must_upload(1, "trap", "pin=n1");
    let line = "POST /v1/functions/alice/fan/invoke?arg=trap&arg=2&arg=x";
    let parent = format!("00-{TRACE:032x}-{CLIENT_SPAN:016x}-01");
    cluster.try_request_with(1, line, b"", &[("traceparent", &parent)]).expect("a response");
    wait_for("three spans have arrived", WAIT_TIMEOUT, || (spans.lock().len() == 3).then_some(()));

    let mut tree = spans.lock().clone();
    tree.sort_by_key(|span| fields(span, &[5]));
    assert!(tree.iter().all(|span| fields(span, &[1]) == [TRACE.to_be_bytes()]));
    assert_eq!(fields(&tree[0], &[5]), [b"alice/fan"]);
    assert_eq!(fields(&tree[0], &[4]), [CLIENT_SPAN.to_be_bytes()]);
    for child in &tree[1..] {
        assert_eq!(fields(child, &[4]), fields(&tree[0], &[2]), "its parent is the root");
        assert!(fields(child, &[9, 2, 1]).contains(&b"FAASM_EFAILED".to_vec()));
        assert_eq!(fields(child, &[15, 2]).len(), 1, "its status says why it failed");
    }

    cluster.invoke(1, "fan", "arg=trap&arg=20&arg=x", b"");
    cluster.run_ok(&["cluster", "down"]);
    assert_eq!(spans.lock().len(), 3 + 21, "nodes that stop send their last spans");
}

#[test]
fn an_actor_has_spans_and_metrics() {
    let collector = Collector::start();
    let spans = &collector.spans;
    let cluster =
        Processes::with_options(1, &format!("[monitor]\notlp = \"{}\"", collector.address));
    let module = guest_bytes("actors/probe");
    cluster.request(1, "PUT /v1/functions/alice/probe?actor=volatile&pin=n1", &module);
    cluster.actor("probe", "eu").ask("alarm 500 trap");
    wait_until("both spans have arrived", || spans.lock().len() == 2);
    let texts: Vec<_> = spans.lock().iter().flat_map(|it| fields(it, &[9, 2, 1])).collect();
    let count = |text: &str| texts.iter().filter(|it| *it == text.as_bytes()).count();
    assert_eq!(["eu", "message", "activation"].map(count), [2, 1, 1]);
    let metric = |name, label| cluster.metric(1, name, label);
    wait_until("the alarm's trap counts", || metric("faasm_actor_errors_total", "") > Some(0.0));
    let calls = || metric("faasm_function_call_seconds_count", "probe");
    wait_until("only the message counts as a call", || calls() == Some(1.0));
}

#[test]
fn spans_that_the_collector_rejects_count_as_dropped_and_are_not_sent_again() {
    let requests = Arc::new(Mutex::new(0));
    let counted = requests.clone();
    let collect = move || async move {
        *counted.lock() += 1;
        // partial_success { rejected_spans: 1, error_message: "too old" }
        Bytes::from_static(b"\x0a\x0b\x08\x01\x12\x07too old")
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
    let address = listener.local_addr().expect("the local address");
    let collector = Router::new().route("/v1/traces", post(collect));
    runtime.spawn(axum::serve(listener, collector).into_future());

    let cluster = Processes::with_options(1, &format!("[monitor]\notlp = \"{address}\""));
    cluster.must_upload(1, "echo", "");
    assert_eq!(cluster.invoke(1, "echo", "", b"").status, 200);
    let counts = wait_for("the span was counted", WAIT_TIMEOUT, || {
        let counts = ["faasm_spans_exported_total", "faasm_spans_dropped_total"]
            .map(|name| cluster.metric(1, name, "").unwrap_or(0.0) as u64);
        (counts != [0, 0]).then_some(counts)
    });
    assert_eq!((counts, *requests.lock()), ([0, 1], 1));
}
