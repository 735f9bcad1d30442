//! Floods a node with malformed frames, packets and requests. It must keep serving users and peers
//! without growing. `FAASM_FRAMES=1000000` overrides the number of each.

mod frames;
mod packets;
mod requests;
mod scheduling;
mod terms;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use faasm_harness::announce_seed;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

/// The allowed memory growth during a storm, in KiB: allocator caches, and paths that the warm-up
/// missed.
const GROWTH: u64 = 48 << 10;

/// The number of inputs, which `FAASM_FRAMES` overrides.
fn many(usual: usize) -> usize {
    std::env::var("FAASM_FRAMES").ok().and_then(|text| text.parse().ok()).unwrap_or(usual)
}

/// Starts three nodes and takes node 1 down, so that the test can pose as it.
fn two_of_three() -> Arc<Processes> {
    // The limit on retained records is low enough for a storm to reach it.
    let cluster = Processes::with_options(3, "[calls]\nrecords = 500\n");
    cluster.must_upload(2, "echo", "");
    cluster.signal(1, Signal::KILL);
    for node in [2, 3] {
        wait_for("the two have a leader and sessions", WAIT_TIMEOUT, || {
            let served =
                cluster.try_request(node, "POST /v1/functions/alice/echo/invoke", b"x").ok()?;
            let (status, ready) = cluster.ready(node)?;
            let led = ready.leader.is_some_and(|leader| leader != "n1");
            (served.status == 200 && status == 200 && led).then_some(())
        });
    }
    Arc::new(cluster)
}

/// Legitimate clients of node 2, directly and through node 3, for the duration of the storm.
struct Users {
    over: Arc<AtomicBool>,
    served: Arc<AtomicUsize>,
    thread: JoinHandle<()>,
}

impl Users {
    fn begin(cluster: &Arc<Processes>) -> Self {
        let (over, served) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (cluster, ends, count) = (cluster.clone(), over.clone(), served.clone());
        let thread = std::thread::spawn(move || {
            let mut slowest = Duration::ZERO;
            while !ends.load(Ordering::SeqCst) {
                for (node, query) in [(2, ""), (3, "node=2")] {
                    let started = Instant::now();
                    let response = cluster.invoke(node, "echo", query, b"hello");
                    slowest = slowest.max(started.elapsed());
                    assert_eq!(response.status, 200, "through n{node}: {}", response.text());
                    assert_eq!(response.body, b"hello");
                    count.fetch_add(1, Ordering::SeqCst);
                }
            }
            println!("the slowest honest call took {slowest:?}");
        });
        Self { over, served, thread }
    }

    /// Stops the clients, and returns the number of calls served.
    fn end(self) -> usize {
        self.over.store(true, Ordering::SeqCst);
        self.thread.join().expect("a legitimate user was not served");
        self.served.load(Ordering::SeqCst)
    }
}

/// Runs a warm-up storm that fills the caches, and then the measured one.
fn storm(
    cluster: &Arc<Processes>,
    what: &str,
    warm: usize,
    count: usize,
    run: impl Fn(usize, u64),
) {
    let pid = cluster.pid(2);
    let users = Users::begin(cluster);
    announce_seed(1);
    run(warm, 1);
    settle(cluster);
    let before = cluster.resident(2);
    let started = Instant::now();
    announce_seed(2);
    run(count, 2);
    let took = started.elapsed();
    let served = users.end();
    settle(cluster);
    let after = cluster.resident(2);
    println!(
        "{what}: {count} in {took:?}; {before} KiB before, {after} after; {served} calls served"
    );
    assert!(served > 0, "nobody was served meanwhile");
    assert_eq!(cluster.pid(2), pid, "the node has restarted");
    assert!(after < before + GROWTH, "the node grew from {before} to {after} KiB");
    no_panic(cluster, 2);
    no_panic(cluster, 3);
}

/// Waits until the calls that a storm started have terminated.
fn settle(cluster: &Processes) {
    wait_for("the storm's calls have ended", WAIT_TIMEOUT * 4, || {
        let live = cluster.metric(2, "faasm_calls_live", "").unwrap_or(0.0);
        (live < 3.0).then_some(())
    });
    // Tasks that are still exiting release their memory.
    std::thread::sleep(Duration::from_millis(500));
}

fn no_panic(cluster: &Processes, node: usize) {
    let log = cluster.dir().join(format!("n{node}/node.log"));
    let text = std::fs::read_to_string(log).expect("a log");
    let bad = |line: &&str| {
        [
            "panicked",
            "fatal error; stopping",
            "a connection task panicked",
            "cannot continue",
            "a network task failed",
        ]
        .iter()
        .any(|word| line.contains(word))
    };
    let lines: Vec<_> = text.lines().filter(bad).take(5).collect();
    assert!(lines.is_empty(), "n{node} failed:\n{}", lines.join("\n"));
}

#[test]
fn a_node_survives_malformed_frames_from_a_peer() {
    let cluster = two_of_three();
    let count = many(20_000);
    storm(&cluster, "frames", count / 5, count, |count, seed| frames::send(&cluster, count, seed));
}

#[test]
fn a_node_survives_packets_from_unauthenticated_clients() {
    let cluster = two_of_three();
    let count = many(50_000);
    storm(&cluster, "packets", count / 5, count, |count, seed| {
        packets::send(&cluster, count, seed)
    });
}

#[test]
fn a_node_survives_malformed_http_requests() {
    let cluster = two_of_three();
    let count = many(50_000) / 25;
    storm(&cluster, "requests", count / 5, count, |count, seed| {
        requests::send(&cluster, count, seed)
    });
}

/// Changes made while a peer claims newer terms.
const CHANGES: usize = 60;

/// A member whose messages all claim a newer term cannot depose a leader that the others follow.
#[test]
fn a_peer_that_claims_newer_terms_does_not_depose_the_leader() {
    let cluster = two_of_three();
    // The changes are deletions, because an upload would wait for a replica on the fake peer.
    let wasm = guest_bytes("echo");
    for number in 0..CHANGES {
        let put = format!("PUT /v1/functions/alice/f{number}");
        assert_eq!(cluster.request(2, &put, &wasm).status, 200);
    }
    let term = || cluster.metric(3, "faasm_consensus_term", "");
    let (leader, began) = (cluster.leader(3), term());
    let over = Arc::<AtomicBool>::default();
    let changes = std::thread::spawn({
        let (cluster, over) = (cluster.clone(), over.clone());
        move || {
            let mut made = 0;
            while made < CHANGES && !over.load(Ordering::SeqCst) {
                let delete = format!("DELETE /v1/functions/alice/f{made}");
                let response = cluster.request(2 + made % 2, &delete, b"");
                assert!(response.status < 300, "{} {}", response.status, response.text());
                made += 1;
                std::thread::sleep(Duration::from_millis(50));
            }
            made
        }
    });
    let claims = terms::claim(&cluster, Duration::from_secs(3));
    over.store(true, Ordering::SeqCst);
    let made = changes.join().expect("a change was rejected");
    println!("{claims} claims, {made} changes made meanwhile");
    assert!(claims > 50 && made > 5, "{claims} claims, {made} changes");
    assert_eq!((cluster.leader(3), term()), (leader, began), "the term has changed");
}
