//! Where actors start, and what happens when they or their senders cannot stay there.

use std::collections::BTreeSet;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{cluster_with_probes, signal, upload_probe, wait_for_signal};

/// Each node has one core for calls, and idle actors stay active.
const SETTINGS: &str = "function.workers = 1\nactors.idle = '1h'";

#[test]
fn idle_actors_spread_over_all_nodes() {
    let cluster = &cluster_with_probes(3, SETTINGS, &["volatile"]);
    let (mut count, mut nodes) = (0, BTreeSet::new());
    wait_for("every node has an actor", WAIT_TIMEOUT, || {
        count += 1;
        let key = format!("worker{count}");
        let actor = cluster.actor("volatile", &key);
        actor.ask("add 1");
        nodes.extend(actor.node());
        (nodes.len() == 3).then_some(())
    });
}

#[test]
fn an_idle_actor_yields_to_another() {
    let cluster = &Processes::with_options(3, SETTINGS);
    for (function, limit) in [("limited", "instances=1"), ("reserving", "cpus=1")] {
        upload_probe(cluster, function, &format!("actor=volatile&pin=n3&{limit}"));
        let [first, second] = ["first", "second"].map(|key| cluster.actor(function, key));
        assert_eq!([first.ask("add 1"), second.ask("add 2")], ["1", "2"]);
        assert_eq!([first.node(), second.node()], [None, Some(3)]);
    }
}

#[test]
fn an_asynchronous_message_applies_once_without_its_coordinator() {
    let cluster = &cluster_with_probes(3, SETTINGS, &["plain"]);
    upload_probe(cluster, "pinned", "actor=durable&pin=n1");
    // The cluster must be in sync before it loses a node.
    cluster.run_ok(&["upgrade", "wait"]);
    let actor = cluster.actor("pinned", "a");
    let submitted = actor.through(2).send_with("signal began; wait killed; add 1", "async", &[]);
    let call = submitted.json::<serde_json::Value>()["call"].as_str().expect("an id").to_owned();
    wait_for_signal(cluster, "began");
    cluster.kill(2);
    signal(cluster, "killed");
    let line = format!("GET /v1/calls/{call}/output");
    wait_for("the next coordinator records the reply", WAIT_TIMEOUT, || {
        (cluster.admin().request(1, &line, b"").text() == "1").then_some(())
    });
    assert_eq!(actor.ask("add 0"), "1");
}
