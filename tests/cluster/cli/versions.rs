//! Versions, rollback, download and settings, through the command line.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use faasm::wire::function::package::{Package, PackageDefaults, PackageLayer, PackagePart};
use faasm_testkit::commands::{binary, reaper};
use faasm_testkit::guests::guest;
use serde_json::{Value, json as value};

use super::{CLUSTER, err, fails, json, ok, out};

/// A module that prints `tag`, followed by its environment.
fn module(tag: char) -> Vec<u8> {
    let text = format!(
        r#"(module
        (import "wasi_snapshot_preview1" "environ_sizes_get" (func $sizes (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "environ_get" (func $get (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1)
        (data (i32.const 1023) "{tag}")
        (func (export "_start")
            (drop (call $sizes (i32.const 8) (i32.const 4)))
            (drop (call $get (i32.const 16) (i32.const 1024)))
            (i32.store (i32.const 0) (i32.const 1023))
            (i32.store (i32.const 4) (i32.add (i32.load (i32.const 4)) (i32.const 1)))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#
    );
    wat::parse_str(text).unwrap()
}

fn write(directory: &Path, name: &str, bytes: impl AsRef<[u8]>) -> String {
    let path = directory.join(name);
    fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Runs a command that must succeed, and returns its stderr.
fn notes(args: &[&str]) -> String {
    let output = CLUSTER.faasm(args);
    assert!(output.status.success(), "faasm {args:?}: {}{}", out(&output), err(&output));
    err(&output)
}

fn numbers(function: &str) -> Vec<u64> {
    let view = json(&["versions", function]);
    let versions = view["versions"].as_array().unwrap();
    versions.iter().map(|version| version["version_number"].as_u64().unwrap()).collect()
}

#[test]
fn a_bad_upload_is_rolled_back_with_its_settings() {
    let directory = tempfile::tempdir().unwrap();
    let [good, bad] = ['A', 'B'].map(|tag| write(directory.path(), &tag.to_string(), module(tag)));
    let settings = ["--secret", "KEY=hidden", "--retries", "2", "--output", "stdout"];
    let message = ok(&[&["upload", "undo", &good], &settings[..]].concat());
    assert!(message.starts_with("Uploaded admin/undo: version 1, "), "{message}");
    fails(&["rollback", "undo"], 122, "no earlier version");

    let message = notes(&["upload", "undo", &bad]);
    assert!(
        message.contains("version 1: --retries 2, --output stdout, --secret KEY\n"),
        "{message}"
    );
    assert_eq!(
        ok(&["rollback", "undo"]),
        "Rolled back admin/undo to version 1, which is now version 3\n"
    );
    let output = ok(&["invoke", "undo"]);
    assert!(output.starts_with('A') && output.contains("KEY=hidden"), "{output}");
    assert!(ok(&["rollback", "undo", "1"]).starts_with("Nothing changed"));
    fails(&["rollback", "undo", "9"], 122, "it has 1, 2, 3");

    notes(&["upload", "undo", &bad, "--keep-settings", "--env", "NEW=1"]);
    let output = ok(&["invoke", "undo"]);
    assert!(output.starts_with('B') && output.contains("KEY=hidden") && output.contains("NEW=1"));
    assert_eq!(numbers("undo"), [4, 3, 2, 1]);
    for command in ["versions", "config"] {
        assert!(!json(&[command, "undo"]).to_string().contains("hidden"));
    }
    assert_eq!(json(&["status", "undo"])["function"], "admin/undo");
    assert_eq!(ok(&["delete", "undo"]), "Deleted admin/undo\n");
    fails(&["versions", "undo"], 122, "not found");
}

#[test]
fn a_download_is_the_file_that_was_uploaded() {
    let directory = tempfile::tempdir().unwrap();
    let archive = PackagePart::Inline(vec![0; 1024].into());
    let package = Package {
        module: PackagePart::Inline(module('P').into()),
        layers: vec![PackageLayer { name: "empty".into(), archive }],
        defaults: PackageDefaults { stdout_is_output: true, ..PackageDefaults::default() },
    };
    let uploads = [package.encode(), module('A')];
    for bytes in &uploads {
        let message = notes(&["upload", "fetched", &write(directory.path(), "in.wasm", bytes)]);
        assert_eq!(message, "", "a package's default is not a dropped setting");
    }
    assert_eq!(CLUSTER.faasm(&["download", "fetched", "1", "-o", "-"]).stdout, uploads[0]);
    let mut download = CLUSTER.command(&["download", "fetched"]);
    assert!(download.current_dir(directory.path()).output().unwrap().status.success());
    assert_eq!(fs::read(directory.path().join("fetched-v2.wasm")).unwrap(), uploads[1]);
}

#[test]
fn concurrent_changes_are_all_applied() {
    let directory = tempfile::tempdir().unwrap();
    let [old, new] = ['A', 'B'].map(|tag| write(directory.path(), &tag.to_string(), module(tag)));
    ok(&["upload", "raced", &old, "--output", "stdout"]);
    let uploaded = std::thread::scope(|scope| {
        for number in 0..11 {
            scope.spawn(move || ok(&["config", "raced", "--env", &format!("V{number}=set")]));
        }
        json(&["upload", "raced", &new, "--keep-settings"])
    });
    let output = ok(&["invoke", "raced"]);
    assert!(output.starts_with('B'), "{output}");
    assert_eq!(output.matches("=set").count(), 11, "{output}");
    // The last version of the old module is retained even if it is not among the last ten.
    let last_of_old = uploaded["version_number"].as_u64().unwrap() - 1;
    let retained = (1..=13).rev().filter(|number| *number >= 4 || *number == last_of_old);
    assert_eq!(numbers("raced"), Vec::from_iter(retained));
    assert!(ok(&["config", "raced", "--env", "V0=set"]).starts_with("Nothing changed"));
}

#[test]
fn run_keeps_settings_except_those_removed_from_the_manifest() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "source", module('A'));
    let manifest = |upload: &str| {
        let build = "name = 'declared'\n[build]\ncommand = 'cp source declared.wasm'";
        write(directory.path(), "faasm.toml", format!("{build}\n[upload]\n{upload}"))
    };
    ok(&["upload", &manifest("http = true\npublic = true\nenv = { OLD = '1' }")]);
    ok(&["config", "declared", "--secret", "KEY=hidden", "--retries", "2"]);
    let message = notes(&["run", &manifest("output = 'stdout'")]);
    assert!(message.contains("kept from version 2: --retries 2, --secret KEY\n"), "{message}");
    assert!(message.contains("dropped from version 2: --http, --public, --env OLD\n"), "{message}");
    let settings: Value = value!({ "secrets": { "KEY": "" }, "stdout_is_output": true });
    assert_eq!(json(&["config", "declared"])["settings"], settings);
    ok(&["run", &manifest("output = 'stdout'")]);
    assert_eq!(numbers("declared"), [3, 2, 1], "running the same code adds no version");
}

#[test]
fn a_snapshot_is_taken_again_only_if_a_change_can_affect_it() {
    let wasm = guest("snapshots/configured");
    let options = ["--snapshot", "--output", "stdout", "--secret", "VALUE=one"];
    ok(&[&["upload", "frozen", wasm.to_str().unwrap()], &options[..]].concat());
    let first = ok(&["invoke", "frozen"]);
    assert!(first.starts_with("one "), "{first}");
    ok(&["config", "frozen", "--retries", "1"]);
    assert_eq!(ok(&["invoke", "frozen"]), first);
    ok(&["config", "frozen", "--env", "VALUE=two"]);
    let second = ok(&["invoke", "frozen"]);
    assert!(second.starts_with("two "), "{second}");
    assert_eq!(ok(&["invoke", "frozen"]), second);
    ok(&["rollback", "frozen"]);
    assert_eq!(ok(&["invoke", "frozen"]), first);
}

#[test]
fn a_rollback_must_pass_the_current_checks() {
    let directory = tempfile::tempdir().unwrap();
    let small = write(directory.path(), "small", module('A'));
    let padded = [module('A'), vec![0, 101, 0], vec![0; 100]].concat();
    let large = write(directory.path(), "large", padded);
    ok(&["user", "add", "checked", "--net", "a.example:443", "--domain", "a.example"]);
    ok(&["upload", "checked/f", &small, "--net", "a.example:443"]);
    ok(&["upload", "checked/f", &small, "--http", "--domain", "a.example"]);
    ok(&["upload", "checked/f", &large]);
    ok(&["upload", "checked/f", &small]);
    let quota = (module('A').len() + 50).to_string();
    let revoke = ["--net", "b.example:443", "--domain", "b.example", "--bytes", &quota];
    ok(&[&["user", "set", "checked"], &revoke[..]].concat());
    fails(&["rollback", "checked/f", "1"], 122, "may not connect to a.example:443");
    fails(&["rollback", "checked/f", "2"], 122, "may not serve a.example");
    fails(&["rollback", "checked/f", "3"], 122, "quota exceeded");
    assert_eq!(numbers("checked/f"), [4, 3, 2, 1]);
}

#[test]
fn the_commands_that_cluster_up_suggests_work_when_pasted() {
    let home = tempfile::tempdir().unwrap();
    let (project, data) = (home.path().join("hello"), home.path().join("a user's data"));
    fs::create_dir(&project).unwrap();
    write(&project, "source", module('A'));
    let manifest = "[build]\ncommand = 'cp source hello.wasm'\n[upload]\noutput = 'stdout'";
    write(&project, "faasm.toml", manifest);
    fs::create_dir(home.path().join("bin")).unwrap();
    let faasm = fs::canonicalize(binary()).unwrap();
    std::os::unix::fs::symlink(faasm, home.path().join("bin/faasm")).unwrap();
    let mut cleanup = reaper(&data);
    let shell = |script: &str| {
        let mut bash = Command::new("bash");
        let script = format!("PATH=$PWD/bin:$PATH; unset FAASM_TOKEN FAASM_CA; {script}");
        bash.args(["-ec", &script]).arg(&data).current_dir(home.path()).stdin(Stdio::null());
        let output = bash.output().unwrap();
        assert!(output.status.success(), "{script}: {}", err(&output));
        out(&output)
    };
    for directory in [".", "hello"] {
        let shell = |script: &str| shell(&format!("cd {directory}; {script}"));
        let message = shell("faasm cluster up --nodes 1 --data-dir \"$0\"");
        let printed = shell(message.split_once("\nNext:\n").unwrap().1);
        assert!(printed.lines().last().unwrap().starts_with('A'), "{printed}");
        shell(message.split('`').find(|text| text.starts_with("faasm cluster down")).unwrap());
    }
    drop(cleanup.stdin.take());
    cleanup.wait().unwrap();
}
