//! What protects a node from web pages and from other users of its machine.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use faasm_testkit::processes::Processes;

#[test]
fn open_mode_serves_only_requests_that_are_addressed_to_this_machine() {
    let cluster = Processes::up(1);
    let status = |host: &str, line: &str| {
        cluster.try_request_with(1, line, b"", &[("host", host)]).expect("a response").status
    };
    for line in ["GET /v1/users", "GET /metrics", "PUT /v1/state/alice/key"] {
        assert_eq!(status("other.example", line), 401, "{line}");
    }
    assert_eq!(status("localhost:7001", "GET /v1/users"), 200);
    assert_eq!(status("other.example", "GET /healthz"), 200);

    let options = cluster.dir().join("hosts.toml");
    let up_with = |hosts: &str| {
        std::fs::write(&options, format!("[gateway]\nallowed_hosts = [{hosts:?}]")).unwrap();
        cluster.faasm(&["cluster", "up", "--options", options.to_str().unwrap()])
    };
    cluster.run_ok(&["cluster", "down"]);
    let error = String::from_utf8_lossy(&up_with("http://faasm.test").stderr).into_owned();
    assert!(error.contains("gateway.allowed_hosts"), "{error}");
    assert!(up_with("faasm.test").status.success());
    assert_eq!(status("faasm.test:8080", "GET /v1/users"), 200);
    assert_eq!(status("other.example", "GET /v1/users"), 401);
}

#[test]
fn existing_data_directories_are_made_private() {
    let cluster = Processes::up(1);
    let dirs = ["", "n1", "n1/raft", "n1/state", "n1/blobs"].map(|dir| cluster.dir().join(dir));
    let modes =
        || dirs.each_ref().map(|dir| format!("{:o}", dir.metadata().unwrap().mode() & 0o777));
    assert_eq!(modes(), ["700"; 5]);
    cluster.run_ok(&["cluster", "down"]);
    for dir in &dirs {
        std::fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
    }
    cluster.restart();
    assert_eq!(modes(), ["700"; 5]);
}
