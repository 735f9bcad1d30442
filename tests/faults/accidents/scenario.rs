//! The phases of an accident: storing data, using it during the accident, and checking it afterwards.

use std::time::{Duration, Instant};

use faasm::wire::state::shards::{SHARDS, StateKey};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use rustix::process::Signal;

use super::client::{Client, Operation, Pending, TimeLimits, describe};
use super::items::{AppendedValue, DurableActor, DurableCalls, Functions, Item, Register};
use super::nodes::{Launch, Nodes};

/// With so small a log, a node writes a checkpoint whenever it does maintenance after a few writes.
/// Requests to an unavailable shard fail soon, so that the client goes on to other shards.
const OPTIONS: &str = "
function.busy_poll_percent = 0
state.log_bytes = '16KiB'
state.patience_ms = '1s'
";
/// How long an accident lasts before the client's last round, which therefore follows a checkpoint.
/// A node does its maintenance and its garbage collection every 5 s.
const ACCIDENT_DURATION: Duration = Duration::from_secs(6);
/// How often the client reads and writes during an accident.
const ROUND_INTERVAL: Duration = Duration::from_secs(3);
/// The time limit of a request in a round, and at other times.
const ROUND_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a cluster without an accident may take to become ready, or to serve one more item.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long it may take to serve all items, of which there can be thousands.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often each node may have to be started in one phase. A node can notice an accident, and stop,
/// after it was undone.
const STARTS_PER_NODE: usize = 2;
/// The number of values that are written in one batch, and how long a batch may take.
const BATCH: usize = 250;
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

pub const SMALL: usize = 100;
/// More than one fragment of a value, and too large for the log of a file tree.
const LARGE: usize = 1_200_000;

type Items = Vec<Box<dyn Item>>;

/// A cluster with data, and a client that knows what was acknowledged.
pub struct Scenario {
    pub nodes: Nodes,
    client: Client,
    /// Items that are only read, so that no later write can hide their loss.
    constant: Items,
    /// Items that are written in every round.
    changing: Items,
}

/// A key in each shard, in the order of the shards.
pub fn key_in_each_shard(prefix: &str) -> Vec<String> {
    let mut keys = std::collections::BTreeMap::new();
    let mut number = 0;
    while keys.len() < usize::from(SHARDS) {
        let key = StateKey { user: "alice".into(), key: format!("{prefix}{number}") };
        keys.entry(key.shard().0).or_insert(key.key);
        number += 1;
    }
    keys.into_values().collect()
}

fn constant_items() -> Items {
    let mut items: Items = vec![
        Box::new(Register::value("large", LARGE)),
        Box::new(Register::file("small", SMALL)),
        Box::new(Register::file("large", LARGE)),
        Box::new(AppendedValue::new("appended")),
    ];
    for key in key_in_each_shard("constant") {
        items.push(Box::new(Register::value(&key, SMALL)));
    }
    items
}

fn changing_items() -> Items {
    let mut items: Items = vec![
        Box::new(Register::value("changing-large", LARGE)),
        Box::new(Register::file("changing-small", SMALL)),
        Box::new(Register::file("changing-large", LARGE)),
        Box::new(Functions::default()),
        Box::new(DurableCalls::default()),
        Box::new(DurableActor::default()),
    ];
    for (shard, key) in key_in_each_shard("changing").iter().enumerate() {
        match shard % 8 {
            0 => items.push(Box::new(Register::value(key, SMALL))),
            4 => items.push(Box::new(AppendedValue::new(key))),
            _ => {}
        }
    }
    items
}

fn pending<'a>(
    items: impl IntoIterator<Item = &'a mut Box<dyn Item>>,
) -> Vec<Pending<'a, dyn Item>> {
    Pending::all(items.into_iter().map(|item| &mut **item))
}

const WRITE: Operation<'static, dyn Item> = &|item, send, number| item.write(send, number);
const VERIFY: Operation<'static, dyn Item> = &|item, send, _| item.verify(send);

/// Repeats an operation until it has succeeded for every item. `supervise` runs before each attempt.
fn complete<T: Item + ?Sized>(
    client: &Client,
    mut items: Vec<Pending<'_, T>>,
    operation: Operation<'_, T>,
    supervise: &mut dyn FnMut(),
) {
    let began = Instant::now();
    let mut last_progress = began;
    loop {
        supervise();
        let before = items.len();
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        items = client.attempt(items, TimeLimits { request: REQUEST_TIMEOUT, deadline }, operation);
        if items.is_empty() {
            return;
        }
        if items.len() < before {
            last_progress = Instant::now();
        }
        let elapsed = began.elapsed();
        let is_in_time = last_progress.elapsed() < RECOVERY_TIMEOUT && elapsed < COMPLETION_TIMEOUT;
        assert!(is_in_time, "still unavailable after {elapsed:.0?}: {}", describe(&items));
        std::thread::sleep(RETRY_DELAY);
    }
}

/// Returns a function that starts the nodes that have stopped, and panics if they keep stopping.
fn supervisor(nodes: &mut Nodes) -> impl FnMut() {
    let mut starts = 0;
    move || {
        let started = nodes.start_stopped();
        starts += started;
        assert!(starts <= STARTS_PER_NODE * nodes.iter().count(), "the nodes keep stopping");
        if started > 0 {
            nodes.wait_until_started_or_exited();
        }
    }
}

impl Scenario {
    /// Starts a cluster that has every kind of data, both in a checkpoint and in its log.
    pub fn new(count: usize) -> Self {
        Self::with_launch(count, Launch::default())
    }

    pub fn with_launch(count: usize, launch: Launch) -> Self {
        let cluster = Processes::with_options(count, OPTIONS);
        cluster.add_user("alice", &[]);
        let admin = cluster.admin();
        for (function, guest) in [("echo", "echo"), ("total?actor=durable", "actors/total")] {
            let line = format!("PUT /v1/functions/alice/{function}");
            let response = admin.request(1, &line, &guest_bytes(guest));
            assert_eq!(response.status, 200, "{line}: {}", response.text());
        }
        let bases = (1..=count).map(|node| cluster.base(node).to_owned()).collect();
        let client = Client::new(bases, &admin.token);
        let mut constant = constant_items();
        let mut changing = changing_items();
        complete(&client, pending(constant.iter_mut().chain(&mut changing)), WRITE, &mut || ());
        complete(&client, pending(&mut changing), VERIFY, &mut || ());

        let nodes = Nodes::take_over(cluster, count, launch);
        if let Some(user) = nodes.launch.user {
            super::change_owner(nodes.root(), user);
        }
        let mut scenario = Self { nodes, client, constant, changing };
        scenario.nodes.note("starting the nodes before the accident");
        scenario.wait_until_ready();
        complete(&scenario.client, pending(&mut scenario.changing), WRITE, &mut || ());
        scenario
    }

    fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        self.nodes.start_stopped();
        while let Some(reason) = self.nodes.not_ready() {
            assert_eq!(self.nodes.running(), self.nodes.iter().count(), "a node has stopped");
            assert!(Instant::now() < deadline, "not ready after {RECOVERY_TIMEOUT:?}: {reason}");
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Changes the size of the log that provokes a checkpoint, from the next start on.
    pub fn set_log_size(&self, size: &str) {
        let path = self.nodes.root().join("options.toml");
        std::fs::write(path, OPTIONS.replace("16KiB", size)).expect("the options should be saved");
    }

    /// Kills the nodes, so that their next start has a log to replay.
    pub fn kill(&mut self) {
        self.nodes.stop(Signal::KILL);
    }

    /// Stops the nodes gracefully, so that each attempts a checkpoint.
    pub fn shut_down(&mut self) {
        self.nodes.stop(Signal::TERM);
    }

    /// Starts the nodes during an accident. They may exit, or never become ready.
    pub fn try_start(&mut self) {
        self.nodes.note("starting the nodes during the accident");
        self.nodes.start_stopped();
        self.nodes.wait_until_started_or_exited();
        // Nodes that are going to serve requests should do so for the whole accident.
        let deadline = Instant::now() + ACCIDENT_DURATION;
        while self.nodes.running() > 0
            && self.nodes.not_ready().is_some()
            && Instant::now() < deadline
        {
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Adds an item that is written in every round from now on.
    pub fn add(&mut self, item: impl Item + 'static) {
        self.changing.insert(0, Box::new(item));
    }

    /// Attempts to write this many new values of `len` bytes, until a whole batch fails.
    pub fn try_add_values(&mut self, count: usize, len: usize) {
        let mut acknowledged = 0;
        for first in (0..count).step_by(BATCH) {
            let deadline = Instant::now() + BATCH_TIMEOUT;
            let limits = TimeLimits { request: REQUEST_TIMEOUT, deadline };
            let size = BATCH.min(count - first);
            let succeeded = self.try_add_batch(size, len, limits);
            acknowledged += succeeded;
            if succeeded == 0 {
                break;
            }
        }
        println!("{acknowledged} of {count} new values were acknowledged");
    }

    /// Returns the number of acknowledged writes.
    fn try_add_batch(&mut self, size: usize, len: usize, limits: TimeLimits) -> usize {
        let first = self.constant.len();
        for number in first..first + size {
            self.constant.push(Box::new(Register::value(&format!("new{number}"), len)));
        }
        size - self.client.attempt(pending(&mut self.constant[first..]), limits, WRITE).len()
    }

    /// Reads and writes during an accident, across a checkpoint, or until all nodes have stopped.
    pub fn run_workload(&mut self) {
        self.nodes.note("reading and writing during the accident");
        let began = Instant::now();
        let mut next_round = began;
        while self.nodes.running() > 0 {
            if Instant::now() < next_round {
                std::thread::sleep(RETRY_DELAY);
                continue;
            }
            let is_last = began.elapsed() >= ACCIDENT_DURATION;
            next_round = Instant::now() + ROUND_INTERVAL;
            self.run_round();
            if is_last {
                break;
            }
        }
        println!("{} nodes are running", self.nodes.running());
    }

    /// Each step has a deadline of its own, so that requests that hang do not prevent the next.
    fn run_round(&mut self) {
        let limits = || TimeLimits {
            request: ROUND_REQUEST_TIMEOUT,
            deadline: Instant::now() + ROUND_INTERVAL / 4,
        };
        let total = self.changing.len();
        let written =
            total - self.client.attempt(pending(&mut self.changing), limits(), WRITE).len();
        let added = self.try_add_batch(16, SMALL, limits());
        let mut read = 0;
        let mut total = 0;
        for items in [&mut self.constant, &mut self.changing] {
            total += items.len();
            read += items.len() - self.client.attempt(pending(&mut *items), limits(), VERIFY).len();
        }
        // If the time did not suffice, the next round begins with other items.
        let third = self.constant.len() / 3;
        self.constant.rotate_left(third);
        self.client.assert_token_is_required(RETRY_DELAY);
        println!("acknowledged: {written} changes and {added} new values; read: {read} of {total}");
    }

    /// Repeats an operation on other items until it has succeeded for each, without restarting nodes.
    pub fn complete<T: Item>(&self, items: &mut [T], operation: Operation<'_, T>) {
        complete(&self.client, Pending::all(items), operation, &mut || ());
    }

    /// Checks that everything acknowledged is there once the accident is undone, and that the cluster
    /// accepts writes. Only nodes that have stopped are restarted for that. Then repeats the check
    /// after a crash, since memory and open descriptors can hide a loss.
    pub fn assert_recovers(&mut self) {
        self.nodes.note("reading after the accident");
        self.verify_all();
        self.nodes.note("writing after the accident");
        let items = pending(&mut self.changing);
        complete(&self.client, items, WRITE, &mut supervisor(&mut self.nodes));

        self.nodes.note("reading after a further restart");
        self.kill();
        self.wait_until_ready();
        self.verify_all();
    }

    fn verify_all(&mut self) {
        let items = pending(self.constant.iter_mut().chain(&mut self.changing));
        complete(&self.client, items, VERIFY, &mut supervisor(&mut self.nodes));
    }
}
