//! Runs the real placement code on generated traces, and compares its makespan with a lower bound
//! and a central greedy scheduler. The arguments select traces by name, and clusters as `NODES` or
//! `NODESxWORKERS`.

mod central;
mod cluster;
mod processor;
mod trace;
mod workloads;
mod world;

// The unit tests include the same modules, which therefore import through `crate`.
use faasm_scheduler::*;

use workloads::{PROGRESS, THROUGHPUT};

const CLUSTERS: [(usize, usize); 4] = [(2, 1), (10, 4), (100, 2), (1_000, 2)];
/// Gossip makes a larger cluster slow to simulate, so by default it runs only a few traces.
const MAX_NODES_FOR_ALL: usize = 100;
const AT_ANY_SIZE: [&str; 3] = ["uniform", "heavy-tailed", "multi-origin"];

fn parse_cluster(text: &str) -> Option<(usize, usize)> {
    let (nodes, workers) = text.split_once('x').unwrap_or((text, "2"));
    nodes.parse().ok().zip(workers.parse().ok())
}

fn measure(name: &str, (nodes, workers): (usize, usize)) {
    let trace = workloads::generate(name, nodes, workers);
    let seconds = |time: Option<u64>| time.map_or(f64::INFINITY, |time| time as f64 / 1e6);
    let greedy = seconds(world::simulate::<central::CentralScheduler>(&trace).makespan);
    let real = world::simulate::<cluster::SchedulerCluster>(&trace);
    let makespan = seconds(real.makespan);
    println!(
        "{nodes:>5}x{workers} {name:<18} {makespan:>7.3} {:>7.2} {:>7.2} {:>9} {:>8} {:>11} {:>6}",
        makespan / greedy,
        makespan / seconds(Some(trace.lower_bound())),
        real.peak_instances,
        real.rejections,
        real.overcommits,
        real.copied_values,
    );
}

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
    // `cargo test --benches` asks for nothing.
    if std::env::args().all(|argument| argument != "--bench") {
        return;
    }
    let clusters: Vec<_> = arguments.iter().filter_map(|it| parse_cluster(it)).collect();
    let named: Vec<_> =
        arguments.iter().map(String::as_str).filter(|it| parse_cluster(it).is_none()).collect();
    println!(
        "cluster trace              seconds /greedy  /bound instances rejected overcommits copies"
    );
    for cluster in if clusters.is_empty() { CLUSTERS.to_vec() } else { clusters } {
        let names = match cluster.0 {
            _ if !named.is_empty() => named.clone(),
            ..=MAX_NODES_FOR_ALL => [&THROUGHPUT[..], &PROGRESS].concat(),
            _ => AT_ANY_SIZE.to_vec(),
        };
        names.into_iter().for_each(|name| measure(name, cluster));
    }
}
