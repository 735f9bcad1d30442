//! Under the limits of a shared machine, a node either works or names the limit.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use faasm_testkit::commands::{binary, succeeds};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::start_limited;

/// The smallest limit on file size with which a node starts.
const FILE_SIZE: u64 = 32 << 20;
/// The exit code of a local failure.
const LOCAL: i32 = 125;
const SPINNING_MODULE: &str =
    r#"(module (memory (export "memory") 1) (func (export "_start") (loop (br 0))))"#;

/// Builds a `faasm` command with a limit, which is given as an option of `prlimit`.
fn limited(limit: &str, dir: &Path) -> Command {
    let mut command = Command::new("prlimit");
    command.args([limit, "--core=0"]).arg(binary()).env("FAASM_DATA_DIR", dir);
    command
}

fn file_size_option() -> String {
    format!("--fsize={FILE_SIZE}")
}

#[track_caller]
fn assert_fails_naming(output: &Output, limit: &str) {
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(LOCAL), "{}: {message}", output.status);
    assert!(message.contains(limit), "{message}");
}

fn upload(cluster: &Processes, name_and_query: &str, module: &[u8]) {
    let response = cluster.request(1, &format!("PUT /v1/functions/alice/{name_and_query}"), module);
    assert_eq!(response.status, 200, "{}", response.text());
}

#[test]
fn a_node_does_not_start_if_its_logs_would_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    let limit = format!("--fsize={}", FILE_SIZE - 1);
    let output = limited(&limit, dir.path()).args(["node", "--bootstrap"]).output().unwrap();
    assert_fails_naming(&output, "ulimit -f");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "it should create nothing");
}

#[test]
fn a_durable_actor_runs_until_its_memory_exceeds_the_file_size() {
    let cluster = start_limited(&file_size_option());
    upload(&cluster, "probe?actor=durable", &guest_bytes("actors/probe"));
    let actor = cluster.actor("probe", "a");
    // This many pages make the actor map the file that holds the copy of its memory.
    assert_eq!(actor.ask("fill 2;add 1"), "1");
    let reply = actor.send("add 1;fill 32").text();
    assert!(reply.contains("FAASM_ELIMIT") && reply.contains("ulimit -f"), "{reply}");
    assert_eq!(actor.ask("add 1"), "2");
    assert_eq!(actor.ask("verify"), "2 MiB");
}

#[test]
fn a_durable_actor_that_is_too_large_to_wake_keeps_its_state() {
    let text = r#"(module (memory (export "memory") 513) (func (export "_start"))
        (func (export "_faasm_turn") (param i32) (result i32)
            (i32.store (i32.const 0x2000000) (i32.add (i32.load (i32.const 0x2000000)) (i32.const 1)))
            (i32.load (i32.const 0x2000000))))"#;
    let cluster = Processes::up(1);
    upload(&cluster, "large?actor=durable", &wat::parse_str(text).unwrap());
    let send = || cluster.faasm(&["invoke", "alice/large", "--actor", "a", "--input", "x"]);
    assert_eq!(send().status.code(), Some(1));

    cluster.run_ok(&["cluster", "down"]);
    succeeds(limited(&file_size_option(), cluster.dir()).args(["cluster", "up"]));
    let message = String::from_utf8(send().stderr).unwrap();
    assert!(message.contains("ulimit -f"), "{message}");

    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    assert_eq!(send().status.code(), Some(2));
}

#[test]
fn a_write_beyond_the_file_size_is_rejected_and_blocks_nothing() {
    let cluster = start_limited(&file_size_option());
    let write = |query: &str| cluster.request(1, &format!("PUT /v1/state/alice/key{query}"), b"x");
    assert_eq!(write("").status, 201);
    let response = write(&format!("?offset={FILE_SIZE}"));
    assert_eq!(response.status, 403, "{}", response.text());
    assert!(response.text().contains("ulimit -f"), "{}", response.text());
    assert_eq!(write("?offset=1").status, 200);
    assert_eq!(cluster.request(1, "GET /v1/state/alice/key", b"").text(), "xx");
}

#[test]
fn a_backup_beyond_the_file_size_fails_and_keeps_the_previous_one() {
    let cluster = Processes::up(1);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    std::fs::write(&path, "previous").unwrap();
    let output = limited("--fsize=16", cluster.dir()).arg("backup").arg(&path).output().unwrap();
    assert_fails_naming(&output, "ulimit -f");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "previous");
}

#[test]
fn a_node_does_not_start_with_too_few_threads() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("setpriv");
    if rustix::process::getuid().is_root() {
        // The limit applies to neither the real user root nor these capabilities.
        command.args(["--ruid=65533", "--bounding-set=-sys_admin,-sys_resource"]);
        // This keeps root's permissions in `access`, with which the node checks its directory.
        command.arg("--securebits=+no_setuid_fixup");
    }
    command.args(["prlimit", "--nproc=8"]).arg(binary());
    command.args(["node", "--bootstrap", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"]);
    let output = command.arg("--data-dir").arg(dir.path()).output().unwrap();
    assert_fails_naming(&output, "ulimit -u");
}

#[test]
fn a_node_logs_that_its_cpu_time_is_used_up() {
    let cluster = start_limited("--cpu=3");
    upload(&cluster, "spin", &wat::parse_str(SPINNING_MODULE).unwrap());
    assert!(!cluster.faasm(&["invoke", "alice/spin"]).status.success());
    wait_for("the node stops with the cause", WAIT_TIMEOUT, || {
        let log = std::fs::read_to_string(cluster.dir().join("n1/node.log")).unwrap();
        log.contains("node n1 stopped: the process has used up its CPU time").then_some(())
    });
}

#[test]
fn a_temporary_node_says_that_its_cpu_time_is_used_up() {
    let dir = tempfile::tempdir().unwrap();
    let module = dir.path().join("spin.wasm");
    std::fs::write(&module, wat::parse_str(SPINNING_MODULE).unwrap()).unwrap();
    let mut command = limited("--cpu=3", dir.path());
    let output = command.args(["run", "--temporary"]).arg(&module).output().unwrap();
    assert_fails_naming(&output, "ulimit -t");
}

#[test]
fn calls_wait_for_each_other_under_a_limit_on_writable_memory() {
    let cluster = start_limited(&format!("--data={}", 2_u64 << 30));
    let log = std::fs::read_to_string(cluster.dir().join("n1/node.log")).unwrap();
    assert!(log.contains("limited to 2048 MiB"), "{log}");
    cluster.must_upload(1, "fan", "");
    cluster.must_upload(1, "sleep", "");
    assert_eq!(cluster.invoke(1, "fan", "arg=sleep&arg=20&arg=20", b"").text(), "20");
}

#[test]
fn a_node_works_with_a_small_stack() {
    let cluster = start_limited("--stack=65536");
    cluster.must_upload(1, "echo", "");
    assert_eq!(cluster.invoke(1, "echo", "", b"hello").text(), "hello");
}

#[test]
fn a_temporary_node_has_only_the_requested_workers() {
    let mut command = Command::new(binary());
    command.args(["node", "--temporary"]).env("FAASM_TEMPORARY_WORKERS", "1");
    command.env("FAASM_TEST_EXECUTORS", "4").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut node = command.spawn().unwrap();
    BufReader::new(node.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.id())).unwrap();
    let name = |task: std::fs::DirEntry| std::fs::read_to_string(task.path().join("comm")).ok();
    let names: Vec<String> = tasks.flatten().filter_map(name).collect();
    // This closes its stdin.
    assert!(node.wait().unwrap().success());
    for pool in ["faasm-guest", "faasm-data", "faasm-http"] {
        assert_eq!(names.iter().filter(|name| name.trim() == pool).count(), 1, "{names:?}");
    }
}

#[test]
fn cluster_up_names_the_limits_that_its_nodes_inherit() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = limited(&file_size_option(), dir.path());
    let output = command.args(["cluster", "up", "--nodes", "1"]).output().unwrap();
    let _cluster = Processes::of(dir);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("the nodes inherit a limit on file size (ulimit -f);"), "{message}");
}
