//! Users' files over HTTP and the command line, on three node processes.

mod archives;
mod limits;
mod streams;

use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::Instant;

use faasm_testkit::processes::Processes;
use serde_json::Value;

fn ok(cluster: &Processes, node: usize, args: &[&str]) -> String {
    cluster.try_run(node, args).unwrap_or_else(|why| panic!("faasm {args:?}: {why:?}"))
}

fn fails(cluster: &Processes, args: &[&str], code: i32, word: &str) {
    let (found, message) = cluster.try_run(1, args).expect_err("the command should fail");
    assert!(found == code && message.contains(word), "faasm {args:?}: {found} {message}");
}

/// Runs a script that must succeed in a directory; returns its output.
fn shell(dir: &Path, script: &str) -> String {
    let mut bash = std::process::Command::new("bash");
    bash.current_dir(dir).env("no_proxy", "*").env("GIT_CONFIG_GLOBAL", "/dev/null");
    let output = bash.args(["-euo", "pipefail", "-c", &format!("umask 022; {script}")]).output();
    let output = output.expect("bash should start");
    assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Lists a local directory recursively: path, mode, time, and content or link target.
fn listed(directory: &Path) -> Vec<(String, u32, i64, i64, Vec<u8>)> {
    let (mut found, mut left) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(path) = left.pop() {
        let about = path.symlink_metadata().expect("the entry should exist");
        let name = path.strip_prefix(directory).expect("below").display().to_string();
        let is_link = about.is_symlink();
        let content = match (about.is_dir(), is_link) {
            (true, _) => {
                left.extend(path.read_dir().expect("a directory").map(|e| e.expect("one").path()));
                Vec::new()
            }
            (_, true) => path.read_link().expect("a link").into_os_string().into_encoded_bytes(),
            _ => std::fs::read(&path).expect("a file"),
        };
        // The times of symbolic links are not compared.
        let (seconds, rest) = if is_link { (0, 0) } else { (about.mtime(), about.mtime_nsec()) };
        found.push((name, about.mode(), seconds, rest, content));
    }
    found.sort();
    found
}

#[test]
fn directories_survive_a_round_trip_through_the_cluster() {
    let cluster = Processes::up(3);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    std::fs::create_dir_all(from.join("sub/empty")).expect("directories");
    let long: Vec<u8> = (0..20_000_003_u32).map(|i| (i / 3) as u8).collect();
    std::fs::write(from.join("long"), &long).expect("a file");
    std::fs::write(from.join("sub/ä b"), "text").expect("a file");
    std::fs::write(from.join("sub/none"), "").expect("a file");
    symlink("sub/ä b", from.join("link")).expect("a link");
    let mode = std::fs::Permissions::from_mode(0o751);
    std::fs::set_permissions(from.join("sub/ä b"), mode).expect("the mode");
    let (source, target) = (from.to_str().expect("a path"), to.to_str().expect("a path"));

    let message = ok(&cluster, 1, &["files", "put", source, "alice/data/in"]);
    assert!(message.starts_with("Uploaded 3 files (19.1MiB) "), "{message}");
    ok(&cluster, 2, &["files", "get", "-r", "alice/data/in", target]);
    assert!(
        listed(&from) == listed(&to),
        "{:?}",
        ok(&cluster, 3, &["files", "ls", "alice/data/in"])
    );

    let list = ok(&cluster, 3, &["files", "ls", "alice/data/in"]);
    assert!(list.contains("link -> sub/ä b") && list.contains("  sub/"), "{list}");
    assert_eq!(ok(&cluster, 3, &["files", "cat", "alice/data/in/link"]), "text");
    let about: Value = serde_json::from_str(&ok(
        &cluster,
        2,
        &["--json", "files", "stat", "alice/data/in/sub/ä b"],
    ))
    .expect("JSON");
    assert_eq!((&about["mode"], &about["size"]), (&"0751".into(), &4.into()));

    ok(&cluster, 1, &["files", "mv", "alice/data/in/long", "alice/data/in/sub"]);
    ok(&cluster, 2, &["files", "cp", "-r", "alice/data/in/sub", "alice/kept"]);
    ok(&cluster, 3, &["files", "rm", "-r", "alice/data"]);
    let usage = ok(&cluster, 1, &["files", "du", "alice"]);
    assert_eq!(usage, "19.1MiB in 3 files, 3 directories and 0 links\n");
    let part = cluster.request(2, "GET /v1/files/alice/kept/long", b"");
    assert!(part.body == long && part.header("etag").starts_with('"'));

    fails(&cluster, &["files", "cat", "alice/none"], 122, "faasm files ls alice");
    fails(&cluster, &["files", "get", "alice/kept", target], 120, "-r");
    fails(&cluster, &["files", "rm", "alice/kept"], 122, "rm -r");
    fails(&cluster, &["files", "put", "/no/file", "alice/x"], 125, "/no/file");
    fails(&cluster, &["files", "mkdir", "alice/a/b"], 122, "FAASM_ENOENT");
    ok(&cluster, 1, &["files", "mkdir", "-p", "alice/a/b"]);
}

#[test]
fn thousands_of_small_files_take_seconds() {
    let cluster = Processes::up(3);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    for n in 0..10_000 {
        let directory = from.join(format!("{}", n % 20));
        if n < 20 {
            std::fs::create_dir_all(&directory).expect("a directory");
        }
        std::fs::write(directory.join(format!("f{n}")), vec![n as u8; 1000]).expect("a file");
    }
    let started = Instant::now();
    let (source, target) = (from.to_str().expect("a path"), to.to_str().expect("a path"));
    ok(&cluster, 1, &["files", "put", source, "alice/many"]);
    let sent = started.elapsed();
    ok(&cluster, 2, &["files", "get", "-r", "alice/many", target]);
    println!("sent in {sent:?}, brought back in {:?}", started.elapsed() - sent);
    assert!(listed(&from) == listed(&to));
    assert!(started.elapsed().as_secs() < 60, "{:?}", started.elapsed());
}
