//! A backup that reports success during faults has every write that was acknowledged before it,
//! and a backup fails only if the quorum is lost.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use faasm_testkit::client::{Gateways, HttpRequest};
use faasm_testkit::commands::{binary, succeeds};
use faasm_testkit::elastic::ElasticCluster;
use faasm_testkit::netns::Hosts;
use faasm_testkit::wait::report_delay;

use super::quorum::QuorumHistory;
use crate::procedures::writers::{Acknowledgements, Writers, check_writes};

const PAUSE: Duration = Duration::from_secs(3);
/// A backup has no compiled code, and a node compiles at a low priority.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(300);
/// The exit code of a backup that lacks data, which no fault of this test may cause.
const INCOMPLETE: i32 = 119;
/// Ends the test if the quorum never returns.
const MAX_FIRST_FAILURES: usize = 20;
const FILES: [&str; 3] = ["backup", "--key-file", "backup.key"];

pub struct Backup {
    directory: PathBuf,
    acknowledgements: Acknowledgements,
}

/// Takes backups until `stop` is set, and returns the last one that succeeded. All have the same
/// name, because one that fails must not replace its predecessor.
pub fn take(
    hosts: &Hosts,
    scratch: &Path,
    writers: &Writers,
    quorum: &QuorumHistory,
    stop: &AtomicBool,
) -> Backup {
    let mut last = None;
    let mut successes = 0;
    let mut failures = 0;
    while !stop.load(Ordering::SeqCst) || last.is_none() {
        let acknowledgements = writers.acknowledgements();
        let started = Instant::now();
        let mut command = hosts.command(&["exec", "0"]);
        command.arg(binary()).arg("backup").args(FILES).arg("--data-dir").arg(hosts.dir());
        let output = command.current_dir(scratch).output().expect("faasm should start");
        if output.status.success() {
            last = Some(acknowledgements);
            successes += 1;
        } else {
            let error = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
            println!("  a backup has failed ({}): {error}", output.status);
            assert!(!quorum.has_held_since(started), "a backup has failed despite a quorum");
            assert_ne!(output.status.code(), Some(INCOMPLETE), "a backup lacks data");
            failures += 1;
            assert!(last.is_some() || failures < MAX_FIRST_FAILURES, "no backup has succeeded");
        }
        std::thread::sleep(PAUSE);
    }
    println!("  {successes} backups succeeded, and {failures} failed without a quorum");
    let acknowledgements = last.expect("the loop continues until a backup succeeds");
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
