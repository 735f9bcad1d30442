//! The contents of `v4.tar.xz`: durable actors, an overdue alarm, a large value, a suspended job and
//! an object file. The nodes were killed, so the data directory has logs to replay.

use std::fs;

use faasm::api::calls::CallView;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::archive::{UpgradedCluster, unpack};
use super::{NODES, get};

const ARCHIVE: &str = "v4.tar.xz";
/// An actor that adds the number in each message to its total, and replies with the total.
const ACTOR_FUNCTION: &str = "erin/ledger";
/// A job of 200 steps, whose rank 0 logs each step to stdout and to `steps.log`.
const SUSPENDED_JOB: &str = "65a9d8be688680a36bbd1e3546c8ba0a";

fn add(cluster: &Processes, node: usize, actor: &str, amount: &str) -> String {
    let reply =
        cluster.try_run(node, &["invoke", ACTOR_FUNCTION, "--actor", actor, "--input", amount]);
    reply.unwrap_or_else(|error| panic!("n{node}, actor {actor}: {error:?}"))
}

/// Checks what both the data directory and the backup contain.
fn assert_contents_on_every_node(cluster: &Processes, total_of_a: &str) {
    wait_for("the overdue alarm has fired", WAIT_TIMEOUT, || {
        (add(cluster, 1, "c", "0") != "0").then_some(())
    });
    for node in NODES {
        for (actor, total) in [("a", total_of_a), ("b", "3"), ("c", "1000")] {
            assert_eq!(add(cluster, node, actor, "0"), total, "n{node}, actor {actor}");
        }
        let large = get(&cluster.admin(), node, "GET /v1/state/erin/large");
        assert!(large == vec![b'z'; 300_000], "n{node}: {} bytes", large.len());
    }
}

/// Checks the common contents, then changes an actor and checks them again after a restart.
fn exercise(cluster: &Processes) {
    assert_contents_on_every_node(cluster, "12");
    assert_eq!(add(cluster, 2, "a", "5"), "17");
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    assert_contents_on_every_node(cluster, "17");
}

#[test]
fn data_directory_is_complete_and_usable() {
    let cluster = UpgradedCluster::start(ARCHIVE);
    assert_eq!(add(&cluster, 1, "late", "0"), "20");
    exercise(&cluster);
    assert_eq!(add(&cluster, 3, "late", "0"), "20");
}

#[test]
fn suspended_job_continues_from_its_checkpoint() {
    let cluster = UpgradedCluster::start(ARCHIVE);
    let saved = tempfile::tempdir().expect("a directory should be created");
    let directory = saved.path().display().to_string();
    let printed = cluster.run_ok(&["resume", SUSPENDED_JOB, "--save", &directory]);
    // The checkpoint was taken after step 151.
    let remaining: String = (152..200).map(|step| format!("step {step}\n")).collect();
    assert_eq!(printed, remaining);

    let log = fs::read_to_string(saved.path().join("steps.log")).expect("the log should be saved");
    let steps: Vec<_> = log.lines().map(|line| line.split(' ').next()?.parse().ok()).collect();
    assert_eq!(steps, (0..200).map(Some).collect::<Vec<Option<u32>>>());
    assert_eq!(log.lines().last(), Some("199 323379"));
}

#[test]
fn restored_backup_is_complete_and_usable() {
    let dir = unpack(ARCHIVE, &["v4.backup", "backup.key"]);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let cluster = Processes::up(NODES.count());
    cluster.run_ok(&["restore", &path("v4.backup"), "--key-file", &path("backup.key")]);
    exercise(&cluster);

    let late_actor = format!("GET /v1/actors/{ACTOR_FUNCTION}?actor=late");
    assert_eq!(cluster.admin().request(1, &late_actor, b"").status, 404);
    // A backup has the record of a job, but not its checkpoints.
    let job: CallView =
        cluster.admin().request(1, &format!("GET /v1/calls/{SUSPENDED_JOB}"), b"").json();
    assert_eq!(job.error.map(|error| error.code).as_deref(), Some("FAASM_EHOSTLOST"));
}

#[test]
fn object_file_links_with_a_new_source() {
    let dir = unpack(ARCHIVE, &["width.o"]);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let source = "long width(void);\nint main(void) { return (int)width(); }\n";
    fs::write(path("main.c"), source).expect("the source should be written");
    let cluster = Processes::up(1);
    let mut link =
        cluster.command(&["cc", &path("main.c"), &path("width.o"), "-o", &path("width.wasm")]);
    faasm_testkit::commands::succeeds(link.env_remove("FAASM_ABI"));
    cluster.run_ok(&["upload", "alice/width", &path("width.wasm")]);
    let response = cluster.invoke(1, "width", "", b"");
    assert_eq!(
        (response.status, response.header("faasm-result")),
        (200, "4"),
        "{}",
        response.text()
    );
}
