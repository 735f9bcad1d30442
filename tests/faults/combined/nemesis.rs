//! Chooses, injects and heals the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use faasm_testkit::commands::succeeds;
use faasm_testkit::netns::Hosts;
use parking_lot::Mutex;
use rand::prelude::*;
use rustix::process::{Pid, Signal, kill_process};

use super::disk::Disk;
use super::quorum::QuorumHistory;
use crate::file_damage::{corrupt_file, files};
use crate::injection::HostFault;

/// Lines of each node's log that are shown when the test fails.
const LOG_TAIL_LINES: &str = "200";
/// The files of values and checkpoints that are damaged at once.
const DAMAGED_FILES: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Kill,
    Pause,
    Isolate,
    /// No packet passes from a node to the next one.
    OneWay,
    TwoWay,
    PowerFailure,
    FullDisk,
    /// All nodes lose power at once.
    Blackout,
}

/// The faults of a single node.
const KINDS: [Kind; 7] = [
    Kind::Kill,
    Kind::Pause,
    Kind::Isolate,
    Kind::OneWay,
    Kind::TwoWay,
    Kind::PowerFailure,
    Kind::FullDisk,
];

pub struct Nemesis<'a> {
    /// A node whose process is never terminated.
    pub survivor: Option<usize>,
    pub injected: BTreeMap<Kind, u64>,
    pub quorum: Arc<QuorumHistory>,
    /// How often the state's log of each node has been damaged.
    damaged_logs: BTreeMap<usize, usize>,
    hosts: &'a Hosts,
    disks: Vec<Disk>,
    /// The nodes whose disks have just been full. A node stops if its Raft log cannot grow.
    may_stop: Mutex<BTreeSet<usize>>,
    /// Every kind occurs once before any is repeated.
    upcoming: Vec<Kind>,
    random: StdRng,
    started: Instant,
}

impl<'a> Nemesis<'a> {
    /// Moves each node to a disk of its own.
    pub fn new(hosts: &'a Hosts, scratch: &Path, seed: u64) -> Self {
        let disks = (1..=hosts.count).map(|node| move_to_disk(hosts, node, scratch)).collect();
        hosts.must(&["heal"]);
        Self {
            survivor: None,
            injected: BTreeMap::new(),
            quorum: Arc::new(QuorumHistory::new(hosts.count)),
            damaged_logs: BTreeMap::new(),
            hosts,
            disks,
            may_stop: Mutex::default(),
            upcoming: Vec::new(),
            random: StdRng::seed_from_u64(seed),
            started: Instant::now(),
        }
    }

    /// Injects and heals a fault of one node.
    pub fn inject_one(&mut self) {
        self.inject_group(1);
    }

    /// Injects and heals faults in groups, some of which break the quorum. A group may begin before
    /// the cluster has recovered from the last one. One of the faults is a blackout.
    pub fn inject_overlapping(&mut self, count: u64) {
        let before = self.random.random_range(0..count as usize);
        self.inject_groups(before);
        *self.injected.entry(Kind::Blackout).or_default() += 1;
        self.perform(Kind::Blackout, 1, Duration::ZERO);
        self.inject_groups(count as usize - before - 1);
    }

    /// Flips bits in, truncates and removes files of the state of one node, while it runs and again
    /// after a kill. All other replicas must be intact and in sync.
    pub fn damage_state(&mut self) {
        let nodes = (1..=self.hosts.count).filter(|node| Some(*node) != self.survivor);
        let node = nodes.choose(&mut self.random).unwrap();
        println!("{:8.1?} damage to the state of n{node}", self.started.elapsed());
        let state = self.hosts.dir().join(format!("n{node}/state"));
        self.damage_files(&files(&state.join("values"), &|_| true), DAMAGED_FILES);
        sleep(Duration::from_secs(2));
        self.quorum.clone().during(1, || {
            self.signal(node, Signal::KILL);
            wait_for_exit(self.hosts, node);
            self.damage_files(&files(&state.join("values"), &|_| true), DAMAGED_FILES);
            if self.random.random_ratio(3, 4) {
                self.damage_files(&files(&state.join("log"), &|name| name != "LOCK"), 1);
                *self.damaged_logs.entry(node).or_default() += 1;
            } else {
                self.damage_files(&[state.join("log-summary")], 1);
            }
            self.start(node);
        });
    }

    fn damage_files(&mut self, candidates: &[PathBuf], count: usize) {
        for path in candidates.choose_multiple(&mut self.random, count) {
            println!("  {} {}", path.display(), corrupt_file(path, &mut self.random));
        }
    }

    fn inject_groups(&mut self, mut count: usize) {
        while count > 0 {
            let size = self.random.random_range(1..=self.hosts.count / 2 + 1).min(count);
            self.inject_group(size);
            count -= size;
            sleep(Duration::from_millis(self.random.random_range(0..1500)));
        }
    }

    fn inject_group(&mut self, size: usize) {
        let mut faults = BTreeMap::new();
        while faults.len() < size {
            if self.upcoming.is_empty() {
                self.upcoming = KINDS.to_vec();
                self.upcoming.shuffle(&mut self.random);
            }
            let kind = self.upcoming.pop().unwrap();
            let is_fatal = matches!(kind, Kind::Kill | Kind::PowerFailure | Kind::FullDisk);
            let spared = self.survivor.filter(|_| is_fatal);
            let is_free = |node: &usize| !faults.contains_key(node) && Some(*node) != spared;
            let node = (1..=self.hosts.count).filter(is_free).choose(&mut self.random).unwrap();
            // The long faults outlast a session.
            let lasts_ms = if self.random.random_ratio(1, 3) { 4000..6500 } else { 100..2000 };
            let times = [0..500, lasts_ms].map(|range| self.random.random_range(range));
            faults.insert(node, (kind, times.map(Duration::from_millis)));
            *self.injected.entry(kind).or_default() += 1;
        }
        let this = &*self;
        std::thread::scope(|scope| {
            for (node, (kind, [delay, duration])) in faults {
                scope.spawn(move || {
                    sleep(delay);
                    this.perform(kind, node, duration);
                });
            }
        });
    }

    fn perform(&self, kind: Kind, node: usize, duration: Duration) {
        let faulty = if kind == Kind::Blackout { self.hosts.count } else { 1 };
        self.quorum.during(faulty, || self.inject_and_heal(kind, node, duration));
    }

    fn inject_and_heal(&self, kind: Kind, node: usize, duration: Duration) {
        println!("{:8.1?} {kind:?} of n{node} for {duration:.1?}", self.started.elapsed());
        self.supervise(node);
        let cut = |fault: HostFault| {
            let ends = [node, node % self.hosts.count + 1];
            fault.inject(self.hosts, &ends);
            sleep(duration);
            fault.heal(self.hosts, &ends);
        };
        match kind {
            Kind::Isolate => cut(HostFault::Isolate),
            Kind::OneWay => cut(HostFault::OneWay),
            Kind::TwoWay => cut(HostFault::TwoWay),
            Kind::Pause => {
                self.signal(node, Signal::STOP);
                sleep(duration);
                self.signal(node, Signal::CONT);
            }
            Kind::FullDisk => {
                self.may_stop.lock().insert(node);
                let _filler = self.disks[node - 1].fill();
                sleep(duration);
            }
            Kind::Kill | Kind::PowerFailure => self.crash(kind, &[node], duration),
            Kind::Blackout => {
                let nodes = (1..=self.hosts.count).filter(|node| Some(*node) != self.survivor);
                let nodes = Vec::from_iter(nodes.inspect(|node| self.supervise(*node)));
                self.crash(kind, &nodes, duration);
            }
        }
        self.supervise(node);
    }

    fn crash(&self, kind: Kind, nodes: &[usize], duration: Duration) {
        nodes.iter().for_each(|node| self.signal(*node, Signal::KILL));
        for node in nodes {
            wait_for_exit(self.hosts, *node);
            if kind != Kind::Kill {
                self.disks[node - 1].lose_power();
            }
        }
        sleep(duration);
        nodes.iter().for_each(|node| self.start(*node));
    }

    fn signal(&self, node: usize, signal: Signal) {
        let pid = Pid::from_raw(self.hosts.pid(node).cast_signed()).unwrap();
        if let Err(error) = kill_process(pid, signal) {
            assert!(self.may_stop.lock().contains(&node), "n{node} has crashed: {error}");
        }
    }

    fn start(&self, node: usize) {
        self.may_stop.lock().remove(&node);
        self.hosts.must(&["start", &node.to_string()]);
    }

    /// Restarts a node that a full disk has stopped, as a service manager would.
    fn supervise(&self, node: usize) {
        if has_exited(self.hosts, node) {
            assert!(self.may_stop.lock().contains(&node), "n{node} has crashed");
            println!("{:8.1?} n{node} has stopped", self.started.elapsed());
            self.start(node);
        }
    }

    /// Keeps all nodes running until `work` returns.
    pub fn supervise_during(&self, work: impl FnOnce() + Send) {
        std::thread::scope(|scope| {
            let work = scope.spawn(work);
            while !work.is_finished() {
                (1..=self.hosts.count).for_each(|node| self.supervise(node));
                sleep(Duration::from_millis(100));
            }
        });
        self.may_stop.lock().clear();
        let faults: u64 = self.injected.values().sum();
        println!("{:8.1?} recovered after {faults} faults", self.started.elapsed());
    }

    /// Only [`Self::damage_state`] damages synced data. A node that discards or salvages its log
    /// recovers from the other replicas, so the workloads would not reveal it.
    pub fn assert_no_log_is_corrupt(&self) {
        for node in 1..=self.hosts.count {
            let output = std::fs::read(self.node_log(node)).unwrap();
            let output = String::from_utf8_lossy(&output);
            for line in output.lines() {
                assert!(!line.contains("log is corrupt"), "n{node} has reported: {line}");
            }
            let salvages = output.matches("the state log is damaged").count();
            let damaged = self.damaged_logs.get(&node).copied().unwrap_or(0);
            assert!(salvages <= damaged, "n{node} has salvaged a log that no fault has damaged");
        }
    }

    fn node_log(&self, node: usize) -> PathBuf {
        self.hosts.dir().join(format!("n{node}-node.log"))
    }
}

impl Drop for Nemesis<'_> {
    fn drop(&mut self) {
        for node in (1..=self.hosts.count).filter(|_| std::thread::panicking()) {
            let log = self.node_log(node);
            let _status = Command::new("tail").args(["-vn", LOG_TAIL_LINES]).arg(log).status();
        }
    }
}

/// A zombie counts as exited once its other threads are gone.
fn has_exited(hosts: &Hosts, node: usize) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", hosts.pid(node)));
    status.map_or(true, |status| status.contains("State:\tZ") && status.contains("Threads:\t1\n"))
}

fn wait_for_exit(hosts: &Hosts, node: usize) {
    faasm_testkit::wait::wait_until("the node has exited", || has_exited(hosts, node));
}

fn move_to_disk(hosts: &Hosts, node: usize, scratch: &Path) -> Disk {
    hosts.must(&["kill", &node.to_string()]);
    wait_for_exit(hosts, node);
    let disk = Disk::create(&scratch.join(format!("disk{node}")));
    let (old, new) = (hosts.dir().join(format!("n{node}")), disk.root.join("data"));
    // The test needs these files whatever happens to the disk.
    for name in ["node.log", "netns.pid"] {
        let outside = hosts.dir().join(format!("n{node}-{name}"));
        std::fs::rename(old.join(name), &outside).unwrap();
        symlink(outside, old.join(name)).unwrap();
    }
    succeeds(Command::new("mv").args([&old, &new]));
    symlink(new, old).unwrap();
    disk.sync();
    disk
}
