//! A rolling restart under load loses no durable call, no record, and no large output that is
//! stored on the node that produced it.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use faasm::api::calls::SubmittedView;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::RawConnection;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

const NODES: usize = 3;
/// The size of an output that is too large to be sent with the outcome.
const LARGE: usize = 300_000;

/// Clients that use any node, and fail over when it rejects calls.
struct Load<'a> {
    cluster: &'a Processes,
    stop: AtomicBool,
    right: AtomicU64,
    passed_on: AtomicU64,
    closed: AtomicU64,
    /// The acknowledged durable calls, with their expected outputs.
    accepted: Mutex<BTreeMap<String, Vec<u8>>>,
}

/// A client that opens a connection for each request, or keeps one for each node.
struct Client<'a> {
    load: &'a Load<'a>,
    number: usize,
    kept: Option<BTreeMap<usize, RawConnection>>,
}

impl Client<'_> {
    fn run(&mut self) {
        for turn in self.number.. {
            if self.load.stop.load(Ordering::SeqCst) {
                return;
            }
            let number = self.number;
            match turn % 3 {
                0 => self.synchronous("echo", format!("client {number}, call {turn}").as_bytes()),
                1 => self.synchronous("sleep", format!("{}", 20 + turn % 80).as_bytes()),
                _ => self.asynchronous(turn),
            }
        }
    }

    fn synchronous(&mut self, function: &str, input: &[u8]) {
        let line = format!("POST /v1/functions/alice/{function}/invoke?policy=spread&timeout=20s");
        let (status, body) = self.request(&line, input);
        assert_eq!((status, &body[..]), (200, input), "{}", String::from_utf8_lossy(&body));
        self.load.right.fetch_add(1, Ordering::SeqCst);
    }

    fn asynchronous(&mut self, turn: usize) {
        let size = if turn.is_multiple_of(2) { LARGE } else { 100 } + self.number;
        let line =
            format!("POST /v1/functions/alice/big_output/invoke?async&policy=spread&arg={size}");
        let (status, body) = self.request(&line, b"");
        assert_eq!(status, 202, "{}", String::from_utf8_lossy(&body));
        let call = serde_json::from_slice::<SubmittedView>(&body).expect("an id").call;
        let output = (0..size).map(|i| (i * 31 + 7) as u8).collect();
        self.load.accepted.lock().expect("the list").insert(call, output);
    }

    /// Tries the nodes in turn until one accepts the request. A rejected request has no effect.
    /// Every request must get a response, so a broken connection fails the test.
    fn request(&mut self, line: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let until = Instant::now() + WAIT_TIMEOUT;
        loop {
            for node in 1..=NODES {
                let response = match self.kept {
                    None => self.request_once(node, line, body),
                    Some(_) => self.request_keep_alive(node, line, body),
                };
                match response {
                    Some((503, body)) => {
                        let text = String::from_utf8_lossy(&body);
                        assert!(text.contains("FAASM_EUNAVAILABLE"), "{text}");
                    }
                    Some(response) => return response,
                    None => {}
                }
                self.load.passed_on.fetch_add(1, Ordering::SeqCst);
            }
            assert!(Instant::now() < until, "no node accepts {line}");
        }
    }

    /// Uses a new connection. Returns `None` if the node is not listening.
    fn request_once(&self, node: usize, line: &str, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        match self.load.cluster.try_request(node, line, body) {
            Ok(response) => Some((response.status, response.body)),
            Err(ureq::Error::ConnectionFailed) => None,
            Err(ureq::Error::Io(error)) if error.kind() == ErrorKind::ConnectionRefused => None,
            Err(error) => panic!("a request was lost on n{node}: {error}"),
        }
    }

    /// Uses the keep-alive connection to the node, and reopens it if it is closed.
    fn request_keep_alive(
        &mut self,
        node: usize,
        line: &str,
        body: &[u8],
    ) -> Option<(u16, Vec<u8>)> {
        let kept = self.kept.as_mut()?;
        if kept.get(&node).is_some_and(RawConnection::is_closed) {
            kept.remove(&node);
            self.load.closed.fetch_add(1, Ordering::SeqCst);
        }
        let mut wire = match kept.remove(&node) {
            Some(wire) => wire,
            None => match RawConnection::try_new(self.load.cluster, node, "") {
                Ok(wire) => wire,
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => return None,
                Err(error) => panic!("no connection with n{node}: {error}"),
            },
        };
        let (status, response) = wire.request(line, "", body);
        kept.insert(node, wire);
        Some((status, response.into_bytes()))
    }
}

impl Load<'_> {
    fn wait_for_more(&self, more: u64) {
        let before = self.right.load(Ordering::SeqCst);
        wait_for(&format!("{more} more calls have succeeded"), WAIT_TIMEOUT, || {
            (self.right.load(Ordering::SeqCst) >= before + more).then_some(())
        });
    }
}

#[test]
fn a_rolling_restart_of_all_nodes_loses_no_call_no_record_and_no_output() {
    let cluster = Processes::up(NODES);
    for function in ["echo", "sleep", "big_output"] {
        cluster.must_upload(1, function, "");
    }
    let load = Load {
        cluster: &cluster,
        stop: AtomicBool::new(false),
        right: AtomicU64::new(0),
        passed_on: AtomicU64::new(0),
        closed: AtomicU64::new(0),
        accepted: Mutex::default(),
    };
    let load = &load;
    std::thread::scope(|scope| {
        for number in 0..4 {
            let kept = (number % 2 == 1).then(BTreeMap::new);
            scope.spawn(move || Client { load, number, kept }.run());
        }
        let stopping = StopOnDrop(&load.stop);
        load.wait_for_more(20);
        for node in 1..=NODES {
            let pid = cluster.pid(node);
            cluster.signal(node, Signal::TERM);
            wait_for(&format!("n{node} has exited"), Duration::from_secs(20), || {
                rustix::process::test_kill_process(pid).is_err().then_some(())
            });
            load.wait_for_more(20);
            cluster.restart();
            load.wait_for_more(20);
        }
        drop(stopping);
    });
    let accepted = load.accepted.lock().expect("the list");
    println!(
        "{} calls right, {} accepted to run later, {} requests passed on to another node, {} kept \
         connections closed by nodes",
        load.right.load(Ordering::SeqCst),
        accepted.len(),
        load.passed_on.load(Ordering::SeqCst),
        load.closed.load(Ordering::SeqCst)
    );
    for (at, (call, output)) in accepted.iter().enumerate() {
        let node = at % NODES + 1;
        let record = cluster.record(node, call, "20s");
        assert_eq!(record.result, Some(0), "{record:?}");
        let response = cluster.request(node, &format!("GET /v1/calls/{call}/output"), b"");
        assert_eq!(response.status, 200, "{call}: {}", response.text());
        assert!(response.body == *output, "{call} has a different output");
    }
}
