//! Activation, order, duplicates and deadlocks, on three nodes.

use std::thread;

use faasm::api::calls::NodesView;
use faasm::errno::Errno;
use faasm_testkit::actors::Batch;

use super::{
    ALL_PROBES, MODES, cluster_with_probes, error, run_plain, signal, upload_probe, wait_for_signal,
};

/// A burst of messages exceeds this mailbox.
const SETTINGS: &str = "actors.mailbox = 16";

#[test]
fn concurrent_first_messages_create_one_actor() {
    let cluster = &cluster_with_probes(3, SETTINGS, &MODES);
    for mode in MODES {
        let actor = cluster.actor(mode, "race");
        assert_eq!(actor.view(), None);
        let mut totals = thread::scope(|scope| {
            let send = |node| scope.spawn(move || actor.through(node).ask("add 1"));
            [1, 2, 3, 1, 2, 3].map(send).map(|sender| sender.join().unwrap())
        });
        totals.sort();
        assert_eq!(totals.concat(), "123456");
        assert_eq!(cluster.actor(mode, "another").ask("add 0"), "0");
    }
}

#[test]
fn a_burst_larger_than_the_mailbox_keeps_its_order() {
    let cluster = &cluster_with_probes(3, SETTINGS, &ALL_PROBES);
    for mode in MODES {
        let actor = cluster.actor(mode, "order");
        actor.ask("add 0");
        let owner = actor.node().expect("the actor is active");
        let other = owner % 3 + 1;
        for node in [owner, other] {
            assert_eq!(run_plain(cluster, node, &format!("burst {mode}/order 200")), "200");
            actor.ask("add -200");
        }
        let messages: Vec<_> = (1..=200).map(|number| format!("next {number}")).collect();
        let batch = Batch { sender: 1, first: 1, messages: &messages };
        assert_eq!(actor.through(other).send_batch(&batch)[199], "200");
    }
}

#[test]
fn a_repeated_message_gets_the_first_reply() {
    let cluster = &cluster_with_probes(3, SETTINGS, &ALL_PROBES);
    for mode in MODES {
        let actor = cluster.actor(mode, "repeated");
        let batch = Batch { sender: 1, first: 1, messages: &["add 1".into(), "add 1".into()] };
        for node in 1..=3 {
            let actor = actor.through(node);
            assert_eq!(actor.send_batch(&batch), ["1", "2"]);
            assert_eq!(actor.send_with("add 1", "", &[("idempotency-key", "k")]).text(), "3");
            assert_eq!(run_plain(cluster, node, &format!("call-once {mode}/repeated add 1")), "4");
        }
        assert_eq!(actor.ask("add 0"), "4");
    }
}

#[test]
fn one_way_messages_keep_their_order_and_outlive_their_sender() {
    let cluster = &cluster_with_probes(3, SETTINGS, &ALL_PROBES);
    for mode in MODES {
        let posts =
            |numbers: [u32; 3]| numbers.map(|it| format!("post {mode}/inbox next {it}")).join(";");
        let inbox = cluster.actor(mode, "inbox");
        run_plain(cluster, 2, &format!("post {mode}/inbox wait {mode}-sent; {}", posts([1, 2, 3])));
        signal(cluster, &format!("{mode}-sent"));
        inbox.ask_until("add 0", "3");
        cluster.actor(mode, "poster").ask(&posts([4, 5, 6]));
        inbox.ask_until("add 0", "6");

        // The depth of calls does not limit a chain of messages.
        let looping = cluster.actor(mode, "loop");
        looping.ask("count-to 100");
        looping.ask_until("add 0", "100");
    }
}

#[test]
fn messages_add_nothing_to_the_raft_log() {
    const ACTORS: u64 = 40;
    let cluster = &cluster_with_probes(3, SETTINGS, &MODES);
    // A new cluster adds entries until it is in sync.
    cluster.run_ok(&["upgrade", "wait"]);
    for mode in MODES {
        let applied = || cluster.request(1, "GET /v1/nodes", b"").json::<NodesView>().applied;
        let before = applied();
        for key in 0..ACTORS {
            assert_eq!(cluster.actor(mode, &key.to_string()).ask("add 1"), "1");
        }
        // Background work may add a few entries.
        assert!(applied() - before < ACTORS);
    }
}

#[test]
fn a_message_leaves_before_its_sender_completes() {
    let cluster = &cluster_with_probes(3, SETTINGS, &["durable", "plain"]);
    assert_eq!(run_plain(cluster, 1, "post durable/early signal arrived; wait arrived"), "");
}

#[test]
fn only_a_cycle_of_waiting_calls_is_a_deadlock() {
    let cluster = &cluster_with_probes(3, SETTINGS, &["volatile", "plain"]);
    for node in 1..=3 {
        upload_probe(cluster, &format!("on{node}"), &format!("actor=durable&pin=n{node}"));
    }
    upload_probe(cluster, "remote", "pin=n3");
    let deadlock = error(Errno::DeadLk);
    thread::scope(|scope| {
        let ask =
            |function, key, message| scope.spawn(move || cluster.actor(function, key).ask(message));
        let slow = ask("on1", "slow", "call on2/slow signal waiting, wait released, add 7");
        wait_for_signal(cluster, "waiting");
        let cycles = [
            ask("volatile", "self", "call self add 0"),
            ask("on1", "ring", "call on2/ring call on3/ring call on1/ring add 0"),
            ask("on1", "indirect", "chain remote call on1/indirect add 0"),
        ];
        let crossing = [
            ask("on1", "cross", "signal left; wait right; call on2/cross add 0"),
            ask("on2", "cross", "signal right; wait left; call on1/cross add 0"),
        ];
        assert_eq!(cycles.map(|cycle| cycle.join().unwrap()), [deadlock.as_str(); 3]);
        assert!(crossing.map(|cycle| cycle.join().unwrap()).contains(&deadlock));
        signal(cluster, "released");
        assert_eq!(slow.join().unwrap(), "7");
    });
    assert_eq!(cluster.actor("on3", "ring").node(), Some(3));
    assert_eq!(cluster.actor("on1", "ring").ask("add 1"), "1");
}
