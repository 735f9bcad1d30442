//! A stored snapshot is secret, counts towards the quota, and is durable.

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

use super::{PLAIN, RESTORED, Upload, call, value};

const SECRET: &str = "correct-horse-battery-staple";
/// The start of an encoded snapshot.
const MAGIC: &str = "faasmimg";

#[test]
fn no_route_returns_a_snapshot_and_the_quota_includes_it() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &["--bytes", "2MiB"]);
    let mut guest = Upload::of("snapshots/obstacles");
    guest.settings["secrets"]["SECRET"] = SECRET.into();
    let description = guest.register(&alice, RESTORED);
    assert!(!description.to_string().contains(SECRET));
    call(&alice, RESTORED, "", "");

    let large = guest.variable("LEAVE", "data");
    large.register(&alice, PLAIN);
    assert_eq!(large.send(&alice, RESTORED).code(), "FAASM_EQUOTA");
    assert_eq!(call(&alice, RESTORED, "", ""), (0, String::new()));

    let listing = "GET /v1/calls?phase=all";
    let calls = wait_for("both calls and both initializations are listed", WAIT_TIMEOUT, || {
        let calls = alice.request(1, listing, b"").json::<Value>()["calls"].as_array()?.clone();
        (calls.len() == 4).then_some(calls)
    });
    let mut requests =
        ["functions", "functions/alice/restored", "state/alice", "files/alice/?pack", "jobs"]
            .map(|path| format!("GET /v1/{path}"))
            .to_vec();
    requests.push(listing.into());
    for call in &calls {
        let id = call["call"].as_str().expect("an id");
        let parts = ["", "/output", "/output?failed", "/logs", "/tree", "/files"];
        requests.extend(parts.map(|part| format!("GET /v1/calls/{id}{part}")));
        requests.push(format!("POST /v1/calls/{id}/retry"));
    }
    for user in [&alice, &cluster.admin()] {
        for request in &requests {
            let text = user.request(1, request, b"").text();
            assert!(!text.contains(SECRET) && !text.contains(MAGIC), "{request} reveals it");
        }
    }
}

#[test]
fn a_snapshot_survives_the_loss_of_a_node_and_a_restart() {
    let cluster = Processes::up(3);
    let alice = cluster.add_user("alice", &[]);
    Upload::of("snapshots/probe").option("output=stdout").register(&alice, RESTORED);
    let run = |node: usize, query: &str| {
        wait_for(&format!("n{node} runs the function"), WAIT_TIMEOUT, || {
            let response = alice.invoke(node, RESTORED, &format!("node=n{node}&{query}"), b"");
            (response.status == 200).then(|| response.text())
        })
    };
    // The zygote drew this number, so it identifies the snapshot.
    let identity = |node| run(node, "arg=random").split(' ').next().map(str::to_owned);
    let original = identity(1);

    // n1 received the upload, and the others have not run the function yet.
    cluster.kill(1);
    for node in [2, 3] {
        assert_eq!(identity(node), original);
        assert!(run(node, "").contains("\nlater 1\n"), "the monotonic clock went backwards");
    }
    cluster.kill(2);
    cluster.kill(3);
    let is_down = |node| cluster.ready(node).is_none();
    wait_for("all nodes are down", WAIT_TIMEOUT, || (1..=3).all(is_down).then_some(()));
    cluster.restart();
    for node in 1..=3 {
        assert_eq!(identity(node), original);
        assert!(run(node, "").contains("\nlater 1\n"), "the monotonic clock went backwards");
    }
    wait_for("the state is available", WAIT_TIMEOUT, || {
        (alice.request(1, "GET /v1/state/alice/initializations", b"").status == 200).then_some(())
    });
    assert_eq!(value(&alice, "initializations"), "s");
}
