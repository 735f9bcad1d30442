//! A single node has no replica to recover from, so it must report corruption and keep what it has.

use super::*;

pub(super) fn kill(cluster: &Processes) {
    cluster.kill(1);
    wait_for("the node has exited", WAIT_TIMEOUT, || cluster.ready(1).is_none().then_some(()));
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
    for _ in 0..2 {
        assert!(!cluster.faasm(&["cluster", "up"]).status.success(), "the node should not start");
        let log = node_log(&cluster);
        assert!(log.contains("state/log is corrupt: acknowledged writes are missing"), "{log}");
    }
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
    let values = files(&cluster.dir().join("n1/state/values/0"), &|name| name.starts_with('v'));
    let is_first =
        |path: &&PathBuf| std::fs::read(path).expect("a value").starts_with(&bytes(&corrupt[0], 1));
    flip(values.iter().find(is_first).expect("the value has a file"), 5_000);

    cluster.restart();
    wait_for("the corruption is found", WAIT_TIMEOUT, || {
        let response = cluster.request(1, &format!("GET /v1/state/alice/{}", corrupt[0]), b"");
        assert!(response.status >= 500, "status {}", response.status);
        node_log(&cluster).contains("cannot be used").then_some(())
    });
    assert!(cluster.faasm(&["cluster", "down"]).status.success());
    cluster.restart();
    wait_for("the intact value is served", WAIT_TIMEOUT, || {
        let response = cluster.request(1, &format!("GET /v1/state/alice/{}", intact[0]), b"");
        (response.body == bytes(&intact[0], 1)).then_some(())
    });
}
