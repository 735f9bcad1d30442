//! Checks that each key's history is linearizable. Clients set, append to and increment values
//! through all nodes, while nodes are killed and paused, the power fails and links are cut.
//!
//! `FAASM_HISTORIES_SECONDS` sets the duration, and `FAASM_HISTORIES_SEED` the seed of the faults
//! and the load. Cuts are skipped if network namespaces are unavailable.

mod client;
mod history;
mod model;
pub mod plan;
mod planted;
mod power;
pub mod testbed;

use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use faasm::api::values::LocksView;
use faasm::wire::state::shards::StateKey;
use faasm_harness::{seed, setting, skip};
use faasm_testkit::client::HttpRequest;
use faasm_testkit::netns::{self, Hosts};

use client::{Client, DataType, Run};
use history::Histories;
use plan::NODES;
use testbed::{Loopback, Testbed};

/// The default duration of the faults. It is extended until each kind has occurred.
const SECONDS: u64 = 10;
/// The clients of each node.
const CLIENTS: [DataType; 5] =
    [DataType::Register, DataType::Register, DataType::List, DataType::Counter, DataType::Counter];
/// The time limit for the final reads of all keys.
const LAST_READS: Duration = Duration::from_secs(40);
/// How long a call holds a lock whose node is then paused or cut off, in milliseconds.
const LONG_HOLD_MS: u64 = 1_500;
/// Only that call holds a lock for this long, and it has not written yet.
const LONG_HOLD_THRESHOLD: Duration = Duration::from_millis(client::MAX_HOLD_MS + 100);
/// How long that call may take to acquire its lock.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);
/// A run with fewer operations per second on any data type proves nothing.
const MIN_RATE: usize = 2;

#[test]
fn histories_under_kills_pauses_and_power_failures_are_linearizable() {
    check(&Loopback::with_options(""), "histories_under_kills");
}

#[test]
fn histories_under_cut_links_are_linearizable() {
    if let Some(why) = netns::missing() {
        return skip(why);
    }
    check(&Hosts::up(NODES), "histories_under_cut_links");
}

fn check(testbed: &dyn Testbed, name: &str) {
    let seed = seed("FAASM_HISTORIES_SEED");
    let time = Duration::from_secs(setting("FAASM_HISTORIES_SECONDS").unwrap_or(SECONDS));
    let replay = format!(
        "FAASM_HISTORIES_SEED={seed} FAASM_HISTORIES_SECONDS={} \
         scripts/test faults::histories::{name}",
        time.as_secs()
    );
    println!("replay: {replay}");
    testbed::prepare(testbed);
    let histories = one_run(testbed, seed, time);
    let (all, open) = histories.size();
    let checking = Instant::now();
    let violations = histories.violations();
    println!(
        "{all} operations on {} registers, {} lists, {} counters; {open} were not answered; checked \
         in {:.2?}",
        histories.registers.len(),
        histories.lists.len(),
        histories.counters.len(),
        checking.elapsed()
    );
    if !violations.is_empty() {
        let file = std::env::temp_dir().join(format!("faasm-history-{seed}.txt"));
        std::fs::write(&file, violations.join("\n")).expect("the histories are written");
        let first: Vec<&str> = violations.iter().filter_map(|text| text.lines().next()).collect();
        panic!("{}\nwhole: {}\nreplay: {replay}", first.join("\n"), file.display());
    }
    let fewest = MIN_RATE * usize::try_from(time.as_secs()).expect("a short time");
    let sizes = [
        histories.registers.values().map(Vec::len).sum::<usize>(),
        histories.lists.values().map(Vec::len).sum(),
        histories.counters.values().map(Vec::len).sum(),
    ];
    assert!(sizes.iter().all(|size| *size > fewest), "too few operations: {sizes:?}");
}

/// Runs load and faults for that time, and then reads everything through all nodes.
fn one_run(testbed: &dyn Testbed, seed: u64, time: Duration) -> Histories {
    let faults = plan::faults(seed, &testbed.kinds(), time);
    let run = Run::new(testbed);
    std::thread::scope(|scope| {
        let clients = (1..=NODES).flat_map(|node| CLIENTS.map(|data_type| (node, data_type)));
        for (number, (node, data_type)) in (0..).zip(clients) {
            let client = Client::new(&run, seed, number, node);
            scope.spawn(move || client.work(data_type));
        }
        let chaos = scope.spawn(|| {
            let mut before = Duration::ZERO;
            for (number, fault) in (2_000..).zip(&faults) {
                // Injecting a fault takes time, so the plan specifies the pauses between faults.
                std::thread::sleep(fault.from - before);
                before = fault.until;
                if fault.kind.delays_messages() {
                    // Its write arrives after its session has expired and another call has held the
                    // lock.
                    let holder = Client::new(&run, seed, number, fault.node);
                    let key = run.key(DataType::Counter, 0);
                    let locked = key.clone();
                    scope.spawn(move || holder.add_after(&key, LONG_HOLD_MS));
                    wait_until_held(&run, fault.node, &locked);
                }
                let from = run.now().as_secs_f64();
                let more = testbed.begin(fault);
                std::thread::sleep(fault.until - fault.from);
                testbed.end(fault);
                let until = run.now().as_secs_f64();
                println!("{from:8.3} {until:8.3} {:?} n{} {more}", fault.kind, fault.node);
            }
            std::thread::sleep(time.saturating_sub(run.now()));
        });
        let ended = chaos.join();
        run.stop.store(true, Ordering::SeqCst);
        ended.expect("the faults should have been injected");
    });
    last_reads(&run, seed);
    run.seen.into_inner().expect("no client should have panicked")
}

/// Waits briefly until the slow call holds its lock.
fn wait_until_held(run: &Run<'_>, node: usize, key: &str) {
    let (until, holder) = (run.now() + ACQUIRE_TIMEOUT, format!("n{node}"));
    let timeout = Duration::from_millis(300);
    let request = HttpRequest { line: "GET /v1/locks", body: b"", headers: &[], timeout };
    let mut has: Option<(String, Duration)> = None;
    while run.now() < until {
        let locks = run.testbed.send(node % NODES + 1, &request);
        let locks =
            locks.map_or_else(|_| Vec::new(), |response| response.json::<LocksView>().locks);
        let held = locks.into_iter().find(|lock| lock.key == key && lock.mode == "write");
        let holder = held.and_then(|lock| lock.holders.into_iter().find(|by| by.node == holder));
        has = match (holder, has) {
            (Some(by), Some((call, since))) if by.call == call => Some((call, since)),
            (by, _) => by.map(|by| (by.call, run.now())),
        };
        if has.as_ref().is_some_and(|(_, since)| run.now() - *since > LONG_HOLD_THRESHOLD) {
            return;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    println!("n{node} did not get the lock of {key}");
}

/// Reads every key through every node.
fn last_reads(run: &Run<'_>, seed: u64) {
    let until = Instant::now() + LAST_READS;
    let keys: Vec<(DataType, String)> = {
        let seen = run.seen.lock().expect("no client should have panicked");
        let registers = seen.registers.keys().map(|key| (DataType::Register, key.clone()));
        let lists = seen.lists.keys().map(|key| (DataType::List, key.clone()));
        let counters = seen.counters.keys().map(|key| (DataType::Counter, key.clone()));
        registers.chain(lists).chain(counters).collect()
    };
    for node in 1..=NODES {
        let mut client = Client::new(run, seed, 1_000, node);
        for (data_type, key) in &keys {
            while !client.read_as(*data_type, key) {
                assert!(Instant::now() < until, "{}", unreadable(run.testbed, node, key));
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

/// Diagnostics for a value that cannot be read.
fn unreadable(testbed: &dyn Testbed, node: usize, key: &str) -> String {
    let shard = StateKey { user: "alice".into(), key: key.into() }.shard();
    let mut text = format!("n{node} does not read {key}, on shard {}\n", shard.0);
    for node in 1..=NODES {
        for line in ["GET /v1/shards".to_owned(), format!("GET /v1/state/alice/{key}")] {
            let timeout = Duration::from_secs(40);
            let request = HttpRequest { line: &line, body: b"", headers: &[], timeout };
            let reply = testbed
                .send(node, &request)
                .map_or_else(|why| why.to_string(), |reply| reply.text());
            let about = format!("{{\"shard\":{},", shard.0);
            let from = reply.find(&about).unwrap_or(0);
            let reply: String = reply.chars().skip(from).take(300).collect();
            writeln!(text, "n{node}: {line}: {reply}").expect("memory");
        }
    }
    text
}
