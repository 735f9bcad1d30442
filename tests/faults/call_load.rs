//! The calls that clients make while a cluster changes, and the checks of their responses. Each
//! suite decides how its clients fail over.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use faasm::api::calls::{CallView, SubmittedView};
use faasm_testkit::client::Response;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use parking_lot::Mutex;

/// The size of an output that is too large to be sent with the outcome.
const LARGE: usize = 300_000;

/// A request for one of the guests `echo`, `sleep` and `big_output`.
pub struct Call {
    pub line: String,
    pub input: String,
    /// The output size of a durable call. A synchronous call outputs its input.
    pub durable_size: Option<usize>,
}

impl Call {
    /// The call that a client makes in this turn.
    pub fn new(client: usize, turn: usize) -> Self {
        match turn % 3 {
            0 => Self::synchronous("echo", format!("client {client}, call {turn}")),
            1 => Self::synchronous("sleep", (20 + turn % 80).to_string()),
            _ => Self::durable(client + if turn.is_multiple_of(2) { LARGE } else { 100 }),
        }
    }

    fn synchronous(function: &str, input: String) -> Self {
        let line = format!("POST /v1/functions/alice/{function}/invoke?policy=spread&timeout=20s");
        Self { line, input, durable_size: None }
    }

    fn durable(size: usize) -> Self {
        let line =
            format!("POST /v1/functions/alice/big_output/invoke?async&policy=spread&arg={size}");
        Self { line, input: String::new(), durable_size: Some(size) }
    }
}

/// The calls of all clients.
#[derive(Default)]
pub struct Calls {
    /// The number of synchronous calls with a correct response.
    pub right: AtomicU64,
    /// The acknowledged durable calls, with their expected outputs.
    durable: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl Calls {
    /// Checks and records the response to a call.
    pub fn record(&self, call: &Call, status: u16, body: &[u8]) {
        let text = String::from_utf8_lossy(body);
        if let Some(size) = call.durable_size {
            assert_eq!(status, 202, "{}: {text}", call.line);
            let id = serde_json::from_slice::<SubmittedView>(body).expect("an id").call;
            let output = (0..size).map(|i| (i * 31 + 7) as u8).collect();
            self.durable.lock().insert(id, output);
        } else {
            assert_eq!((status, body), (200, call.input.as_bytes()), "{}: {text}", call.line);
            self.right.fetch_add(1, Ordering::SeqCst);
        }
    }

    pub fn durable_count(&self) -> usize {
        self.durable.lock().len()
    }

    /// Checks that every durable call succeeds and has its output. `request` takes the index of a
    /// call and a request line.
    pub fn check_durable(&self, request: impl Fn(usize, &str) -> Response) {
        for (index, (call, output)) in self.durable.lock().iter().enumerate() {
            let get = |suffix: &str| {
                let response = request(index, &format!("GET /v1/calls/{call}{suffix}"));
                assert_eq!(response.status, 200, "{call}: {}", response.text());
                response
            };
            let record: CallView = get("?wait=20s").json();
            assert_eq!(record.result, Some(0), "{record:?}");
            assert!(get("/output").body == *output, "{call} has a different output");
        }
    }
}

/// Waits until `right` has counted `more` further calls. Panics if the clients are stopped first.
#[track_caller]
pub fn wait_for_more(right: &AtomicU64, more: u64, stop: &AtomicBool) {
    let before = right.load(Ordering::SeqCst);
    wait_for(&format!("{more} more calls than {before} have succeeded"), WAIT_TIMEOUT, || {
        assert!(!stop.load(Ordering::SeqCst), "a client failed");
        (right.load(Ordering::SeqCst) >= before + more).then_some(())
    });
}

/// The guest that outputs this version.
pub fn version_module(version: u64) -> Vec<u8> {
    let mut wasm = guest_bytes("version");
    let mark = b"version=";
    let at = wasm.windows(mark.len()).position(|bytes| bytes == mark).expect("the mark");
    let digits = at + mark.len();
    wasm[digits..digits + 8].copy_from_slice(format!("{version:08}").as_bytes());
    wasm
}
