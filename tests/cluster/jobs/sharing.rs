//! All ranks of a job, and its user, share one folder.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use crate::common::guests::guest;
use crate::common::processes::{PATIENCE, Processes, wait_for};

/// How soon ranks and their user see what the other did.
const SOON: Duration = Duration::from_secs(2);

/// `mpirun` of the guest in a folder, on all nodes in turn.
fn command(cluster: &Processes, folder: &Path, words: &[&str]) -> Command {
    let faasm = cluster.command(&[]);
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/c/bin/mpirun"));
    command.env("FAASM", faasm.get_program()).env("FAASM_DATA_DIR", cluster.dir());
    command.args(["-np", "3", "--map-by", "node"]).arg(guest("mpi/sharing")).args(words);
    command.current_dir(folder).env("PWD", folder).stdin(Stdio::null());
    command
}

#[track_caller]
fn run(cluster: &Processes, folder: &Path, words: &[&str]) -> Output {
    let output = command(cluster, folder, words).output().expect("it starts");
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
        let folder = tempfile::tempdir().expect("a folder");
        let at = folder.path();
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
        let names = fs::read_dir(at).expect("a folder").flatten().map(|it| it.file_name());
        let names: Vec<_> = names.filter_map(|name| name.into_string().ok()).collect();
        assert_eq!(names.iter().filter(|name| name.starts_with("kept.")).count(), 30);
        assert!(!names.iter().any(|name| name.starts_with("tmp")), "{names:?}");
    }
}

#[test]
fn the_folder_is_left_as_a_program_would_leave_it() {
    let cluster = Processes::reordering(2, "");
    // The synthetic /dev must not hide this directory.
    let folder = tempfile::tempdir_in("/dev/shm").expect("a directory should be created");
    let at = folder.path();
    fs::write(at.join("step0"), "0").expect("it is written");
    fs::write(at.join("old.sh"), "#!/bin/sh\n").expect("it is written");
    std::os::unix::fs::symlink("step0", at.join("latest")).expect("it is made");
    run(&cluster, at, &["leave"]);
    assert_eq!(fs::read_link(at.join("latest")).expect("a link"), Path::new("step1"));
    assert_eq!(text(at.join("step0")), "0", "the link was replaced, not what it led to");
    for script in ["plot.sh", "old.sh"] {
        let mode = at.join(script).metadata().expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o755, "{script}");
    }
    assert!(at.join("empty").is_dir());
    let output = command(&cluster, at, &["flush"]).output().expect("it starts");
    assert!(!output.status.success(), "{output:?}");
    let flushed = ["flushed.0", "flushed.1", "flushed.2"].map(|name| text(at.join(name)));
    assert_eq!(flushed, ["flushed"; 3]);
}

#[test]
fn ranks_and_their_user_see_what_the_other_does_while_the_job_runs() {
    let cluster = Processes::reordering(2, "");
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let mut running = command(&cluster, at, &["watch"]).spawn().expect("it starts");
    let steps = || text(at.join("run.log")).lines().count();
    wait_for("the log is here", PATIENCE, || (steps() > 2).then_some(()));
    let before = steps();
    wait_for("the log grows", SOON, || (steps() > before).then_some(()));
    fs::write(at.join("STOP"), "").expect("it is written");
    wait_for("the ranks saw STOP", SOON + SOON, || running.try_wait().expect("a child"));
    assert!(running.wait().expect("it ended").success());
    assert!(at.join("STOP").exists());
}

/// A file that is too long to go with the job, and a folder with more files than anybody names.
#[test]
fn what_ranks_read_comes_when_they_read_it() {
    let cluster = Processes::reordering(3, "");
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let long: Vec<u8> = (0..20 << 20).map(|at: u32| (at % 251) as u8).collect();
    fs::write(at.join("long"), &long).expect("it is written");
    fs::create_dir(at.join("many")).expect("it is made");
    for number in 0..3_000 {
        fs::write(at.join(format!("many/{number}")), [7; 100]).expect("it is written");
    }
    let output = run(&cluster, at, &["reads", "long"]);
    let due = format!("{}\n", long.len()).repeat(3);
    assert_eq!(String::from_utf8_lossy(&output.stdout), due);
    assert!(fs::read(at.join("long")).expect("it is there") == long);
}

/// Bytes of files that all nodes were sent for jobs.
fn sent(cluster: &Processes) -> u64 {
    let of = |node| cluster.metric(node, "faasm_job_files_received_bytes_total", "");
    (1..=2).filter_map(of).map(|bytes| bytes as u64).sum()
}

#[test]
fn what_a_job_of_the_same_user_had_is_not_sent_again() {
    const PART: u64 = 8 << 20;
    let cluster = Processes::reordering(2, "");
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let bytes = |len: u64| (0..len).map(|at| (at % 251) as u8).collect::<Vec<_>>();
    fs::write(at.join("long"), bytes(3 * PART)).expect("it is written");
    let run = |token: &str| {
        let mut command = command(&cluster, at, &["reads", "long"]);
        if !token.is_empty() {
            command.env("FAASM_TOKEN", token);
        }
        let (before, output) = (sent(&cluster), command.output().expect("it starts"));
        assert!(output.status.success(), "{output:?}");
        sent(&cluster) - before
    };
    assert_eq!((run(""), run("")), (3 * PART, 0));
    fs::write(at.join("long"), bytes(3 * PART + 1_000_000)).expect("it is written");
    assert_eq!((run(""), run("")), (1_000_000, 0), "only what is new is sent");
    // Nobody learns what others have.
    let bob = cluster.add_user("bob", &[]);
    assert_eq!((run(&bob.token), run(&bob.token)), (3 * PART + 1_000_000, 0));
}
