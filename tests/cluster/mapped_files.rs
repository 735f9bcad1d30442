//! Files that functions map copy-on-write. The oracle is the same program on Linux, whose commands
//! `tests/guests/mappings/commands.h` describes.

#[path = "mapped_files/images.rs"]
mod images;

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use faasm_testkit::client::Response;
use faasm_testkit::guests::{guest, guest_bytes};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_until;
use tempfile::TempDir;

const PROGRAM: &str = "mappings/program";
const MIB: u64 = 1 << 20;

/// What a script prints on Linux, in an empty directory.
fn on_linux(script: &str) -> String {
    static BUILD: LazyLock<TempDir> = LazyLock::new(|| {
        let build = tempfile::tempdir().unwrap();
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/guests/mappings/program.c");
        let status = Command::new("cc").args(["-O1", source]).current_dir(&build).status();
        assert!(status.unwrap().success());
        build
    });
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(BUILD.path().join("a.out"));
    let output = command.arg(script).current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn upload_guest(cluster: &Processes, (name, source): (&str, &str), options: &[&str]) {
    let (function, module) = (format!("alice/{name}"), guest(source));
    let upload = ["upload", &function, module.to_str().unwrap(), "--output=stdout"];
    cluster.run_ok(&[&upload, options].concat());
}

fn upload(cluster: &Processes, name: &str, options: &[&str]) {
    upload_guest(cluster, (name, PROGRAM), options);
}

fn query(script: &str) -> String {
    format!("arg={}", script.replace(' ', "%20").replace(';', "%3B"))
}

fn try_run(cluster: &Processes, name: &str, script: &str) -> Response {
    cluster.invoke(1, name, &format!("fail=status&{}", query(script)), b"")
}

#[track_caller]
fn run(cluster: &Processes, name: &str, script: &str) -> String {
    let response = try_run(cluster, name, script);
    assert_eq!(response.status, 200, "{script}: {}", response.text());
    response.text()
}

/// Uploads the program so that what it prints goes to the log, which shows it before the call ends.
fn upload_logging(cluster: &Processes) {
    cluster.run_ok(&["upload", "alice/f", guest(PROGRAM).to_str().unwrap()]);
}

/// Starts a script that stays, and returns the id of its call once it has printed a line.
#[track_caller]
fn start_until_printed(cluster: &Processes, script: &str, expected: &str) -> String {
    let call = cluster.submit(1, "f", &query(&format!("{script}; sleep 200")), b"");
    let mut command = cluster.command(&["logs", "--follow", &call]);
    let mut logs = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(logs.stdout.take().unwrap()).read_line(&mut line).unwrap();
    logs.kill().unwrap();
    logs.wait().unwrap();
    assert_eq!(line, expected);
    call
}

fn wait_for_bytes(cluster: &Processes, (metric, label): (&str, &str), bytes: u64) {
    let is_reached = || cluster.metric(1, metric, label) == Some(bytes as f64);
    wait_until(&format!("{metric} {label} is {bytes}"), is_reached);
}

const USED: (&str, &str) = ("faasm_memory_budget_used_bytes", "\"mapped_files\"");
const UNUSED: (&str, &str) = ("faasm_mapped_files_unused_bytes", "");

#[test]
fn mappings_behave_as_on_linux() {
    let cluster = Processes::up(1);
    upload(&cluster, "f", &[]);
    for script in [
        "make a 3001 1; map 0 0 3001 a; map 1 0 3001 a; fill 0 5 700 9; sum 0 0 3004; sum 1 0 3004",
        "make a 3001 2; map 0 4 2000 a; map 1 128 2800 a; map 2 2048 300 a; sum 0 0 2000; \
         sum 1 0 2800; sum 2 0 300",
        "make a 3001 3; map 0 0 3001 a; unmap 0 100 900; unmap 0 2500 501; fill 0 1000 8 0; \
         anonymous 1 0 512; sum 0 0 100; sum 0 1000 1500; sum 1 0 512",
        "make a 3001 4; make b 64 5; map 0 0 3001 a; replace 0 64 200; read 0 1000 64 b; \
         sum 0 0 3001",
        "make a 3001 6; map 0 0 3001 a; make a 3001 7; map 1 0 3001 a; remove a; sum 0 0 3001; \
         sum 1 0 3001",
        "make a 1024 8; map 0 0 1024 a; unmap 0 0 1024; truncate a 500; truncate a 1024; \
         map 0 0 1024 a; sum 0 0 1024",
    ] {
        assert_eq!(run(&cluster, "f", script), on_linux(script), "{script}");
    }
}

/// Linux would raise `SIGBUS` for these accesses.
#[test]
fn a_truncation_changes_no_mapping_and_what_exceeds_the_file_is_zeros() {
    let cluster = Processes::up(1);
    upload(&cluster, "f", &[]);
    let script = "make a 1024 1; map 0 0 4096 a; truncate a 0; fill 0 3000 4 1; sum 0 0 4096";
    let copied =
        "make a 1024 1; anonymous 0 0 4096; read 0 0 1024 a; fill 0 3000 4 1; sum 0 0 4096";
    assert_eq!(run(&cluster, "f", script), on_linux(copied));
}

/// Linux would restore the file's contents.
#[test]
fn dropping_the_pages_of_a_writable_private_mapping_is_an_error() {
    let cluster = Processes::up(1);
    upload(&cluster, "f", &[]);
    let script = "make a 1024 1; map 0 0 1024 a; replace 0 64 64; drop 0 64 64; drop 0 128 4";
    assert_eq!(run(&cluster, "f", script), "dropped\nrejected\n");
}

#[test]
fn eight_readers_share_one_copy_which_the_node_keeps() {
    let cluster = Processes::up(1);
    upload_logging(&cluster);
    let read = "map 0 0 32768 a; sum 0 0 32768";
    let expected = on_linux(&format!("make a 32768 1; {read}"));
    run(&cluster, "f", "make a 32768 1; map 0 0 32768 a; fill 0 0 32768 7");
    wait_for_bytes(&cluster, UNUSED, 32 * MIB);
    let kib = [(); 8].map(|()| {
        start_until_printed(&cluster, read, &expected);
        cluster.kib(1, "smaps_rollup", "Pss:")
    });
    assert!(kib[7] < kib[0] + (16 << 10), "the node's memory after each reader: {kib:?}");
    wait_for_bytes(&cluster, USED, 32 * MIB);
}

#[test]
fn only_changed_pages_count_towards_the_limit() {
    let cluster = Processes::up(1);
    for source in [PROGRAM, "threads/mapping"] {
        upload_guest(&cluster, ("f", source), &["--memory=24MiB"]);
        let map = "truncate a 65536; map 0 0 65536 a";
        run(&cluster, "f", &format!("{map}; sum 0 0 65536; fill 0 0 12000 1"));
        let response = try_run(&cluster, "f", &format!("{map}; fill 0 0 65536 1"));
        assert_eq!(response.code(), "FAASM_ELIMIT", "{source}: {}", response.text());
    }
    upload(&cluster, "f", &["--memory=24MiB"]);
    let script = "map 0 0 65536 a; fill 0 0 20000 1; sleep 1; allocate 16000; unmap 0 0 30000; \
                  allocate 16000";
    assert_eq!(run(&cluster, "f", script), "denied\nallocated\n");
    wait_for_bytes(&cluster, (USED.0, "\"instances\""), 0);
}

#[test]
fn one_memset_cannot_take_much_more_than_the_limit() {
    let cluster = Processes::up(1);
    upload(&cluster, "f", &["--memory=24MiB"]);
    run(&cluster, "f", "truncate a 4");
    let before = cluster.kib(1, "status", "VmHWM:");
    let response = try_run(&cluster, "f", "map 0 0 1000000 a; fill 0 0 1000000 1");
    assert_eq!(response.code(), "FAASM_ELIMIT", "{}", response.text());
    assert!(cluster.kib(1, "status", "VmHWM:") < before + (200 << 10));
}

#[test]
fn an_unused_copy_is_evicted_when_calls_need_its_memory() {
    let cluster = Processes::with_options(1, "memory.limit = '512MiB'");
    upload(&cluster, "f", &[]);
    run(&cluster, "f", "truncate a 65536; map 0 0 65536 a");
    wait_for_bytes(&cluster, UNUSED, 64 * MIB);
    cluster.submit(1, "f", &query("allocate 240000; sleep 200"), b"");
    wait_for_bytes(&cluster, UNUSED, 0);
}

#[test]
fn the_copies_of_a_removed_user_are_evicted() {
    let cluster = Processes::up(1);
    cluster.add_user("alice", &[]);
    let admin = cluster.admin();
    let line = "PUT /v1/functions/alice/f";
    assert_eq!(admin.request(1, line, &guest_bytes(PROGRAM)).status, 200);
    let script = query("truncate a 1024; map 0 0 1024 a");
    let line = format!("POST /v1/functions/alice/f/invoke?fail=status&{script}");
    assert_eq!(admin.request(1, &line, b"").status, 200);
    wait_for_bytes(&cluster, UNUSED, MIB);
    assert!(admin.request(1, "DELETE /v1/users/alice", b"").status < 300);
    wait_for_bytes(&cluster, UNUSED, 0);
}

#[test]
fn a_call_waits_for_the_memory_of_its_changed_pages() {
    let cluster = Processes::with_options(1, "memory.limit = '1GiB'\nfunction.memory_percent = 10");
    upload_logging(&cluster);
    let holder = start_until_printed(&cluster, "allocate 80000", "allocated\n");
    let script = "truncate a 65536; map 0 0 65536 a; fill 0 0 65536 1; sum 0 0 65536";
    let call = cluster.submit(1, "f", &query(script), b"");
    wait_until("the call waits", || cluster.run_ok(&["status", &call]).contains("memory"));
    cluster.run_ok(&["cancel", &holder]);
    assert_eq!(cluster.record(1, &call, "60s").result, Some(0));
    assert_eq!(cluster.run_ok(&["logs", &call]), on_linux(script));
}

#[test]
fn unmapping_a_file_piece_by_piece_leaves_few_mappings() {
    let cluster = Processes::up(1);
    upload_logging(&cluster);
    run(&cluster, "f", "truncate a 16384; map 0 0 16384 a");
    let maps = format!("/proc/{}/maps", cluster.pid(1).as_raw_nonzero());
    let count = || std::fs::read_to_string(&maps).unwrap().lines().count();
    let before = count();
    // Each hole is written to while it lies between two parts of the file.
    let steps = (0..16000).step_by(128).map(|start| {
        format!("unmap 0 {hole} 64; fill 0 {hole} 1 1; unmap 0 {start} 64;", hole = start + 64)
    });
    let script = format!("map 0 0 16384 a; {} allocate 1", steps.collect::<String>());
    start_until_printed(&cluster, &script, "allocated\n");
    assert!(count() < before + 60, "{} mappings, from {before}", count());
}

#[test]
fn a_file_is_copied_until_the_upgrade_is_finalized() {
    let cluster = Processes::with_environment(1, "", vec![("FAASM_TEST_PROTOCOL", "13-13".into())]);
    upload_logging(&cluster);
    let script = "make a 1024 1; map 0 0 1024 a; sum 0 0 1024";
    let call = cluster.submit(1, "f", &query(script), b"");
    assert_eq!(cluster.record(1, &call, "60s").result, Some(0));
    let log = cluster.run_ok(&["logs", &call]);
    // The node would log a warning if the guest called the import that older nodes lack.
    assert_eq!(log, on_linux(script));
}
