//! Damage is repaired if any replica has an intact copy. Otherwise only the affected item fails,
//! with an error that names it.

use std::process::Output;

use faasm::api::damage::{DamagedKind, VerificationView};
use faasm_harness::seed;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rustix::process::{Signal, test_kill_process};

use super::damage::request_with_retries;
use super::*;
use crate::file_damage::corrupt_file;

/// The files that are damaged on each node, besides its log.
const DAMAGED_FILES: usize = 40;
/// The exit code of a backup or a verification that has found damage.
const INCOMPLETE: i32 = 119;
const MIB: usize = 1 << 20;

/// Bytes that occur in no other item.
fn content(name: &str, len: usize) -> Vec<u8> {
    format!("<{name}>").bytes().cycle().take(len).collect()
}

fn store(cluster: &Processes, path: &str, body: &[u8]) {
    let response = cluster.request(1, &format!("PUT {path}"), body);
    assert!(response.status < 300, "{path}: {}", response.text());
}

fn assert_reads(cluster: &Processes, node: usize, path: &str, expected: &[u8]) {
    let response = request_with_retries(cluster, node, &format!("GET {path}"), b"");
    assert_eq!(response.status, 200, "n{node}, {path}: {}", response.text());
    assert!(response.body == expected, "n{node} returned wrong bytes for {path}");
}

/// Stores values, lists, files and durable calls. Returns the path and the content of each.
fn fill(cluster: &Processes) -> Vec<(String, Vec<u8>)> {
    let mut items = Vec::new();
    cluster.must_upload(1, "echo", "");
    for number in 0..12 {
        let len = [100, 9_000, 200_000][number % 3];
        for kind in ["state", "files"] {
            let path = format!("/v1/{kind}/alice/item{number}");
            let bytes = content(&path, len);
            store(cluster, &path, &bytes);
            items.push((path, bytes));
        }
        let list = format!("/v1/state/alice/list{number}");
        let element = content(&list, 3_000);
        (0..3).for_each(|_| store(cluster, &format!("{list}?append"), &element));
        items.push((list, element.repeat(3)));
        let input = content(&format!("call{number}"), 5_000);
        let call = cluster.submit(1, "echo", "", &input);
        cluster.record(1, &call, "60s");
        items.push((format!("/v1/calls/{call}/output"), input));
    }
    items
}

/// Damages the data of two in three shards, and the checkpoints of one in three, so that one
/// replica of each shard stays intact.
fn damage_replicas(cluster: &Processes, node: usize, random: &mut StdRng) {
    let mut candidates = Vec::new();
    for shard in 0..usize::from(SHARDS) {
        let dir = cluster.dir().join(format!("n{node}/state/values/{shard}"));
        candidates.extend(files(&dir, &|name| match (shard + node) % 3 {
            0 => false,
            1 => !name.starts_with("meta-") && !name.starts_with("copy-"),
            _ => true,
        }));
    }
    for path in candidates.choose_multiple(random, DAMAGED_FILES) {
        println!("{} {}", path.display(), corrupt_file(path, random));
    }
}

fn verify(cluster: &Processes) -> (Option<i32>, VerificationView) {
    let output = cluster.faasm(&["shards", "verify", "--json"]);
    let view = serde_json::from_slice(&output.stdout);
    (output.status.code(), view.unwrap_or_else(|_| panic!("no result: {output:?}")))
}

#[test]
fn damage_on_running_killed_and_stopped_nodes_is_repaired() {
    let mut random = StdRng::seed_from_u64(seed("FAASM_DAMAGE_SEED"));
    // The writes cause a checkpoint, and some follow it.
    let cluster = Processes::with_options(3, "[state]\nlog_bytes = 1048576\n");
    wait_in_sync(&cluster);
    let items = fill(&cluster);
    let stopped = cluster.pid(3);
    cluster.signal(3, Signal::TERM);
    wait_for("the node has stopped", WAIT_TIMEOUT, || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", stopped.as_raw_nonzero()));
        let is_zombie = status.is_ok_and(|status| status.contains("State:\tZ"));
        (is_zombie || test_kill_process(stopped).is_err()).then_some(())
    });
    cluster.kill(2);
    (1..=3).for_each(|node| damage_replicas(&cluster, node, &mut random));
    let state = |node: usize| cluster.dir().join(format!("n{node}/state"));
    let mut others = vec![state(1).join("log-summary")];
    for node in [2, 3] {
        others.extend(files(&state(node).join("log"), &|name| name.ends_with(".raftlog")));
    }
    for path in others {
        println!("{} {}", path.display(), corrupt_file(&path, &mut random));
    }

    cluster.restart();
    for (index, (path, bytes)) in items.iter().enumerate() {
        assert_reads(&cluster, 1 + index % 3, path, bytes);
    }
    let (code, result) = verify(&cluster);
    assert!(code == Some(0) && result.intact && result.repaired > 0, "{result:?}");
    assert_eq!(result.replicas, 3 * u64::from(SHARDS));
    let (_, result) = verify(&cluster);
    assert!(result.intact && result.repaired == 0, "{result:?}");
}

fn damage_content(cluster: &Processes, name: &str, distance: usize) {
    damage_content_on(cluster, 1, name, distance);
}

/// Flips a bit at this distance from the start of a [`content`], in the file that stores it.
fn damage_content_on(cluster: &Processes, node: usize, name: &str, distance: usize) {
    let dir = cluster.dir().join(format!("n{node}/state/values"));
    let start = content(name, 64);
    let (path, at) = wait_for("the content is in a file", WAIT_TIMEOUT, || {
        files(&dir, &|_| true).into_iter().find_map(|path| {
            let bytes = std::fs::read(&path).ok()?;
            let at = bytes.windows(start.len()).position(|window| window == start)?;
            (at + distance < bytes.len()).then_some((path, at))
        })
    });
    flip(&path, (at + distance) as u64);
}

#[track_caller]
fn assert_names(output: &Output, code: i32, names: &[&str]) {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    for name in names {
        assert!(text.contains(name), "{name} is not named: {text}");
    }
}

#[track_caller]
fn assert_damaged(cluster: &Processes, path: &str, name: &str) {
    let response = request_with_retries(cluster, 1, &format!("GET {path}"), b"");
    let text = response.text();
    assert_eq!((response.status, response.code().as_str()), (500, "FAASM_EIO"), "{text}");
    assert!(text.contains(name) && text.contains("is damaged"), "{text}");
}

#[test]
fn an_item_without_an_intact_copy_fails_by_name_and_a_backup_continues() {
    let cluster = Processes::up(1);
    cluster.must_upload(1, "echo", "");
    store(&cluster, "/v1/state/alice/small", &content("small", LEN));
    store(&cluster, "/v1/state/alice/large", &content("large", 3 * MIB));
    store(&cluster, "/v1/state/alice/intact", b"value");
    store(&cluster, "/v1/files/alice/broken", &content("broken", 300_000));
    store(&cluster, "/v1/files/alice/intact", b"file");
    let call = cluster.submit(1, "echo", "in=1h", &content("input", LEN));
    // A clean stop writes a checkpoint, so the log is not replayed over the damage.
    cluster.run_ok(&["cluster", "down"]);
    for (name, distance) in [("small", 10), ("large", 5 * MIB / 2), ("broken", 10), ("input", 10)] {
        damage_content(&cluster, name, distance);
    }
    cluster.restart();

    let scratch = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| scratch.path().join(name).to_str().expect("UTF-8").to_owned();
    assert_damaged(&cluster, "/v1/state/alice/small", "value alice/small");
    assert_damaged(&cluster, "/v1/files/alice/broken", "alice/broken");
    let download = cluster.faasm(&["state", "get", "alice/large", "--output", &path("large")]);
    assert_names(&download, 122, &["value alice/large is damaged"]);
    assert!(!Path::new(&path("large")).exists(), "a part of the value was saved");
    assert_reads(&cluster, 1, "/v1/state/alice/intact", b"value");
    assert_reads(&cluster, 1, "/v1/files/alice/intact", b"file");
    assert!(cluster.run_ok(&["state", "ls", "alice"]).contains("small"));

    let names = ["value alice/small is damaged on n1", "alice/large", "files of alice", &call];
    assert_names(&cluster.faasm(&["shards", "verify"]), INCOMPLETE, &names);
    assert_names(&cluster.faasm(&["cluster", "status"]), 0, &names);
    let backup = [&path("backup"), "--key-file", &path("key")];
    let names = ["alice/small", "alice/large", "alice/broken", &call];
    assert_names(&cluster.faasm(&[&["backup"], &backup[..]].concat()), INCOMPLETE, &names);

    let restored = Processes::up(1);
    assert_names(&restored.faasm(&[&["restore"], &backup[..]].concat()), 0, &names);
    assert_reads(&restored, 1, "/v1/state/alice/intact", b"value");
    assert_reads(&restored, 1, "/v1/files/alice/intact", b"file");
    for item in ["state/alice/small", "state/alice/large", "files/alice/broken"] {
        assert_eq!(restored.request(1, &format!("GET /v1/{item}"), b"").status, 404, "{item}");
    }

    store(&cluster, "/v1/state/alice/small", b"replaced");
    assert_reads(&cluster, 1, "/v1/state/alice/small", b"replaced");
    cluster.run_ok(&["state", "rm", "alice/large"]);
    cluster.run_ok(&["files", "rm", "alice/broken"]);
    let (_, result) = verify(&cluster);
    assert!(result.damaged.iter().all(|item| item.kind != DamagedKind::Value), "{result:?}");
}

#[test]
fn a_file_that_is_damaged_in_the_log_of_its_tree_does_not_stop_compaction() {
    let cluster = Processes::up(1);
    let neighbour = content("neighbour", LEN);
    store(&cluster, "/v1/files/alice/before", &neighbour);
    store(&cluster, "/v1/files/alice/broken", &content("broken", LEN));
    store(&cluster, "/v1/files/alice/after", &neighbour);
    damage_content(&cluster, "broken", LEN / 2);
    wait_for("the garbage causes a compaction", WAIT_TIMEOUT, || {
        store(&cluster, "/v1/files/alice/garbage", &content("garbage", LEN));
        let log = std::fs::read_to_string(cluster.dir().join("n1/node.log")).ok()?;
        log.contains("a part of a file is damaged").then_some(())
    });
    store(&cluster, "/v1/files/alice/later", b"later");

    one_node::kill(&cluster);
    cluster.restart();
    assert_damaged(&cluster, "/v1/files/alice/broken", "alice/broken");
    assert_reads(&cluster, 1, "/v1/files/alice/before", &neighbour);
    assert_reads(&cluster, 1, "/v1/files/alice/after", &neighbour);
    assert_names(&cluster.faasm(&["shards", "verify"]), INCOMPLETE, &["files of alice"]);
    store(&cluster, "/v1/files/alice/broken", b"replaced");
    assert_reads(&cluster, 1, "/v1/files/alice/broken", b"replaced");
    assert_names(&cluster.faasm(&["shards", "verify"]), 0, &["All replicas are intact"]);
}

#[test]
fn compaction_waits_for_a_node_that_may_have_the_only_intact_copy() {
    let cluster = Processes::up(3);
    wait_in_sync(&cluster);
    let bytes = content("broken", LEN);
    store(&cluster, "/v1/files/alice/broken", &bytes);
    cluster.kill(3);
    for node in [1, 2] {
        damage_content_on(&cluster, node, "broken", LEN / 2);
    }
    wait_for("a compaction finds the damage, and stops the writes", WAIT_TIMEOUT, || {
        let response = cluster.request(1, "PUT /v1/files/alice/garbage", &content("garbage", LEN));
        response.text().contains("is damaged").then_some(())
    });

    cluster.restart();
    wait_in_sync(&cluster);
    store(&cluster, "/v1/files/alice/later", b"later");
    for node in 1..=3 {
        assert_reads(&cluster, node, "/v1/files/alice/broken", &bytes);
    }
}

/// Kills all nodes just after a write, and flips one bit of that write in the log of each, and
/// optionally the same bit in the value's file. The neighbours are in the same shard.
fn damage_logged_write(
    cluster: &Processes,
    distances: &[usize],
    damages_files: bool,
) -> Vec<(String, Vec<u8>)> {
    let shard_of = |key: &str| StateKey { user: "alice".into(), key: key.into() }.shard();
    let names = (0..).map(|number| format!("neighbour{number}"));
    let mut names: Vec<_> = names.filter(|it| shard_of(it) == shard_of("hit")).take(2).collect();
    names.insert(1, "hit".into());
    let items: Vec<_> = names
        .iter()
        .map(|name| (format!("/v1/state/alice/{name}"), content(name, 70_000)))
        .collect();
    items.iter().for_each(|(path, bytes)| store(cluster, path, bytes));
    (1..=distances.len()).for_each(|node| drop(one_node::value_file(cluster, node, &items[1].1)));
    one_node::kill_all(cluster, distances.len());
    for (node, distance) in (1..).zip(distances) {
        let (path, at) = one_node::find_in_log(cluster, node, &[&content("hit", 64)]);
        flip(&path, at + *distance as u64);
        if damages_files {
            damage_content_on(cluster, node, "hit", *distance);
        }
    }
    cluster.restart();
    items
}

#[test]
fn a_logged_write_that_is_damaged_differently_on_every_node_is_restored() {
    let cluster = Processes::up(3);
    wait_in_sync(&cluster);
    for (path, bytes) in damage_logged_write(&cluster, &[20_000, 40_000, 60_000], true) {
        assert_reads(&cluster, 1, &path, &bytes);
    }
}

#[test]
fn a_logged_write_is_restored_from_the_file_of_its_value() {
    let cluster = Processes::up(1);
    for (path, bytes) in damage_logged_write(&cluster, &[20_000], false) {
        assert_reads(&cluster, 1, &path, &bytes);
    }
}

#[test]
fn a_logged_write_that_is_damaged_on_the_only_node_fails_alone() {
    let cluster = Processes::up(1);
    for (path, bytes) in damage_logged_write(&cluster, &[20_000], true) {
        if path.ends_with("/hit") {
            assert_damaged(&cluster, &path, "alice/hit");
            store(&cluster, &path, &bytes);
        }
        assert_reads(&cluster, 1, &path, &bytes);
    }
    cluster.run_ok(&["shards", "verify"]);
}
