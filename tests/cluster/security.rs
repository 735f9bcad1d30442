//! What protects a node from web pages and from other users of its machine.

use std::fs::Permissions;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::{Command, Stdio};

use faasm_testkit::client::{HttpRequest, agent};
use faasm_testkit::commands::binary;
use faasm_testkit::processes::Processes;

#[test]
fn a_temporary_node_requires_its_token_and_keeps_it_private() {
    let mut command = Command::new(binary());
    command.args(["node", "--temporary"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut node = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(node.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let ready: serde_json::Value = serde_json::from_str(&line).unwrap();
    let field = |name: &str| ready[name].as_str().unwrap();
    let status = |line: &str, headers: &[(&str, &str)]| {
        HttpRequest::new(line, b"", headers).send(&agent(), field("url")).unwrap().status
    };
    let bearer = format!("Bearer {}", field("token"));
    for line in ["GET /v1/functions", "GET /v1/users", "GET /metrics", "PUT /v1/users/eve"] {
        assert_eq!(status(line, &[]), 401, "{line}");
        assert_eq!(status(line, &[("authorization", &bearer)]), 200, "{line}");
    }
    assert_eq!(status("GET /", &[]), 200, "the web UI should open, and ask for the token");
    assert_eq!(std::fs::metadata(field("data_dir")).unwrap().mode() & 0o777, 0o700);
    drop(node.stdin.take());
    assert!(node.wait().unwrap().success());
}

/// The lines that `faasm cluster up` prints on stderr for a running cluster.
fn open_mode_warnings(cluster: &Processes) -> Vec<String> {
    let output = cluster.faasm(&["cluster", "up"]);
    assert!(output.status.success(), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stdout).contains("account"), "{output:?}");
    String::from_utf8_lossy(&output.stderr).lines().map(str::to_owned).collect()
}

#[test]
fn cluster_up_warns_of_other_accounts_until_its_advice_is_followed() {
    let cluster = Processes::up(1);
    let warnings = open_mode_warnings(&cluster);
    let [warning] = &warnings[..] else { panic!("expected one line: {warnings:?}") };
    assert!(warning.contains("every account on this machine"), "{warning}");
    let advice: Vec<&str> = warning.split('`').nth(1).unwrap().split(' ').skip(1).collect();
    cluster.run_ok(&advice);
    assert_eq!(cluster.request(1, "GET /v1/functions", b"").status, 401);
    assert_eq!(open_mode_warnings(&cluster), [""; 0]);
}

#[test]
fn with_require_token_a_cluster_is_never_open() {
    let cluster = Processes::with_options(1, "gateway.require_token = true");
    assert_eq!(cluster.request(1, "GET /v1/functions", b"").status, 401);
    assert_eq!(open_mode_warnings(&cluster), [""; 0]);
    let revocation = cluster.faasm(&["user", "token", "admin", "--all"]);
    assert!(String::from_utf8_lossy(&revocation.stderr).contains("create another"));
}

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
