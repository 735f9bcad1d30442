//! Actors stay within their node's memory and descriptors, and leave some to other users.

use faasm_testkit::actors::ActorClient;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{MODES, cluster_with_probes, upload, upload_probe};
use crate::process_limits::{share, start_limited};

/// The `actors` budget has 64 MiB, of which one user gets half.
const SMALL_NODE: &str = "memory.limit = '256MiB'\nactors.idle = '1h'";
const USER_SHARE: f64 = (32 << 20) as f64;
const REPLY_BYTES: usize = 1 << 20;
/// The replies of two actors then exceed the user's share.
const KEYS: u8 = 17;

/// Sends or repeats the actor's message with this number, and checks that it has run only once.
#[track_caller]
fn expect_report(actor: ActorClient<'_>, number: u8) {
    let key = format!("request-{number}");
    let reply = actor.send_with(&REPLY_BYTES.to_string(), "", &[("idempotency-key", &key)]);
    assert_eq!(reply.status, 200, "{key}: {}", reply.text());
    assert!(reply.body == vec![number; REPLY_BYTES], "{key} should get its own reply");
}

fn spilled_bytes(cluster: &Processes) -> u64 {
    let files = std::fs::read_dir(cluster.dir().join("n1/spill")).unwrap();
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

fn upload_reports(cluster: &Processes) {
    for mode in MODES {
        upload(cluster, mode, &format!("actor={mode}"), &guest_bytes("actors/report"));
    }
}

#[test]
fn retained_replies_spill_and_still_answer_every_duplicate() {
    let cluster = &Processes::with_options(1, SMALL_NODE);
    upload_reports(cluster);
    let actors = MODES.map(|mode| cluster.actor(mode, "a"));
    let send_all = || {
        for actor in actors {
            (1..=KEYS).for_each(|number| expect_report(actor, number));
        }
    };
    send_all();
    wait_for("the replies in memory are charged, and fit", WAIT_TIMEOUT, || {
        let used = cluster.metric(1, "faasm_memory_budget_used_bytes", "actors")?;
        (used > 0.0 && used <= USER_SHARE).then_some(())
    });
    assert!(spilled_bytes(cluster) >= 12 << 20);
    send_all();

    // The volatile actor's checkpoint must include its spilled replies.
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    send_all();
}

#[test]
fn without_spill_files_an_actor_hibernates_instead_of_forgetting_a_reply() {
    let cluster = &Processes::with_options(1, &format!("{SMALL_NODE}\ncalls.spill_bytes = 0"));
    upload_reports(cluster);
    let actors = ["a", "b"].map(|key| cluster.actor("volatile", key));
    for actor in actors {
        (1..=KEYS).for_each(|number| expect_report(actor, number));
    }
    actors[0].wait_for_status("hibernated");
    expect_report(actors[0], 1);
    let log = std::fs::read_to_string(cluster.dir().join("n1/node.log")).unwrap();
    assert!(log.contains("failed to spill its retained replies"), "{log}");
}

#[test]
fn a_turn_whose_changes_do_not_fit_is_still_committed() {
    // Instances get 25 MiB, which holds 9 MiB and their mirror, but not also their delta.
    let settings = "memory.limit = '256MiB'\nfunction.memory_percent = 10";
    let cluster = &cluster_with_probes(1, settings, &["durable"]);
    let actor = cluster.actor("durable", "large");
    actor.ask("add 1");
    assert_eq!(actor.ask("fill 9; add 1"), "2");
    assert_eq!(actor.ask("add 1"), "3");
}

#[test]
fn one_user_cannot_hold_all_instances_for_actors() {
    let cluster = &cluster_with_probes(1, "function.instances = 16", &["volatile"]);
    for number in 0..7 {
        cluster.actor("volatile", &number.to_string()).ask("open file");
    }
    let reply = cluster.actor("volatile", "late").send_with("add 1", "timeout=500ms", &[]);
    assert_eq!(reply.code(), "FAASM_ETIMEDOUT");
    assert!(reply.text().contains("its maximum of active actors"), "{}", reply.text());
    expect_actor_of_another_user(cluster, "volatile");
}

#[test]
fn a_durable_actor_waits_for_the_descriptors_of_busy_ones_and_says_so() {
    let cluster = &start_limited("--nofile=512");
    for mode in MODES {
        upload_probe(cluster, mode, &format!("actor={mode}"));
    }
    let volatile = cluster.actor("volatile", "idle");
    volatile.ask("add 1");
    for number in 0..share(cluster, "memory_files").div_ceil(2) {
        // An object keeps its owner from hibernating.
        cluster.actor("durable", &number.to_string()).ask("put abc");
    }
    let late = cluster.actor("durable", "late");
    let reply = late.send_with("add 0", "timeout=500ms", &[]);
    assert_eq!(reply.code(), "FAASM_ETIMEDOUT");
    assert!(reply.text().contains("limit on open files"), "{}", reply.text());
    expect_actor_of_another_user(cluster, "durable");

    cluster.actor("durable", "0").ask("take");
    assert_eq!(late.ask("add 1"), "1");
    assert_eq!([volatile.ask("wakes"), volatile.ask("add 1")], ["0", "2"]);
}

#[track_caller]
fn expect_actor_of_another_user(cluster: &Processes, mode: &str) {
    let bob = cluster.add_user("bob", &[]);
    let line = format!("PUT /v1/functions/bob/probe?actor={mode}");
    assert_eq!(bob.request(1, &line, &guest_bytes("actors/probe")).status, 200);
    assert_eq!(bob.request(1, "POST /v1/functions/bob/probe/invoke?actor=a", b"add 1").text(), "1");
}
