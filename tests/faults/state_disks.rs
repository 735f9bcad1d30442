//! Lost or corrupt data is repaired from other replicas, and a dead primary fails over quickly. The
//! tests use node processes, with a value in every shard.

mod damage;
mod full;
mod incomplete;
mod one_node;
mod repair;
mod two_down;

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm::api::calls::ErrorBody;
use faasm::wire::state::shards::{SHARDS, StateKey};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use crate::file_damage::files;

/// The time limits for a failover, if the dead node was a follower or the Raft leader.
const FAILOVER: Duration = Duration::from_secs(5);
const LEADER_FAILOVER: Duration = Duration::from_secs(8);
/// The number of concurrent requests.
const CONCURRENCY: usize = 8;
/// The size of a value, which exceeds two chunks.
const LEN: usize = 10_000;
/// The offset of the byte that is changed to corrupt a value.
const CORRUPT_OFFSET: u64 = 5_000;

/// A key in each shard.
fn keys() -> Vec<String> {
    let mut found: Vec<Option<String>> = vec![None; usize::from(SHARDS)];
    for number in 0.. {
        let key = StateKey { user: "alice".into(), key: format!("key{number}") };
        let place = &mut found[usize::from(key.shard().0)];
        if place.is_none() {
            *place = Some(key.key);
            if found.iter().all(Option::is_some) {
                break;
            }
        }
    }
    found.into_iter().flatten().collect()
}

/// The bytes of a value after some rounds of writing.
fn bytes(key: &str, round: u8) -> Vec<u8> {
    key.bytes().chain([round]).cycle().take(LEN).collect()
}

/// Runs an action for each key, several at a time.
fn each(keys: &[String], act: impl Fn(&str) + Sync) {
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while let Some(key) = keys.get(next.fetch_add(1, Ordering::Relaxed)) {
                    act(key);
                }
            });
        }
    });
}

fn put(cluster: &Processes, node: usize, keys: &[String], round: u8) {
    each(keys, |key| {
        let line = format!("PUT /v1/state/alice/{key}");
        let response = cluster.request(node, &line, &bytes(key, round));
        assert!(matches!(response.status, 200 | 201), "n{node}, {key}: {}", response.text());
    });
}

/// Reads and verifies every value through a node.
fn check(cluster: &Processes, node: usize, keys: &[String], round: u8) {
    each(keys, |key| {
        let response = cluster.request(node, &format!("GET /v1/state/alice/{key}"), b"");
        assert_eq!(response.status, 200, "n{node}, {key}: {}", response.text());
        assert!(response.body == bytes(key, round), "n{node} returned wrong bytes for {key}");
    });
}

/// Waits until the shards of these keys are available.
fn wait_until_served(cluster: &Processes, node: usize, keys: &[String]) {
    each(keys, |key| {
        wait_for("the shard is available", 2 * WAIT_TIMEOUT, || {
            let response = cluster.request(node, &format!("GET /v1/state/alice/{key}"), b"");
            (response.status < 500).then_some(())
        });
    });
}

/// The shards, as a node knows them.
fn shards(cluster: &Processes, node: usize) -> Vec<serde_json::Value> {
    let response = cluster.request(node, "GET /v1/shards", b"");
    assert_eq!(response.status, 200, "{}", response.text());
    let view: serde_json::Value = response.json();
    view["shards"].as_array().expect("a list").clone()
}

/// Waits until all replicas of all shards are in sync.
fn wait_in_sync(cluster: &Processes) {
    wait_for("all replicas are in sync", WAIT_TIMEOUT, || {
        let shards = shards(cluster, 1);
        let whole =
            |shard: &serde_json::Value| shard["in_sync"].as_array().map(Vec::len) == Some(3);
        (shards.len() == usize::from(SHARDS) && shards.iter().all(whole)).then_some(())
    });
}

/// One key for each shard whose primary is this node.
fn owned(cluster: &Processes, node: usize, keys: &[String]) -> Vec<String> {
    let owner = format!("n{node}");
    let all = shards(cluster, node);
    let mine = all.iter().zip(keys).filter(|(shard, _)| shard["owner"] == owner.as_str());
    mine.map(|(_, key)| key.clone()).collect()
}

fn follower(cluster: &Processes) -> usize {
    let leader = cluster.leader(1);
    (1..=3).rfind(|node| *node != leader && *node != 1).expect("there are two others")
}

#[test]
fn a_node_rebuilds_lost_replicas_and_never_serves_empty_ones() {
    let cluster = Processes::up(3);
    let keys = keys();
    put(&cluster, 1, &keys, 1);
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.dir().join("n2/state")).expect("the file should be removed");
    cluster.restart();
    (1..=3).for_each(|node| check(&cluster, node, &keys, 1));
    wait_in_sync(&cluster);
    values(&cluster, 2);
    // The shards of the others must now be served from this node's replicas or the third node's.
    cluster.kill(3);
    check(&cluster, 2, &keys, 1);
    put(&cluster, 2, &keys, 2);
    cluster.restart();
    check(&cluster, 3, &keys, 2);
}

/// The survivor's files are ahead of their checksums, and it needs a quorum to replay its log.
#[test]
fn a_node_rebuilds_both_other_replicas_after_its_own_crash() {
    let cluster = Processes::up(3);
    let keys = keys();
    put(&cluster, 1, &keys, 1);
    // A shutdown writes a checkpoint.
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    wait_in_sync(&cluster);
    each(&keys, |key| {
        let line = format!("PUT /v1/state/alice/{key}?offset=0");
        assert_eq!(cluster.request(1, &line, &bytes(key, 2)).status, 200, "{key}");
    });
    check(&cluster, 1, &keys, 2);
    (1..=3).for_each(|node| cluster.kill(node));
    for state in ["n2/state", "n3/state"] {
        std::fs::remove_dir_all(cluster.dir().join(state)).expect("the state should be removed");
    }
    cluster.restart();
    wait_until_served(&cluster, 1, &keys);
    check(&cluster, 1, &keys, 2);
    wait_in_sync(&cluster);
    cluster.kill(1);
    check(&cluster, 2, &keys, 2);
}

#[test]
fn a_cluster_that_is_killed_before_it_wrote_anything_has_owners_for_all_shards() {
    let cluster = Processes::up(3);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.restart();
    let keys = keys();
    put(&cluster, 2, &keys, 1);
    (1..=3).for_each(|node| check(&cluster, node, &keys, 1));
}

/// Changes a byte of a file.
fn flip(path: &Path, at: u64) {
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path).expect("a file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("the file should be large enough");
    file.write_all_at(&[byte[0] ^ 0x10], at).expect("the write should succeed");
}

/// The files of all values on a node, once it has them. Skips files that are still too short to
/// corrupt, because the node creates a file before it writes it.
fn values(cluster: &Processes, node: usize) -> Vec<PathBuf> {
    let dir = cluster.dir().join(format!("n{node}/state/values"));
    wait_for("the node has all values", WAIT_TIMEOUT, || {
        let mut values = files(&dir, &|name| name.starts_with('v'));
        values.retain(|path| path.metadata().is_ok_and(|file| file.len() > CORRUPT_OFFSET));
        (values.len() >= usize::from(SHARDS)).then_some(values)
    })
}

/// Changes a byte of every value on a node.
fn damage_values(cluster: &Processes, node: usize) {
    values(cluster, node).iter().for_each(|path| flip(path, CORRUPT_OFFSET));
}

#[test]
fn corrupt_values_and_logs_are_detected_and_repaired_from_other_replicas() {
    let cluster = Processes::up(3);
    let keys = keys();
    put(&cluster, 1, &keys, 1);
    // On a running node, every value of which it is the primary is now corrupt.
    damage_values(&cluster, 2);
    (1..=3).for_each(|node| check(&cluster, node, &keys, 1));

    // On a stopped node, corrupt its values and the middle of its log.
    wait_in_sync(&cluster);
    put(&cluster, 1, &keys, 2);
    let node = follower(&cluster);
    cluster.kill(node);
    damage_values(&cluster, node);
    let logs = files(&cluster.dir().join(format!("n{node}/state/log")), &|name| {
        name.ends_with(".raftlog")
    });
    for log in logs {
        let bytes = std::fs::read(&log).expect("a log");
        let end = bytes.iter().rposition(|byte| *byte != 0).expect("the file should not be empty");
        flip(&log, end as u64 / 2);
    }
    cluster.restart();
    (1..=3).for_each(|node| check(&cluster, node, &keys, 2));
    wait_in_sync(&cluster);
    // Its replicas are repaired, so the shards that it takes over are correct and durable.
    let other = (1..=3).find(|other| *other != node && *other != cluster.leader(node));
    cluster.kill(other.expect("there are two others"));
    check(&cluster, node, &keys, 2);
    put(&cluster, node, &keys, 3);
    check(&cluster, node, &keys, 3);
}

/// Kills a node, and measures the time until the others serve reads and writes of all its keys.
fn failover(cluster: &Processes, victim: usize, round: u8) -> Duration {
    let keys = owned(cluster, victim, &keys());
    assert!(keys.len() > usize::from(SHARDS) / 5, "n{victim} owns only {}", keys.len());
    put(cluster, victim, &keys, round);
    cluster.kill(victim);
    let killed = Instant::now();
    let longest = Mutex::new(Duration::ZERO);
    for node in (1..=3).filter(|node| *node != victim) {
        each(&keys, |key| {
            let get = format!("GET /v1/state/alice/{key}");
            wait_for("another node responds", WAIT_TIMEOUT, || {
                let response = cluster.request(node, &get, b"");
                if response.status != 200 {
                    let code = response.json::<ErrorBody>().error.code;
                    assert_eq!(code, "FAASM_EUNAVAILABLE", "{}", response.text());
                    return None;
                }
                assert!(
                    response.body == bytes(key, round),
                    "n{node} returned wrong bytes for {key}"
                );
                Some(())
            });
            put(cluster, node, &[key.to_owned()], round);
            let mut longest = longest.lock().expect("no thread should have panicked");
            *longest = killed.elapsed().max(*longest);
        });
    }
    longest.into_inner().expect("no thread should have panicked")
}

#[test]
fn a_dead_primary_fails_over_in_time() {
    let cluster = Processes::up(3);
    wait_in_sync(&cluster);
    let took = failover(&cluster, follower(&cluster), 1);
    println!("after a follower of Raft: {took:.2?}");
    assert!(took <= FAILOVER, "the failover took {took:?}");
    cluster.restart();
    wait_in_sync(&cluster);
    let leader = cluster.leader(1);
    wait_for("the leader owns its share again", WAIT_TIMEOUT, || {
        let keys = owned(&cluster, leader, &keys());
        (keys.len() > usize::from(SHARDS) / 5).then_some(())
    });
    let took = failover(&cluster, leader, 2);
    println!("after the leader of Raft: {took:.2?}");
    assert!(took <= LEADER_FAILOVER, "the failover took {took:?}");
}
