//! Shards whose replicas are damaged on several nodes wait for an intact one, or for the operator.

use super::one_node::{damage_log_after, kill_all, value_file};
use super::*;

/// Starts a node without waiting for it. `cluster up` would start all of them.
fn start_without(cluster: &Processes, down: usize) {
    let marker = cluster.dir().join(format!("n{down}/removed"));
    std::fs::write(&marker, "").expect("the marker should be written");
    cluster.restart();
    std::fs::remove_file(marker).expect("the marker should exist");
}

/// Kills all nodes after the second of two rounds of writes, and damages the logs of these nodes at
/// the start of that round.
fn lose_second_round(cluster: &Processes, keys: &[String], damaged: &[usize]) {
    put(cluster, 1, keys, 1);
    let mark = b"the damage follows this value";
    assert!(cluster.request(1, "PUT /v1/state/alice/mark", mark).status < 300);
    put(cluster, 1, keys, 2);
    kill_all(cluster, 3);
    damaged.iter().for_each(|node| damage_log_after(cluster, *node, mark));
}

fn wait_until_unavailable(cluster: &Processes, nodes: &[usize]) {
    wait_for("no shard has a complete replica", WAIT_TIMEOUT, || {
        let count = |node: &usize| Some(cluster.ready(*node)?.1.unavailable_shards.len());
        (nodes.iter().map(count).sum::<Option<usize>>()? == usize::from(SHARDS)).then_some(())
    });
}

#[test]
fn two_damaged_logs_wait_for_the_intact_one() {
    let cluster = Processes::with_options(3, "[state]\npatience_ms = 1000\n");
    let keys = &keys()[..24];
    lose_second_round(&cluster, keys, &[1, 2]);
    start_without(&cluster, 3);
    wait_for("the intact node is dropped", WAIT_TIMEOUT, || {
        let is_dropped =
            |shard: &serde_json::Value| shard["in_sync"].as_array().unwrap().len() == 2;
        shards(&cluster, 1).iter().all(is_dropped).then_some(())
    });
    wait_until_unavailable(&cluster, &[1, 2]);
    let response = cluster.request(1, &format!("GET /v1/state/alice/{}", keys[0]), b"");
    assert_eq!(response.status, 503, "{}", response.text());
    assert!(response.text().contains("damaged or incomplete"), "{}", response.text());

    cluster.restart();
    wait_until_served(&cluster, 1, keys);
    (1..=3).for_each(|node| check(&cluster, node, keys, 2));
    wait_for("the saved tail is released", WAIT_TIMEOUT, || {
        files(&cluster.dir().join("n1/state/quarantine"), &|_| true).is_empty().then_some(())
    });
}

#[test]
fn a_drained_node_keeps_the_only_intact_replicas() {
    let cluster = Processes::with_options(3, "[state]\npatience_ms = 1000\n");
    let keys = &keys()[..24];
    lose_second_round(&cluster, keys, &[1, 2]);
    start_without(&cluster, 3);
    wait_until_unavailable(&cluster, &[1, 2]);
    // The drain cannot complete, but the node is no longer a target.
    let _incomplete = cluster.faasm(&["nodes", "drain", "n3", "--timeout", "1s"]);
    wait_for("the shards are assigned to the damaged nodes", WAIT_TIMEOUT, || {
        let has_two = |list: &serde_json::Value| list.as_array().unwrap().len() == 2;
        let is_reassigned =
            |it: &serde_json::Value| has_two(&it["targets"]) && has_two(&it["in_sync"]);
        shards(&cluster, 1).iter().all(is_reassigned).then_some(())
    });
    // A node that is draining does not become ready.
    let _not_ready = cluster.faasm(&["cluster", "up"]);
    wait_for("the intact node has the current table", WAIT_TIMEOUT, || {
        cluster.ready(3).filter(|(_, view)| view.leader.is_some())
    });
    std::thread::sleep(Duration::from_secs(3));

    cluster.run_ok(&["nodes", "undrain", "n3"]);
    wait_until_served(&cluster, 1, keys);
    check(&cluster, 1, keys, 2);
}

#[test]
fn an_earlier_state_that_is_put_back_waits_for_the_current_one() {
    let cluster = Processes::with_options(3, "[state]\npatience_ms = 1000\n");
    let keys = &keys()[..24];
    put(&cluster, 1, keys, 1);
    kill_all(&cluster, 3);
    let state = |node| cluster.dir().join(format!("n{node}/state"));
    let earlier = |node| cluster.dir().join(format!("earlier-{node}"));
    for node in [1, 2] {
        std::fs::rename(state(node), earlier(node)).unwrap();
    }
    cluster.restart();
    cluster.run_ok(&["upgrade", "wait"]);
    wait_until_served(&cluster, 1, keys);
    put(&cluster, 1, keys, 2);
    wait_for("the replacements are labeled", WAIT_TIMEOUT, || {
        [1, 2].iter().all(|node| state(*node).join("store.json").exists()).then_some(())
    });
    cluster.run_ok(&["upgrade", "wait"]);
    kill_all(&cluster, 3);
    for node in [1, 2] {
        std::fs::remove_dir_all(state(node)).unwrap();
        std::fs::rename(earlier(node), state(node)).unwrap();
    }

    start_without(&cluster, 3);
    wait_until_unavailable(&cluster, &[1, 2]);
    cluster.restart();
    wait_until_served(&cluster, 1, keys);
    (1..=3).for_each(|node| check(&cluster, node, keys, 2));
}

#[test]
fn a_loss_on_all_nodes_is_reported_until_the_operator_accepts_it() {
    let cluster = Processes::with_options(3, "[state]\npatience_ms = 1000\n");
    let keys = &keys()[..24];
    assert!(cluster.request(1, "PUT /v1/files/alice/file", b"content").status < 300);
    lose_second_round(&cluster, keys, &[1, 2, 3]);
    cluster.restart();
    wait_until_unavailable(&cluster, &[1, 2, 3]);
    let status = wait_for("the status names the remedy", WAIT_TIMEOUT, || {
        let status = cluster.faasm(&["cluster", "status"]);
        String::from_utf8_lossy(&status.stderr).contains("--shards 0-127").then_some(status)
    });
    let table = String::from_utf8_lossy(&status.stdout);
    assert!(table.contains("n2 has 128 suspect replicas: 0-127"), "{table}");
    assert_eq!(cluster.metric(3, "faasm_state_unhealthy_replicas", "suspect"), Some(128.0));
    wait_for("the shards count as lost", WAIT_TIMEOUT, || {
        (cluster.metric(1, "faasm_cluster_lost_items", "state") == Some(128.0)).then_some(())
    });

    cluster.run_ok(&["cluster", "down"]);
    let node = cluster.dir().join("n2");
    cluster.run_ok(&[
        "recover",
        "--yes",
        "--shards",
        "0-127",
        "--data-dir",
        node.to_str().unwrap(),
    ]);
    cluster.restart();
    wait_until_served(&cluster, 1, keys);
    check(&cluster, 1, keys, 1);
    wait_for("the file trees are repaired", 2 * WAIT_TIMEOUT, || {
        (!node.join("repair-files").exists()).then_some(())
    });
    assert_eq!(cluster.request(3, "GET /v1/files/alice/file", b"").text(), "content");
}

#[test]
fn replicas_that_are_damaged_in_different_values_repair_each_other() {
    let cluster = Processes::up(3);
    let shard = |key: &String| StateKey { user: "alice".into(), key: key.clone() }.shard();
    let names = (0..).map(|number| format!("key{number}"));
    let keys: Vec<String> = names.filter(|key| shard(key).0 == 0).take(3).collect();
    put(&cluster, 1, &keys, 1);
    for (node, key) in (1..=3).zip(&keys) {
        flip(&value_file(&cluster, node, &bytes(key, 1)), CORRUPT_OFFSET);
    }
    wait_until_served(&cluster, 1, &keys);
    (1..=3).for_each(|node| check(&cluster, node, &keys, 1));
}
