//! A rolling restart under load loses no durable call, no record, and no large output that is
//! stored on the node that produced it.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use faasm_testkit::processes::Processes;
use faasm_testkit::users::RawConnection;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

use crate::call_load::{Call, Calls, wait_for_more};

const NODES: usize = 3;

/// Clients that use any node, and fail over when it rejects calls.
struct Load<'a> {
    cluster: &'a Processes,
    stop: AtomicBool,
    calls: Calls,
    passed_on: AtomicU64,
    closed: AtomicU64,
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
            let call = Call::new(self.number, turn);
            let (status, body) = self.request(&call.line, call.input.as_bytes());
            self.load.calls.record(&call, status, &body);
        }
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

#[test]
fn a_rolling_restart_of_all_nodes_loses_no_call_no_record_and_no_output() {
    let cluster = Processes::up(NODES);
    for function in ["echo", "sleep", "big_output"] {
        cluster.must_upload(1, function, "");
    }
    let load = Load {
        cluster: &cluster,
        stop: AtomicBool::new(false),
        calls: Calls::default(),
        passed_on: AtomicU64::new(0),
        closed: AtomicU64::new(0),
    };
    let load = &load;
    std::thread::scope(|scope| {
        for number in 0..4 {
            let kept = (number % 2 == 1).then(BTreeMap::new);
            scope.spawn(move || Client { load, number, kept }.run());
        }
        let stopping = StopOnDrop(&load.stop);
        wait_for_more(&load.calls.right, 20, &load.stop);
        for node in 1..=NODES {
            let pid = cluster.pid(node);
            cluster.signal(node, Signal::TERM);
            wait_for(&format!("n{node} has exited"), Duration::from_secs(20), || {
                rustix::process::test_kill_process(pid).is_err().then_some(())
            });
            wait_for_more(&load.calls.right, 20, &load.stop);
            cluster.restart();
            wait_for_more(&load.calls.right, 20, &load.stop);
        }
        drop(stopping);
    });
    println!(
        "{} calls right, {} accepted to run later, {} requests passed on to another node, {} kept \
         connections closed by nodes",
        load.calls.right.load(Ordering::SeqCst),
        load.calls.durable_count(),
        load.passed_on.load(Ordering::SeqCst),
        load.closed.load(Ordering::SeqCst)
    );
    load.calls.check_durable(|index, line| cluster.request(index % NODES + 1, line, b""));
}
