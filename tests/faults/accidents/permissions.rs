//! Unprivileged nodes lack the permissions for their own files.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use faasm_harness::require;
use faasm_testkit::commands::{binary, succeeds};
use rustix::process::geteuid;
use tempfile::TempDir;

use super::nodes::Launch;
use super::scenario::Scenario;
use super::{change_owner, descendants, walk};

/// The id of the user `nobody` and its group.
const NOBODY: u32 = 65_534;

test_on_one_and_three_nodes!(files_of_root_at_the_start, removed_while_running);

/// Runs nodes as `nobody` if the test runs as root, whom permissions do not restrict. That user may
/// have no access to the checkout, so the binary is copied to `directory`. Reports a skip if the copy
/// cannot be run either.
fn unprivileged(directory: &TempDir) -> Option<Launch> {
    if !geteuid().is_root() {
        return Some(Launch::default());
    }
    let copy = directory.path().join("faasm");
    // A child of another test could inherit a descriptor of this process, and keep the copy busy.
    succeeds(Command::new("install").args([&binary(), &copy]));
    change_mode(directory.path(), |_| 0o755);
    let trial = Command::new(&copy).arg("--version").uid(NOBODY).gid(NOBODY).output();
    let reason = format!("the user nobody cannot run {}: {trial:?}", copy.display());
    require(trial.is_ok_and(|output| output.status.success()), reason).then(|| Launch {
        binary: copy,
        user: Some(NOBODY),
        ..Launch::default()
    })
}

/// Ignores a file that a node has just deleted.
fn change_mode(path: &Path, change: impl Fn(u32) -> u32) {
    let result = fs::metadata(path).and_then(|metadata| {
        fs::set_permissions(path, Permissions::from_mode(change(metadata.permissions().mode())))
    });
    if let Err(error) = result {
        assert_eq!(error.kind(), ErrorKind::NotFound, "{}: {error}", path.display());
    }
}

/// The nodes have once run as root, and the operator has since fixed the owner of everything except
/// some of the files deep in the state.
fn files_of_root_at_the_start(count: usize) {
    if !require(geteuid().is_root(), "changing the owner of files needs root") {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory should be created");
    let Some(launch) = unprivileged(&directory) else { return };
    let mut scenario = Scenario::with_launch(count, launch);
    scenario.kill();
    let files: Vec<_> = scenario.nodes.iter().map(|node| give_values_to_root(&node.dir)).collect();
    scenario.try_start();
    scenario.run_workload();
    let unexplained = scenario.nodes.iter().zip(&files).find_map(|(node, files)| {
        let output = node.output();
        let names_a_file = files.iter().any(|file| output.contains(&*file.to_string_lossy()));
        let has_failed = node.exit_status.is_some_and(|status| !status.success());
        (!has_failed || !names_a_file).then_some(node.dir.clone())
    });

    scenario.shut_down();
    change_owner(scenario.nodes.root(), NOBODY);
    scenario.assert_recovers();
    // A loss is the more important failure, so it is reported first.
    assert_eq!(unexplained, None, "the start should have failed, and named a file of root");
}

/// Returns the changed files, relative to the data directory.
fn give_values_to_root(data_dir: &Path) -> Vec<PathBuf> {
    let is_value = |path: &PathBuf| {
        path.is_file()
            && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('v'))
    };
    let values = descendants(&data_dir.join("state/values")).into_iter().filter(is_value);
    let mut changed = Vec::new();
    for path in values.step_by(2) {
        chown(&path, Some(0), Some(0)).expect("root should be able to change the owner");
        changed.push(path.strip_prefix(data_dir).expect("the file is in the directory").to_owned());
    }
    assert!(!changed.is_empty(), "{} should have value files", data_dir.display());
    changed
}

fn removed_while_running(count: usize) {
    let directory = tempfile::tempdir().expect("a directory should be created");
    let Some(launch) = unprivileged(&directory) else { return };
    let mut scenario = Scenario::with_launch(count, launch);
    for node in scenario.nodes.iter() {
        // The contents of a directory must be changed while it is still accessible.
        descendants(&node.dir).iter().rev().for_each(|path| change_mode(path, |_| 0));
    }
    scenario.run_workload();
    for node in scenario.nodes.iter() {
        walk(&node.dir, &mut |path| {
            change_mode(path, |mode| mode | if path.is_dir() { 0o700 } else { 0o600 });
        });
    }
    scenario.assert_recovers();
}
