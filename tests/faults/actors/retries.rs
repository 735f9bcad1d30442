//! Retries and backlogs that need no failed node. The guest is `actors/probe.c`.

use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;

const KEY: &[(&str, &str)] = &[("idempotency-key", "k")];

fn node_with_probe() -> Processes {
    let cluster = Processes::with_options(1, "actors.active_per_user = 3");
    let line = "PUT /v1/functions/alice/probe?actor=durable";
    assert_eq!(cluster.admin().request(1, line, &guest_bytes("actors/probe")).status, 200);
    cluster
}

#[test]
fn a_timeout_does_not_use_up_an_idempotency_key() {
    let cluster = node_with_probe();
    let actor = cluster.actor("probe", "busy");
    actor.ask("post busy wait timed-out");
    assert_eq!(actor.send_with("add 1", "timeout=100ms", KEY).code(), "FAASM_ETIMEDOUT");
    cluster.actor("probe", "other").ask("signal timed-out");
    assert_eq!(actor.send_with("add 1", "", KEY).text(), "1");
}

#[test]
fn an_actor_that_has_deleted_itself_recognizes_a_duplicate() {
    let cluster = node_with_probe();
    let actor = cluster.actor("probe", "once");
    actor.ask("add 5");
    assert_eq!(actor.send_with("quit; add 1", "", KEY).text(), "6");
    assert_eq!(actor.view(), None);
    assert_eq!(actor.send_with("quit; add 1", "", KEY).text(), "6");
    assert_eq!(actor.ask("add 1"), "1");
}

#[test]
fn senders_that_fill_the_node_yield_to_their_recipient() {
    let cluster = node_with_probe();
    for key in ["a", "b"] {
        cluster.actor("probe", key).ask(&format!("post {key} wait full, post total add 1"));
    }
    cluster.actor("probe", "c").ask("signal full; post total add 1");
    cluster.actor("probe", "total").ask_until("add 0", "3");
}
