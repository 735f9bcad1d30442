//! The nodes' file system is read-only.

use std::process::Command;

use faasm_testkit::commands::succeeds;

use super::scenario::Scenario;
use super::{own_file_system, remount};

test_on_one_and_three_nodes!(at_the_start, while_running);

fn at_the_start(count: usize) {
    let Some(disk) = own_file_system() else { return };
    let mut scenario = Scenario::new(count);
    scenario.kill();
    remount(&disk, "ro");
    scenario.try_start();
    scenario.run_workload();
    remount(&disk, "rw");
    scenario.assert_recovers();
}

/// A file system with files that are open for writing cannot be remounted, so a read-only mount
/// covers it. Those files stay writable, and all other changes fail with `EROFS`.
fn while_running(count: usize) {
    let Some(disk) = own_file_system() else { return };
    let mut scenario = Scenario::new(count);
    // The mount is prepared elsewhere, so that no node can open a file on it while it is writable.
    let staging = tempfile::tempdir().expect("a directory should be created");
    succeeds(Command::new("mount").arg("--bind").args([&disk, staging.path()]));
    remount(staging.path(), "bind,ro");
    succeeds(Command::new("mount").arg("--move").args([staging.path(), &disk]));
    scenario.run_workload();
    remount(&disk, "bind,rw");
    scenario.assert_recovers();
}
