//! Node processes are killed, paused and restarted while the others serve requests.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm::api::calls::FunctionsView;
use faasm_testkit::client::Response;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

use crate::call_load::wait_for_more;

/// Within this time uploads and calls work again after a node was killed.
const RECOVERY_TIME: Duration = Duration::from_secs(8);
/// Only one cluster runs at a time, so that others do not distort the measured times.
static EXCLUSIVE: Mutex<()> = Mutex::new(());

fn exclusive() -> std::sync::MutexGuard<'static, ()> {
    // A lock that another test has poisoned is still usable.
    EXCLUSIVE.lock().unwrap_or_else(|failed| failed.into_inner())
}

/// The other two nodes.
fn others(node: usize) -> [usize; 2] {
    [node % 3 + 1, (node + 1) % 3 + 1]
}

/// Calls `echo` through the running nodes, and checks every response.
struct Load<'a> {
    cluster: &'a Processes,
    /// The node that is being killed, which clients avoid.
    victim: AtomicUsize,
    /// Whether the cluster may be without a leader now.
    leaderless: AtomicBool,
    stop: AtomicBool,
    right: AtomicU64,
    lost: AtomicU64,
    rejected: AtomicU64,
}

impl<'a> Load<'a> {
    fn new(cluster: &'a Processes) -> Self {
        Self {
            cluster,
            victim: AtomicUsize::new(0),
            leaderless: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            right: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
        }
    }

    /// Runs until it is told to stop. Each client sends a third of its calls to each node.
    fn client(&self, client: usize) {
        for turn in client.. {
            if self.stop.load(Ordering::SeqCst) {
                return;
            }
            let (through, on) = (turn % 3 + 1, turn / 3 % 3 + 1);
            if through == self.victim.load(Ordering::SeqCst) {
                continue;
            }
            let input = format!("client {client}, call {turn}");
            let started =
                (on == self.victim.load(Ordering::SeqCst), self.leaderless.load(Ordering::SeqCst));
            let line = format!("POST /v1/functions/alice/echo/invoke?node={on}&timeout=10s");
            let response = self.cluster.try_request(through, &line, input.as_bytes());
            self.check((through, on), &input, started, response);
        }
    }

    /// Checks a response, given the conditions when the request started: whether the call was
    /// pinned to the victim, and whether the cluster may have had no leader.
    fn check(
        &self,
        (through, on): (usize, usize),
        input: &str,
        started: (bool, bool),
        response: Result<Response, ureq::Error>,
    ) {
        let victim = self.victim.load(Ordering::SeqCst);
        let leaderless = started.1 || self.leaderless.load(Ordering::SeqCst);
        let counter = match response {
            // The request was sent just before the node became the victim.
            Err(_) if through == victim => return,
            Err(error) => panic!("n{through} is running but does not respond: {error}"),
            Ok(response) if response.status == 200 => {
                assert_eq!(response.text(), input, "the output of another call");
                assert_eq!(response.node(), format!("n{on}"));
                &self.right
            }
            Ok(response) => match (response.code().as_str(), started.0 || on == victim) {
                ("FAASM_EHOSTLOST", true) => &self.lost,
                // The call was pinned to a node that is down, or that timed out.
                ("FAASM_EUNAVAILABLE" | "FAASM_ETIMEDOUT", true) => &self.rejected,
                // The receiving node's session expired when the leader was lost.
                ("FAASM_EUNAVAILABLE", _) if leaderless => &self.rejected,
                _ => panic!("a call on n{on} through n{through}, n{victim} dead: {response:?}"),
            },
        };
        counter.fetch_add(1, Ordering::SeqCst);
    }
}

/// Returns whether an upload and a call succeed through each of these nodes.
fn works(cluster: &Processes, nodes: [usize; 2]) -> bool {
    nodes.iter().all(|node| {
        let upload = cluster.upload(*node, "args", "");
        let call = cluster.invoke(*node, "args", "arg=well", b"");
        assert!(matches!(upload.status, 200 | 503), "{}", upload.text());
        assert!(matches!(call.status, 200 | 503), "{}", call.text());
        upload.status == 200 && call.status == 200 && call.text().ends_with("well\n")
    })
}

/// Asserts that a node is ready, has its data, and is connected in both directions.
fn assert_rejoined(cluster: &Processes, node: usize) {
    let (status, ready) = cluster.ready(node).expect("the node should respond");
    assert_eq!((status, ready.ready), (200, true));
    let functions: FunctionsView = cluster.request(node, "GET /v1/functions", b"").json();
    assert!(functions.functions.iter().any(|f| f.function == "alice/echo"), "{functions:?}");
    for through in 1..=3 {
        wait_for("a call pinned to the node works through every node", WAIT_TIMEOUT, || {
            let response = cluster.invoke(through, "echo", &format!("node={node}"), b"back");
            (response.status == 200 && response.text() == "back").then_some(())
        });
    }
}

/// Kills a node that has calls in flight. The others keep working, and the node rejoins.
fn kill_under_load(cluster: &Processes, load: &Load, victim: usize, leads: bool) {
    let [through, other] = others(victim);
    let doomed = cluster.submit(through, "sleep", &format!("node={victim}&arg=60000"), b"");
    cluster.running(through, &doomed);
    // Some of these run on the victim, and are retried once the other node detects the loss.
    let mut patient: Vec<String> = Vec::new();
    let on_victim = wait_for("calls are spread to the victim", WAIT_TIMEOUT, || {
        let more = (0..9).map(|_| cluster.submit(other, "patient", "policy=spread&arg=3000", b""));
        patient.extend(more);
        let is_there = |call: &&String| cluster.running(other, call) == format!("n{victim}");
        let there: Vec<String> = patient.iter().filter(is_there).cloned().collect();
        (!there.is_empty()).then_some(there)
    });
    wait_for_more(&load.right, 20, &load.stop);
    load.victim.store(victim, Ordering::SeqCst);
    load.leaderless.store(leads, Ordering::SeqCst);
    cluster.kill(victim);
    let killed = Instant::now();

    wait_for("uploads and calls work again", WAIT_TIMEOUT, || {
        works(cluster, [through, other]).then_some(())
    });
    let again = killed.elapsed();
    assert!(again <= RECOVERY_TIME, "recovery took {again:?}");
    load.leaderless.store(false, Ordering::SeqCst);
    let record = cluster.record(through, &doomed, "10s");
    let error = record.error.expect("the call ran on the killed node");
    assert_eq!(error.code, "FAASM_EHOSTLOST", "{}", error.detail);
    assert!(
        killed.elapsed() <= RECOVERY_TIME,
        "the caller was notified only after {:?}",
        killed.elapsed()
    );
    wait_for_more(&load.right, 50, &load.stop);
    for call in &patient {
        let record = cluster.record(other, call, "20s");
        assert_eq!(record.result, Some(0), "{record:?}");
        assert_eq!(record.attempt > 0, on_victim.contains(call), "{record:?}");
    }

    cluster.restart();
    assert_rejoined(cluster, victim);
    load.victim.store(0, Ordering::SeqCst);
    wait_for_more(&load.right, 20, &load.stop);
    println!("n{victim}, leader: {leads}: all worked again after {again:?}");
}

#[test]
fn a_follower_and_a_leader_killed_under_load_cost_only_their_own_calls() {
    let _exclusive = exclusive();
    let cluster = Processes::up(3);
    for name in ["echo", "sleep"] {
        cluster.must_upload(1, name, "");
    }
    let wasm = guest_bytes("sleep");
    let patient = cluster.request(1, "PUT /v1/functions/alice/patient?retries=3", &wasm);
    assert_eq!(patient.status, 200, "{}", patient.text());
    let load = &Load::new(&cluster);
    std::thread::scope(|scope| {
        let clients: Vec<_> =
            (0..3).map(|client| scope.spawn(move || load.client(client))).collect();
        let killing = scope.spawn(|| {
            let follower = others(cluster.leader(1))[0];
            kill_under_load(&cluster, load, follower, false);
            kill_under_load(&cluster, load, cluster.leader(1), true);
        });
        let killed = killing.join();
        load.stop.store(true, Ordering::SeqCst);
        let clients: Vec<_> = clients.into_iter().map(|client| client.join()).collect();
        assert!(killed.is_ok() && clients.iter().all(Result::is_ok), "see above");
    });
}

#[test]
fn two_thousand_chained_calls_are_correct_while_nodes_are_killed() {
    let _exclusive = exclusive();
    let cluster = Processes::up(3);
    cluster.must_upload(1, "many", "policy=spread");
    cluster.must_upload(1, "echo", "policy=spread&retries=3");
    let (stop, in_flight, ended) =
        (&AtomicBool::new(false), &AtomicUsize::new(0), &AtomicUsize::new(0));
    // Jobs run back to back, so that each kill interrupts some.
    let jobs = || {
        while !stop.load(Ordering::SeqCst) {
            in_flight.fetch_add(1, Ordering::SeqCst);
            let done = cluster.invoke(1, "many", "node=1&arg=2000&timeout=50s", b"");
            in_flight.fetch_sub(1, Ordering::SeqCst);
            assert_eq!((done.status, done.header("faasm-result")), (200, "0"), "{done:?}");
            assert!(done.text().starts_with("2000 calls"), "{}", done.text());
            ended.fetch_add(1, Ordering::SeqCst);
        }
    };
    std::thread::scope(|scope| {
        let jobs = [scope.spawn(jobs), scope.spawn(jobs)];
        let killing = scope.spawn(|| {
            for victim in [2, 3] {
                wait_for("calls of the jobs run on the node", WAIT_TIMEOUT, || {
                    let started = cluster.metric(victim, "faasm_calls_started_total", "")?;
                    (started > 100.0 && in_flight.load(Ordering::SeqCst) > 0).then_some(())
                });
                cluster.kill(victim);
                cluster.restart();
                // Two elections in a row can outlast the coordinator's session, so it gets time to
                // renew the session before the next kill.
                assert_rejoined(&cluster, victim);
                let before = ended.load(Ordering::SeqCst);
                wait_for("two more call trees complete", 2 * WAIT_TIMEOUT, || {
                    (ended.load(Ordering::SeqCst) >= before + 2).then_some(())
                });
            }
        });
        let killed = killing.join();
        stop.store(true, Ordering::SeqCst);
        let jobs = jobs.map(|job| job.join());
        assert!(killed.is_ok() && jobs.iter().all(Result::is_ok), "see above");
    });
    assert!(ended.load(Ordering::SeqCst) >= 2);
}

#[test]
fn without_a_majority_changes_and_calls_are_rejected_until_it_returns() {
    let _exclusive = exclusive();
    let cluster = Processes::up(3);
    for name in ["echo", "sleep"] {
        cluster.must_upload(2, name, "");
    }
    let [gone, too] = others(1);
    cluster.kill(gone);
    cluster.kill(too);
    wait_for("the remaining node detects the loss of quorum", RECOVERY_TIME, || {
        (cluster.ready(1)?.0 == 503).then_some(())
    });
    let requested = Instant::now();
    for (what, response) in [
        ("upload", cluster.upload(1, "args", "")),
        ("invoke", cluster.invoke(1, "echo", "", b"hello")),
        ("delete", cluster.request(1, "DELETE /v1/functions/alice/echo", b"")),
    ] {
        let text = response.text();
        assert_eq!(
            (response.status, response.code().as_str()),
            (503, "FAASM_EUNAVAILABLE"),
            "{what}"
        );
        assert_eq!(response.header("retry-after"), "1", "{what}");
        assert!(text.contains("majority") || text.contains("copies"), "{what}: {text}");
    }
    assert!(
        requested.elapsed() < Duration::from_secs(15),
        "rejected after {:?}",
        requested.elapsed()
    );
    // Reads still succeed.
    let functions: FunctionsView = cluster.request(1, "GET /v1/functions", b"").json();
    assert_eq!(functions.functions.len(), 2);
    assert_eq!(cluster.request(1, "GET /healthz", b"").status, 200);

    cluster.restart();
    for node in 1..=3 {
        assert_rejoined(&cluster, node);
    }
    cluster.must_upload(1, "args", "");

    // Uploads are on disk, so they survive the loss of all nodes at once.
    for node in 1..=3 {
        cluster.signal(node, Signal::STOP);
    }
    for node in 1..=3 {
        cluster.kill(node);
    }
    cluster.restart();
    for node in 1..=3 {
        assert_rejoined(&cluster, node);
        assert_eq!(cluster.invoke(node, "args", "arg=x", b"").status, 200);
    }
}

#[test]
fn a_paused_node_rejoins_and_its_late_results_are_discarded() {
    let _exclusive = exclusive();
    let cluster = Processes::up(3);
    for name in ["echo", "sleep"] {
        cluster.must_upload(1, name, "");
    }
    let wasm = guest_bytes("sleep");
    let patient = cluster.request(1, "PUT /v1/functions/alice/patient?retries=3", &wasm);
    assert_eq!(patient.status, 200, "{}", patient.text());
    let frozen = others(cluster.leader(1))[0];
    let [through, other] = others(frozen);
    // One call would complete while its node is paused. The other is retried on the second of its
    // two allowed nodes.
    let late = cluster.submit(through, "sleep", &format!("node={frozen}&arg=4000"), b"");
    let again = wait_for("a call is placed on the node", WAIT_TIMEOUT, || {
        let pins = format!("node=n{frozen},n{other}&policy=spread&arg=4000");
        let call = cluster.submit(through, "patient", &pins, b"");
        (cluster.running(through, &call) == format!("n{frozen}")).then_some(call)
    });
    cluster.running(through, &late);
    cluster.signal(frozen, Signal::STOP);
    let stopped = Instant::now();
    let record = cluster.record(through, &late, "10s");
    assert_eq!(record.error.as_ref().map(|e| e.code.as_str()), Some("FAASM_EHOSTLOST"));
    assert!(stopped.elapsed() < RECOVERY_TIME, "lost after {:?}", stopped.elapsed());
    // Longer than its session, and than both calls take.
    while stopped.elapsed() < Duration::from_secs(6) {
        let response = cluster.invoke(other, "echo", "", b"meanwhile");
        assert_eq!((response.status, response.text().as_str()), (200, "meanwhile"));
    }
    cluster.signal(frozen, Signal::CONT);

    wait_for("the node accepts calls again", RECOVERY_TIME, || {
        cluster.ready(frozen).filter(|(status, _)| *status == 200)
    });
    assert_rejoined(&cluster, frozen);
    assert_eq!(cluster.record(through, &late, "0s"), record, "a late result was accepted");
    let again = cluster.record(through, &again, "20s");
    let node = format!("n{other}");
    assert_eq!((again.result, again.node, again.attempt), (Some(0), Some(node), 1));
    // The paused node has discarded both calls.
    wait_for("no instance is left", WAIT_TIMEOUT, || {
        (cluster.metric(frozen, "faasm_instances", "")? == 0.0).then_some(())
    });
}

#[test]
fn an_upload_survives_the_immediate_loss_of_its_node() {
    let _exclusive = exclusive();
    let cluster = Processes::up(3);
    for (uploader, name) in [(cluster.leader(1), "echo"), (1, "args")] {
        cluster.must_upload(uploader, name, "");
        cluster.kill(uploader);
        let killed = Instant::now();
        for through in others(uploader) {
            let response = cluster.invoke(through, name, "arg=x", b"x");
            assert_eq!(response.status, 200, "through n{through}: {}", response.text());
            assert!(response.text().contains('x'), "through n{through}: {}", response.text());
        }
        assert!(killed.elapsed() < Duration::from_secs(1), "only after {:?}", killed.elapsed());
        cluster.restart();
    }
}

#[test]
fn records_and_keys_survive_rolling_crashes() {
    let _exclusive = exclusive();
    let cluster = Processes::up(3);
    cluster.must_upload(1, "echo", "");
    let repeat = |through: usize, key: usize| {
        let headers = [("idempotency-key", format!("key {key}"))];
        let headers = headers.each_ref().map(|(name, value)| (*name, value.as_str()));
        let line = "POST /v1/functions/alice/echo/invoke";
        let response = wait_for("the request is accepted", WAIT_TIMEOUT, || {
            let response =
                cluster.try_request_with(through, line, key.to_string().as_bytes(), &headers);
            response.ok().filter(|response| response.status != 503)
        });
        assert_eq!((response.status, response.text()), (200, key.to_string()));
    };
    let through = |at: usize| at % 3 + 1;
    let calls: Vec<_> = (0..60)
        .map(|at| cluster.submit(through(at), "echo", "", at.to_string().as_bytes()))
        .collect();
    (0..60).for_each(|key| repeat(through(key), key));
    for (at, call) in calls.iter().enumerate() {
        assert_eq!(cluster.record(through(at), call, "10s").result, Some(0));
    }

    for victim in 1..=3 {
        cluster.kill(victim);
        cluster.restart();
    }
    let started = || -> f64 {
        let of = |node| cluster.metric(node, "faasm_calls_started_total", "").unwrap_or(0.0);
        (1..=3).map(of).sum()
    };
    let before = started();
    for (at, call) in calls.iter().enumerate() {
        let line = format!("GET /v1/calls/{call}/output");
        let output = cluster.request(through(at + 1), &line, b"");
        assert_eq!((output.status, output.text()), (200, at.to_string()));
    }
    (0..60).for_each(|key| repeat(through(key + 1), key));
    assert_eq!(started(), before, "repeated requests ran again");
}
