//! The data directory and the backup in `v3.tar.xz`: a scoped token, an endpoint with two versions,
//! snapshots and a stored secret, an MPI program, a durable call and a paused schedule.

use faasm::api::calls::SchedulesView;
use faasm_testkit::client::agent;
use faasm_testkit::processes::Processes;

use super::archive::{UpgradedCluster, unpack};
use super::{NODES, assert_retention, get, user};

const ARCHIVE: &str = "v3.tar.xz";
/// A token of dave whose scope is to invoke `dave/sampler`.
const SCOPED_TOKEN: &str = "faasm_09ffe6c75f77446a560db44a1ed20e55d0995d78f09dad3211b2bf695dceb549";
const COMPLETED_CALL: &str = "fcedbd1aedf72ada5350eb6a4843b38f";
/// The start of the day on which the call's record expires.
const CALL_EXPIRES: &str = "2027-12-27T00:00:00Z";
/// Depends on a thread, a file behind a link, a value, a variable and an inline secret.
const SAMPLER_OUTPUT: &str = "144|a note|hello|fast|inline";

fn assert_token_keeps_its_scope(cluster: &Processes, node: usize) {
    let dave = user(cluster, "dave", SCOPED_TOKEN);
    let response = dave.invoke(node, "sampler", "", b"");
    assert_eq!((response.status, &*response.text()), (200, SAMPLER_OUTPUT), "n{node}");

    let read_value = "GET /v1/state/dave/greeting";
    assert_eq!(dave.request(node, read_value, b"").status, 403, "n{node}");
    assert_eq!(get(&cluster.admin(), node, read_value), b"hello", "n{node}");
}

/// The response has a number from the snapshot, the version's variable `MODE` and a stored secret.
fn assert_public_endpoint_responds(cluster: &Processes, node: usize, mode: &str) {
    let (_, readiness) = cluster.ready(node).expect("the node should respond");
    let base = readiness.web.expect("the node should have a web listener");
    let url = format!("{base}/dave/greeter");
    let mut response = agent().get(url).call().expect("the web listener should respond");
    let body = response.body_mut().read_to_string().expect("the body should be text");
    let expected = format!("42|{mode}|opensesame");
    assert_eq!((response.status().as_u16(), body), (200, expected), "n{node}");
}

fn assert_call_output_is_retained(cluster: &Processes, node: usize) {
    assert_retention((&cluster.admin(), node), COMPLETED_CALL, CALL_EXPIRES, || {
        let request = format!("GET /v1/calls/{COMPLETED_CALL}/output");
        assert_eq!(get(&cluster.admin(), node, &request), b"kept output", "n{node}");
    });
}

fn assert_schedule_is_paused(cluster: &Processes, node: usize) {
    let view: SchedulesView = cluster.admin().request(node, "GET /v1/schedules", b"").json();
    let found: Vec<_> =
        view.schedules.iter().map(|it| (&*it.schedule, &*it.cron, it.paused)).collect();
    assert_eq!(found, [("dave/paused", "@daily", true)], "n{node}");
}

fn assert_contents_on_every_node(cluster: &Processes, greeter_mode: &str) {
    for node in NODES {
        assert_token_keeps_its_scope(cluster, node);
        assert_public_endpoint_responds(cluster, node, greeter_mode);
        assert_call_output_is_retained(cluster, node);
        assert_schedule_is_paused(cluster, node);
    }
}

/// Checks all contents, then rolls the endpoint back and checks them again after a restart.
fn exercise(cluster: &Processes) {
    assert_eq!(cluster.run_ok(&["invoke", "dave/sampler"]), SAMPLER_OUTPUT);
    assert_contents_on_every_node(cluster, "second");
    // This program uses one-sided communication and MPI-IO.
    assert_eq!(cluster.run_ok(&["mpirun", "-n", "6", "dave/windows"]).trim_end(), "ok");

    cluster.run_ok(&["rollback", "dave/greeter"]);
    assert_public_endpoint_responds(cluster, 1, "first");

    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    assert_contents_on_every_node(cluster, "first");
}

#[test]
fn data_directory_is_complete_and_usable() {
    let cluster = UpgradedCluster::start(ARCHIVE);
    exercise(&cluster);
}

#[test]
fn restored_backup_is_complete_and_usable() {
    let dir = unpack(ARCHIVE, &["v3.backup", "backup.key"]);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let cluster = Processes::up(NODES.count());
    cluster.run_ok(&["restore", &path("v3.backup"), "--key-file", &path("backup.key")]);
    exercise(&cluster);
}
