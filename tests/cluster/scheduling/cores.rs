//! No core idles while a call waits, and no call waits for a core that only it could free.

use std::collections::BTreeSet;

use faasm::errno::Errno;
use faasm_testkit::fanout::{FOREVER, Fanout};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

fn start(nodes: usize, workers: usize) -> (Processes, Fanout) {
    let cluster = Processes::with_options(nodes, &format!("function.workers = {workers}"));
    let fanout = Fanout::upload(cluster.base(1), "alice/fanout", "").with("node=1");
    (cluster, fanout)
}

#[test]
fn children_of_a_new_function_take_one_core_each_and_the_others_wait() {
    let (cluster, fanout) = start(3, 2);
    let tree = fanout.start(&format!("count=4,spin={FOREVER}"));
    let counts = tree.wait_until("all children run", |counts| counts.total_running() == 4);
    assert!(counts.running.values().all(|count| *count <= 2), "{counts:?}");
    tree.cancel();

    let expect_waiting = |calls: f64| {
        wait_for(&format!("the gauge shows {calls} calls"), WAIT_TIMEOUT, || {
            cluster.metric(1, "faasm_scheduler_waiting", "cores").filter(|gauge| *gauge == calls)
        });
    };
    let tree = fanout.start(&format!("count=10,spin={FOREVER}"));
    tree.expect(&[2, 2, 2], 4, "core");
    expect_waiting(4.0);
    let listing = cluster.run_ok(&["ps"]);
    assert!(listing.contains("waiting for"), "{listing}");
    tree.cancel();
    expect_waiting(0.0);
}

#[test]
fn sequential_calls_stay_local_even_with_one_worker() {
    let (_cluster, fanout) = start(2, 1);
    let nodes = fanout.nodes("count=200,sequential");
    // A child may leave if its parent is preempted before it waits.
    let local = nodes.iter().filter(|node| *node == "n1").count();
    assert!(local > 150, "only {local} of 200 children ran on their parent's node");
}

#[test]
fn children_inherit_the_policy_of_the_invocation() {
    let (_cluster, fanout) = start(2, 4);
    let nodes = |fanout: &Fanout| BTreeSet::from_iter(fanout.nodes("count=50,sequential"));
    wait_for("children inherit `spread`", WAIT_TIMEOUT, || {
        nodes(&fanout.with("policy=spread")).contains("n2").then_some(())
    });
    assert_eq!(nodes(&fanout), ["n1".to_owned()].into());
}

#[test]
fn calls_that_wait_or_spin_do_not_block_the_calls_that_they_need() {
    let (cluster, fanout) = start(2, 1);
    let sleepers = fanout.start(&format!("count=40,sleep={FOREVER}"));
    sleepers.wait_until("all children sleep", |counts| counts.total_running() == 40);
    fanout.run("count=3,depth=3,burn=1");
    sleepers.cancel();

    // Without the detection of spinning, these would start too slowly for their time limit.
    fanout.run("count=16,record,rendezvous");
    Fanout::upload(cluster.base(1), "alice/pinned", "pin=n1").run("count=16,barrier");
}

#[test]
fn declared_cores_are_held_during_a_sleep_but_not_during_a_wait_for_a_child() {
    let (cluster, fanout) = start(2, 2);
    for (cpus, each) in [(0.5, 4), (1.0, 2), (1.5, 1), (2.0, 1)] {
        let tree = fanout.start(&format!("count=10,cpus={cpus},sleep={FOREVER}"));
        tree.expect(&[each, each], 10 - 2 * each, "core");
        tree.cancel();
    }
    fanout.run("count=3,depth=2,cpus=2");

    let wide = Fanout::upload(cluster.base(1), "alice/wide", "cpus=2");
    let tree = wide.start(&format!("count=3,sleep={FOREVER}"));
    tree.expect(&[1, 1], 1, "core");
    let root = wide.start("direct");
    wait_for("the record has the wait reason", WAIT_TIMEOUT, || {
        cluster.record(2, &root.root, "0s").wait_reason.filter(|text| text.contains("2 cores"))
    });
    let late = cluster.invoke(1, "wide", "arg=direct&timeout=300ms", b"").text();
    assert!(late.contains("still waiting for 2 cores"), "{late}");
    wide.with("cpus=0").run("direct");
    tree.cancel();
    root.finish();

    let failure = fanout.try_run("sequential,cpus=3").remove(0).expect_err("no node has 3 cores");
    assert_eq!(failure.result, Errno::Limit.code(), "{failure:?}");
    assert!(failure.message.contains(" 3") && failure.message.contains(" 2"), "{failure:?}");
}

#[test]
fn the_size_of_the_mpi_universe_is_the_number_of_workers() {
    let options = "function.workers = 3\nscheduler.slots_per_worker = 16";
    let cluster = Processes::with_options(2, options);
    let wasm = guest_bytes("mpi/universe");
    assert_eq!(cluster.request(1, "PUT /v1/functions/alice/universe", &wasm).status, 200);
    let size = wait_for("n1 knows the size of n2", WAIT_TIMEOUT, || {
        let response = cluster.invoke(1, "universe", "mpi=1", b"");
        response.header("faasm-result").parse::<u32>().ok().filter(|size| *size > 4)
    });
    assert_eq!(size, 6);
}
