//! Unpacks the archives in `tests/data`, and starts their clusters with this build.

use std::fs::File;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;

use faasm_testkit::netns;
use faasm_testkit::processes::Processes;
use tempfile::TempDir;

/// A cluster that runs on a copy of a release's data directory.
pub(super) struct UpgradedCluster {
    processes: Processes,
    /// Declared last, so that it is released after the nodes have exited.
    _port_lock: Option<File>,
}

impl UpgradedCluster {
    /// The archive fixes the nodes' ports, so this moves the calling thread into a new network
    /// namespace. Where that is not permitted, the tests of one archive run one at a time.
    pub(super) fn start(archive: &str) -> Self {
        let port_lock = netns::enter_new().err().map(|reason| {
            println!("using the host's ports, which may be in use: {reason}");
            let file = File::open(path(archive)).expect("the archive should exist");
            file.lock().expect("locking the archive should succeed");
            file
        });
        let dir = unpack(archive, &["--strip-components=1", "cluster"]);
        Self { processes: Processes::of(dir), _port_lock: port_lock }
    }
}

impl Deref for UpgradedCluster {
    type Target = Processes;

    fn deref(&self) -> &Processes {
        &self.processes
    }
}

/// Extracts the members that `tar_args` select into a temporary directory.
pub(super) fn unpack(archive: &str, tar_args: &[&str]) -> TempDir {
    let dir = tempfile::tempdir().expect("creating a temporary directory should succeed");
    let mut tar = Command::new("tar");
    tar.arg("-xJf").arg(path(archive)).arg("-C").arg(dir.path()).args(tar_args);
    let output = tar.output().expect("tar should start");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    dir
}

fn path(archive: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(archive)
}
