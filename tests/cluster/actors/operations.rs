//! Listing, deleting, observing and limiting actors. `backup::actors` covers their storage.

use faasm::api::actors::ActorsView;
use faasm::api::calls::SubmittedView;
use faasm::api::monitor::SpansView;
use faasm::errno::Errno;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;

use super::{cluster_with_probes, error, run_plain, upload_probe};

const MAX_ACTIVE: usize = 8;

/// Starts a node with the volatile probe, on which only [`MAX_ACTIVE`] actors can be active.
fn cluster_with_limit() -> Processes {
    cluster_with_probes(1, &format!("actors.active_per_user = {MAX_ACTIVE}"), &["volatile"])
}

fn list(cluster: &Processes, function: &str) -> ActorsView {
    serde_json::from_str(&cluster.run_ok(&["actors", "ls", function, "--json"])).unwrap()
}

#[test]
fn keys_are_listed_and_deleted_as_text() {
    let cluster = &cluster_with_probes(1, "", &["durable"]);
    let keys = ["\u{1b}[2J\n", "../a b&c=%41", "<b>ä</b>"];
    for key in keys {
        assert_eq!(
            cluster.run_ok(&["invoke", "alice/durable", "--actor", key, "--input=key"]),
            key
        );
    }
    let table = cluster.run_ok(&["actors", "ls"]);
    assert!(table.lines().count() == 4 && !table.contains('\u{1b}'), "{table}");
    cluster.run_ok(&["actors", "rm", "alice/durable", keys[1]]);
    assert!(cluster.try_run(1, &["actors", "rm", "alice/durable", keys[1]]).is_err());
    let listed = list(cluster, "alice/durable").actors.into_iter().map(|actor| actor.key);
    assert_eq!(listed.collect::<Vec<_>>(), [keys[0], keys[2]]);
}

#[test]
fn messages_have_records_spans_and_metrics() {
    let cluster = &cluster_with_probes(1, "", &["durable", "plain"]);
    let submitted = cluster.actor("durable", "a").send_with("add 1", "async", &[]);
    assert_eq!(cluster.record(1, &submitted.json::<SubmittedView>().call, "20s").result, Some(0));

    let response = cluster.invoke(1, "plain", "", b"call durable/a add 1");
    assert_eq!(response.text(), "2");
    let line = format!("GET /v1/calls/{}/tree", response.header("faasm-call-id"));
    let spans = cluster.request(1, &line, b"").json::<SpansView>().spans;
    let spans: Vec<_> = spans.iter().map(|span| (span.function.as_str(), span.result)).collect();
    assert_eq!(spans, [("alice/plain", Some(0)), ("alice/durable", Some(0))]);
    assert!(cluster.metric(1, "faasm_actor_messages_total", "") >= Some(2.0));
}

#[test]
fn actors_beyond_the_limit_hibernate() {
    let cluster = &cluster_with_limit();
    for total in ["1", "2"] {
        for key in 0..2 * MAX_ACTIVE {
            assert_eq!(cluster.actor("volatile", &key.to_string()).ask("add 1"), total);
        }
    }
    let actors = list(cluster, "alice/volatile").actors;
    assert_eq!(actors.len(), 2 * MAX_ACTIVE);
    assert!(actors.iter().filter(|actor| actor.status == "active").count() <= MAX_ACTIVE);
}

#[test]
fn a_function_outlives_its_actors() {
    let cluster = &cluster_with_limit();
    // Some of these actors stay active, and the others hibernate.
    for key in 0..2 * MAX_ACTIVE {
        cluster.actor("volatile", &key.to_string()).ask("add 1");
    }
    let delete = || cluster.request(1, "DELETE /v1/functions/alice/volatile", b"").status;
    assert_eq!(delete(), 409);
    assert!(cluster.try_run(1, &["config", "alice/volatile", "--actor=durable"]).is_err());
    cluster.run_ok(&["actors", "rm", "alice/volatile", "--all"]);
    assert_eq!(delete(), 200);
}

#[test]
fn tokens_reach_only_what_they_name() {
    let cluster = &cluster_with_probes(1, "", &["durable", "plain"]);
    cluster.actor("durable", "a").ask("add 1");
    let (alice, bob) = (cluster.add_user("alice", &[]), cluster.add_user("bob", &[]));
    let scoped = |scope: &str| {
        let token = cluster.run_ok(&["user", "token", "alice", scope]).trim().to_owned();
        User { cluster, name: scope.to_owned(), token }
    };
    assert!(bob.request(1, "GET /v1/actors", b"").json::<ActorsView>().actors.is_empty());
    let requests = [
        "POST /v1/functions/alice/durable/invoke?actor=a",
        "GET /v1/actors?user=alice",
        "GET /v1/actors/alice/durable?actor=a",
        "POST /v1/actors/alice/durable/upgrade?actor=a",
        "DELETE /v1/actors/alice/durable?actor=a",
    ];
    for (user, expected) in [
        (bob, [403; 5]),
        (scoped("--invoke=plain"), [403; 5]),
        (scoped("--invoke=durable"), [200, 403, 403, 403, 403]),
        (scoped("--read-only"), [403, 200, 200, 403, 403]),
        (alice, [200; 5]),
    ] {
        assert_eq!(
            requests.map(|line| user.request(1, line, b"").status),
            expected,
            "{}",
            user.name
        );
    }
}

#[test]
fn actors_require_a_finalized_upgrade() {
    let cluster =
        &Processes::with_environment(1, "", vec![("FAASM_TEST_PROTOCOL", "12-12".into())]);
    upload_probe(cluster, "plain", "");
    let rejected = cluster.try_run(1, &["config", "alice/plain", "--actor=durable"]);
    let (_, message) = rejected.expect_err("the cluster version is too old");
    assert!(message.contains("faasm upgrade finalize"), "{message}");
    assert_eq!(run_plain(cluster, 1, "call a add 1"), error(Errno::NoSys));
}
