//! The changes that ranks make to files reach the user's machine, or are reported as missing.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::upload;

/// The exit code when files are missing.
const LOCAL: i32 = 125;

/// Creates a directory `run`, whose parent has different files with the same names.
fn project() -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let run = directory.path().join("run");
    fs::create_dir_all(run.join("a")).expect("the path should be created");
    for (at, text) in [(directory.path(), "of the project"), (&run, "of this run")] {
        for name in ["params.txt", "result.txt"] {
            fs::write(at.join(name), text).expect("the write should succeed");
        }
    }
    directory
}

/// Builds `mpirun -np 2` for a program that performs these file operations in a directory.
fn command(cluster: &Processes, directory: &Path, does: &[&str]) -> Command {
    let faasm = cluster.command(&[]);
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/c/bin/mpirun"));
    command.env("FAASM", faasm.get_program()).env("FAASM_DATA_DIR", cluster.dir());
    command.args(["-np", "2", "--map-by", "node"]).arg(guest("mpi/does")).args(does);
    command.current_dir(directory).env("PWD", directory).stdin(Stdio::null());
    command
}

fn run(cluster: &Processes, directory: &Path, does: &[&str]) -> Output {
    command(cluster, directory, does).output().expect("startup should succeed")
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| error.to_string())
}

#[test]
fn every_written_file_is_downloaded_or_reported() {
    let cluster = Processes::reordering(2, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (at, long) = (directory.path(), 63 << 20);
    let output = run(&cluster, at, &[&format!("0:write:large:{long}"), "1:write:other:2000000"]);
    assert!(output.status.success(), "{output:?}");
    let size = |name: &str| at.join(name).metadata().map_or(0, |about| about.len());
    assert_eq!((size("large"), size("other")), (long, 2_000_000));
    // Files that exceed the function's limit, and files that cannot be written locally.
    upload(&cluster, "does", &["--output", "1MiB"]);
    fs::create_dir(at.join("folder")).expect("the path should be created");
    let run = |how: &[&str]| {
        let mut command = cluster.command(&["mpirun", "-n", "2"]);
        command.args(how).args(["alice/does", "--", "0:write:small:1000", "0:write:huge:2000000"]);
        command.args(["1:write:folder:1000"]).current_dir(at).stdin(Stdio::null());
        let output = command.output().expect("startup should succeed");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (code, message) = run(&["--in-place"]);
    assert_eq!((code, message.contains("folder.new")), (Some(0), true), "{message}");
    assert_eq!((size("small"), size("huge"), size("folder.new")), (1000, 2_000_000, 1000));
    fs::create_dir_all(at.join("out/folder")).expect("the path should be created");
    let (code, message) = run(&["--save", "out"]);
    assert_eq!((code, message.contains("out/folder")), (Some(LOCAL), true), "{message}");
    assert_eq!((size("out/small"), size("out/huge")), (1000, 2_000_000));
}

#[test]
fn files_are_downloaded_however_a_job_terminates() {
    let cluster = Processes::reordering(2, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    let writes = ["0:write:state.tmp:5", "0:rename:state.tmp:state.chk", "1:write:log:3"];
    // Changes made before a rank fails are kept. Concurrent changes by other ranks are unspecified.
    let writes = [&writes[..], &["0:barrier", "1:barrier"]].concat();
    let is_back = |how: &str| {
        assert_eq!(
            (text(at.join("state.chk")), text(at.join("log"))),
            ("xxxxx".into(), "xxx".into()),
            "{how}"
        );
        assert!(!at.join("state.tmp").exists());
        fs::remove_file(at.join("state.chk")).expect("the entry should exist");
    };
    for (how, code) in [("1:abort:3", 3), ("1:exit:3", 3), ("0:trap", 123), ("1:hang", 124)] {
        let mut command = command(&cluster, at, &[&writes[..], &[how]].concat());
        let output =
            command.env("FAASM_MPIRUN", "--timeout 5s").output().expect("startup should succeed");
        assert_eq!(output.status.code(), Some(code), "{how}: {output:?}");
        is_back(how);
    }
    // The job is cancelled by a signal or by another command.
    for (signal, code) in [(Some(Signal::TERM), 143), (Some(Signal::INT), 130), (None, 123)] {
        let mut command = command(&cluster, at, &[&writes[..], &["0:hang", "1:hang"]].concat());
        let mut running = command.stdout(Stdio::piped()).spawn().expect("startup should succeed");
        let out = BufReader::new(running.stdout.take().expect("a pipe"));
        assert_eq!(out.lines().map_while(Result::ok).take(2).count(), 2, "both hang");
        match signal {
            Some(signal) => kill_process(Pid::from_child(&running), signal)
                .expect("the process should be running"),
            None => {
                let calls: faasm::api::calls::CallsView =
                    cluster.request(1, "GET /v1/calls", b"").json();
                let job = calls.calls.iter().find(|call| call.depth == 0).expect("the job");
                assert!(cluster.faasm(&["cancel", &job.call]).status.success());
            }
        }
        assert_eq!(
            running.wait().expect("the process should exit").code(),
            Some(code),
            "{signal:?}"
        );
        is_back(&format!("{signal:?}"));
    }
}

#[test]
fn synced_files_are_removed_unless_the_ranks_kept_them_or_the_user_changed_them() {
    let cluster = Processes::reordering(2, "");
    let begins = ["0:mkdir:work", "0:write:work/part:1", "0:write:notes:1", "0:write:state.tmp:5"];
    let tidies = ["0:await:GO", "0:remove:GO", "0:remove:work/part", "0:remove:work"];
    // The second job leaves nothing at all.
    for (ends, left) in [
        (&["0:rename:state.tmp:state.chk"][..], &["GO", "notes", "state.chk"][..]),
        (&["0:remove:state.tmp", "0:remove:notes"], &["GO", "notes"]),
    ] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let does = [&begins[..], &tidies, ends].concat();
        let mut running = command(&cluster, at, &does).spawn().expect("startup should succeed");
        let are_here = || ["work/part", "notes", "state.tmp"].map(|name| at.join(name).exists());
        wait_for("the files are downloaded", WAIT_TIMEOUT, || {
            (are_here() == [true; 3]).then_some(())
        });
        fs::write(at.join("notes"), "mine").expect("the write should succeed");
        fs::write(at.join("GO"), "").expect("the write should succeed");
        assert!(running.wait().expect("the process should exit").success());
        for name in ["GO", "notes", "state.chk", "state.tmp", "work"] {
            assert_eq!(at.join(name).exists(), left.contains(&name), "{name} after {ends:?}");
        }
    }
}

#[test]
fn paths_resolve_as_on_the_users_machine() {
    let cluster = Processes::reordering(2, "");
    let project = project();
    let (above, at) = (project.path(), project.path().join("run"));
    let all = || [above, &at].map(|at| (text(at.join("params.txt")), text(at.join("result.txt"))));
    let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
    let untouched = pair("of this run", "of this run");
    let whole = above.join("whole.txt");
    let whole = whole.to_str().expect("text");
    // The paths appear in the program's arguments.
    let named = ["../params.txt", "../result.txt", whole, "out=../new"];
    let does = |does: &[&str]| {
        let output = run(&cluster, &at, &[&named[..], does].concat());
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let done = does(&["0:copy:../params.txt:../result.txt", &format!("0:copy:params.txt:{whole}")]);
    assert_eq!(done, (Some(0), String::new()));
    assert_eq!(all(), [pair("of the project", "of the project"), untouched.clone()]);
    assert_eq!(text(whole), "of this run");
    let done = does(&[
        "0:copy:a/../../params.txt:../new",
        "0:chdir:..",
        "0:copy:run/params.txt:params.txt",
    ]);
    assert_eq!(done, (Some(0), String::new()));
    assert_eq!(text(above.join("new")), "of the project");
    assert_eq!(all(), [pair("of this run", "of the project"), untouched.clone()]);
    // A file that no argument names is neither read nor written, and a message says so.
    fs::write(above.join("other"), "not named").expect("the write should succeed");
    fs::write(at.join("other"), "of this run").expect("the write should succeed");
    let (_, message) = does(&["0:copy:../other:x", "1:copy:params.txt:../other"]);
    assert_eq!(
        message.matches("faasm: cannot open ../other: it is outside").count(),
        2,
        "{message}"
    );
    assert_eq!(
        (text(above.join("other")), text(at.join("other"))),
        pair("not named", "of this run")
    );
    assert!(!at.join("x").exists());
    // Symbolic links are followed, unless they lead out of the directory.
    std::os::unix::fs::symlink("params.txt", at.join("link")).expect("the path should be created");
    std::os::unix::fs::symlink("../other", at.join("out")).expect("the path should be created");
    fs::write(at.join("x"), "new").expect("the write should succeed");
    let (code, message) = does(&["0:copy:x:link", "1:copy:out:y"]);
    assert_eq!((code, message.contains("out: ")), (Some(0), true), "{message}");
    assert_eq!((text(at.join("params.txt")), at.join("link").is_symlink()), ("new".into(), true));
    let (code, _) = does(&["0:copy:x:out"]);
    assert_eq!((code, text(above.join("other"))), (Some(0), "not named".into()));
    assert!(!at.join("y").exists());
}

#[test]
fn deletions_are_applied_and_unrelated_files_are_kept() {
    let cluster = Processes::reordering(2, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    for name in ["STOP", "old", "changed", "sub/a", "sub/b"] {
        fs::create_dir_all(at.join("sub")).expect("the path should be created");
        fs::write(at.join(name), name).expect("the write should succeed");
    }
    let does = ["1:remove:STOP", "0:rename:old:new", "0:remove:changed", "0:remove:sub/a"];
    let mut command = command(&cluster, at, &[&does[..], &["0:hang", "1:hang"]].concat());
    let mut running = command.stdout(Stdio::piped()).spawn().expect("startup should succeed");
    let out = BufReader::new(running.stdout.take().expect("a pipe"));
    assert_eq!(out.lines().map_while(Result::ok).take(2).count(), 2, "both hang");
    for name in ["changed", "new"] {
        fs::write(at.join(name), "by its user").expect("the write should succeed");
    }
    kill_process(Pid::from_child(&running), Signal::TERM).expect("the process should be running");
    running.wait().expect("the process should exit");
    let left = ["STOP", "old", "sub/a", "sub/b", "changed", "new", "new.new"];
    let left = left.map(|name| fs::read_to_string(at.join(name)).unwrap_or_default());
    assert_eq!(left, ["", "", "", "sub/b", "by its user", "by its user", "old"]);
}

#[test]
fn small_files_of_a_large_directory_are_available_on_demand() {
    let cluster = Processes::reordering(2, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    fs::create_dir(at.join("many")).expect("the path should be created");
    // These exceed the initial upload. The rest are sent together when a rank reads one of them.
    let of = |number: u32| format!("{number} ").repeat(4_000);
    for number in 100..900 {
        fs::write(at.join(format!("many/{number}")), of(number)).expect("the write should succeed");
    }
    let does = ["0:copy:many/899:a", "0:remove:many/898", "0:copy:many/897:b", "1:copy:many/600:c"];
    assert!(run(&cluster, at, &does).status.success());
    for (name, number) in [("a", 899), ("b", 897), ("c", 600)] {
        assert_eq!(text(at.join(name)), of(number)[..256], "{name}");
    }
    assert!(!at.join("many/898").exists() && text(at.join("many/897")) == of(897));
}

/// Like any other `mpirun`, except that no destination for files was given.
#[test]
fn unrequested_files_are_reported_and_can_be_fetched() {
    let cluster = Processes::reordering(2, "");
    upload(&cluster, "does", &[]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    let run = |does: &[&str], code: i32| {
        let mut command = cluster.command(&["mpirun", "-n", "2", "alice/does", "--"]);
        let output = command.args(does).current_dir(at).stdin(Stdio::null()).output();
        let output = output.expect("startup should succeed");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let fetch = |message: &str| {
        let words = message.split('`').nth(1).expect("a command").split(' ').skip(1);
        let output = cluster.command(&[]).args(words).current_dir(at).output();
        assert!(output.expect("startup should succeed").status.success(), "{message}");
    };
    assert_eq!(run(&["0:copy:none:x"], 0), "", "there should be no message");
    let message = run(&["0:write:results.txt:5", "1:write:log:3"], 0);
    assert!(message.contains("wrote 2 files") && message.contains("--in-place"), "{message}");
    assert!(!at.join("results.txt").exists());
    fetch(&message);
    assert_eq!(
        (text(at.join("results.txt")), text(at.join("log"))),
        ("xxxxx".into(), "xxx".into())
    );
    // This also applies to a failed job.
    let message = run(&["0:write:state:4", "0:barrier", "1:barrier", "1:exit:3"], 3);
    assert!(message.contains("wrote 1 file,"), "{message}");
    fetch(&message);
    assert_eq!(text(at.join("state")), "xxxx");
}
