//! Many callers append to a few keys while one, two or all nodes are killed, also during startup.
//! `FAASM_KILLS` sets the number of rounds, `FAASM_SEED` their seed, and `FAASM_CALLERS` the
//! callers per node.

use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use faasm_harness::{seed, setting};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::process::Signal;

use super::{cluster, ready, run};
use crate::state_writes::{Appends, check_list, completed};

const NODES: usize = 3;
/// Keys that are appended to; each caller has one.
const KEYS: usize = 3;
/// Appends per call.
const BURST: u64 = 100;

/// What is known of one key.
#[derive(Default)]
struct List {
    acknowledged: Appends,
    /// The result of the last read.
    read: Vec<u8>,
}

struct Loop {
    cluster: Processes,
    stop: AtomicBool,
    lists: Vec<Mutex<List>>,
}

fn key(list: usize) -> String {
    format!("list{list}")
}

impl Loop {
    /// Appends on a node, burst by burst, until it is told to stop.
    fn append(&self, caller: usize, node: usize) {
        let (key, mut turn) = (key(caller % KEYS), 0);
        while ready(&self.cluster, node, &self.stop) {
            let (name, from) = (format!("c{caller}"), turn.to_string());
            let burst = BURST.to_string();
            let args = ["burst", &key, &name, &from, &burst];
            let done = run(&self.cluster, node, node, &args).map_or(0, |reply| completed(&reply));
            let mut list = self.lists[caller % KEYS].lock();
            list.acknowledged.entry(caller).or_default().extend(turn..turn + done);
            // An unacknowledged append is indeterminate, so its name is not reused.
            turn += BURST;
        }
    }

    /// Kills and restarts these nodes, and sometimes kills them again during startup.
    fn kill(&self, nodes: &[usize], random: &mut StdRng) {
        for node in nodes {
            self.cluster.kill(*node);
            pause(random, 0..60);
        }
        pause(random, 0..1_500);
        if random.random_bool(0.3) {
            let mut up = self.cluster.command(&["cluster", "up"]);
            let up = up.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            pause(random, 100..1_500);
            // Some may not have started yet. All are started below.
            nodes.iter().for_each(|node| self.kill_if_up(*node));
            let _ = up.expect("faasm should start").wait();
        }
        // A starting node may not have written its pid file yet. It then survives, and keeps a
        // second process from starting.
        wait_for("all nodes run", WAIT_TIMEOUT, || {
            let up = self.cluster.faasm(&["cluster", "up"]);
            up.status.success().then_some(())
        });
    }

    /// Kills a node if it is running. Its pid file may be stale.
    fn kill_if_up(&self, node: usize) {
        let pid = self.cluster.pid(node);
        let path = format!("/proc/{}/cmdline", pid.as_raw_nonzero());
        let line = std::fs::read(path).unwrap_or_default();
        if String::from_utf8_lossy(&line).contains(&*self.cluster.dir().to_string_lossy()) {
            let _ = rustix::process::kill_process(pid, Signal::KILL);
        }
    }

    /// Checks that every acknowledged element appears once and in order, and that earlier reads are
    /// still a prefix.
    fn verify(&self, round: u64) -> usize {
        (0..KEYS).map(|list| self.verify_list(list, round)).sum()
    }

    fn verify_list(&self, list: usize, round: u64) -> usize {
        let acknowledged = self.lists[list].lock().acknowledged.clone();
        let line = format!("GET /v1/state/alice/{}", key(list));
        let read = wait_for("a value is read", WAIT_TIMEOUT, || {
            let response = self.cluster.try_request(1 + round as usize % NODES, &line, b"").ok()?;
            let none = response.status == 404 && acknowledged.is_empty();
            if none { Some(Vec::new()) } else { (response.status == 200).then_some(response.body) }
        });
        let elements = check_list(&format!("round {round}, {}", key(list)), &read, &acknowledged);
        let mut known = self.lists[list].lock();
        assert!(read.starts_with(&known.read), "round {round}: {} changed", key(list));
        known.read = read;
        elements.len()
    }
}

fn pause(random: &mut StdRng, ms: std::ops::Range<u64>) {
    std::thread::sleep(Duration::from_millis(random.random_range(ms)));
}

/// The nodes to kill in a round.
fn victims(round: u64, random: &mut StdRng) -> Vec<usize> {
    let mut nodes: Vec<usize> = (1..=NODES).collect();
    rand::seq::SliceRandom::shuffle(&mut nodes[..], random);
    // Two nodes, then all, then one.
    nodes.truncate([2, 3, 1][round as usize % 3]);
    nodes
}

#[test]
fn appends_survive_kills_of_one_two_and_all_nodes() {
    let (rounds, callers) =
        (setting("FAASM_KILLS").unwrap_or(3), setting("FAASM_CALLERS").unwrap_or(2) as usize);
    let seed = seed("FAASM_KILLS_SEED");
    let lists = (0..KEYS).map(|_| Mutex::new(List::default())).collect();
    let of = Loop { cluster: cluster(), stop: AtomicBool::new(false), lists };
    let mut random = StdRng::seed_from_u64(seed);
    std::thread::scope(|scope| {
        let of = &of;
        let _stop = StopOnDrop(&of.stop);
        for caller in 0..NODES * callers {
            scope.spawn(move || of.append(caller, 1 + caller / callers));
        }
        for round in 0..rounds {
            pause(&mut random, 300..2_000);
            let victims = victims(round, &mut random);
            let began = Instant::now();
            of.kill(&victims, &mut random);
            let elements = of.verify(round);
            println!("round {round}: {victims:?}, {elements} elements, {:?}", began.elapsed());
        }
    });
    let elements = of.verify(rounds);
    assert!(elements > 100, "{elements} elements");
}
