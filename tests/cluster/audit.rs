//! The audit log has the changes of every node, survives the loss of one, and withstands a flood.

use faasm::api::audit::AuditView;
use faasm::wire::consensus::audit::{AuditEvent, AuditOutcome};
use faasm::wire::consensus::members::TokenHash;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

const FLOOD: u64 = 200;

fn events(cluster: &Processes, node: usize, query: &str) -> Vec<AuditEvent> {
    cluster.admin().request(node, &format!("GET /v1/audit?{query}"), b"").json::<AuditView>().events
}

#[test]
fn changes_and_rejections_are_recorded_for_the_whole_cluster() {
    let cluster = Processes::with_options(3, "[consensus]\nsnapshot_after = 8");
    let alice = cluster.add_user("alice", &[]);
    assert_eq!(alice.request(3, "PUT /v1/secrets/alice/db", b"hunter2").status, 200);
    assert_eq!(alice.request(3, "PUT /v1/state/alice/key", b"data plane").status / 100, 2);
    assert_eq!(alice.request(3, "DELETE /v1/functions/alice/none", b"").status, 404);
    assert_eq!(alice.request(3, "PUT /v1/users/eve?role=admin", b"").status, 403);
    assert_eq!(alice.request(3, "GET /v1/audit", b"").status, 403);
    let own = wait_for("n1 shows the failures on n3", WAIT_TIMEOUT, || {
        Some(events(&cluster, 1, "user=alice")).filter(|events| events.len() >= 4)
    });
    let summary: Vec<_> = own
        .iter()
        .map(|event| (&*event.action, &*event.target, &*event.detail, event.outcome))
        .collect();
    let expected = [
        ("secret.set", "alice/db", "", AuditOutcome::Ok),
        ("function.delete", "alice/none", "", AuditOutcome::Failed),
        ("user.add", "eve", "role=admin", AuditOutcome::Denied),
        ("auth.forbidden", "GET /v1/audit", "", AuditOutcome::Denied),
    ];
    assert_eq!(summary, expected);
    let token = TokenHash::of(&alice.token).short_id();
    assert_eq!((&own[0].token, &*own[0].address, &*own[0].node), (&token, "127.0.0.1", "n3"));

    let commit_index = || cluster.metric(2, "faasm_consensus_commit_index", "").unwrap();
    let before = commit_index();
    for n in 0..FLOOD {
        let stranger = User { cluster: &cluster, name: String::new(), token: format!("faasm_{n}") };
        assert_eq!(stranger.request(2, "DELETE /v1/users/alice", b"").status, 401);
    }
    wait_for("every rejection is counted", WAIT_TIMEOUT, || {
        let rejections = events(&cluster, 2, "action=auth.rejected&limit=1000");
        (rejections.iter().map(|event| event.count).sum::<u64>() == FLOOD).then_some(())
    });
    assert!(commit_index() - before < FLOOD as f64 / 4.0, "rejections should be aggregated");

    // The event of an acknowledged change does not depend on the node that served it.
    assert_eq!(alice.request(3, "DELETE /v1/secrets/alice/db", b"").status, 200);
    cluster.kill(3);
    wait_for("n1 shows the last change", WAIT_TIMEOUT, || {
        events(&cluster, 1, "action=secret.delete").pop()
    });
    let all = events(&cluster, 1, "user=alice");
    wait_for("n3 is down", WAIT_TIMEOUT, || cluster.try_request(3, "GET /healthz", b"").err());
    cluster.restart();
    assert_eq!(events(&cluster, 3, "user=alice"), all);
    let table =
        cluster.run_ok(&["audit", "--action", "user.add", "--outcome", "ok", "--since", "1h"]);
    assert!(table.lines().count() == 2 && table.contains(&format!("token={token}")), "{table}");
    let json = cluster.run_ok(&["audit", "--all", "--json"]);
    assert!(!json.contains("hunter2") && !json.contains(&alice.token));
}
