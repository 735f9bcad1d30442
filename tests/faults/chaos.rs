//! Kills and pauses nodes and cuts links at random under load, and then checks the clients'
//! history.
//!
//! `FAASM_CHAOS_SECONDS` sets the duration, `FAASM_CHAOS_SEED` the seed of the faults and the load,
//! `FAASM_CHAOS_NODES` the cluster size, and `FAASM_CHAOS_SHAPE` the mix of faults (`plan.rs`).
//! `FAASM_CHAOS_STRICT=1` applies the time bounds of an idle machine. The test is skipped if
//! network namespaces are unavailable.

mod checker;
mod client;
mod history;
pub mod leftovers;
mod plan;
mod planted;

use std::fmt::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use faasm_harness::{seed, setting, skip};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::netns::{self, Hosts, Request};

use crate::call_load::version_module;
use client::{Client, Run};
use history::{CallKind, Fault, History, Status};

/// The default duration of the faults.
const SECONDS: u64 = 40;
const NODES: u64 = 5;
const CLIENTS: u64 = 10;
/// On an idle machine, the cluster recovers within this time after healing.
const RECOVERY_TIME: Duration = Duration::from_secs(8);
/// Longer than that bound, so that a failure can report the actual time.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);
/// The factor by which time bounds are relaxed on a busy machine.
const BUSY_FACTOR: u32 = 3;
/// How long the load continues after recovery. No fault can explain an error in this period.
const FAULT_FREE_TIME: Duration = Duration::from_secs(12);

/// Every node is ready, and an upload and a call through each succeed.
fn works(hosts: &Hosts) -> Result<(), String> {
    let wasm = version_module(1);
    for host in 1..=hosts.count {
        let upload = Request { body: &wasm, ..Request::default() };
        for (line, request) in [
            ("GET /readyz", Request::default()),
            ("PUT /v1/functions/chaos/probe", upload),
            ("POST /v1/functions/chaos/probe/invoke?timeout=3s", Request::default()),
        ] {
            match hosts.request(host, line, request) {
                Ok(response) if response.status == 200 => {}
                Ok(response) => return Err(format!("n{host}: {line}: {}", response.text())),
                Err(error) => return Err(format!("n{host}: {line}: {error}")),
            }
        }
    }
    Ok(())
}

fn wait_until_works(hosts: &Hosts) -> Result<Duration, String> {
    let from = Instant::now();
    loop {
        match works(hosts) {
            Ok(()) => return Ok(from.elapsed()),
            Err(why) if from.elapsed() > WAIT_TIMEOUT => return Err(why),
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

fn upload_guests(hosts: &Hosts) {
    let retries = format!("?retries={}", checker::RETRIES);
    for (name, file, options) in [
        ("witness", "witness", ""),
        ("patient", "witness", &retries),
        ("tree", "tree", ""),
        ("sums", "mpi/sums", ""),
    ] {
        let wasm = guest_bytes(file);
        // No time bound applies before the run starts.
        let request = Request { body: &wasm, timeout: WAIT_TIMEOUT, ..Request::default() };
        let line = format!("PUT /v1/functions/chaos/{name}{options}");
        let response = hosts.request(1, &line, request).expect("n1 responds");
        assert_eq!(response.status, 200, "{}", response.text());
    }
}

/// Executes the plan, and records each step in `log`. Returns the faults with their actual times,
/// which are later than planned on a busy machine.
fn perform(run: &Run, mut faults: Vec<Fault>, log: &Mutex<String>) -> Vec<Fault> {
    for step in plan::steps(&faults) {
        std::thread::sleep(step.at.saturating_sub(run.now()));
        let fault = &mut faults[step.fault];
        let command;
        if step.starts {
            fault.from = run.now();
            command = fault.kind.inject(run.hosts, &fault.hosts);
        } else {
            command = fault.kind.heal(run.hosts, &fault.hosts);
            fault.until = run.now();
        }
        let mut log = log.lock().expect("no thread should have panicked");
        writeln!(log, "{:9.3} {command}", run.now().as_secs_f64()).expect("memory");
    }
    faults.sort_by_key(|fault| fault.from);
    faults
}

/// Reads everything a last time, while all nodes are running.
fn final_reads(run: &Run, calls: &mut [history::Call]) {
    for (at, call) in calls.iter_mut().enumerate() {
        let Some(id) = call.id.clone() else { continue };
        call.seen.push(run.poll(&id, at % run.hosts.count + 1));
    }
    let mut functions: Vec<String> = run
        .uploads
        .lock()
        .expect("no client should have panicked")
        .iter()
        .map(|u| u.function.clone())
        .collect();
    functions.sort();
    functions.dedup();
    for function in functions {
        let confirmed = |u: &history::Upload| u.function == function && u.confirmed.is_some();
        if run.uploads.lock().expect("no client should have panicked").iter().any(confirmed) {
            for host in 1..=run.hosts.count {
                run.read(&function, host);
            }
        }
    }
}

fn summary(history: &History, healed: Duration) -> String {
    let count = |call_kind| history.calls.iter().filter(|c| c.call_kind == call_kind).count();
    let responded = |call: &&history::Call| {
        call.seen.iter().any(|s| matches!(&s.what, Status::Completed(end) if end.result == Ok(0)))
    };
    let accepted = history.calls.iter().filter(|c| c.accepted.is_some()).count();
    let confirmed = history.uploads.iter().filter(|u| u.confirmed.is_some()).count();
    format!(
        "{} faults; {} calls ({} sync, {} trees, {} keyed, {} with retries, {} endless, {} jobs), \
         {accepted} accepted, {} right, {} cancelled; {confirmed} of {} uploads and writes confirmed, \
         {} versions read; all worked {healed:.2?} after healing",
        history.faults.len(),
        history.calls.len(),
        count(CallKind::Sync),
        count(CallKind::Tree),
        count(CallKind::Keyed),
        count(CallKind::Retried),
        count(CallKind::Endless),
        count(CallKind::Job),
        history.calls.iter().filter(responded).count(),
        history.calls.iter().filter(|c| c.cancelled.is_some()).count(),
        history.uploads.len(),
        history.reads.len(),
    )
}

#[test]
fn every_durable_call_completes_once_and_correctly_despite_crashes_and_partitions() {
    if let Some(why) = netns::missing() {
        return skip(why);
    }
    let seed = seed("FAASM_CHAOS_SEED");
    let time = Duration::from_secs(setting("FAASM_CHAOS_SECONDS").unwrap_or(SECONDS));
    let nodes = setting("FAASM_CHAOS_NODES").unwrap_or(NODES) as usize;
    let shape = std::env::var("FAASM_CHAOS_SHAPE").unwrap_or_else(|_| "mixed".to_owned());
    let replay = format!(
        "FAASM_CHAOS_SEED={seed} FAASM_CHAOS_SECONDS={} FAASM_CHAOS_NODES={nodes} \
         FAASM_CHAOS_SHAPE={shape} scripts/test faults::chaos",
        time.as_secs()
    );
    let shape = plan::shape(&shape).expect("a known shape");
    println!("replay: {replay}");
    let mut hosts = Hosts::up(nodes);
    let log = Mutex::new(String::new());
    let faults = plan::faults(seed, shape, nodes, time);
    let violations = one_run(&hosts, (seed, time), faults, &log);
    if !violations.is_empty() {
        let log = log.into_inner().expect("no thread should have panicked");
        hosts.keep_files();
        let text = format!("{replay}\n{log}\n{}\n", violations.join("\n"));
        std::fs::write(hosts.dir().join("chaos.log"), &text).expect("the log is written");
        let first: Vec<&str> = violations.iter().take(30).map(String::as_str).collect();
        panic!(
            "{} violations:\n{}\nfaults:\n{log}replay: {replay}",
            violations.len(),
            first.join("\n")
        );
    }
}

/// Runs load and faults for that time, and returns all violations.
fn one_run(
    hosts: &Hosts,
    (seed, time): (u64, Duration),
    faults: Vec<Fault>,
    log: &Mutex<String>,
) -> Vec<String> {
    upload_guests(hosts);
    wait_until_works(hosts).expect("a new cluster works");
    let before: Vec<_> = (1..=hosts.count).map(|host| leftovers::held(hosts, host)).collect();
    let run = Run {
        hosts,
        start: Instant::now(),
        stop: AtomicBool::new(false),
        calls: Mutex::default(),
        uploads: Mutex::default(),
        reads: Mutex::default(),
    };
    let (again, healed, faults) = std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let client = Client::new(&run, seed, client);
            scope.spawn(|| client.work());
        }
        let chaos = scope.spawn(|| {
            let faults = perform(&run, faults, log);
            std::thread::sleep(time.saturating_sub(run.now()));
            // Every fault has been undone, and healing would restart a node that has crashed.
            let status = hosts.must(&["status"]);
            assert!(!status.contains(" dead "), "a node has crashed:\n{status}");
            let healing = Instant::now();
            hosts.must(&["heal"]);
            let again = wait_until_works(hosts).map(|_| healing.elapsed());
            let healed = run.now();
            std::thread::sleep(FAULT_FREE_TIME);
            (again, healed, faults)
        });
        let outcome = chaos.join();
        run.stop.store(true, Ordering::SeqCst);
        outcome.expect("the faults should have been injected")
    });
    let mut calls = std::mem::take(&mut *run.calls.lock().expect("no client should have panicked"));
    final_reads(&run, &mut calls);
    let history = History {
        faults,
        calls,
        uploads: std::mem::take(&mut *run.uploads.lock().expect("no client should have panicked")),
        reads: std::mem::take(&mut *run.reads.lock().expect("no client should have panicked")),
        healed,
        nodes: hosts.count,
        slack: if setting("FAASM_CHAOS_STRICT").unwrap_or(0) > 0 { 1 } else { BUSY_FACTOR },
    };
    let mut found = checker::violations(&history);
    match again {
        Err(why) => found.push(format!("nothing works {WAIT_TIMEOUT:?} after healing: {why}")),
        Ok(again) => {
            println!("{}", summary(&history, again));
            if again > history.slack(RECOVERY_TIME) {
                found.push(format!("all worked only {again:?} after healing"));
            }
        }
    }
    for host in 1..=hosts.count {
        let before = &before[host - 1];
        found.extend(leftovers::left(hosts, host, before, history.calls.len() * 2));
        println!("n{host}: {:?}, before {before:?}", leftovers::held(hosts, host));
    }
    found
}
