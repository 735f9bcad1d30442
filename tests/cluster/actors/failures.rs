//! One-way messages and alarms that fail, and turns that run again.

use faasm::api::actors::{ActorView, FailedMessageView, FailedMessagesView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for, wait_until};

use super::{ALL_PROBES, cluster_with_probes, run_plain, signal, upload_probe, wait_for_signal};

fn failed(cluster: &Processes, selection: &[&str]) -> Vec<FailedMessageView> {
    let listed = cluster.run_ok(&[&["--json", "actors", "failed"], selection].concat());
    serde_json::from_str::<FailedMessagesView>(&listed).expect("a list of messages").failed
}

#[track_caller]
fn wait_for_dead_letters(cluster: &Processes, count: usize) -> Vec<FailedMessageView> {
    wait_for("the dead letters are listed", WAIT_TIMEOUT, || {
        Some(failed(cluster, &[])).filter(|listed| listed.len() == count)
    })
}

#[test]
fn failed_mail_is_listed_with_its_input_and_applies_once_when_it_is_retried() {
    let cluster = &cluster_with_probes(1, "", &ALL_PROBES);
    let payee = cluster.actor("durable", "payee");
    cluster.actor("durable", "payer").ask("post payee need database, add 1");
    wait_for_dead_letters(cluster, 1);
    run_plain(cluster, 1, "post durable/payee need database, add 10");
    wait_for_dead_letters(cluster, 2);
    payee.ask("alarm 0 need database, add 100");
    wait_for_dead_letters(cluster, 3);
    assert_eq!(cluster.metric(1, "faasm_actor_dead_letters_total", ""), Some(3.0));

    cluster.kill(1);
    cluster.restart();
    let listed = wait_for_dead_letters(cluster, 3);
    let listed: Vec<_> =
        listed.iter().map(|it| (it.id, &*it.kind, &*it.input, &*it.error.code)).collect();
    let expected = [
        (1, "message", "need database; add 1", "FAASM_EFAILED"),
        (2, "message", "need database; add 10", "FAASM_EFAILED"),
        (3, "alarm", "need database; add 100", "FAASM_EFAILED"),
    ];
    assert_eq!(listed, expected);
    let input = cluster.run_ok(&["actors", "failed", "alice/durable", "payee", "--input=2"]);
    assert_eq!(input, "need database; add 10");

    cluster.run_ok(&["actors", "retry", "alice/durable", "payee", "1"]);
    wait_until("the retry has failed", || failed(cluster, &[]).iter().any(|it| it.attempts == 2));
    signal(cluster, "database");
    let discarded = cluster.run_ok(&["actors", "discard", "alice/durable", "payee", "2"]);
    assert_eq!(discarded, "Discarded 1 failed message\n");
    let retried = cluster.run_ok(&["actors", "retry", "alice/durable", "--all"]);
    assert_eq!(retried, "Retrying 2 failed messages\n");
    payee.ask_until("add 0", "101");
    assert_eq!(failed(cluster, &["alice/durable", "payee"]), []);
}

#[test]
fn with_retries_an_outage_loses_no_message_and_ends_no_periodic_alarm() {
    let cluster = &cluster_with_probes(1, "", &["plain"]);
    upload_probe(cluster, "durable", "actor=durable&retries=20");
    let (payer, payee) = (cluster.actor("durable", "payer"), cluster.actor("durable", "payee"));
    payer.ask("post payee need database, next 1; post payee next 2");
    let clock = cluster.actor("durable", "clock");
    clock.ask("alarm 0 need database, add 1, alarm 0 add 1");
    for key in ["payee", "clock"] {
        wait_until("the mail has been retried", || {
            let view = cluster.actor("durable", key).view();
            view.is_some()
                && failed(cluster, &["alice/durable", key]).iter().any(|it| it.attempts > 1)
        });
    }
    assert_eq!(payer.view().and_then(|view| view.pending).map(|it| it.outbox), Some(1));
    assert_eq!(failed(cluster, &[]).len(), 2, "the list of all actors has pending retries too");
    signal(cluster, "database");
    payee.ask_until("add 0", "2");
    clock.ask_until("add 0", "2");
    assert_eq!(failed(cluster, &[]), []);
}

#[test]
fn a_message_that_a_volatile_recipient_loses_is_a_dead_letter_of_its_sender() {
    let cluster = &cluster_with_probes(1, "", &ALL_PROBES);
    cluster.actor("durable", "sender").ask("post volatile/cache need database, add 1");
    let letter = wait_for_dead_letters(cluster, 1).remove(0);
    let to = letter.to.expect("it names its recipient");
    assert_eq!([letter.key, letter.kind, to.function], ["sender", "undelivered", "alice/volatile"]);
    assert!(letter.may_have_applied);
    let removal = cluster.faasm(&["actors", "rm", "alice/durable", "sender"]);
    assert!(String::from_utf8_lossy(&removal.stderr).contains("deleted with 1 failed message"));
}

#[test]
fn a_description_shows_the_pending_work_of_an_active_and_of_a_hibernated_actor() {
    let cluster = &cluster_with_probes(1, "actors.idle = '1s'", &ALL_PROBES);
    let (busy, waiting) = (cluster.actor("durable", "busy"), cluster.actor("durable", "waiting"));
    waiting.ask("alarm 3600000 add 1; post busy signal started, wait go; post busy add 1");
    wait_for_signal(cluster, "started");
    let pending = |view: Option<ActorView>| view.and_then(|it| it.pending).unwrap();
    assert_eq!([pending(waiting.view()).outbox, pending(busy.view()).mailbox], [2, 2]);
    signal(cluster, "go");
    let hibernated = pending(Some(waiting.wait_for_status("hibernated")));
    assert!(hibernated.alarm_ms.is_some() && hibernated.outbox == 0, "{hibernated:?}");
    let shown = cluster.run_ok(&["actors", "show", "alice/durable", "waiting"]);
    assert!(
        ["alarm", "mailbox", "outbox", "failed messages"].iter().all(|it| shown.contains(it)),
        "{shown}"
    );
}

#[test]
fn a_failover_neither_repeats_the_calls_of_a_turn_nor_counts_as_run_time() {
    let cluster = &cluster_with_probes(3, "", &["plain", "durable"]);
    upload_probe(cluster, "hasty", "actor=durable&run_time=500ms&pin=1");
    let keys = (0..20).map(|number| number.to_string());
    let mut keys = keys.filter(|key| {
        let actor = cluster.actor("durable", key);
        actor.ask("add 0") == "0" && actor.node() != Some(1)
    });
    let key = keys.next().expect("some actor runs on another node");
    let payer = cluster.actor("durable", &key);
    let (victim, hasty) = (payer.node().expect("it is active"), cluster.actor("hasty", "a"));
    hasty.ask("add 0");
    std::thread::scope(|scope| {
        let transfer = "call payee add 10; call payee add 20; signal paid; wait go; add 30";
        let paying = scope.spawn(|| payer.ask(transfer));
        wait_for_signal(cluster, "paid");
        cluster.kill(victim);
        // Some of these values are in shards of the lost node.
        let writes: String = (0..16).map(|number| format!("signal value-{number}; ")).collect();
        assert_eq!(hasty.ask(&format!("{writes} add 1")), "1");
        signal(cluster, "go");
        assert_eq!(paying.join().expect("the transfer should succeed"), "30");
    });
    assert_eq!(cluster.actor("durable", "payee").ask("add 0"), "30");
}

#[test]
fn a_function_is_deleted_with_actors_that_keep_creating_each_other() {
    let cluster = &cluster_with_probes(1, "", &["durable"]);
    for key in ["a", "b", "c"] {
        cluster.actor("durable", key).ask("count-to 1000000000");
    }
    let (_, rejection) =
        cluster.try_run(1, &["delete", "alice/durable"]).expect_err("it has actors");
    assert!(rejection.contains("--with-actors"), "{rejection}");
    cluster.run_ok(&["delete", "alice/durable", "--with-actors"]);
    upload_probe(cluster, "durable", "actor=durable");
    assert!(["a", "b", "c"].iter().all(|key| cluster.actor("durable", key).view().is_none()));
    assert_eq!(cluster.actor("durable", "a").ask("add 0"), "0");
}
