//! Shards move as nodes join, drain, leave and crash, while clients write, read, append and
//! increment through all nodes. Acknowledged writes survive exactly once, and values are
//! unavailable only briefly.
//!
//! `FAASM_MOVES` sets the number of rounds.

mod idle;
mod load;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use faasm::api::values::{ShardView, ShardsView};
use faasm_harness::setting;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};

use idle::IdleValues;
use load::{Load, PROBES};

/// The longest unavailability during a planned move. An idle machine stays far below it.
const MOVE: Duration = Duration::from_secs(3);
/// The same bounds after a follower or the leader is killed.
const FAILOVER: Duration = Duration::from_secs(5);
const LEADER_FAILOVER: Duration = Duration::from_secs(8);
/// The largest allowed difference between two nodes, in shards.
const MAX_IMBALANCE: usize = 2;

fn shards(cluster: &ElasticCluster) -> Vec<ShardView> {
    let up = cluster.up();
    let response =
        up.iter().find_map(|(_, base)| cluster.try_request(base, "GET /v1/shards", b"").ok());
    response.map_or_else(Vec::new, |response| response.json::<ShardsView>().shards)
}

/// The numbers of primaries and replicas on each node.
fn shares(shards: &[ShardView]) -> BTreeMap<String, (usize, usize)> {
    let mut shares: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for shard in shards {
        shares.entry(shard.owner.clone()).or_default().0 += 1;
        for node in &shard.in_sync {
            shares.entry(node.clone()).or_default().1 += 1;
        }
    }
    shares
}

/// Waits until all replicas are in sync and balanced across exactly these nodes.
fn wait_spread(cluster: &ElasticCluster, nodes: &[&str]) -> Duration {
    let (began, mut seen) = (Instant::now(), BTreeMap::new());
    let wanted: BTreeSet<&str> = nodes.iter().copied().collect();
    while began.elapsed() < WAIT_TIMEOUT {
        let all = shards(cluster);
        let whole = |shard: &ShardView| {
            let set: BTreeSet<&String> = shard.in_sync.iter().collect();
            set == shard.targets.iter().collect() && shard.targets.first() == Some(&shard.owner)
        };
        seen = shares(&all);
        let apart = |of: fn(&(usize, usize)) -> usize| {
            seen.values().map(of).max().unwrap_or(0) - seen.values().map(of).min().unwrap_or(0)
        };
        if !all.is_empty()
            && all.iter().all(whole)
            && seen.keys().map(String::as_str).collect::<BTreeSet<_>>() == wanted
            && apart(|share| share.0) <= MAX_IMBALANCE
            && apart(|share| share.1) <= MAX_IMBALANCE
        {
            return began.elapsed();
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("the shards are not spread over {nodes:?}; primaries and replicas: {seen:?}");
}

/// Changes the cluster, and reports how long a value was unavailable.
fn step(load: &Load<'_>, what: &str, limit: Duration, act: impl FnOnce()) {
    load.settle();
    let began = Instant::now();
    act();
    let took = began.elapsed();
    load.settle();
    let (longest, key, operations) = load.longest();
    println!("{what}: {took:.2?}; longest of {operations} operations: {longest:.2?}, {key}");
    assert!(longest <= limit, "{what}: {key} was unavailable for {longest:?}");
}

fn upload(cluster: &ElasticCluster) {
    let wasm = guest_bytes("ledger");
    let line = "PUT /v1/functions/alice/ledger";
    wait_for("the upload succeeds", WAIT_TIMEOUT, || {
        let response = cluster.try_request(&cluster.base("n1"), line, &wasm).expect("a response");
        (response.status == 200).then_some(())
    });
}

#[test]
fn nothing_is_lost_duplicated_or_unavailable_for_long_while_shards_move() {
    let rounds = setting("FAASM_MOVES").unwrap_or(1) as usize;
    let cluster = ElasticCluster::bootstrap();
    let token = cluster.run_ok("n1", &["nodes", "token", "--uses", "100"]);
    let mut nodes: Vec<String> = vec!["n1".into()];
    for name in ["n2", "n3"] {
        nodes.push(cluster.join(name, "n1", &token, &[]));
    }
    upload(&cluster);
    wait_spread(&cluster, &names(&nodes));
    let load = Load::new(&cluster);
    let idle = IdleValues::write(&load);
    std::thread::scope(|scope| {
        let load = &load;
        let stopping = StopOnDrop(&load.stop);
        for client in 0..3 {
            scope.spawn(move || load.guard(|| load.append(client)));
            scope.spawn(move || load.guard(|| load.count(client)));
        }
        for probe in 0..PROBES {
            scope.spawn(move || load.guard(|| load.probe(probe)));
        }
        // The baseline of this machine.
        step(load, "nothing moves", WAIT_TIMEOUT, || std::thread::sleep(Duration::from_secs(1)));
        for round in 0..rounds {
            replace_node(load, &token, &mut nodes, round);
            idle.check(load);
            die(load, &nodes);
            idle.check(load);
        }
        drop(stopping);
    });
    load.verify();
}

/// The moves above mostly replay a shard's log. Once that is compacted, a move copies the values.
#[test]
fn values_survive_a_move_after_their_log_is_compacted() {
    let cluster = ElasticCluster::bootstrap();
    let load = Load::new(&cluster);
    let idle = IdleValues::write(&load);
    // An owner releases its log at its next tick, and a stopping node compacts what was released.
    std::thread::sleep(Duration::from_millis(500));
    cluster.stop("n1");
    cluster.start("n1", &[]);
    cluster.join("n2", "n1", &cluster.run_ok("n1", &["nodes", "token"]), &[]);
    cluster.run_ok("n2", &["nodes", "remove", "n1"]);
    assert!(cluster.wait_for_exit("n1").success());
    let log = std::fs::read_to_string(cluster.directory("n2").join("node.log")).unwrap();
    assert!(log.contains("copied shard replicas"), "no log was compacted");
    idle.check(&load);
}

fn names(nodes: &[String]) -> Vec<&str> {
    nodes.iter().map(String::as_str).collect()
}

/// A node joins, another drains and is removed.
fn replace_node(load: &Load<'_>, token: &str, nodes: &mut Vec<String>, round: usize) {
    let cluster = load.cluster;
    let directory = format!("n{}", 4 + round);
    step(load, &format!("{directory} joins"), MOVE, || {
        nodes.push(cluster.join(&directory, &nodes[0], token, &[]));
        println!("spread in {:.2?}", wait_spread(cluster, &names(nodes)));
    });
    // Nodes are removed in turn, so that the leader is too.
    let gone = nodes.remove(round % 2);
    step(load, &format!("{gone} drains"), MOVE, || {
        cluster.run_ok(&nodes[0], &["nodes", "drain", &gone]);
        println!("spread in {:.2?}", wait_spread(cluster, &names(nodes)));
    });
    step(load, &format!("{gone} is removed"), MOVE, || {
        load.leaves(&gone);
        cluster.run_ok(&nodes[0], &["nodes", "remove", &gone, "--timeout", "25s"]);
        assert!(cluster.wait_for_exit(&gone).success());
    });
}

/// Kills and restarts a follower, and then the leader.
fn die(load: &Load<'_>, nodes: &[String]) {
    let cluster = load.cluster;
    for leads in [false, true] {
        let (leader, others) = cluster.voters(&nodes[0], nodes.len());
        let victim = if leads { leader } else { others[0].clone() };
        let limit = if leads { LEADER_FAILOVER } else { FAILOVER };
        step(load, &format!("{victim} is killed"), limit, || {
            cluster.kill(&victim);
            let owned = |shard: &ShardView| shard.owner == victim;
            wait_for("other nodes have taken over its shards", WAIT_TIMEOUT, || {
                let all = shards(cluster);
                (!all.is_empty() && !all.iter().any(owned)).then_some(())
            });
        });
        step(load, &format!("{victim} comes back"), MOVE, || {
            cluster.start(&victim, &[]);
            println!("spread in {:.2?}", wait_spread(cluster, &names(nodes)));
        });
        assert!(!load.stop.load(Ordering::SeqCst), "a client failed");
    }
}
