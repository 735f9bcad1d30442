//! Where and when calls start. The tests assert placements and counts; `scripts/bench scheduling`
//! measures times.

mod cores;
mod fairness;
mod memory;

use faasm::api::values::{ShardsView, ValueView};
use faasm::errno::Errno;
use faasm::wire::protocol::PROTOCOL_0_4;
use faasm_testkit::commands::succeeds;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::fanout::{FOREVER, Fanout};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

#[test]
fn a_call_runs_near_the_value_that_it_names() {
    let cluster = Processes::with_options(3, "function.workers = 2");
    let fanout = Fanout::upload(cluster.base(1), "alice/fanout", "");
    let put = |index: u32| {
        let line = format!("PUT /v1/state/alice/value-{index}");
        usize::from(fanout.request(&line, &index.to_le_bytes()).json::<ValueView>().shard)
    };
    let shards: Vec<usize> = (0..8).map(put).collect();
    // It is only a hint, and the primaries of a new cluster may still move.
    wait_for("each call runs on the primary of its value", WAIT_TIMEOUT, || {
        let table: ShardsView = fanout.request("GET /v1/shards", b"").json();
        let primaries: Vec<_> = shards.iter().map(|shard| &table.shards[*shard].owner).collect();
        let remote = primaries.iter().position(|node| *node != "n1")?;
        let nodes = fanout.nodes("count=8,sequential,near,read");
        let root = cluster.invoke(1, "fanout", &format!("near=value-{remote}"), b"");
        (root.node() == primaries[remote] && nodes.iter().eq(primaries)).then_some(())
    });
    assert_eq!(fanout.run("count=12,near").len(), 12, "the values need not exist");
}

#[test]
fn a_joining_node_takes_queued_calls() {
    let cluster = ElasticCluster::with_options("function.workers = 2");
    let fanout = Fanout::upload(&cluster.base("n1"), "alice/fanout", "");
    let expect_demand = |cores: f64, unmet: f64| {
        wait_for(&format!("{unmet} cores are missing"), WAIT_TIMEOUT, || {
            let demand: Value = cluster.request("n1", "GET /v1/nodes/demand", b"").json();
            (demand["cores"] == cores && demand["unmet"]["cores"] == unmet).then_some(())
        });
    };
    let tree = fanout.start(&format!("count=5,cpus=1,sleep={FOREVER}"));
    tree.expect(&[2], 3, "core");
    expect_demand(2.0, 3.0);

    cluster.join("n2", "n1", &cluster.run_ok("n1", &["nodes", "token"]), &[]);
    tree.expect(&[2, 2], 1, "core");
    expect_demand(4.0, 1.0);
    tree.cancel();
    expect_demand(4.0, 0.0);
}

#[test]
fn reservations_need_a_finalized_upgrade_and_fan_outs_do_not() {
    let previous = ("FAASM_TEST_PROTOCOL", format!("{0}-{0}", PROTOCOL_0_4 - 1).into());
    let cluster = Processes::with_environment(2, "function.workers = 1", vec![previous]);
    cluster.run_ok(&["cluster", "down"]);
    succeeds(cluster.command(&["cluster", "up"]).env_remove("FAASM_TEST_PROTOCOL"));
    let fanout = Fanout::upload(cluster.base(1), "alice/fanout", "");

    fanout.run("count=30,burn=1");
    fanout.run("count=4,near");
    for group in ["sequential,cpus=1", "sequential,reserve=1"] {
        let failure = fanout.try_run(group).remove(0).expect_err(group);
        assert_eq!(failure.result, Errno::NoSys.code(), "{failure:?}");
        assert!(failure.message.contains("faasm upgrade finalize"), "{failure:?}");
    }
    for option in ["cpus=1", "reserve_memory=1MiB"] {
        let invoked = cluster.invoke(1, "fanout", option, b"");
        for response in [invoked, cluster.upload(1, "echo", option)] {
            assert!(response.text().contains("faasm upgrade finalize"), "{}", response.text());
        }
    }

    // Calls that start before the new version and complete after it must release their cores.
    let earlier = fanout.start(&format!("count=4,spin={FOREVER}"));
    earlier.wait_until("all children run", |counts| counts.total_running() == 4);
    cluster.run_ok(&["upgrade", "finalize"]);
    earlier.cancel();
    wait_for("reservations work", WAIT_TIMEOUT, || fanout.try_run("cpus=1").remove(0).ok());
    fanout.start(&format!("count=3,cpus=1,sleep={FOREVER}")).expect(&[1, 1], 1, "core");
}
