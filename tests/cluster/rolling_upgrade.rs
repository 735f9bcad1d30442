//! The cluster version, with nodes that claim the protocol ranges of successive builds.

use std::process::{Command, Output};

use faasm::api::upgrade::UpgradeView;
use faasm::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

const OLD: (u16, u16) = (PROTOCOL_MAX, PROTOCOL_MAX);
const NEW: (u16, u16) = (PROTOCOL_MAX, PROTOCOL_MAX + 1);
const NEXT: (u16, u16) = (PROTOCOL_MAX + 1, PROTOCOL_MAX + 2);

fn run_as(mut command: Command, (min, max): (u16, u16)) -> Output {
    command.env("FAASM_TEST_PROTOCOL", format!("{min}-{max}")).output().expect("faasm should start")
}

fn stop(cluster: &Processes, node: usize) {
    let pid = cluster.pid(node);
    cluster.signal(node, Signal::TERM);
    wait_for("the node to exit", WAIT_TIMEOUT, || rustix::process::test_kill_process(pid).err());
}

fn restart_as(cluster: &Processes, node: usize, build: (u16, u16)) {
    stop(cluster, node);
    let output = run_as(cluster.command(&["cluster", "up"]), build);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn status(cluster: &Processes) -> UpgradeView {
    serde_json::from_str(&cluster.run_ok(&["upgrade", "status", "--json"])).expect("valid JSON")
}

#[track_caller]
fn assert_fails(output: &Output, expected: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(expected), "{error}");
}

fn join_as(cluster: &Processes, build: (u16, u16)) -> Output {
    let (token, dir) = (cluster.run_ok(&["nodes", "token"]), cluster.dir().join("joiner"));
    let mut join = cluster.command(&["node", "--join", cluster.base(1), "--token", token.trim()]);
    join.args(["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--data-dir"]).arg(dir);
    run_as(join, build)
}

#[test]
fn the_previous_build_works_until_the_upgrade_is_finalized() {
    let cluster = Processes::up(2);
    assert_eq!(status(&cluster).cluster_version, PROTOCOL_MAX);
    assert_fails(&join_as(&cluster, NEXT), "first upgrade all nodes");

    restart_as(&cluster, 2, NEW);
    assert_eq!(status(&cluster).nodes[1].negotiated, Some(PROTOCOL_MAX));
    let lagging = format!("n1 supports only {PROTOCOL_MIN} to {PROTOCOL_MAX}");
    assert_fails(&cluster.faasm(&["upgrade", "finalize"]), &lagging);
    restart_as(&cluster, 1, NEW);
    let upgraded = status(&cluster);
    assert_eq!((upgraded.cluster_version, upgraded.obstacles), (PROTOCOL_MAX, Vec::new()));

    restart_as(&cluster, 2, OLD);
    assert_fails(&cluster.faasm(&["upgrade", "finalize"]), "n2 supports only");
    restart_as(&cluster, 2, NEW);
    assert!(cluster.run_ok(&["upgrade", "finalize"]).contains("Raised the cluster version"));
    assert_eq!(status(&cluster).cluster_version, PROTOCOL_MAX + 1);

    assert_fails(&join_as(&cluster, OLD), "use a newer build");
    assert_eq!(status(&cluster).nodes.len(), 2, "a rejected node does not become a member");
    let marker = cluster.dir().join("n2/cluster-version");
    let raised = format!("{}\n", PROTOCOL_MAX + 1);
    wait_for("n2 to record the version", WAIT_TIMEOUT, || {
        std::fs::read_to_string(&marker).ok().filter(|text| *text == raised)
    });
    stop(&cluster, 2);
    assert_fails(&run_as(cluster.command(&["cluster", "up"]), OLD), "use a newer build");

    // As after a crash between the log entry and the marker: the log stops the old build too.
    std::fs::write(&marker, format!("{PROTOCOL_MAX}\n")).expect("the marker is writable");
    assert_fails(&run_as(cluster.command(&["cluster", "up"]), OLD), "use a newer build");
}
