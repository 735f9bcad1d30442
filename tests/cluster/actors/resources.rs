//! The cores, objects and nodes that actors give up.

use std::time::Duration;

use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{cluster_with_probes, signal, upload, upload_probe, wait_for_signal};

#[test]
fn idle_actors_yield_their_cores_to_a_call_from_another_node() {
    let cluster = &cluster_with_probes(2, "function.workers = 1", &[]);
    upload_probe(cluster, "reserving", "actor=volatile&cpus=1&pin=2");
    upload_probe(cluster, "plain", "cpus=1&pin=2");
    let actor = cluster.actor("reserving", "a");
    actor.ask("add 1");
    let call =
        cluster.admin().request(1, "POST /v1/functions/alice/plain/invoke?timeout=20s", b"add 7");
    assert_eq!([call.text(), actor.ask("add 1")], ["7", "2"]);
}

#[test]
fn an_idle_actor_keeps_its_cores_until_it_has_awaited_its_children() {
    let cluster = &cluster_with_probes(1, "function.workers = 2", &[]);
    let module = guest_bytes("actors/collector");
    upload(cluster, "collector", "actor=durable&cpus=1", &module);
    upload(cluster, "producer", "", &module);
    upload_probe(cluster, "plain", "cpus=2");
    let call = |timeout: &str| {
        let request = format!("POST /v1/functions/alice/plain/invoke?timeout={timeout}");
        cluster.admin().request(1, &request, b"add 7").status
    };
    let actor = cluster.actor("collector", "a");
    assert_eq!(actor.ask("start"), "0");
    assert_eq!(call("2s"), 504);
    assert_eq!(actor.ask("finish"), "0");
    assert_eq!(call("20s"), 200);
}

#[test]
fn a_timeout_names_the_limit_of_the_node_that_cannot_start_the_actor() {
    let cluster = &cluster_with_probes(2, "actors.active_per_user = 1", &["plain"]);
    upload_probe(cluster, "pinned", "actor=durable&pin=2");
    cluster.actor("pinned", "busy").ask("post busy signal started, wait go");
    wait_for_signal(cluster, "started");
    let timed_out = cluster.actor("pinned", "new").send_with("add 1", "&timeout=4s", &[]).text();
    assert!(timed_out.contains("actors.active_per_user"), "{timed_out}");
    signal(cluster, "go");
}

#[test]
fn the_objects_of_completed_children_are_freed_unless_the_actor_refers_to_them() {
    let cluster = &Processes::with_options(1, "objects.user_bytes = '4MiB'\nactors.idle = '1s'");
    let module = guest_bytes("actors/collector");
    upload(cluster, "collector", "actor=durable", &module);
    upload(cluster, "producer", "", &module);
    let actor = cluster.actor("collector", "a");
    assert_eq!(actor.ask("keep"), "0");
    // The quota holds three objects, so each further one needs another to have been freed.
    for _ in 0..4 {
        actor.ask_until("discard", "0");
    }
    assert_eq!(actor.ask("read"), (1 << 20).to_string());
}

#[test]
fn busy_actors_spread_to_a_node_that_has_returned() {
    let cluster = &cluster_with_probes(3, "function.workers = 2", &["durable", "volatile"]);
    cluster.kill(3);
    let keys: Vec<_> = (0..9).map(|number| number.to_string()).collect();
    let actors: Vec<_> = keys
        .iter()
        .flat_map(|key| ["durable", "volatile"].map(|mode| cluster.actor(mode, key)))
        .collect();
    let mut rounds = 0;
    let mut add_to_all = || {
        rounds += 1;
        actors.iter().for_each(|actor| assert_eq!(actor.ask("add 1"), rounds.to_string()));
    };
    add_to_all();
    cluster.restart();
    wait_for(
        "the third node has most of its share",
        WAIT_TIMEOUT.max(Duration::from_secs(60)),
        || {
            std::thread::sleep(Duration::from_millis(500));
            add_to_all();
            (actors.iter().filter(|actor| actor.node() == Some(3)).count() >= 4).then_some(())
        },
    );
    add_to_all();
}
