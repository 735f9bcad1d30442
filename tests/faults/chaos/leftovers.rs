//! Detects leaks by comparing the resources of an idle node before and after the run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm::api::calls::CallsView;
use faasm_testkit::netns::{Hosts, Request};

/// How long a node may take to release its resources.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);
/// The allowed growth in open files, for reestablished connections.
const EXTRA_FILES: usize = 20;
/// The allowed growth in threads, for the idle blocking pool.
const EXTRA_THREADS: u64 = 16;
/// The allowed memory growth in a run of one minute, in KiB: records, compiled modules and
/// allocator caches.
const EXTRA_MEMORY: u64 = 96 << 10;
/// The most memory that a call's record retains for ten minutes, in KiB.
const KIB_PER_CALL: u64 = 4;

/// Gauges that are 0 on an idle node.
const IDLE: [&str; 7] = [
    "faasm_instances",
    "faasm_calls_live",
    "faasm_calls_outgoing",
    "faasm_scheduler_queued",
    "faasm_scheduler_running",
    "faasm_scheduler_demand_cores",
    "faasm_consensus_pending_proposals",
];

/// The resources that a node holds.
#[derive(Debug, Clone)]
pub struct Resources {
    /// Open files.
    pub files: usize,
    /// Resident memory in KiB, without files: a node pages in its own code as it runs it.
    pub memory: u64,
    pub threads: u64,
    /// Free run permits.
    pub slots: f64,
}

/// Measures a node.
pub fn held(hosts: &Hosts, host: usize) -> Resources {
    let pid = hosts.pid(host);
    let status =
        std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the node should be running");
    let number = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|line| line.split_whitespace().next()?.parse().ok()).expect("a number")
    };
    Resources {
        files: std::fs::read_dir(format!("/proc/{pid}/fd"))
            .expect("the node should be running")
            .count(),
        memory: number("VmRSS:") - number("RssFile:"),
        threads: number("Threads:"),
        slots: gauge(&metrics(hosts, host), "faasm_scheduler_free_slots").unwrap_or(0.0),
    }
}

/// How many open files a process has of each kind.
fn kinds(pid: u32) -> BTreeMap<String, usize> {
    let mut kinds = BTreeMap::new();
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("the node should be running");
    for target in files.flatten().filter_map(|file| std::fs::read_link(file.path()).ok()) {
        // Files are grouped by directory, and other descriptors by type.
        let directory = target.parent().filter(|directory| directory.is_absolute());
        let text = directory.unwrap_or(&target).to_string_lossy().into_owned();
        let kind = text.split(':').next().unwrap_or_default().to_owned();
        *kinds.entry(kind).or_default() += 1;
    }
    kinds
}

pub fn metrics(hosts: &Hosts, host: usize) -> String {
    let response = hosts.request(host, "GET /metrics", Request::default());
    response.map(|response| response.text()).unwrap_or_default()
}

pub fn gauge(text: &str, name: &str) -> Option<f64> {
    let values = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        rest.starts_with(['{', ' ']).then(|| rest.rsplit(' ').next()?.parse::<f64>().ok())?
    });
    let values: Vec<f64> = values.collect();
    (!values.is_empty()).then(|| values.iter().sum())
}

/// The resources that a node has failed to release in time.
pub fn left(hosts: &Hosts, host: usize, before: &Resources, calls: usize) -> Vec<String> {
    let until = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let left = left_now(hosts, host, before, calls);
        if left.is_empty() || Instant::now() > until {
            return left.into_iter().map(|what| format!("n{host} has left over: {what}")).collect();
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

pub fn left_now(hosts: &Hosts, host: usize, before: &Resources, calls: usize) -> Vec<String> {
    let text = metrics(hosts, host);
    let mut left: Vec<String> = IDLE
        .iter()
        .filter_map(|name| match gauge(&text, name) {
            Some(0.0) => None,
            other => Some(format!("{name} {other:?}")),
        })
        .collect();
    let records = gauge(&text, "faasm_call_records").unwrap_or(f64::INFINITY);
    if records > calls as f64 {
        left.push(format!("{records} records of {calls} calls"));
    }
    let living = hosts.request(host, "GET /v1/calls", Request::default());
    match living.map(|response| response.json::<CallsView>().calls) {
        Ok(calls) if calls.is_empty() => {}
        other => left.push(format!("calls: {other:?}")),
    }
    let now = held(hosts, host);
    if now.files > before.files + EXTRA_FILES {
        let kinds = kinds(hosts.pid(host));
        left.push(format!("{} open files, {} before: {kinds:?}", now.files, before.files));
    }
    if now.threads > before.threads + EXTRA_THREADS {
        left.push(format!("{} threads, {} before", now.threads, before.threads));
    }
    if now.memory > before.memory + EXTRA_MEMORY + KIB_PER_CALL * calls as u64 {
        left.push(format!("{} KiB of memory, {} before", now.memory, before.memory));
    }
    if now.slots < before.slots {
        left.push(format!("{} free slots, {} before", now.slots, before.slots));
    }
    left
}
