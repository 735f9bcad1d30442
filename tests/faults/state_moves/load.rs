//! Clients that use any running node, and record their acknowledged writes.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm::wire::state::shards::StateKey;
use faasm_testkit::client::Response;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};

use crate::state_writes::{Appends, Increments, check_list, completed};

/// The number of clients that write and read values, and the values of each, all on different
/// shards.
pub const PROBES: usize = 3;
const VALUES: usize = 10;
/// Appends per call.
const BURST: u64 = 10;
/// Increments per call.
const COUNTS: u64 = 2;
/// The delay before a retry.
const PAUSE: Duration = Duration::from_millis(10);

/// The slowest operation, its latency, and the number of operations.
type Longest = (Duration, String, usize);

/// The state that the clients share.
pub struct Load<'a> {
    pub cluster: &'a ElasticCluster,
    pub stop: AtomicBool,
    appended: Mutex<Appends>,
    increments: Increments,
    longest: Mutex<Longest>,
    /// Passes of the probes over their values.
    passes: [AtomicUsize; PROBES],
    /// The node that clients avoid.
    leaving: Mutex<Option<String>>,
}

impl<'a> Load<'a> {
    pub fn new(cluster: &'a ElasticCluster) -> Self {
        Self {
            cluster,
            stop: AtomicBool::new(false),
            appended: Mutex::default(),
            increments: Increments::default(),
            longest: Mutex::default(),
            passes: Default::default(),
            leaving: Mutex::default(),
        }
    }

    /// A failing client stops all others.
    pub fn guard(&self, work: impl FnOnce()) {
        let _stop = StopOnDrop(&self.stop);
        work();
    }

    fn is_running(&self) -> bool {
        !self.stop.load(Ordering::SeqCst)
    }

    /// Stops sending requests to this node.
    pub fn leaves(&self, node: &str) {
        *self.leaving.lock().expect("no thread should have panicked") = Some(node.to_owned());
    }

    /// Sends a request to one of the nodes. Returns `None` if it is unreachable or unavailable.
    fn request(&self, turn: usize, line: &str, body: &[u8]) -> Option<Response> {
        let leaving = self.leaving.lock().expect("no thread should have panicked").clone();
        let mut up = self.cluster.up();
        up.retain(|(node, _)| Some(node) != leaving.as_ref());
        let (_, base) = &up[turn % up.len()];
        let response = self.cluster.try_request(base, line, body).ok();
        let response = response.filter(|response| response.status != 503);
        if response.is_none() {
            std::thread::sleep(PAUSE);
        }
        response
    }

    /// Runs the guest, and returns its reply.
    fn run(&self, turn: usize, args: &[&str]) -> Option<String> {
        let args: String = args.iter().map(|arg| format!("&arg={arg}")).collect();
        let line =
            format!("POST /v1/functions/alice/ledger/invoke?policy=spread&timeout=20s{args}");
        let response = self.request(turn, &line, b"")?;
        (response.status == 200).then(|| response.text())
    }

    pub fn append(&self, client: usize) {
        for turn in (0_u64..).take_while(|_| self.is_running()) {
            let (name, from) = (format!("c{client}"), (turn * BURST).to_string());
            let args = ["burst", "list", &name, &from, &BURST.to_string()];
            let message = self.run(client + turn as usize, &args);
            let done = message.map_or(0, |message| completed(&message));
            let mut appended = self.appended.lock().expect("no thread should have panicked");
            let first = turn * BURST;
            appended.entry(client).or_default().extend(first..first + done);
        }
    }

    pub fn count(&self, client: usize) {
        for turn in (client..).take_while(|_| self.is_running()) {
            let reply = self.run(turn, &["count", "total", &COUNTS.to_string()]);
            self.increments.record(COUNTS, reply.as_deref());
        }
    }

    /// Writes values through one node, and checks that another returns the latest write.
    pub fn probe(&self, probe: usize) {
        let keys: Vec<String> = (0..VALUES).map(|value| key(probe * VALUES + value)).collect();
        for pass in (0_usize..).take_while(|_| self.is_running()) {
            for (at, key) in keys.iter().enumerate() {
                let bytes = format!("{pass:08}").repeat(600).into_bytes();
                let put = self.until_done(pass + at, &format!("PUT /v1/state/alice/{key}"), &bytes);
                assert!(matches!(put.status, 200 | 201), "{key}: {}", put.text());
                let get =
                    self.until_done(pass + at + 1, &format!("GET /v1/state/alice/{key}"), b"");
                assert!(get.status == 200 && get.body == bytes, "{key} in pass {pass}: {get:?}");
            }
            self.passes[probe].fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Tries the nodes in turn until the request succeeds, and records the latency.
    pub fn until_done(&self, turn: usize, line: &str, body: &[u8]) -> Response {
        let began = Instant::now();
        let mut turns = turn..;
        let response = wait_for(line, WAIT_TIMEOUT, || self.request(turns.next()?, line, body));
        let took = began.elapsed();
        let mut longest = self.longest.lock().expect("no thread should have panicked");
        longest.2 += 1;
        if took > longest.0 {
            (longest.0, longest.1) = (took, line.to_owned());
        }
        response
    }

    /// Waits until every value was written and read once more.
    pub fn settle(&self) {
        let passes = || self.passes.each_ref().map(|passes| passes.load(Ordering::SeqCst));
        let before = passes();
        wait_for("all values are used", WAIT_TIMEOUT, || {
            assert!(self.is_running(), "a client failed");
            passes().iter().zip(before).all(|(now, before)| *now > before + 1).then_some(())
        });
    }

    /// The slowest operation since the previous call.
    pub fn longest(&self) -> Longest {
        std::mem::take(&mut *self.longest.lock().expect("no thread should have panicked"))
    }

    /// Checks that every acknowledged write appears once and in order.
    pub fn verify(&self) {
        let get = |key: &str| {
            let response = self.until_done(0, &format!("GET /v1/state/alice/{key}"), b"");
            assert_eq!(response.status, 200, "{}", response.text());
            response.body
        };
        let total = u64::from_le_bytes(get("total").try_into().expect("8 bytes"));
        let counted = self.increments.check(total);
        let appended = self.appended.lock().expect("no thread should have panicked");
        let list = check_list("list", &get("list"), &appended);
        let elements: usize = appended.values().map(Vec::len).sum();
        println!("{elements} elements acknowledged, {} there", list.len());
        assert!(counted > 10 && elements > 100, "too few operations to prove anything");
    }
}

/// Each key is on a different shard, so the keys cover all nodes.
fn key(number: usize) -> String {
    let wanted = number as u16 * 4 + 1;
    let names = (0..).map(|at| format!("probe{number}-{at}"));
    let on = |name: &String| StateKey { user: "alice".into(), key: name.clone() }.shard().0;
    names.into_iter().find(|name| on(name) == wanted).expect("the value should be present")
}
