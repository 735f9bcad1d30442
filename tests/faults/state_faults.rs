//! State while node processes are killed and paused. Acknowledged writes survive exactly once, and
//! a call that lost its lock is fenced.

mod kills;
mod replay;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

use crate::state_writes::{Appends, Increments, check_list, completed};

/// Increments per call.
const COUNTS: u64 = 4;
/// The writers on the paused node, the length of the pause, and the time limit for their responses.
const WRITERS: usize = 16;
const LONGER_THAN_A_SESSION: Duration = Duration::from_secs(6);
const SOON: Duration = Duration::from_secs(7);

fn cluster() -> Processes {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "ledger", "");
    cluster
}

/// Runs the guest, and returns its output if there was a response.
fn run(cluster: &Processes, through: usize, on: usize, args: &[&str]) -> Option<String> {
    let args: String = args.iter().map(|arg| format!("&arg={arg}")).collect();
    let line = format!("POST /v1/functions/alice/ledger/invoke?node={on}&timeout=40s{args}");
    let response = cluster.try_request(through, &line, b"").ok()?;
    (response.status == 200).then(|| response.text())
}

/// Waits until a node accepts calls again. Returns false if `stop` is set first.
fn ready(cluster: &Processes, node: usize, stop: &AtomicBool) -> bool {
    while !stop.load(Ordering::SeqCst) {
        if cluster.ready(node).is_some_and(|(status, _)| status == 200) {
            return true;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    false
}

/// Runs the guest until it succeeds.
fn must(cluster: &Processes, args: &[&str]) -> String {
    wait_for("the state is available", WAIT_TIMEOUT, || {
        run(cluster, 1, 1, args).filter(|message| !message.contains(" error -"))
    })
}

/// Increments or appends on a node until it is told to stop.
struct Load<'a> {
    cluster: &'a Processes,
    stop: AtomicBool,
    increments: Increments,
}

impl Load<'_> {
    fn count(&self, node: usize) {
        while ready(self.cluster, node, &self.stop) {
            let reply = run(self.cluster, node, node, &["count", "total", &COUNTS.to_string()]);
            self.increments.record(COUNTS, reply.as_deref());
        }
    }

    /// Appends elements, and returns the sequence numbers of the acknowledged ones.
    fn append(&self, node: usize) -> Vec<u64> {
        let mut acknowledged = Vec::new();
        for turn in 0.. {
            if self.stop.load(Ordering::SeqCst) {
                break;
            }
            let element = format!("c{node}-{turn:08}");
            let message = run(self.cluster, node, node, &["append", "list", &element]);
            if message.is_some_and(|message| message.ends_with("error 0")) {
                acknowledged.push(turn);
            }
        }
        acknowledged
    }
}

/// Kills each node in turn and starts it again, then all at once.
fn kill_in_turn(cluster: &Processes) {
    for victim in [2, 3, 1] {
        std::thread::sleep(Duration::from_millis(1_500));
        cluster.kill(victim);
        std::thread::sleep(Duration::from_millis(500));
        cluster.restart();
    }
    std::thread::sleep(Duration::from_millis(1_500));
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.restart();
}

#[test]
fn acknowledged_writes_survive_kills_exactly_once() {
    let cluster = cluster();
    let load =
        Load { cluster: &cluster, stop: AtomicBool::new(false), increments: Increments::default() };
    let appended: Appends = std::thread::scope(|scope| {
        let load = &load;
        let counters: Vec<_> = (1..=3).map(|node| scope.spawn(move || load.count(node))).collect();
        let appenders: Vec<_> =
            (1..=3).map(|node| (node, scope.spawn(move || load.append(node)))).collect();
        kill_in_turn(&cluster);
        std::thread::sleep(Duration::from_secs(2));
        load.stop.store(true, Ordering::SeqCst);
        counters
            .into_iter()
            .for_each(|counter| counter.join().expect("the incrementing client should not panic"));
        appenders
            .into_iter()
            .map(|(node, one)| (node, one.join().expect("the appending client should not panic")))
            .collect()
    });
    let total = must(&cluster, &["count", "total", "1"]);
    assert_eq!(completed(&total), 1, "{total}");
    let value = cluster.request(1, "GET /v1/state/alice/total", b"").body;
    let value = u64::from_le_bytes(value.try_into().expect("8 bytes")) - 1;
    let counted = load.increments.check(value);
    let list = must(&cluster, &["elements", "list"]);
    let list = check_list("list", list.as_bytes(), &appended);
    for (node, acknowledged) in &appended {
        // Each append is a call of its own, and the indeterminate ones must be in order too.
        let kept = list.iter().filter(|element| element.writer == *node);
        assert!(
            kept.is_sorted_by_key(|element| element.turn),
            "elements of n{node} are out of order"
        );
        assert!(acknowledged.len() > 10, "n{node} appended {} elements", acknowledged.len());
    }
    assert!(counted > 20, "{counted} counted");
    println!("{} elements", list.len());
}

#[test]
fn a_paused_lock_holder_is_fenced() {
    let cluster = cluster();
    must(&cluster, &["take", "value"]);
    let frozen = (1..=3).find(|node| *node != cluster.leader(1) && *node != 1).expect("a follower");
    std::thread::scope(|scope| {
        let cluster = &cluster;
        let holder = scope.spawn(move || run(cluster, frozen, frozen, &["hold", "value", "600"]));
        wait_for("the lock is held", WAIT_TIMEOUT, || {
            let held = cluster.try_request(1, "GET /v1/state/alice/value.holds", b"").ok()?;
            (held.status == 200).then_some(())
        });
        cluster.signal(frozen, Signal::STOP);
        let took = must(cluster, &["take", "value"]);
        assert!(took.starts_with("took 1 error 0"), "{took}");
        cluster.signal(frozen, Signal::CONT);
        let held = holder.join().expect("the thread should not panic");
        assert!(held.as_deref().is_none_or(|message| !message.ends_with("error 0")), "{held:?}");
    });
    let value = cluster.request(1, "GET /v1/state/alice/value", b"");
    assert_eq!(value.text(), "the other");
}

/// Their session has expired, so they must fail now instead of at their deadline.
#[test]
fn writes_of_a_paused_node_finish_soon_after_it_resumes() {
    let cluster = Processes::up(3);
    let paused = (1..=3).find(|node| *node != cluster.leader(1)).expect("a follower");
    let stop = AtomicBool::new(false);
    let responses = std::thread::scope(|scope| {
        let (cluster, stop) = (&cluster, &stop);
        let write = move |writer: usize| {
            let (mut responses, line) = (Vec::new(), format!("PUT /v1/state/alice/paused{writer}"));
            while !stop.load(Ordering::SeqCst) {
                let response = cluster.request(paused, &line, b"four");
                responses.push((Instant::now(), response.status, response.text()));
            }
            responses
        };
        let writers: Vec<_> = (0..WRITERS).map(|at| scope.spawn(move || write(at))).collect();
        std::thread::sleep(Duration::from_secs(1));
        let frozen = cluster.freeze(paused);
        std::thread::sleep(LONGER_THAN_A_SESSION);
        drop(frozen);
        let woken = Instant::now();
        stop.store(true, Ordering::SeqCst);
        let responses = writers
            .into_iter()
            .flat_map(|writer| writer.join().expect("the writer should not panic"));
        let after = |(at, status, text): (Instant, u16, String)| {
            (at.saturating_duration_since(woken), status, text)
        };
        responses.map(after).filter(|(after, ..)| !after.is_zero()).collect::<Vec<_>>()
    });
    assert!(!responses.is_empty(), "no write was in flight");
    println!("{responses:?}");
    let late = responses.iter().find(|(after, ..)| *after > SOON);
    assert!(late.is_none(), "{late:?}");
}
