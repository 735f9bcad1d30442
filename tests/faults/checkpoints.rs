//! Jobs with checkpoints survive kills, drains and shutdowns with the results of an undisturbed run.

pub mod solver;
mod storage;

use std::thread::sleep;
use std::time::Duration;

use faasm_harness::{seed, setting};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::process::Signal;

use solver::{Gateway, RESTART_TIMEOUT, SolverJob};

/// Enough for two checkpoints and the job's files, so that checkpoints stop if old ones leak.
const QUOTA: usize = 48 << 20;

fn launcher(job: &SolverJob) -> usize {
    let node = job.record().node.expect("a running job has a node");
    node[1..].parse().expect("a node is named by its number")
}

#[test]
fn results_are_exact_and_nothing_leaks_after_kills_of_a_rank_the_launcher_and_all_nodes() {
    let mut random = StdRng::seed_from_u64(seed("FAASM_KILLS_SEED"));
    let cluster = Processes::with_options(3, &format!("state.user_bytes = {QUOTA}"));
    let gateway = Gateway::new(cluster.base(1));
    gateway.upload(&[]);
    let kills = Vec::from_iter(0..setting("FAASM_CHECKPOINT_KILLS").unwrap_or(3));
    // A job has at most 100 retries.
    for kills in kills.chunks(25) {
        let job = gateway.start(2, "checkpoint_every=100ms&retries=100");
        let mut before = job.wait_for("the first checkpoint", |it| it.last.is_some());
        for kill in kills {
            let launcher = launcher(&job);
            // This spreads the kills over the steps of a checkpoint.
            let (last, event) = before.last.zip(before.events.last()).expect("it has a checkpoint");
            let period_ms = 100 + last.stop_ms + (event.at_ms - last.taken_ms).min(2000);
            sleep(Duration::from_millis(random.random_range(0..period_ms)));
            match kill % 3 {
                0 => cluster.kill((launcher + random.random_range(0..2)) % 3 + 1),
                1 => cluster.kill(launcher),
                _ => (1..=3).for_each(|node| cluster.kill(node)),
            }
            cluster.restart();
            if kill % 5 == 4 {
                // This one interrupts the recovery.
                sleep(Duration::from_millis(random.random_range(0..1000)));
                cluster.kill(random.random_range(1..=3));
                cluster.restart();
            }
            // After a restart, a node may be left without ranks.
            let must_restart = *kill == kills[0] || kill % 3 > 0;
            let recovered_ms = faasm::clock::now_ms();
            before = job.wait_for("a checkpoint after the kill", |it| {
                (it.restarts > before.restarts || !must_restart)
                    && it.last.is_some_and(|last| last.taken_ms > recovered_ms)
            });
        }
        assert!(before.events.iter().all(|it| it.kind != "restarted" || it.checkpoint.is_some()));
        job.finish();
    }
    // Only the records of the jobs remain, each of which has less than 1 MiB of output.
    let value = vec![1; QUOTA - ((1 + 2 * kills.len().div_ceil(25)) << 20)];
    wait_for("the quota is free again", RESTART_TIMEOUT, || {
        sleep(Duration::from_secs(1));
        (gateway.send("PUT /v1/state/alice/large", &value).status < 300).then_some(())
    });
}

#[test]
fn a_job_without_retries_moves_off_nodes_that_shut_down_or_drain() {
    let cluster = Processes::up(4);
    let gateway = Gateway::new(cluster.base(1));
    gateway.upload(&[]);
    let job = Gateway::new(cluster.base(4)).start(1, "checkpoint&retries=0").through(&gateway);
    job.wait_for("the ranks start", |it| it.attempt.is_some());
    let expect_move = |count, node: &str, cause| {
        let history = job.wait_for("the job moves", |it| it.restarts == count);
        let moved = history.events.last().expect("a restart is an event");
        assert_eq!(moved.reason, format!("node {node} {cause}"), "{history:?}");
        assert!(moved.planned && !moved.nodes.iter().any(|it| it == node), "{moved:?}");
        assert_ne!(format!("n{}", launcher(&job)), node);
    };
    cluster.run_ok(&["nodes", "drain", "n4"]);
    expect_move(1, "n4", "is draining");
    cluster.signal(3, Signal::TERM);
    expect_move(2, "n3", "was shut down");
    job.finish();
}

#[test]
fn a_job_that_has_lost_its_launcher_without_retries_can_be_continued() {
    let cluster = Processes::up(3);
    let gateway = Gateway::new(cluster.base(1));
    gateway.upload(&[]);
    let job = Gateway::new(cluster.base(3))
        .start(1, "checkpoint_every=100ms&retries=0")
        .through(&gateway);
    job.wait_for("a checkpoint", |it| it.last.is_some_and(|last| last.log_offset > 0));
    cluster.run_ok(&["upgrade", "wait"]);
    cluster.kill(3);
    let failed = job.wait_for_end();
    assert!(failed.error.is_some() && failed.checkpoints.unwrap().kept);
    let next = job.continued();
    let history = next.wait_for("a restart", |it| it.restarts == 1);
    assert!(history.events.iter().any(|it| it.kind == "restarted" && it.checkpoint.is_some()));
    next.finish();
}

#[test]
fn a_job_on_one_node_of_three_is_saved_when_the_cluster_stops() {
    let cluster = Processes::with_options(3, "calls.shutdown_grace = \"30s\"");
    let gateway = Gateway::new(cluster.base(1));
    gateway.upload(&[]);
    let job = gateway.start(2, "checkpoint&retries=0&hosts=n1");
    job.wait_for("the ranks start", |it| it.attempt.is_some());
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    let history = job.wait_for("the job restarts", |it| it.restarts == 1);
    let restart = history.events.last().expect("a restart is an event");
    assert!(restart.planned && restart.checkpoint.is_some(), "{history:?}");
    job.finish();
}

#[test]
fn the_cluster_compiles_the_module_of_two_jobs_once() {
    let cluster = Processes::up(3);
    let gateway = Gateway::new(cluster.base(1));
    gateway.upload(&[]);
    let compilations = || -> f64 {
        (1..=3)
            .filter_map(|node| cluster.metric(node, "faasm_module_compile_seconds_count", ""))
            .sum()
    };
    let before = compilations();
    for _ in 0..2 {
        let job = gateway.start(1, "checkpoint");
        job.stop();
        assert_eq!(job.wait_for_end().result, Some(0));
        gateway.expect(&format!("DELETE /v1/calls/{}/files", job.call), b"");
        gateway.expect("POST /v1/gc", b"");
    }
    assert_eq!(compilations(), before + 1.0);
}

#[test]
fn a_job_waits_while_its_module_is_unreadable() {
    let cluster = Processes::up(1);
    let gateway = Gateway::new(cluster.base(1));
    gateway.upload(&[]);
    let suspended = gateway.start(1, "mpi=1&checkpoint&retries=0");
    suspended.wait_for("the rank starts", |it| it.attempt.is_some());
    suspended.post("suspend");
    // The node forgets the modules that it has loaded.
    cluster.kill(1);
    cluster.restart();
    let rename = |from: &str, to: &str| {
        for store in ["blobs", "compiled"] {
            let path = |suffix| cluster.dir().join(format!("n1/{store}{suffix}"));
            std::fs::rename(path(from), path(to)).unwrap();
        }
    };
    rename("", ".away");
    suspended.post("resume");
    let jobs = [suspended, gateway.start(1, "mpi=1&retries=0")];
    jobs.iter().for_each(SolverJob::stop);
    sleep(Duration::from_secs(3));
    for job in &jobs {
        assert_ne!(job.record().phase, "done", "{:?}", job.record());
    }
    rename(".away", "");
    for job in &jobs {
        assert_eq!(job.wait_for_end().result, Some(0), "{:?}", job.record());
    }
}
