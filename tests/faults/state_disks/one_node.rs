//! A single node has no replica to recover from, so it must report corruption and keep what it has.

use std::collections::BTreeSet;

use super::*;

pub(super) fn kill(cluster: &Processes) {
    kill_all(cluster, 1);
}

pub(super) fn kill_all(cluster: &Processes, nodes: usize) {
    (1..=nodes).for_each(|node| cluster.kill(node));
    for node in 1..=nodes {
        wait_for("the node has exited", WAIT_TIMEOUT, || {
            cluster.ready(node).is_none().then_some(())
        });
    }
}

/// Without its summary, a node cannot tell what a damaged log has lost.
fn remove_log_summary(cluster: &Processes, node: usize) {
    let summary = cluster.dir().join(format!("n{node}/state/log-summary"));
    std::fs::remove_file(summary).expect("the log should have a summary");
}

/// Makes the log unusable from the batch that has this payload, by flipping a bit in its index.
pub(super) fn damage_log_after(cluster: &Processes, node: usize, payload: &[u8]) {
    let (path, at) = find_in_log(cluster, node, &[payload, b"commits"]);
    flip(&path, at);
    remove_log_summary(cluster, node);
}

/// Flips a bit in a record's payload, and another in the checksum of its trailer.
fn destroy_record(cluster: &Processes, node: usize, payload: &[u8]) {
    let (path, at) = find_in_log(cluster, node, &[payload]);
    flip(&path, at);
    flip(&path, at + payload.len() as u64 + 12);
}

/// Finds each of the `texts` after the previous one in the state's newest log file. Returns that
/// file, and the offset of the last text.
pub(super) fn find_in_log(cluster: &Processes, node: usize, texts: &[&[u8]]) -> (PathBuf, u64) {
    let dir = cluster.dir().join(format!("n{node}/state/log"));
    let logs = files(&dir, &|name| name.ends_with(".raftlog"));
    let newest = logs.into_iter().max().expect("the state has a log file");
    let log = std::fs::read(&newest).expect("the log file is readable");
    let mut at = 0;
    for text in texts {
        at += log[at..].windows(text.len()).position(|bytes| bytes == *text).expect("it is logged");
    }
    (newest, at as u64)
}

/// The file of the value with these contents, once the node has written it.
pub(super) fn value_file(cluster: &Processes, node: usize, contents: &[u8]) -> PathBuf {
    let dir = cluster.dir().join(format!("n{node}/state/values"));
    wait_for("the value has a file", WAIT_TIMEOUT, || {
        let mut values = files(&dir, &|name| name.starts_with('v')).into_iter();
        values.find(|path| std::fs::read(path).is_ok_and(|bytes| bytes.starts_with(contents)))
    })
}

/// Runs `faasm recover` on the node, and returns its output.
fn recover(cluster: &Processes, option: &str) -> String {
    cluster.run_ok(&["recover", option, "--data-dir", cluster.dir().join("n1").to_str().unwrap()])
}

fn node_log(cluster: &Processes) -> String {
    std::fs::read_to_string(cluster.dir().join("n1/node.log")).expect("the node has a log")
}

#[test]
fn a_kill_is_not_reported_as_corruption_and_a_flipped_bit_is() {
    let (cluster, keys) = (Processes::up(1), &keys()[..4]);
    put(&cluster, 1, keys, 1);
    kill(&cluster);
    cluster.restart();
    check(&cluster, 1, keys, 1);
    let log = node_log(&cluster);
    assert!(!log.to_lowercase().contains("corrupt"), "{log}");

    put(&cluster, 1, keys, 2);
    kill(&cluster);
    let logs = files(&cluster.dir().join("n1/state/log"), &|name| name.ends_with(".raftlog"));
    let newest = logs.iter().max().expect("the state has a log file");
    let bytes = std::fs::read(newest).expect("the log file is readable");
    flip(
        newest,
        bytes.iter().rposition(|byte| *byte != 0).expect("the file should not be empty") as u64,
    );
    remove_log_summary(&cluster, 1);
    for _ in 0..2 {
        assert!(!cluster.faasm(&["cluster", "up"]).status.success(), "the node should not start");
        let log = node_log(&cluster);
        assert!(log.contains("state/log is corrupt: acknowledged writes are missing"), "{log}");
    }
}

#[test]
fn a_damaged_log_costs_only_the_shard_whose_record_is_lost() {
    let cluster = Processes::with_options(1, "[state]\npatience_ms = 1000\n");
    let keys = keys();
    let (lost, intact) = keys[..8].split_at(1);
    put(&cluster, 1, intact, 1);
    put(&cluster, 1, lost, 1);
    let mark = b"this record is lost";
    assert!(cluster.request(1, &format!("PUT /v1/state/alice/{}", lost[0]), mark).status < 300);
    put(&cluster, 1, intact, 2);
    kill(&cluster);
    destroy_record(&cluster, 1, mark);

    cluster.restart();
    wait_until_served(&cluster, 1, intact);
    check(&cluster, 1, intact, 2);
    wait_for("the shard is reported", WAIT_TIMEOUT, || {
        cluster.ready(1).filter(|(_, view)| view.unavailable_shards == [0])
    });

    cluster.run_ok(&["cluster", "down"]);
    recover(&cluster, "--yes");
    cluster.restart();
    check(&cluster, 1, lost, 1);
    check(&cluster, 1, intact, 2);
}

#[test]
fn one_corrupt_value_does_not_destroy_the_other_values_of_its_shard() {
    let cluster = Processes::with_options(1, "[state]\npatience_ms = 1000\n");
    let shard = |key: &String| StateKey { user: "alice".into(), key: key.clone() }.shard();
    let names = (0..).map(|number| format!("key{number}"));
    let keys: Vec<String> = names.filter(|key| shard(key).0 == 0).take(2).collect();
    let (corrupt, intact) = keys.split_at(1);
    wait_for("the shard takes writes", WAIT_TIMEOUT, || {
        let line = format!("PUT /v1/state/alice/{}", corrupt[0]);
        (cluster.request(1, &line, &bytes(&corrupt[0], 1)).status < 300).then_some(())
    });
    put(&cluster, 1, intact, 1);
    // A clean stop writes a checkpoint, so the log is not replayed over the flipped bit.
    assert!(cluster.faasm(&["cluster", "down"]).status.success());
    flip(&value_file(&cluster, 1, &bytes(&corrupt[0], 1)), CORRUPT_OFFSET);

    cluster.restart();
    wait_until_served(&cluster, 1, intact);
    let response = cluster.request(1, &format!("GET /v1/state/alice/{}", corrupt[0]), b"");
    assert_eq!(response.code(), "FAASM_EIO", "{}", response.text());
    check(&cluster, 1, intact, 1);

    cluster.run_ok(&["cluster", "down"]);
    let report = recover(&cluster, "--yes");
    assert!(report.contains(&format!("value alice/{} (shard 0)", corrupt[0])), "{report}");
    cluster.restart();
    let response = cluster.request(1, &format!("GET /v1/state/alice/{}", corrupt[0]), b"");
    assert_eq!(response.status, 404, "{}", response.text());
    check(&cluster, 1, intact, 1);
}

#[test]
fn recover_keeps_what_precedes_the_damage_of_a_log_and_its_dry_run_changes_nothing() {
    let cluster = Processes::up(1);
    let keys = &keys()[..8];
    put(&cluster, 1, keys, 1);
    let mark = b"the damage follows this value";
    assert!(cluster.request(1, "PUT /v1/state/alice/mark", mark).status < 300);
    put(&cluster, 1, &keys[4..], 2);
    kill(&cluster);
    damage_log_after(&cluster, 1, mark);

    let contents = || {
        let all = files(&cluster.dir().join("n1"), &|_| true).into_iter();
        all.map(|path| (std::fs::read(&path).ok(), path)).collect::<BTreeSet<_>>()
    };
    let before = contents();
    let plan = recover(&cluster, "--dry-run");
    assert!(plan.contains("the log lacks acknowledged writes"), "{plan}");
    assert!(contents() == before, "the dry run has changed a file");

    recover(&cluster, "--yes");
    assert!(recover(&cluster, "--yes").contains("nothing to recover"));
    cluster.restart();
    check(&cluster, 1, keys, 1);
    put(&cluster, 1, keys, 3);
    kill(&cluster);
    cluster.restart();
    check(&cluster, 1, keys, 3);
}
