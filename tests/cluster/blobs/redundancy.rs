//! "In sync" covers every kind of data, wherever it is reported.

use faasm::api::calls::ReadyView;
use faasm::api::redundancy::RedundancyView;
use faasm::redundancy::Store;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::modules::padded_module;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

const VERSIONS: u64 = 8;
const SIZE: usize = 10_000;

fn has_blob(directory: &std::path::Path, module: &[u8]) -> bool {
    let hash = faasm::id::BlobHash::of(module);
    faasm::blobs::offline::has_intact_blob(&directory.join("blobs"), &hash).unwrap()
}

fn redundancy(cluster: &Processes) -> RedundancyView {
    cluster.request(1, "GET /v1/nodes/redundancy", b"").json()
}

#[test]
fn a_new_node_is_ready_only_when_it_has_every_module_and_key() {
    let cluster = ElasticCluster::with_options("blobs.repair_rate = '32KiB'");
    cluster.request("n1", "PUT /v1/secrets/alice/key", b"secret");
    for number in 1..=VERSIONS {
        cluster.request("n1", "PUT /v1/functions/alice/f", &padded_module(number, SIZE));
    }
    cluster.join("n2", "n1", &cluster.run_ok("n1", &["nodes", "token"]), &[]);
    for number in 1..=VERSIONS {
        assert!(
            has_blob(&cluster.directory("n2"), &padded_module(number, SIZE)),
            "module {number}"
        );
    }
    assert_eq!(std::fs::read_dir(cluster.directory("n2/keys")).unwrap().count(), 1);
    let waited = cluster.faasm("n2", &["upgrade", "wait"]);
    let warning = String::from_utf8_lossy(&waited.stderr);
    assert!(waited.status.success() && warning.contains("needs three active nodes"), "{warning}");

    // A directory with data that cannot be recreated must be a `Store`.
    let disposable = ["certs", "compiled", "spill"];
    for entry in std::fs::read_dir(cluster.directory("n2")).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let is_known = Store::ALL.map(Store::name).iter().chain(&disposable).any(|it| *it == name);
        assert!(is_known || !entry.path().is_dir(), "`{name}` is not covered by the check");
    }
}

#[test]
fn a_missing_module_is_reported_everywhere_and_blocks_the_removal_of_its_holder() {
    let cluster = ElasticCluster::bootstrap();
    cluster.request("n1", "PUT /v1/functions/alice/f", &padded_module(1, SIZE));
    // This node can store shards, but no blobs.
    let options = cluster.directory("full.toml");
    std::fs::write(&options, "blobs.reserve_bytes = '1000TiB'").unwrap();
    let (token, first) = (cluster.run_ok("n1", &["nodes", "token"]), cluster.base("n1"));
    let join = ["--join", first.trim_start_matches("http://"), "--token", &token];
    let ports = ["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"];
    let args = [&join[..], &ports, &["--options", options.to_str().unwrap()]].concat();
    let reason = "n2 is catching up on 1 blob";
    cluster.start_until("n2", &args, |view| view.ready || view.reasons == [reason]);

    let probe = cluster.try_request(&cluster.base("n2"), "GET /readyz", b"").unwrap();
    assert_eq!(probe.status, 503, "{}", probe.text());
    assert!(probe.json::<ReadyView>().accepting);
    let waited = cluster.faasm("n1", &["upgrade", "wait", "--timeout", "1ms"]);
    let error = String::from_utf8_lossy(&waited.stderr);
    assert!(!waited.status.success() && error.contains(reason), "{error}");
    let view: RedundancyView = cluster.request("n1", "GET /v1/nodes/redundancy", b"").json();
    assert!(!view.in_sync && view.pending.contains(&reason.to_owned()), "{view:?}");
    let metrics = cluster.request("n1", "GET /metrics", b"").text();
    assert!(metrics.contains("faasm_cluster_in_sync 0\n"));
    assert!(metrics.contains("faasm_cluster_missing_replicas{store=\"blobs\"} 1\n"));

    // Another new node waits for n2 too, also after a restart.
    let token = cluster.run_ok("n1", &["nodes", "token"]);
    let args = [&join[..2], &["--token", &token], &ports].concat();
    let waits = |view: &ReadyView| {
        assert!(!view.ready, "n3 is ready although n2 lacks a blob");
        view.reasons == [reason]
    };
    cluster.start_until("n3", &args, waits);
    cluster.stop("n3");
    cluster.start_until("n3", &[], waits);
    cluster.run_ok("n1", &["nodes", "remove", "n3", "--force"]);
    cluster.kill("n3");

    cluster.request("n2", "PUT /v1/nodes/n1/drain", b"");
    let removed = cluster.try_request(&cluster.base("n2"), "DELETE /v1/nodes/n1", b"").unwrap();
    assert_eq!(removed.status, 409, "{}", removed.text());
    wait_for("n2 is the only voter", WAIT_TIMEOUT, || {
        (cluster.voters("n2", 1).0 == "n2").then_some(())
    });
    cluster.stop("n1");
    let drained = cluster.faasm("n2", &["nodes", "drain", "n1", "--timeout", "2s"]);
    assert!(!drained.status.success(), "a stopped node with the only replica is not drained");
    check_removal_needs_force(&cluster, "n2", "n1");
}

fn check_removal_needs_force(cluster: &ElasticCluster, through: &str, stopped: &str) {
    wait_for("the removal is rejected to protect the data", WAIT_TIMEOUT, || {
        let request = format!("DELETE /v1/nodes/{stopped}");
        let response = cluster.try_request(&cluster.base(through), &request, b"").unwrap();
        assert_eq!(response.status, 409, "{}", response.text());
        response.text().contains("may have the only replica").then_some(())
    });
    cluster.run_ok(through, &["nodes", "remove", stopped, "--force"]);
}

#[test]
fn a_stopped_node_that_is_the_only_target_of_a_module_is_removed_only_by_force() {
    let cluster = ElasticCluster::with_options("[blobs]\ncopies = 1\ncache_bytes = 0");
    cluster.join("n2", "n1", &cluster.run_ok("n1", &["nodes", "token"]), &[]);
    for number in 1..=VERSIONS {
        cluster.request("n2", "PUT /v1/functions/alice/f", &padded_module(number, SIZE));
    }
    cluster.stop("n2");
    check_removal_needs_force(&cluster, "n1", "n2");
}

#[test]
fn a_lost_module_is_named_but_not_waited_for() {
    let cluster = Processes::up(3);
    let module = padded_module(1, SIZE);
    assert_eq!(cluster.request(1, "PUT /v1/functions/alice/f", &module).status, 200);
    wait_for("the cluster can lose a node", WAIT_TIMEOUT, || {
        redundancy(&cluster).can_lose_node.then_some(())
    });
    assert!(cluster.faasm(&["cluster", "down"]).status.success());
    for node in 1..=3 {
        std::fs::remove_dir_all(cluster.dir().join(format!("n{node}/blobs"))).unwrap();
    }
    cluster.restart();
    let waited = cluster.faasm(&["upgrade", "wait"]);
    let warning = String::from_utf8_lossy(&waited.stderr);
    assert!(waited.status.success(), "{warning}");
    assert!(warning.contains("has lost 1 blob, needed by alice/f version 1"), "{warning}");
    wait_for("the metric counts it", WAIT_TIMEOUT, || {
        (cluster.metric(1, "faasm_cluster_lost_items", "blobs") == Some(1.0)).then_some(())
    });

    assert_eq!(cluster.request(1, "PUT /v1/functions/alice/f", &module).status, 200);
    wait_for("nothing is lost", WAIT_TIMEOUT, || {
        redundancy(&cluster).lost.is_empty().then_some(())
    });
}
