//! A backup that reports success during faults has every write that was acknowledged before it.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use faasm_testkit::client::{Gateways, HttpRequest};
use faasm_testkit::commands::{binary, succeeds};
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::netns::Hosts;
use faasm_testkit::wait::report_delay;

use crate::procedures::writers::{Acknowledgements, Writers, check_writes};

const PAUSE: Duration = Duration::from_secs(3);
/// On a busy machine, no backup may succeed until the faults are over.
const MAX_FAILURES: usize = 30;
/// A backup has no compiled code, and a node compiles at a low priority.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(300);
const FILES: [&str; 3] = ["backup", "--key-file", "backup.key"];

pub struct Backup {
    directory: PathBuf,
    acknowledgements: Acknowledgements,
}

/// Takes backups until `stop` is set, and returns the last one that succeeded. All have the same
/// name, because one that fails must not replace its predecessor.
pub fn take(hosts: &Hosts, scratch: &Path, writers: &Writers, stop: &AtomicBool) -> Backup {
    let (mut last, mut successes, mut failures) = (None, 0, Vec::new());
    while !stop.load(Ordering::SeqCst) || (last.is_none() && failures.len() < MAX_FAILURES) {
        let acknowledgements = writers.acknowledgements();
        let mut command = hosts.command(&["exec", "0"]);
        command.arg(binary()).arg("backup").args(FILES).arg("--data-dir").arg(hosts.dir());
        let output = command.current_dir(scratch).output().expect("faasm should start");
        if output.status.success() {
            (last, successes) = (Some(acknowledgements), successes + 1);
        } else {
            let error = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
            println!("  a backup has failed ({}): {error}", output.status);
            failures.push(error);
        }
        std::thread::sleep(PAUSE);
    }
    println!("  {successes} backups succeeded, and {} failed", failures.len());
    let acknowledgements = last.unwrap_or_else(|| panic!("all backups failed: {failures:?}"));
    Backup { directory: scratch.to_owned(), acknowledgements }
}

impl Backup {
    /// Restores the backup into an empty cluster, and checks its data.
    pub fn check_in(&self, cluster: &ElasticCluster) {
        succeeds(
            cluster.admin_command("n1", &["restore"]).args(FILES).current_dir(&self.directory),
        );
        println!("  restored the last backup");
        let mut request = HttpRequest::new("POST /v1/functions/alice/entries/invoke", b"", &[]);
        request.timeout = COMPILE_TIMEOUT;
        let response = report_delay("the first call of SQLite", || cluster.send(1, &request));
        let output = response.expect("the node should compile SQLite").text();
        assert!(output.starts_with("ok\n"), "the restored database is unusable: {output}");
        check_writes(cluster, &self.acknowledgements);
    }
}
