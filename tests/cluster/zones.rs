//! Zones, five replicas and nearly full disks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use faasm::api::calls::NodesView;
use faasm::api::objects::ObjectView;
use faasm::api::redundancy::ToleranceView;
use faasm::wire::protocol::{PROTOCOL_0_4, PROTOCOL_0_5};
use faasm::wire::state::shards::{SHARDS, StateKey};
use faasm_testkit::commands::succeeds;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::modules::padded_module;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};
use serde_json::Value;

/// Only replicas can serve a read, and no node is given up within a test.
const OPTIONS: &str = "blobs.cache_bytes = 0\nconsensus.replace_after = '1h'";
const SESSION: &str = "/v1/object-sessions/alice/30313233343536373839616263646566";
const MODULES: u64 = 6;

/// The bytes that a GET of each path must return.
type Contents = BTreeMap<String, Vec<u8>>;

/// The path of one value in each shard.
fn value_paths() -> Vec<String> {
    let mut paths = BTreeMap::new();
    let mut keys = (0..).map(|n| StateKey { user: "alice".to_owned(), key: format!("k{n}") });
    while paths.len() < usize::from(SHARDS) {
        let key = keys.next().unwrap();
        paths.insert(key.shard(), format!("/v1/state/{key}"));
    }
    paths.into_values().collect()
}

/// Repeats a request while a failover may be in progress, and returns the body of its response.
fn request(alice: &User, node: usize, line: &str, body: &[u8]) -> Vec<u8> {
    let response = wait_for(line, WAIT_TIMEOUT, || {
        Some(alice.request(node, line, body)).filter(|it| ![503, 504].contains(&it.status))
    });
    assert!(response.status < 300, "{line}: {} {}", response.status, response.text());
    response.body
}

/// Stores a value in every shard, some modules, and objects that originate on `origin`.
fn store_everything(alice: &User, origin: usize) -> Contents {
    let mut contents = Contents::new();
    for path in value_paths() {
        request(alice, origin, &format!("PUT {path}"), path.as_bytes());
        contents.insert(path.clone(), path.into_bytes());
    }
    for number in 1..=MODULES {
        let module = padded_module(number, 1000);
        request(alice, origin, &format!("PUT /v1/functions/alice/f{number}"), &module);
        contents.insert(format!("/v1/functions/alice/f{number}/module"), module);
    }
    for number in 0..20 {
        let view = request(alice, origin, &format!("POST {SESSION}/objects"), &[number]);
        let view: ObjectView = serde_json::from_slice(&view).unwrap();
        contents.insert(format!("/v1/objects/alice/{}", view.object), vec![number]);
    }
    contents
}

/// Reads everything, and writes to every shard.
fn check_everything(alice: &User, node: usize, contents: &Contents) {
    for (path, expected) in contents {
        assert_eq!(request(alice, node, &format!("GET {path}"), b""), *expected, "{path}");
    }
    for path in value_paths() {
        request(alice, node, &format!("PUT {path}"), b"after the loss");
    }
}

fn destroy(cluster: &Processes, nodes: [usize; 2]) {
    nodes.iter().for_each(|node| cluster.kill(*node));
    for (node, store) in
        nodes.into_iter().flat_map(|it| ["raft", "state", "blobs"].map(|s| (it, s)))
    {
        let dir = cluster.dir().join(format!("n{node}/{store}"));
        wait_for("the store is deleted", WAIT_TIMEOUT, || std::fs::remove_dir_all(&dir).ok());
    }
}

/// Waits until `faasm cluster status` reports that these losses are survived.
#[track_caller]
fn await_tolerance(cluster: &Processes, nodes: usize, zone: bool) -> ToleranceView {
    wait_for(&format!("{nodes} nodes can be lost; a zone: {zone}"), 2 * WAIT_TIMEOUT, || {
        let status = cluster.faasm(&["cluster", "status", "--json"]).stdout;
        let status: Value = serde_json::from_slice(&status).unwrap();
        let view: ToleranceView = serde_json::from_value(status["survives"].clone()).ok()?;
        (view.nodes == nodes && view.zone == zone).then_some(view)
    })
}

#[test]
fn the_loss_of_a_zone_loses_nothing() {
    // n1 and n2 are two of the three initial voters.
    let arguments = ["--nodes", "4", "--zones", "a,a,b,c"];
    let cluster = Processes::with_arguments(&arguments, OPTIONS, Vec::new());
    let alice = cluster.add_user("alice", &[]);
    let contents = store_everything(&alice, 1);
    await_tolerance(&cluster, 1, true);
    assert!(cluster.run_ok(&["nodes"]).starts_with("NODE  ZONE"));

    destroy(&cluster, [1, 2]);
    check_everything(&alice, 3, &contents);
    let reasons = await_tolerance(&cluster, 0, false).zone_limits;
    assert!(reasons.contains(&"the Raft quorum depends on zone b or c".to_owned()), "{reasons:?}");
}

#[test]
fn five_replicas_are_created_under_writes_and_survive_two_lost_disks() {
    let cluster = Processes::with_options(5, OPTIONS);
    let alice = cluster.add_user("alice", &[]);
    let mut contents = store_everything(&alice, 1);
    await_tolerance(&cluster, 1, false);

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            let writes = value_paths().into_iter().cycle().enumerate();
            for (number, path) in writes.take_while(|_| !stop.load(Ordering::SeqCst)) {
                let value = number.to_string().into_bytes();
                request(&alice, 3, &format!("PUT {path}"), &value);
                contents.insert(path, value);
            }
        });
        cluster.run_ok(&["nodes", "replicas", "5"]);
        await_tolerance(&cluster, 2, false);
    });

    destroy(&cluster, [1, 2]);
    check_everything(&alice, 3, &contents);
    await_tolerance(&cluster, 0, false);

    cluster.run_ok(&["nodes", "replicas", "3"]);
    check_everything(&alice, 4, &Contents::new());
}

#[test]
fn a_zone_takes_effect_when_the_upgrade_is_finalized() {
    let old = vec![("FAASM_TEST_PROTOCOL", format!("{PROTOCOL_0_4}-{PROTOCOL_0_4}").into())];
    let cluster = Processes::with_arguments(&["--nodes", "1", "--zones", "a"], "", old);
    cluster.run_ok(&["cluster", "down"]);
    let new = format!("{PROTOCOL_0_4}-{PROTOCOL_0_5}");
    succeeds(cluster.command(&["cluster", "up"]).env("FAASM_TEST_PROTOCOL", new));
    let zone = || cluster.request(1, "GET /v1/nodes", b"").json::<NodesView>().nodes.remove(0).zone;
    assert_eq!(zone(), None);
    let (_, error) = cluster.try_run(1, &["nodes", "replicas", "3"]).unwrap_err();
    assert!(error.contains("faasm upgrade finalize"), "{error}");

    cluster.run_ok(&["upgrade", "finalize"]);
    cluster.run_ok(&["upgrade", "wait"]);
    assert_eq!(zone().as_deref(), Some("a"));
}

#[test]
fn a_new_node_with_a_nearly_full_disk_gets_no_replica_that_another_can_take() {
    let cluster = ElasticCluster::bootstrap();
    let token = cluster.run_ok("n1", &["nodes", "token", "--uses", "3"]);
    cluster.join("n2", "n1", &token, &[]);
    cluster.join("n3", "n1", &token, &[]);
    let options = cluster.directory("full.toml");
    std::fs::write(&options, "[placement]\nfull_percent = 0\nfull_free_bytes = '1000TiB'").unwrap();
    cluster.join("n4", "n1", &token, &["--options", options.to_str().unwrap(), "--zone", "d"]);
    let shards = cluster.request("n4", "GET /v1/shards", b"").text();
    assert!(shards.contains("\"n3\"") && !shards.contains("\"n4\""), "{shards}");
    let n4 = cluster.request("n4", "GET /v1/nodes", b"").json::<NodesView>().nodes.remove(3);
    assert_eq!((n4.nearly_full, n4.zone.as_deref()), (true, Some("d")));
}
