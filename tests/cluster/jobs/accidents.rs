//! Accidents on the user's machine cost a job with `--in-place` neither its output nor old files.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use faasm_testkit::commands::binary;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{LOCAL_TIMEOUT, wait_for};
use tempfile::TempDir;

use super::upload;

/// The exit code when files are missing.
const LOCAL: i32 = 125;
/// Several rounds of the synchronisation.
const ACCIDENT_DURATION: Duration = Duration::from_secs(2);

fn cluster() -> Processes {
    let cluster = Processes::with_options(1, "function.workers = 8");
    upload(&cluster, "does", &[]);
    cluster
}

/// Builds `faasm` for a user to whom permissions apply, after the shell commands in `setup`.
fn faasm(cluster: &Processes, directory: &Path, setup: &str) -> Command {
    let is_root = rustix::process::geteuid().is_root();
    let wrapper =
        if is_root { "setpriv --bounding-set=-dac_override,-dac_read_search" } else { "" };
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{setup}\nexec {wrapper} \"$0\" \"$@\"")]).arg(binary());
    command.args(["--cluster", cluster.base(1)]).current_dir(directory);
    command.stdin(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Closes stdin, and returns the exit code and stderr.
fn finish(child: Child) -> (Option<i32>, String) {
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| error.to_string())
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Starts a job in `run` that keeps `sub/out` open, and writes its second byte when stdin closes.
fn start_job(cluster: &Processes) -> (TempDir, Child) {
    let dir = tempfile::tempdir().unwrap();
    let run = dir.path().join("run");
    fs::create_dir_all(run.join("sub")).unwrap();
    let mut command = faasm(cluster, &run, "");
    command.args(["mpirun", "-n", "1", "--folder", "--in-place", "alice/does", "--"]);
    let child = command.args(["0:log:sub/out", "0:read", "0:log:sub/out"]).spawn().unwrap();
    wait_for("the first byte", LOCAL_TIMEOUT, || (text(run.join("sub/out")) == "x").then_some(()));
    (dir, child)
}

#[derive(Debug, Clone, Copy)]
enum Accident {
    Renamed,
    Replaced,
    Unreadable,
}

impl Accident {
    fn happen_briefly(self, path: &Path) {
        let away = path.with_extension("away");
        match self {
            Self::Renamed => fs::rename(path, &away).unwrap(),
            Self::Replaced => fs::rename(path, &away).and_then(|()| fs::create_dir(path)).unwrap(),
            Self::Unreadable => set_mode(path, 0),
        }
        std::thread::sleep(ACCIDENT_DURATION);
        match self {
            Self::Renamed | Self::Replaced => fs::rename(&away, path).unwrap(),
            Self::Unreadable => set_mode(path, 0o755),
        }
    }
}

#[test]
fn an_open_output_file_survives_accidents_of_its_directories() {
    let cluster = &cluster();
    let check = |accident: Accident, name: &str| {
        let (dir, child) = start_job(cluster);
        accident.happen_briefly(&dir.path().join(name));
        let (code, messages) = finish(child);
        let output = text(dir.path().join("run/sub/out"));
        assert_eq!((code, &*output), (Some(0), "xx"), "{accident:?} {name}: {messages}");
    };
    std::thread::scope(|scope| {
        for accident in [Accident::Renamed, Accident::Replaced, Accident::Unreadable] {
            for name in ["run", "run/sub"] {
                scope.spawn(move || check(accident, name));
            }
        }
        scope.spawn(move || check(Accident::Renamed, "run/sub/out"));
    });
}

/// Starts a job that writes `xxx` to `file`, and waits until that has proved to be a conflict.
/// The local file is too large to be sent, so the job cannot have had it.
fn start_conflict(cluster: &Processes) -> (TempDir, Child) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = faasm(cluster, dir.path(), "");
    command.args(["mpirun", "-n", "1", "--folder", "--in-place", "alice/does", "--"]);
    command.args([
        "0:write:started:1",
        "0:await:go",
        "0:write:file:3",
        "0:write:later:1",
        "0:read",
    ]);
    let child = command.spawn().unwrap();
    let wait_for_download = |name: &str| {
        wait_for(name, LOCAL_TIMEOUT, || dir.path().join(name).exists().then_some(()));
    };
    wait_for_download("started");
    fs::write(dir.path().join(".large"), vec![b'y'; 5 << 20]).unwrap();
    fs::rename(dir.path().join(".large"), dir.path().join("file")).unwrap();
    fs::write(dir.path().join("go"), "").unwrap();
    wait_for_download("later");
    std::thread::sleep(ACCIDENT_DURATION);
    (dir, child)
}

#[test]
fn a_change_after_a_conflict_keeps_the_version_of_the_ranks() {
    let cluster = cluster();
    let (dir, child) = start_conflict(&cluster);
    fs::write(dir.path().join("file"), "mine").unwrap();
    wait_for("the ranks' version is saved", LOCAL_TIMEOUT, || {
        (text(dir.path().join("file.new")) == "xxx").then_some(())
    });
    let (code, messages) = finish(child);
    assert_eq!((code, &*text(dir.path().join("file"))), (Some(0), "mine"), "{messages}");
}

#[test]
fn the_files_are_saved_elsewhere_if_the_working_directory_does_not_return() {
    let cluster = cluster();
    let (dir, child) = start_job(&cluster);
    fs::rename(dir.path().join("run"), dir.path().join("renamed")).unwrap();
    let (code, messages) = finish(child);
    assert_eq!(code, Some(LOCAL), "{messages}");
    let saved = PathBuf::from(messages.split_once("were saved to ").expect(&messages).1.trim());
    assert_eq!(text(saved.join("sub/out")), "xx");
    assert!(!dir.path().join("run").exists());
}

#[test]
fn a_failed_write_keeps_the_old_content_and_says_where_the_new_one_is() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let run = dir.path().join("run");
    let old = [dir.path().join("target"), run.join("plain"), run.join("locked/file")];
    fs::create_dir_all(run.join("locked")).unwrap();
    old.iter().for_each(|path| fs::write(path, "old").unwrap());
    symlink("../target", run.join("link")).unwrap();
    set_mode(&run.join("locked"), 0o555);
    let names = ["link", "plain", "locked/file"];
    let run_job = |setup: &str| {
        let mut command = faasm(&cluster, &run, setup);
        command.args(["mpirun", "-n", "1", "--in-place"]);
        command.args(names.iter().flat_map(|name| ["--file", name])).args(["alice/does", "--"]);
        finish(command.args(names.map(|name| format!("0:write:{name}:9000"))).spawn().unwrap())
    };
    let small_files = "trap '' XFSZ; ulimit -f 1";

    let (code, messages) = run_job(small_files);
    assert_eq!(code, Some(LOCAL), "{messages}");
    assert_eq!(old.each_ref().map(text), ["old"; 3]);
    let call = &messages.split_once("faasm output ").expect(&messages).1[..32];
    for (option, path) in [("--save", "."), ("--output", "link")] {
        let mut command = faasm(&cluster, &run, small_files);
        let child = command.args(["output", call, option, path]).spawn().unwrap();
        assert_eq!(finish(child).0, Some(LOCAL), "{option}");
        assert_eq!(old.each_ref().map(text), ["old"; 3], "{option}");
    }

    assert_eq!(run_job("").0, Some(0));
    assert_eq!(old.each_ref().map(|path| text(path).len()), [9000; 3]);
    assert!(run.join("link").is_symlink());
    set_mode(&run.join("locked"), 0o755);
}
