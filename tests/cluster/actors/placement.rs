//! Where actors start, and what happens when they or their senders cannot stay there.

use std::collections::BTreeSet;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{cluster_with_probes, signal, upload_probe, wait_for_signal};

#[test]
fn actors_share_the_nodes_and_outlive_their_senders() {
    let cluster = &cluster_with_probes(3, "function.workers = 1\nactors.idle = \"1h\"");
    idle_actors_spread_over_all_nodes(cluster);
    an_idle_actor_yields_to_another(cluster, "limited", "instances=1");
    an_idle_actor_yields_to_another(cluster, "reserving", "cpus=1");
    an_asynchronous_message_applies_once_without_its_coordinator(cluster);
}

fn idle_actors_spread_over_all_nodes(cluster: &Processes) {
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

fn an_idle_actor_yields_to_another(cluster: &Processes, function: &str, limit: &str) {
    upload_probe(cluster, function, &format!("actor=volatile&pin=n3&{limit}"));
    let [first, second] = ["first", "second"].map(|key| cluster.actor(function, key));
    assert_eq!([first.ask("add 1"), second.ask("add 2")], ["1", "2"]);
    assert_eq!([first.node(), second.node()], [None, Some(3)]);
}

fn an_asynchronous_message_applies_once_without_its_coordinator(cluster: &Processes) {
    upload_probe(cluster, "pinned", "actor=durable&pin=n1");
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
