//! A node works within a limit on its address space (`ulimit -v`).

use std::path::Path;
use std::process::Command;

use faasm_testkit::commands::{binary, succeeds};
use faasm_testkit::guests::{guest, guest_bytes};
use faasm_testkit::processes::Processes;

/// Builds a `faasm` command whose processes have this many GiB of address space.
fn limited(gib: u64, dir: &Path) -> Command {
    let mut command = Command::new("prlimit");
    command.arg(format!("--as={}", gib << 30)).arg(binary()).env("FAASM_DATA_DIR", dir);
    command
}

/// Starts a node with space for seven instances of 256 MiB, which is less than one full memory.
fn start_small_node() -> Processes {
    let dir = tempfile::tempdir().unwrap();
    succeeds(limited(4, dir.path()).args(["cluster", "up", "--nodes", "1"]));
    Processes::of(dir)
}

fn upload(cluster: &Processes, name_and_options: &str, module: &[u8]) {
    let response =
        cluster.request(1, &format!("PUT /v1/functions/alice/{name_and_options}"), module);
    assert_eq!(response.status, 200, "{}", response.text());
}

#[test]
fn a_temporary_node_runs_a_function_in_512_gib() {
    let dir = tempfile::tempdir().unwrap();
    let module = dir.path().join("empty.wasm");
    let text = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;
    std::fs::write(&module, wat::parse_str(text).unwrap()).unwrap();
    succeeds(limited(512, dir.path()).args(["run", "--temporary"]).arg(&module).current_dir(&dir));
}

#[test]
fn a_node_in_4_gib_runs_more_calls_and_actors_than_fit_and_threads_and_jobs() {
    let cluster = start_small_node();
    let log = std::fs::read_to_string(cluster.dir().join("n1/node.log")).unwrap();
    assert!(log.contains("limited to 4096 MiB, so the node has no instance pools"), "{log}");
    assert!(!log.contains("vm.max_map_count allows fewer"), "it should name one limit: {log}");

    cluster.must_upload(1, "fan", "");
    cluster.must_upload(1, "sleep", "");
    assert_eq!(cluster.invoke(1, "fan", "arg=sleep&arg=30&arg=20", b"").text(), "30");

    upload(&cluster, "threads?output=stdout", &guest_bytes("threads/shared_sum"));
    assert_eq!(cluster.invoke(1, "threads", "", b"").text().trim(), "4000000");

    cluster.run_ok(&["mpirun", "-n", "4", guest("mpi/ring").to_str().unwrap()]);

    upload(&cluster, "probe?actor=durable", &guest_bytes("actors/probe"));
    for (key, total) in [("a", "1"), ("b", "1"), ("c", "1"), ("d", "1"), ("a", "2")] {
        assert_eq!(cluster.actor("probe", key).ask("add 1"), total);
    }
}

#[test]
fn smaller_memories_stacks_and_heaps_confine_a_guest() {
    let cluster = start_small_node();
    let grow = |pages: u32| {
        format!(
            "(if (i32.lt_s (memory.grow (i32.const {pages})) (i32.const 0)) (then unreachable))"
        )
    };
    let store = |address: u32| format!("(i32.store (i32.const {address}) (i32.const 1))");
    let throw_repeatedly = "(local $count i32) (loop $again
        (block $caught (try_table (catch_all $caught) (throw $error)))
        (local.set $count (i32.add (local.get $count) (i32.const 1)))
        (br_if $again (i32.lt_u (local.get $count) (i32.const 1000))))";
    for (body, expected_error) in [
        (grow(4095) + &store((256 << 20) - 4), None),
        (grow(4096), Some("ulimit -v")),
        (grow(4095) + &store(256 << 20), Some("out of bounds")),
        (store(3 << 30), Some("out of bounds")),
        ("(call $start)".to_owned(), Some("native stack of 8388608 bytes")),
        (throw_repeatedly.to_owned(), None),
    ] {
        let text = format!(
            r#"(module (memory (export "memory") 1) (tag $error)
                 (func $start (export "_start") {body}))"#
        );
        upload(&cluster, "guest", &wat::parse_str(text).unwrap());
        let response = cluster.invoke(1, "guest", "", b"");
        match expected_error {
            None => assert_eq!(response.status, 200, "{body}: {}", response.text()),
            Some(error) => assert!(response.text().contains(error), "{body}: {}", response.text()),
        }
    }
}
