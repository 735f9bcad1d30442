//! What the ranks of a job do to their files is done on the user's machine, or said to be missing.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::upload;
use crate::common::guests::guest;
use crate::common::processes::{PATIENCE, Processes, wait_for};

/// The exit code when files are missing.
const LOCAL: i32 = 125;

/// A folder `run` with files of its own, in a folder with others of the same names.
fn project() -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let run = folder.path().join("run");
    fs::create_dir_all(run.join("a")).expect("it is made");
    for (at, text) in [(folder.path(), "of the project"), (&run, "of this run")] {
        for name in ["params.txt", "result.txt"] {
            fs::write(at.join(name), text).expect("it is written");
        }
    }
    folder
}

/// `mpirun -np 2` of a program that does this to files, in a folder.
fn command(cluster: &Processes, folder: &Path, does: &[&str]) -> Command {
    let faasm = cluster.command(&[]);
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/c/bin/mpirun"));
    command.env("FAASM", faasm.get_program()).env("FAASM_DATA_DIR", cluster.dir());
    command.args(["-np", "2", "--map-by", "node"]).arg(guest("mpi/does")).args(does);
    command.current_dir(folder).env("PWD", folder).stdin(Stdio::null());
    command
}

fn run(cluster: &Processes, folder: &Path, does: &[&str]) -> Output {
    command(cluster, folder, does).output().expect("it starts")
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| error.to_string())
}

#[test]
fn all_that_ranks_wrote_comes_back_or_is_named() {
    let cluster = Processes::reordering(2, "");
    let folder = tempfile::tempdir().expect("a folder");
    let (at, long) = (folder.path(), 63 << 20);
    let output = run(&cluster, at, &[&format!("0:write:large:{long}"), "1:write:other:2000000"]);
    assert!(output.status.success(), "{output:?}");
    let size = |name: &str| at.join(name).metadata().map_or(0, |about| about.len());
    assert_eq!((size("large"), size("other")), (long, 2_000_000));
    // What the function may not give back, and what cannot be written where it belongs.
    upload(&cluster, "does", &["--output", "1MiB"]);
    fs::create_dir(at.join("folder")).expect("it is made");
    let run = |how: &[&str]| {
        let mut command = cluster.command(&["mpirun", "-n", "2"]);
        command.args(how).args(["alice/does", "--", "0:write:small:1000", "0:write:huge:2000000"]);
        command.args(["1:write:folder:1000"]).current_dir(at).stdin(Stdio::null());
        let output = command.output().expect("it starts");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (code, said) = run(&["--in-place"]);
    assert_eq!((code, said.contains("folder.new")), (Some(0), true), "{said}");
    assert_eq!((size("small"), size("huge"), size("folder.new")), (1000, 2_000_000, 1000));
    fs::create_dir_all(at.join("out/folder")).expect("it is made");
    let (code, said) = run(&["--save", "out"]);
    assert_eq!((code, said.contains("out/folder")), (Some(LOCAL), true), "{said}");
    assert_eq!((size("out/small"), size("out/huge")), (1000, 2_000_000));
}

#[test]
fn files_come_back_however_a_job_ends() {
    let cluster = Processes::reordering(2, "");
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let writes = ["0:write:state.tmp:5", "0:rename:state.tmp:state.chk", "1:write:log:3"];
    // What was done before a rank fails is there; of what others do meanwhile nothing is said.
    let writes = [&writes[..], &["0:barrier", "1:barrier"]].concat();
    let is_back = |how: &str| {
        assert_eq!(
            (text(at.join("state.chk")), text(at.join("log"))),
            ("xxxxx".into(), "xxx".into()),
            "{how}"
        );
        assert!(!at.join("state.tmp").exists());
        fs::remove_file(at.join("state.chk")).expect("it is there");
    };
    for (how, code) in [("1:abort:3", 3), ("1:exit:3", 3), ("0:trap", 123), ("1:hang", 124)] {
        let mut command = command(&cluster, at, &[&writes[..], &[how]].concat());
        let output = command.env("FAASM_MPIRUN", "--timeout 5s").output().expect("it starts");
        assert_eq!(output.status.code(), Some(code), "{how}: {output:?}");
        is_back(how);
    }
    // Somebody ends it, by a signal or another command.
    for (signal, code) in [(Some(Signal::TERM), 143), (Some(Signal::INT), 130), (None, 123)] {
        let mut command = command(&cluster, at, &[&writes[..], &["0:hang", "1:hang"]].concat());
        let mut running = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let out = BufReader::new(running.stdout.take().expect("a pipe"));
        assert_eq!(out.lines().map_while(Result::ok).take(2).count(), 2, "both hang");
        match signal {
            Some(signal) => kill_process(Pid::from_child(&running), signal).expect("it runs"),
            None => {
                let calls: faasm::api::calls::CallsView =
                    cluster.ask(1, "GET /v1/calls", b"").json();
                let job = calls.calls.iter().find(|call| call.depth == 0).expect("the job");
                assert!(cluster.faasm(&["cancel", &job.call]).status.success());
            }
        }
        assert_eq!(running.wait().expect("it ends").code(), Some(code), "{signal:?}");
        is_back(&format!("{signal:?}"));
    }
}

#[test]
fn what_came_while_a_job_ran_goes_unless_the_ranks_left_it_or_their_user_changed_it() {
    let cluster = Processes::reordering(2, "");
    let begins = ["0:mkdir:work", "0:write:work/part:1", "0:write:notes:1", "0:write:state.tmp:5"];
    let tidies = ["0:await:GO", "0:remove:GO", "0:remove:work/part", "0:remove:work"];
    // The second job leaves nothing at all.
    for (ends, left) in [
        (&["0:rename:state.tmp:state.chk"][..], &["GO", "notes", "state.chk"][..]),
        (&["0:remove:state.tmp", "0:remove:notes"], &["GO", "notes"]),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let at = folder.path();
        let does = [&begins[..], &tidies, ends].concat();
        let mut running = command(&cluster, at, &does).spawn().expect("it starts");
        let are_here = || ["work/part", "notes", "state.tmp"].map(|name| at.join(name).exists());
        wait_for("the files are here", PATIENCE, || (are_here() == [true; 3]).then_some(()));
        fs::write(at.join("notes"), "mine").expect("it is written");
        fs::write(at.join("GO"), "").expect("it is written");
        assert!(running.wait().expect("it ends").success());
        for name in ["GO", "notes", "state.chk", "state.tmp", "work"] {
            assert_eq!(at.join(name).exists(), left.contains(&name), "{name} after {ends:?}");
        }
    }
}

#[test]
fn paths_lead_where_they_do_on_the_users_machine() {
    let cluster = Processes::reordering(2, "");
    let project = project();
    let (above, at) = (project.path(), project.path().join("run"));
    let all = || [above, &at].map(|at| (text(at.join("params.txt")), text(at.join("result.txt"))));
    let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
    let untouched = pair("of this run", "of this run");
    let whole = above.join("whole.txt");
    let whole = whole.to_str().expect("text");
    // The words name the paths, as arguments of programs do.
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
    // What nobody named is neither read nor written, and that is said.
    fs::write(above.join("other"), "not named").expect("it is written");
    fs::write(at.join("other"), "of this run").expect("it is written");
    let (_, said) = does(&["0:copy:../other:x", "1:copy:params.txt:../other"]);
    assert_eq!(said.matches("faasm: cannot open ../other: it is outside").count(), 2, "{said}");
    assert_eq!(
        (text(above.join("other")), text(at.join("other"))),
        pair("not named", "of this run")
    );
    assert!(!at.join("x").exists());
    // A link is the file that it leads to, but one that leads out of the folder does not lead there.
    std::os::unix::fs::symlink("params.txt", at.join("link")).expect("it is made");
    std::os::unix::fs::symlink("../other", at.join("out")).expect("it is made");
    fs::write(at.join("x"), "new").expect("it is written");
    let (code, said) = does(&["0:copy:x:link", "1:copy:out:y"]);
    assert_eq!((code, said.contains("out: ")), (Some(0), true), "{said}");
    assert_eq!((text(at.join("params.txt")), at.join("link").is_symlink()), ("new".into(), true));
    let (code, _) = does(&["0:copy:x:out"]);
    assert_eq!((code, text(above.join("other"))), (Some(0), "not named".into()));
    assert!(!at.join("y").exists());
}

#[test]
fn what_a_program_removed_is_gone_and_what_others_made_stays() {
    let cluster = Processes::reordering(2, "");
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    for name in ["STOP", "old", "changed", "sub/a", "sub/b"] {
        fs::create_dir_all(at.join("sub")).expect("it is made");
        fs::write(at.join(name), name).expect("it is written");
    }
    let does = ["1:remove:STOP", "0:rename:old:new", "0:remove:changed", "0:remove:sub/a"];
    let mut command = command(&cluster, at, &[&does[..], &["0:hang", "1:hang"]].concat());
    let mut running = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let out = BufReader::new(running.stdout.take().expect("a pipe"));
    assert_eq!(out.lines().map_while(Result::ok).take(2).count(), 2, "both hang");
    for name in ["changed", "new"] {
        fs::write(at.join(name), "by its user").expect("it is written");
    }
    kill_process(Pid::from_child(&running), Signal::TERM).expect("it runs");
    running.wait().expect("it ends");
    let left = ["STOP", "old", "sub/a", "sub/b", "changed", "new", "new.new"];
    let left = left.map(|name| fs::read_to_string(at.join(name)).unwrap_or_default());
    assert_eq!(left, ["", "", "", "sub/b", "by its user", "by its user", "old"]);
}

#[test]
fn short_files_of_a_large_folder_are_each_there_when_they_are_read() {
    let cluster = Processes::reordering(2, "");
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    fs::create_dir(at.join("many")).expect("it is made");
    // More than goes with the job at once: the last ones are sent together when a rank reads one of them.
    let of = |number: u32| format!("{number} ").repeat(4_000);
    for number in 100..900 {
        fs::write(at.join(format!("many/{number}")), of(number)).expect("it is written");
    }
    let does = ["0:copy:many/899:a", "0:remove:many/898", "0:copy:many/897:b", "1:copy:many/600:c"];
    assert!(run(&cluster, at, &does).status.success());
    for (name, number) in [("a", 899), ("b", 897), ("c", 600)] {
        assert_eq!(text(at.join(name)), of(number)[..256], "{name}");
    }
    assert!(!at.join("many/898").exists() && text(at.join("many/897")) == of(897));
}

/// As with `mpirun` of another MPI, but that nobody said where files belong.
#[test]
fn files_that_nobody_asked_for_are_told_and_can_be_fetched() {
    let cluster = Processes::reordering(2, "");
    upload(&cluster, "does", &[]);
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let run = |does: &[&str], code: i32| {
        let mut command = cluster.command(&["mpirun", "-n", "2", "alice/does", "--"]);
        let output = command.args(does).current_dir(at).stdin(Stdio::null()).output();
        let output = output.expect("it starts");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let fetch = |said: &str| {
        let words = said.split('`').nth(1).expect("a command").split(' ').skip(1);
        let output = cluster.command(&[]).args(words).current_dir(at).output();
        assert!(output.expect("it starts").status.success(), "{said}");
    };
    assert_eq!(run(&["0:copy:none:x"], 0), "", "there is nothing to say");
    let said = run(&["0:write:results.txt:5", "1:write:log:3"], 0);
    assert!(said.contains("wrote 2 files") && said.contains("--in-place"), "{said}");
    assert!(!at.join("results.txt").exists());
    fetch(&said);
    assert_eq!(
        (text(at.join("results.txt")), text(at.join("log"))),
        ("xxxxx".into(), "xxx".into())
    );
    // Also of a job that failed.
    let said = run(&["0:write:state:4", "0:barrier", "1:barrier", "1:exit:3"], 3);
    assert!(said.contains("wrote 1 file,"), "{said}");
    fetch(&said);
    assert_eq!(text(at.join("state")), "xxxx");
}
