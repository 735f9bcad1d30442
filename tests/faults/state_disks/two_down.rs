//! A cluster of five nodes keeps serving all shards while two of them are down.

use super::*;

/// Whether every shard has exactly its three targets in sync, and all five nodes own shards.
fn is_balanced(shards: &[serde_json::Value]) -> bool {
    let complete = |shard: &serde_json::Value| {
        let [in_sync, targets] =
            ["in_sync", "targets"].map(|set| shard[set].as_array().expect("a list"));
        in_sync.len() == 3 && targets.iter().all(|node| in_sync.contains(node))
    };
    let owns = |node| shards.iter().any(|shard| shard["owner"] == format!("n{node}"));
    shards.len() == usize::from(SHARDS) && shards.iter().all(complete) && (1..=5).all(owns)
}

#[test]
fn shards_that_lose_two_replicas_take_writes_without_waiting_for_the_nodes() {
    // The nodes are never given up within this test, so only the lost quorum can move a replica.
    let cluster = Processes::with_options(5, "[consensus]\nreplace_after = \"1h\"\n");
    let balanced = || is_balanced(&shards(&cluster, 1)).then_some(());
    wait_for("the shards are balanced", 3 * WAIT_TIMEOUT, balanced);
    let keys = keys();
    put(&cluster, 1, &keys, 1);

    let leader = cluster.leader(1);
    let victims: Vec<usize> = (2..=5).filter(|node| *node != leader).take(2).collect();
    victims.iter().for_each(|node| cluster.kill(*node));
    let killed = Instant::now();
    each(&keys, |key| {
        let response = wait_for("the shard is served again", WAIT_TIMEOUT, || {
            let response = cluster.request(1, &format!("GET /v1/state/alice/{key}"), b"");
            (response.status == 200).then_some(response)
        });
        assert!(response.body == bytes(key, 1), "{key} has changed");
        put(&cluster, 1, &[key.to_owned()], 2);
    });
    println!("all shards took a write {:.2?} after the kills", killed.elapsed());

    cluster.restart();
    check(&cluster, victims[0], &keys, 2);
    wait_for("the shards are balanced again", 3 * WAIT_TIMEOUT, balanced);
    wait_for("the nodes have deleted the replicas that moved", WAIT_TIMEOUT, || {
        let shards = shards(&cluster, 1);
        let is_stale = |node: &usize, (id, shard): (usize, &serde_json::Value)| {
            let dir = cluster.dir().join(format!("n{node}/state/values/{id}"));
            let targets = shard["targets"].as_array().expect("a list");
            !targets.contains(&format!("n{node}").into()) && !files(&dir, &|_| true).is_empty()
        };
        let has_stale = |node| shards.iter().enumerate().any(|shard| is_stale(node, shard));
        (!victims.iter().any(has_stale)).then_some(())
    });
}
