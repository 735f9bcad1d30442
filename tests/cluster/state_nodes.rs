//! The memory and network use of state on node processes, and locks in the HTTP API.

use std::time::Duration;

use faasm::api::values::{ShardView, ShardsView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

const MIB: usize = 1 << 20;

/// Creates a value whose bytes depend on their offset.
fn put(cluster: &Processes, key: &str, size: usize) {
    let bytes: Vec<u8> = (0..size).map(|at| (at / 4_096) as u8 | 1).collect();
    let response = cluster.request(1, &format!("PUT /v1/state/alice/{key}"), &bytes);
    assert!(matches!(response.status, 200 | 201), "{}", response.text());
}

/// The proportional set size of a node and its shared part, in MiB. A page that is mapped many
/// times counts once.
fn proportional_set(cluster: &Processes) -> (u64, u64) {
    let of = |name| cluster.kib(1, "smaps_rollup", name) >> 10;
    (of("Pss:"), of("Pss_Shmem:"))
}

#[test]
fn fifty_instances_that_map_a_value_take_the_memory_of_one() {
    let (instances, size) = (50, 100 * MIB);
    let cluster = Processes::up(1);
    cluster.must_upload(1, "ledger", "memory=160MiB");
    put(&cluster, "large", size);
    let warm = cluster.invoke(1, "ledger", "arg=map&arg=none&arg=0", b"");
    assert_eq!(warm.status, 200, "{}", warm.text());
    let before = proportional_set(&cluster);
    let calls: Vec<String> = (0..instances)
        .map(|_| cluster.submit(1, "ledger", "timeout=100s&arg=map&arg=large&arg=20000", b""))
        .collect();
    wait_for("all instances have mapped the value", WAIT_TIMEOUT, || {
        let marks = cluster.request(1, "GET /v1/state/alice/large.maps", b"");
        (marks.status == 200 && marks.body.len() == instances).then_some(())
    });
    // The value is in memory once. The buffers of the upload may be freed meanwhile.
    let now = proportional_set(&cluster);
    println!("MiB, of which shared, before {before:?}, with {instances} instances {now:?}");
    assert!((95..150).contains(&(now.1 - before.1)), "{before:?} {now:?}");
    assert!(now.0 < before.0 + 250, "{before:?} {now:?}");
    for call in calls {
        cluster.request(1, &format!("DELETE /v1/calls/{call}"), b"");
    }
}

/// Otherwise a call that opens a cached value would wait whenever the kernel doubles the table.
#[test]
fn a_node_preallocates_thousands_of_descriptors() {
    let allowed = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    let room = Processes::up(1).kib(1, "status", "FDSize:");
    assert!(room >= allowed.unwrap_or(u64::MAX).min(10_000), "{room}");
}

#[test]
fn a_range_of_a_large_value_transfers_only_its_chunks() {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "ledger", "");
    put(&cluster, "large", 16 * MIB);
    let pulled = || {
        let of = |node| cluster.metric(node, "faasm_state_pulled_bytes_total", "").unwrap_or(0.0);
        (1..=3).map(of).sum::<f64>()
    };
    for (node, off, len, chunks) in [(1, 5_000, 10_000, 3), (2, 8 * MIB, 1, 1), (3, 4_095, 2, 2)] {
        let before = pulled();
        let query = format!("node={node}&arg=range&arg=large&arg={off}&arg={len}");
        let message = cluster.invoke(node, "ledger", &query, b"").text();
        let sum: usize = (off..off + len).map(|at| (at / 4_096) as u8 as usize | 1).sum();
        assert_eq!(message, format!("range {sum} error 0"));
        assert_eq!(pulled() - before, (chunks * 4_096) as f64, "n{node}: {len} bytes at {off}");
    }
}

#[test]
fn a_first_pull_crosses_the_network_only_to_a_node_without_a_replica() {
    let size = 4 * MIB;
    let cluster = Processes::up(4);
    cluster.must_upload(1, "ledger", "");
    wait_for("all shards are on their target nodes", WAIT_TIMEOUT, || {
        let all: ShardsView = cluster.request(1, "GET /v1/shards", b"").json();
        let is_settled = |shard: &ShardView| {
            shard.in_sync.len() == 3 && shard.targets.iter().all(|it| shard.in_sync.contains(it))
        };
        let has_copy =
            |node: &str| all.shards.iter().any(|it| it.in_sync.iter().any(|it| it == node));
        (all.shards.iter().all(is_settled) && ["n1", "n2", "n3", "n4"].map(has_copy) == [true; 4])
            .then_some(())
    });
    let sum: usize = (0..size / 4_096).map(|chunk| chunk as u8 as usize | 1).sum();
    // A busy or lagging replica leaves a pull to the primary, so several values are tried.
    let mut crossed = (0..3).map(|value| {
        let key = format!("large{value}");
        put(&cluster, &key, size);
        std::thread::sleep(Duration::from_millis(500));
        let before = sent(&cluster, 4);
        for node in 1..=4 {
            let query = format!("node={node}&arg=map&arg={key}&arg=0");
            assert_eq!(
                cluster.invoke(node, "ledger", &query, b"").text(),
                format!("map {sum} error 0")
            );
        }
        (sent(&cluster, 4) - before) as usize / size
    });
    assert!(crossed.any(|times| times == 1), "no value crossed the network just once");
}

#[test]
fn a_write_crosses_the_network_once_for_each_remote_replica() {
    let size = MIB / 2;
    let cluster = Processes::up(3);
    cluster.must_upload(1, "ledger", "");
    for node in 1..=3 {
        // On a busy machine a record may be sent again, so there are several writes.
        let mut crossed = (0..5).map(|turn| {
            let (before, byte) = (sent(&cluster, 3), 10 * node as u8 + turn);
            let response = cluster.request(node, "PUT /v1/state/alice/large", &vec![byte; size]);
            assert!(matches!(response.status, 200 | 201), "{}", response.text());
            (sent(&cluster, 3) - before) as usize / size
        });
        assert!(crossed.any(|times| times == 2), "from n{node}");
    }
}

/// The bytes that the nodes have sent to each other.
fn sent(cluster: &Processes, nodes: usize) -> f64 {
    (1..=nodes).filter_map(|node| cluster.metric(node, "faasm_net_bytes_sent_total", "")).sum()
}

#[test]
fn http_clients_are_told_when_a_call_holds_the_write_lock() {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "ledger", "");
    put(&cluster, "locked", 10);
    let call = cluster.submit(2, "ledger", "node=2&arg=hold&arg=locked&arg=5000", b"");
    wait_for("the lock is held", WAIT_TIMEOUT, || {
        let held = cluster.request(1, "GET /v1/state/alice/locked.holds", b"");
        (held.status == 200).then_some(())
    });
    for line in ["PUT /v1/state/alice/locked", "DELETE /v1/state/alice/locked"] {
        let rejected = cluster.request(3, line, b"by nobody");
        assert_eq!((rejected.status, rejected.code().as_str()), (423, "FAASM_ELOCKED"), "{line}");
    }
    assert_eq!(
        cluster.request(3, "GET /v1/state/alice/locked", b"").status,
        200,
        "reads should not need the lock"
    );
    let ended = cluster.record(2, &call, "20s");
    assert_eq!(ended.result, Some(0), "{ended:?}");
    assert_eq!(cluster.request(3, "GET /v1/state/alice/locked", b"").text(), "the first");
    let done = wait_for("the lock is free", Duration::from_secs(5), || {
        let response = cluster.request(3, "PUT /v1/state/alice/locked", b"by nobody");
        (response.status != 423).then_some(response)
    });
    assert!(matches!(done.status, 200 | 201), "{}", done.text());
}
