//! Files that the node may not read or write.

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, chown, symlink};

use faasm_harness::{isolated, skip};
use faasm_testkit::commands::succeeds;
use rustix::process::geteuid;

use super::*;

/// An id without a name.
const OTHER_USER: u32 = 54_321;

/// Root obeys permissions once it has no capabilities.
fn unprivileged(args: &[&str], dir: &Path) -> Command {
    let wrapper = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];
    faasm(if geteuid().is_root() { &wrapper } else { &[] }, args, dir)
}

fn value_file(dir: &Path) -> PathBuf {
    let mut files = contents(&dir.join("state/values")).into_iter();
    files.find(|(_, hash)| hash.is_some()).expect("a stopped node has its values in files").0
}

#[test]
fn a_file_of_another_user_is_named_with_its_owner_and_the_remedy() {
    if !geteuid().is_root() {
        return skip("only root can give files to another user");
    }
    let cluster = stopped_node();
    let dir = cluster.directory("n1");
    let remedy = format!("chown -R root {}", dir.display());
    for path in [value_file(&dir), dir.join("raft"), dir.join("certs/node-key.pem"), dir.clone()] {
        chown(&path, Some(OTHER_USER), Some(OTHER_USER)).unwrap();
        let cause = format!("{} belongs to {OTHER_USER}", path.display());
        assert_fails(unprivileged(&["node"], &dir), &dir, &[&cause, &remedy]);
        chown(&path, Some(0), Some(0)).unwrap();
    }
    let other_disk = cluster.directory("other-disk");
    fs::rename(dir.join("state"), &other_disk).unwrap();
    symlink(&other_disk, dir.join("state")).unwrap();
    chown(value_file(&dir), Some(OTHER_USER), Some(OTHER_USER)).unwrap();
    let remedy = format!("chown -R root {}", other_disk.display());
    assert_fails(unprivileged(&["node"], &dir), &dir, &[&remedy]);
    chown(&dir, Some(OTHER_USER), None).unwrap();
    assert_starts_with_its_data(&cluster);
    let log = fs::read_to_string(dir.join("node.log")).unwrap();
    assert!(log.contains("running as root in"), "{log}");
}

#[test]
fn a_file_that_its_owner_may_not_write_is_named_with_its_mode() {
    let cluster = stopped_node();
    let dir = cluster.directory("n1");
    for (path, mode) in [(value_file(&dir), 0o444), (dir.join("blobs/7"), 0o555)] {
        let original = fs::metadata(&path).unwrap().permissions();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        let cause = format!("{} has mode {mode:04o}", path.display());
        assert_fails(unprivileged(&["node"], &dir), &dir, &[&cause, "may not write", "chmod -R"]);
        fs::set_permissions(&path, original).unwrap();
    }
}

#[test]
fn a_read_only_file_system_is_reported() {
    let Some(dir) = isolated(&["--map-root-user", "--mount"], "true") else { return };
    let state = dir.join("state");
    fs::create_dir(&state).unwrap();
    succeeds(Command::new("mount").args(["-t", "tmpfs", "-o", "ro", "none"]).arg(&state));
    let bootstrap = faasm(&[], &[&["node", "--bootstrap"][..], &FREE_PORTS].concat(), &dir);
    assert_fails(bootstrap, &dir, &["state is on a read-only file system"]);
}
