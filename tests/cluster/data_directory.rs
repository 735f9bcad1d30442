//! A node does not start with a data directory that it would damage, and changes nothing in it.

mod new_files;
mod permissions;
mod raft_log;
mod stores;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use faasm_testkit::commands::binary;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::wait::WAIT_TIMEOUT;

const FREE_PORTS: [&str; 4] = ["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"];

/// The hash of every file below `dir`, and `None` for each directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<blake3::Hash>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(contents(&path));
            all.insert(path, None);
        } else {
            all.insert(path.clone(), Some(blake3::hash(&fs::read(&path).unwrap())));
        }
    }
    all
}

/// A command that is killed if it starts a node that does not exit. `wrapper` runs the binary.
fn faasm(wrapper: &[&str], args: &[&str], dir: &Path) -> Command {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", &WAIT_TIMEOUT.as_secs().to_string()]).args(wrapper);
    command.arg(binary()).args(args).arg("--data-dir").arg(dir);
    for name in ["FAASM_CLUSTER", "FAASM_TOKEN", "FAASM_CA"] {
        command.env_remove(name);
    }
    command
}

/// Runs a command that must fail with all these texts, and must not change `dir`.
#[track_caller]
fn assert_fails(mut command: Command, dir: &Path, expected: &[&str]) {
    let before = contents(dir);
    let output = command.output().expect("the command should start");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{command:?}: {error}");
    for text in expected {
        assert!(error.contains(text), "`{text}` is missing from: {error}");
    }
    assert_eq!(contents(dir), before, "{command:?} changed the directory");
}

#[track_caller]
fn assert_does_not_start(dir: &Path, expected: &[&str]) {
    assert_fails(faasm(&[], &["node"], dir), dir, expected);
}

fn create_value(cluster: &ElasticCluster) {
    let response = cluster.try_request(&cluster.base("n1"), "PUT /v1/state/alice/value", b"kept");
    assert_eq!(response.expect("the node should respond").status, 201);
}

/// A stopped node with a function and a value.
fn stopped_node() -> ElasticCluster {
    let cluster = ElasticCluster::bootstrap();
    cluster.request("n1", "PUT /v1/functions/alice/echo", &guest_bytes("echo"));
    create_value(&cluster);
    cluster.stop("n1");
    cluster
}

fn assert_starts_with_its_data(cluster: &ElasticCluster) {
    cluster.start("n1", &[]);
    assert_eq!(cluster.request("n1", "GET /v1/state/alice/value", b"").body, b"kept");
    assert_eq!(cluster.request("n1", "POST /v1/functions/alice/echo/invoke", b"hi").body, b"hi");
}
