//! All ranks of a job share one directory with its user.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// The time within which ranks and their user see each other's changes.
const VISIBILITY_TIME: Duration = Duration::from_secs(2);

/// Builds `mpirun` for the guest in a directory, with round-robin placement.
fn command(cluster: &Processes, directory: &Path, words: &[&str]) -> Command {
    let faasm = cluster.command(&[]);
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/c/bin/mpirun"));
    command.env("FAASM", faasm.get_program()).env("FAASM_DATA_DIR", cluster.dir());
    command.args(["-np", "3", "--map-by", "node"]).arg(guest("mpi/sharing")).args(words);
    command.current_dir(directory).env("PWD", directory).stdin(Stdio::null());
    command
}

#[track_caller]
fn run(cluster: &Processes, directory: &Path, words: &[&str]) -> Output {
    let output = command(cluster, directory, words).output().expect("startup should succeed");
    assert!(output.status.success(), "{words:?}: {output:?}");
    output
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| error.to_string())
}

#[test]
fn ranks_on_all_nodes_use_the_same_files() {
    for nodes in [1, 3] {
        let cluster = Processes::reordering(nodes, "");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        run(&cluster, at, &["folder", "append", "slices", "replace", "temporary"]);
        assert_eq!((text(at.join("all")), text(at.join("state"))), ("012".into(), "step 5".into()));
        let log = text(at.join("run.log"));
        for rank in 0..3 {
            let of = format!("rank {rank} ");
            let lines: Vec<_> = log.lines().filter(|line| line.starts_with(&of)).collect();
            let due: Vec<_> = (0..100).map(|line| format!("{of}line {line}")).collect();
            assert_eq!(lines, due, "on {nodes} nodes");
        }
        let slices = ["a", "b", "c"].map(|slice| slice.repeat(100_000)).concat();
        assert!(text(at.join("slices")) == slices);
        let names = fs::read_dir(at).expect("a directory").flatten().map(|it| it.file_name());
        let names: Vec<_> = names.filter_map(|name| name.into_string().ok()).collect();
        assert_eq!(names.iter().filter(|name| name.starts_with("kept.")).count(), 30);
        assert!(!names.iter().any(|name| name.starts_with("tmp")), "{names:?}");
    }
}

#[test]
fn the_directory_is_left_as_a_program_would_leave_it() {
    let cluster = Processes::reordering(2, "");
    // The synthetic /dev must not hide this directory.
    let directory = tempfile::tempdir_in("/dev/shm").expect("a directory should be created");
    let at = directory.path();
    fs::write(at.join("step0"), "0").expect("the write should succeed");
    fs::write(at.join("old.sh"), "#!/bin/sh\n").expect("the write should succeed");
    std::os::unix::fs::symlink("step0", at.join("latest")).expect("the path should be created");
    run(&cluster, at, &["leave"]);
    assert_eq!(fs::read_link(at.join("latest")).expect("a link"), Path::new("step1"));
    assert_eq!(text(at.join("step0")), "0", "the link was replaced instead of its target");
    for script in ["plot.sh", "old.sh"] {
        let mode = at.join(script).metadata().expect("the entry should exist").permissions().mode();
        assert_eq!(mode & 0o777, 0o755, "{script}");
    }
    assert!(at.join("empty").is_dir());
    let output = command(&cluster, at, &["flush"]).output().expect("startup should succeed");
    assert!(!output.status.success(), "{output:?}");
    let flushed = ["flushed.0", "flushed.1", "flushed.2"].map(|name| text(at.join(name)));
    assert_eq!(flushed, ["flushed"; 3]);
}

#[test]
fn ranks_and_their_user_see_each_others_changes_while_the_job_runs() {
    let cluster = Processes::reordering(2, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    let mut running = command(&cluster, at, &["watch"]).spawn().expect("startup should succeed");
    let steps = || text(at.join("run.log")).lines().count();
    wait_for("the log is downloaded", WAIT_TIMEOUT, || (steps() > 2).then_some(()));
    let before = steps();
    wait_for("the log grows", VISIBILITY_TIME, || (steps() > before).then_some(()));
    fs::write(at.join("STOP"), "").expect("the write should succeed");
    wait_for("the ranks saw STOP", VISIBILITY_TIME + VISIBILITY_TIME, || {
        running.try_wait().expect("a child")
    });
    assert!(running.wait().expect("the job has exited").success());
    assert!(at.join("STOP").exists());
}

/// A file that is too large for the initial upload, and a directory with many files that no
/// argument names.
#[test]
fn files_are_uploaded_when_ranks_read_them() {
    let cluster = Processes::reordering(3, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    let long: Vec<u8> = (0..20 << 20).map(|at: u32| (at % 251) as u8).collect();
    fs::write(at.join("long"), &long).expect("the write should succeed");
    fs::create_dir(at.join("many")).expect("the path should be created");
    for number in 0..3_000 {
        fs::write(at.join(format!("many/{number}")), [7; 100]).expect("the write should succeed");
    }
    let output = run(&cluster, at, &["reads", "long"]);
    let due = format!("{}\n", long.len()).repeat(3);
    assert_eq!(String::from_utf8_lossy(&output.stdout), due);
    assert!(fs::read(at.join("long")).expect("the entry should exist") == long);
}

/// The bytes of job files that all nodes have received.
fn sent(cluster: &Processes) -> u64 {
    let of = |node| cluster.metric(node, "faasm_job_files_received_bytes_total", "");
    (1..=2).filter_map(of).map(|bytes| bytes as u64).sum()
}

#[test]
fn files_of_the_users_earlier_jobs_are_not_uploaded_again() {
    const PART: u64 = 8 << 20;
    let cluster = Processes::reordering(2, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    let bytes = |len: u64| (0..len).map(|at| (at % 251) as u8).collect::<Vec<_>>();
    fs::write(at.join("long"), bytes(3 * PART)).expect("the write should succeed");
    let run = |token: &str| {
        let mut command = command(&cluster, at, &["reads", "long"]);
        if !token.is_empty() {
            command.env("FAASM_TOKEN", token);
        }
        let (before, output) = (sent(&cluster), command.output().expect("startup should succeed"));
        assert!(output.status.success(), "{output:?}");
        sent(&cluster) - before
    };
    assert_eq!((run(""), run("")), (3 * PART, 0));
    fs::write(at.join("long"), bytes(3 * PART + 1_000_000)).expect("the write should succeed");
    assert_eq!((run(""), run("")), (1_000_000, 0), "only new files should be sent");
    // The cache does not reveal other users' files.
    let bob = cluster.add_user("bob", &[]);
    assert_eq!((run(&bob.token), run(&bob.token)), (3 * PART + 1_000_000, 0));
}
