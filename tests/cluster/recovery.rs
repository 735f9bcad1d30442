//! `faasm recover`: two of three disks are lost.

use std::process::Output;

use faasm_testkit::commands::binary;
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

const ECHO: &str = r#"(module
  (import "faasm" "input_read" (func $read (param i32 i32) (result i32)))
  (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (drop (call $write (i32.const 0) (call $read (i32.const 0) (i32.const 1024))))))"#;

fn offline(cluster: &ElasticCluster, node: &str, args: &[&str]) -> Output {
    let mut command = std::process::Command::new(binary());
    command.args(args).arg("--data-dir").arg(cluster.directory(node));
    for name in ["FAASM_CLUSTER", "FAASM_TOKEN", "FAASM_CA"] {
        command.env_remove(name);
    }
    command.output().expect("faasm should start")
}

#[track_caller]
fn assert_fails(output: &Output, expected: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(expected), "{error}");
}

fn recover(cluster: &ElasticCluster, node: &str, option: &str) -> Value {
    let output = offline(cluster, node, &["recover", "--json", option]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("the report is JSON")
}

/// Stores one of everything, and returns the id of a durable call that is queued.
fn populate(cluster: &ElasticCluster) -> String {
    cluster.request(
        "n1",
        "PUT /v1/functions/alice/echo?retries=1",
        &wat::parse_str(ECHO).expect("valid WAT"),
    );
    for (line, body) in [
        ("PUT /v1/state/alice/key", "value"),
        ("PUT /v1/files/alice/file", "content"),
        ("PUT /v1/schedules/alice/yearly?function=echo&cron=@yearly", ""),
    ] {
        let response = cluster.try_request(&cluster.base("n1"), line, body.as_bytes()).expect(line);
        assert!(matches!(response.status, 200 | 201), "{line}: {}", response.text());
    }
    let line = "POST /v1/functions/alice/echo/invoke?in=10s";
    let queued = cluster.try_request(&cluster.base("n1"), line, b"queued").expect("n1 responds");
    queued.json::<Value>()["call"].as_str().expect("a call id").to_owned()
}

fn assert_serves(cluster: &ElasticCluster, node: &str, call: &str) {
    let get = |line: &str, body: &[u8]| {
        let response = wait_for(line, WAIT_TIMEOUT, || {
            cluster
                .try_request(&cluster.base(node), line, body)
                .ok()
                .filter(|reply| reply.status != 503)
        });
        assert!(matches!(response.status, 200 | 201), "{line}: {}", response.text());
        response.text()
    };
    assert_eq!(get("POST /v1/functions/alice/echo/invoke", b"hello"), "hello");
    assert_eq!(get("GET /v1/state/alice/key", b""), "value");
    assert_eq!(get("GET /v1/files/alice/file", b""), "content");
    get(&format!("GET /v1/calls/{call}?wait=20s"), b"");
    assert_eq!(get(&format!("GET /v1/calls/{call}/output"), b""), "queued");
    wait_for("the schedule", WAIT_TIMEOUT, || get("GET /v1/schedules", b"").find("yearly"));
    get(&format!("PUT /v1/state/alice/through-{node}"), b"new");
}

#[test]
fn a_follower_without_the_admin_token_rebuilds_the_cluster() {
    let cluster = ElasticCluster::bootstrap();
    let token = cluster.run_ok("n1", &["nodes", "token", "--uses", "4"]);
    cluster.join("n2", "n1", &token, &[]);
    cluster.join("n3", "n1", &token, &[]);
    cluster.run_ok("n2", &["upgrade", "wait"]);
    let call = populate(&cluster);
    assert_fails(&offline(&cluster, "n2", &["recover", "--yes"]), "in use by a running node");
    wait_for("n2 to have the module", WAIT_TIMEOUT, || {
        let mut blobs = std::fs::read_dir(cluster.directory("n2").join("blobs")).ok()?.flatten();
        blobs.find(|dir| std::fs::read_dir(dir.path()).is_ok_and(|mut all| all.next().is_some()))
    });
    cluster.kill("n1");
    cluster.kill("n3");

    let base = cluster.base("n2");
    let replace = ["--join", &base, "--token", &token, "--replace", "3"];
    let free = ["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"];
    let (status, log) = cluster.run_until_exit("replacement", &[&replace[..], &free].concat());
    assert!(!status.success() && log.contains("faasm recover") && !log.contains("is up"), "{log}");
    cluster.kill("n2");

    assert_fails(&offline(&cluster, "n2", &["recover"]), "was not confirmed");
    let plan = recover(&cluster, "n2", "--dry-run");
    assert_eq!((&plan["needed"], &plan["recovered"]), (&true.into(), &false.into()));
    assert_eq!(plan["shards"]["in_sync"].as_array().map(Vec::len), Some(128), "{plan}");
    assert_eq!(plan["incomplete_functions"], Value::Array(Vec::new()));
    assert_eq!(recover(&cluster, "n2", "--yes")["recovered"], true);
    assert_eq!(recover(&cluster, "n2", "--yes")["needed"], false);

    cluster.start("n2", &[]);
    assert_serves(&cluster, "n2", &call);
    // This authenticates with the admin token that the recovery created.
    let users = offline(&cluster, "n2", &["user", "ls"]);
    assert!(users.status.success(), "{}", String::from_utf8_lossy(&users.stderr));
    // On the same address, it could take a port that n1 or n3 needs below.
    let elsewhere = ["--http", "127.0.0.2:0", "--quic", "127.0.0.2:0"];
    assert_eq!(cluster.join("n4", "n2", &token, &elsewhere), "n4");
    assert_serves(&cluster, "n4", &call);

    cluster.kill("n2");
    cluster.start("n2", &[]);
    for old in ["n1", "n3"] {
        let (_, log) = cluster.run_until_exit(old, &[]);
        assert!(log.contains("was removed from the cluster"), "{log}");
    }
}
