//! Backups of clusters that have lost data, and the retention of modules.

use faasm::id::BlobHash;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

use super::{cluster_with_key_in, fails, json, must, text};

pub fn version_numbers(cluster: &Processes, function: &str) -> Vec<u64> {
    let list = json(&cluster.admin(), &format!("GET /v1/functions/{function}/versions"));
    let versions = list["versions"].as_array().expect("a list of versions").iter().rev();
    versions.map(|version| version["version_number"].as_u64().expect("a number")).collect()
}

/// Gives a cluster of one node a function whose module it lacks.
pub fn lose_a_module(cluster: &Processes) {
    let module = guest("echo");
    cluster.run_ok(&["upload", "alice/f", text(&module)]);
    cluster.run_ok(&["cluster", "down"]);
    let hash = BlobHash::of(&std::fs::read(&module).unwrap()).to_string();
    std::fs::remove_file(cluster.dir().join("n1/blobs").join(&hash[..1]).join(&hash)).unwrap();
    cluster.restart();
}

/// Takes a backup that must be incomplete, and returns where it was written.
pub fn incomplete_backup(cluster: &Processes, destination: &str) -> String {
    let output = cluster.faasm(&["backup", destination, "--json"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(119), "{error}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let location = report["location"].as_str().expect("the report has a location");
    assert_eq!(error.contains("is unchanged"), location != destination, "{error}");
    assert!(!error.contains("is lost"), "{error}");
    assert!(cluster.run_ok(&["restore", location, "--verify"]).contains("1 item missing"));
    location.to_owned()
}

#[test]
fn an_incomplete_backup_replaces_no_earlier_file() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster_with_key_in(dir.path(), 1, "");
    let [file, absent, empty] = ["backup", "absent", "empty"].map(|name| dir.path().join(name));
    cluster.run_ok(&["backup", text(&file)]);
    let complete = std::fs::read(&file).unwrap();
    lose_a_module(&cluster);
    let first = incomplete_backup(&cluster, text(&file));
    assert_ne!(incomplete_backup(&cluster, text(&file)), first);
    assert_eq!(std::fs::read(&file).unwrap(), complete);
    std::fs::write(&empty, "").unwrap();
    for path in [&absent, &empty] {
        assert_eq!(incomplete_backup(&cluster, text(path)), text(path));
    }
}

#[test]
fn a_backup_names_what_is_lost_and_has_the_rest() {
    let dir = tempfile::tempdir().unwrap();
    let (old, file) = (cluster_with_key_in(dir.path(), 1, ""), dir.path().join("backup"));
    let (lost, intact) = (guest("args"), guest("echo"));
    for (function, modules) in [("alice/f", [&lost, &intact]), ("alice/g", [&intact, &lost])] {
        for module in modules {
            old.run_ok(&["upload", function, text(module)]);
        }
    }
    old.run_ok(&["upload", "alice/h", text(&intact), "--secret", "KEY=inline"]);
    must(&old.admin(), "PUT /v1/secrets/admin/named", b"named");
    must(&old.admin(), "PUT /v1/state/alice/value", b"kept");
    old.run_ok(&["cluster", "down"]);
    let hash = BlobHash::of(&std::fs::read(&lost).unwrap()).to_string();
    std::fs::remove_file(old.dir().join("n1/blobs").join(&hash[..1]).join(&hash)).unwrap();
    std::fs::remove_dir_all(old.dir().join("n1/keys")).unwrap();
    old.restart();
    let error = fails(&old, &["backup", text(&file)], 119);
    assert!(old.metric(1, "faasm_backup_last_success_timestamp_seconds", "") <= Some(0.0));
    drop(old);

    let new = cluster_with_key_in(dir.path(), 1, "");
    let verified = fails(&new, &["restore", text(&file), "--verify"], 0);
    for report in [error, verified, fails(&new, &["restore", text(&file)], 0)] {
        let secrets = ["secret admin/named", "secrets of version 1 of alice/h"];
        for item in ["version 1 of alice/f", "version 2 of alice/g", &hash].iter().chain(&secrets) {
            assert!(report.contains(item), "{item} is not named in: {report}");
        }
    }
    assert_eq!(must(&new.admin(), "GET /v1/state/alice/value", b""), b"kept");
    assert_eq!(must(&new.admin(), "POST /v1/functions/alice/f/invoke", b"runs"), b"runs");
    assert_eq!(version_numbers(&new, "alice/f"), [2]);
    assert_eq!(version_numbers(&new, "alice/g"), [1, 2], "version 1 must not become current");
    new.run_ok(&["upload", "alice/g", text(&lost)]);
    new.run_ok(&["backup", text(&file)]);
}

#[test]
fn the_previous_module_survives_changes_of_settings_and_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let (old, file) = (cluster_with_key_in(dir.path(), 1, ""), dir.path().join("backup"));
    for module in ["echo", "args"] {
        old.run_ok(&["upload", "alice/f", text(&guest(module))]);
    }
    for number in 3..=14 {
        old.run_ok(&["config", "alice/f", "--env", &format!("VERSION={number}")]);
    }
    old.run_ok(&["backup", text(&file)]);
    let new = cluster_with_key_in(dir.path(), 1, "");
    new.run_ok(&["restore", text(&file)]);
    assert_eq!(version_numbers(&new, "alice/f"), Vec::from_iter([1].into_iter().chain(5..=14)));
    new.run_ok(&["rollback", "alice/f", "1"]);
    assert_eq!(must(&new.admin(), "POST /v1/functions/alice/f/invoke", b"good"), b"good");
}

#[test]
fn a_restore_names_what_an_unfinalized_cluster_cannot_store() {
    let dir = tempfile::tempdir().unwrap();
    let (old, file) = (cluster_with_key_in(dir.path(), 1, ""), dir.path().join("backup"));
    old.run_ok(&["upload", "alice/f", text(&guest("echo"))]);
    old.run_ok(&["upload", "alice/f", text(&guest("args")), "--http", "--on-disconnect", "finish"]);
    for number in 3..=11 {
        old.run_ok(&["config", "alice/f", "--env", &format!("VERSION={number}")]);
    }
    old.run_ok(&["backup", text(&file)]);
    let environment =
        vec![("XDG_CONFIG_HOME", dir.path().into()), ("FAASM_TEST_PROTOCOL", "12-12".into())];
    let new = Processes::with_environment(1, "", environment);
    let warnings = fails(&new, &["restore", text(&file)], 0);
    for expected in ["--on-disconnect finish", "lacks 1 earlier version", "upgrade finalize"] {
        assert!(warnings.contains(expected), "{expected} is not in: {warnings}");
    }
    let function = "GET /v1/functions/alice/f";
    assert_eq!(json(&old.admin(), function)["on_disconnect"], "finish");
    assert!(json(&new.admin(), function)["on_disconnect"].is_null());
}
