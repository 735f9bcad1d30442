//! A call that does not fit yet waits, and one that can never fit fails.

use faasm::errno::Errno;
use faasm_testkit::fanout::{FOREVER, Fanout, concurrency};
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

/// Leaves 100 MiB for the instances of each node.
const OPTIONS: &str =
    "memory.limit = '1000MiB'\nfunction.memory_percent = 10\nfunction.workers = 4";
/// The result of a child whose `malloc` has returned null.
const NO_MEMORY: i32 = 3;

#[test]
fn growth_waits_for_memory_unless_the_wait_could_never_end() {
    let cluster = Processes::with_options(2, OPTIONS);
    let fanout = Fanout::upload(cluster.base(1), "alice/fanout", "");
    fanout.run("count=12,mib=40,sleep=100");

    let failure = fanout.try_run("mib=200").remove(0).expect_err("no node has that much");
    assert_eq!(failure.result, NO_MEMORY, "{failure:?}");
    // The child's own parent holds the memory that it needs.
    let pinned = Fanout::upload(cluster.base(1), "alice/pinned", "pin=n1");
    let failure = pinned.try_run("mib=70,depth=1").remove(0).expect_err("both cannot fit");
    assert!(failure.result > 0, "the allocation should fail, and not the call: {failure:?}");
    pinned.run("mib=70");
}

#[test]
fn calls_wait_for_the_memory_of_their_snapshot() {
    let cluster = Processes::with_options(1, OPTIONS);
    let module = guest("scheduling/fanout");
    let upload = ["upload", "alice/fanout", module.to_str().expect("a UTF-8 path")];
    cluster.run_ok(&[&upload[..], &["--snapshot", "--env", "SNAPSHOT_MIB=30"]].concat());
    let fanout = Fanout::existing(cluster.base(1), "alice/fanout");
    let children = fanout.run("count=8,sleep=100");
    assert!(concurrency(&children) <= 3, "{children:?}");

    let roots: Vec<_> = (0..8).map(|_| fanout.start("direct,gate")).collect();
    fanout.request("PUT /v1/state/alice/gate", b"open");
    for root in roots {
        root.finish();
    }
}

#[test]
fn reservations_wait_for_memory_unless_no_node_has_enough() {
    let cluster = Processes::with_options(2, OPTIONS);
    let fanout = Fanout::upload(cluster.base(1), "alice/fanout", "");
    let tree = fanout.start("count=7,reserve=40,mib=30,gate");
    tree.expect(&[2, 2], 3, "memory");
    fanout.request("PUT /v1/state/alice/gate", b"open");
    let outcomes = tree.finish();
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");

    // The parent has a reservation too.
    let declared = Fanout::upload(cluster.base(1), "alice/declared", "reserve_memory=40MiB");
    let tree = declared.with("node=1").start(&format!("count=5,sleep={FOREVER}"));
    tree.expect(&[1, 2], 2, "memory");
    tree.cancel();
    // Waiting parents reserve all memory, but do not use it.
    fanout.run("depth=4,reserve=60");

    let failure = fanout.try_run("sequential,reserve=300").remove(0).expect_err("it cannot fit");
    assert_eq!(failure.result, Errno::NoMem.code(), "{failure:?}");
    let response = cluster.invoke(1, "fanout", "reserve_memory=300MiB", b"");
    assert_eq!(response.code(), "FAASM_ENOMEM");
    for message in [failure.message, response.text()] {
        assert!(message.contains("300") && message.contains("100"), "{message}");
    }
}
