//! Small cases of the trace simulation, in virtual time. `main.rs` is the benchmark.

mod central;
mod cluster;
mod processor;
mod trace;
mod workloads;
mod world;

use central::CentralScheduler;
use cluster::SchedulerCluster;
use trace::SECOND;
use workloads::{PROGRESS, THROUGHPUT, generate};
use world::simulate;

#[test]
fn every_fan_out_on_two_cores_is_close_to_the_central_scheduler() {
    for name in THROUGHPUT {
        let trace = generate(name, 2, 1);
        let greedy = simulate::<CentralScheduler>(&trace).makespan.unwrap();
        let real = simulate::<SchedulerCluster>(&trace);
        let expected = trace.lower_bound()..=greedy * 115 / 100;
        assert!(
            real.makespan.is_some_and(|it| expected.contains(&it)),
            "{name}: {real:?}, {expected:?}"
        );
        assert_eq!(real.overcommits, 0, "{name}");
    }
}

#[test]
fn programs_that_need_concurrency_finish() {
    for (nodes, workers) in [(1, 1), (3, 2)] {
        for name in PROGRESS {
            let real = simulate::<SchedulerCluster>(&generate(name, nodes, workers));
            let limit = if name == "race" { 11 * SECOND } else { 6 * SECOND };
            assert!(real.makespan.is_some_and(|it| it < limit), "{name} on {nodes}: {real:?}");
        }
    }
}

#[test]
fn long_calls_use_every_core_of_a_cluster_that_gossips() {
    let real = simulate::<SchedulerCluster>(&generate("one-per-core", 32, 2));
    assert!(real.makespan.is_some_and(|it| it < SECOND * 11 / 10), "{real:?}");
}

#[test]
fn a_recursion_holds_few_instances() {
    for name in ["recursive", "recursive-cpus"] {
        let trace = generate(name, 2, 1);
        let real = simulate::<SchedulerCluster>(&trace);
        assert!(real.peak_instances < trace.calls.len() / 20, "{name}: {real:?}");
    }
}
