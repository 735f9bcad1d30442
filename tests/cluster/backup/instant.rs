//! A backup has a file tree as it was when its export began.

use std::io::Read;
use std::process::Stdio;
use std::time::{Duration, Instant};

use faasm_testkit::guests::guest;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{MIB, cluster_with_key_in, must, text};

/// More than all buffers between the node and the reader hold.
const FILLER_BYTES: usize = 72 * MIB;
/// Longer than the gateway waits for other clients, and than deleted files and old logs are kept.
const STALL: Duration = Duration::from_secs(42);

#[test]
fn a_stalled_backup_has_one_instant_despite_writes_compaction_and_a_failover() {
    let dir = tempfile::tempdir().unwrap();
    let (old, file) = (cluster_with_key_in(dir.path(), 3, ""), dir.path().join("backup"));
    let admin = old.admin();
    let put = |path: &str, bytes: &[u8]| {
        must(&admin, &format!("PUT /v1/files/alice/{path}?parents"), bytes)
    };
    let overwrite =
        |byte| old.run_ok(&["invoke", "alice/f", "--", "overwrite", "/tree/database", "2", byte]);
    old.run_ok(&["upload", "alice/f", text(&guest("backup"))]);
    put("filler", &vec![1; FILLER_BYTES]);
    // These keep the files after them from being read ahead.
    (0..40).for_each(|number| drop(put(&format!("empty-{number}"), b"")));
    put("tree/journal", b"stored in the log");
    put("tree/note", &vec![2; MIB]);
    old.run_ok(&["invoke", "alice/f", "--", "create"]);
    must(&admin, "POST /v1/files/alice/twin?rename=tree/twin", b"");
    overwrite("a");
    let expected = must(&admin, "GET /v1/files/alice/tree?pack", b"");

    let mut command =
        old.command(&["backup", "-", "--cluster", old.base(1), "--token", &admin.token]);
    let mut backup = command.stdout(Stdio::piped()).spawn().unwrap();
    let (mut stdout, mut bytes) = (backup.stdout.take().unwrap(), vec![0; 4 * MIB]);
    stdout.read_exact(&mut bytes).unwrap();
    overwrite("b");
    must(&admin, "DELETE /v1/files/alice/tree/journal", b"");
    put("tree/note", b"first");
    put("tree/twin", b"second");
    let changed = Instant::now();
    // More than the size at which a log is compacted.
    (0..80).for_each(|round| drop(put("churn", &vec![round; 60_000])));
    old.kill(3);
    std::thread::sleep(STALL.saturating_sub(changed.elapsed()));
    stdout.read_to_end(&mut bytes).unwrap();
    assert!(backup.wait().unwrap().success());
    std::fs::write(&file, bytes).unwrap();
    drop(old);

    let new = cluster_with_key_in(dir.path(), 1, "");
    new.run_ok(&["restore", text(&file)]);
    assert!(must(&new.admin(), "GET /v1/files/alice/tree?pack", b"") == expected);
}

#[test]
fn a_killed_backup_frees_the_storage_that_it_had_pinned() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster_with_key_in(dir.path(), 1, "[state]\nuser_bytes = 104857600\n");
    let admin = cluster.admin();
    cluster.run_ok(&["upload", "alice/f", text(&guest("backup"))]);
    must(&admin, "PUT /v1/files/alice/filler", &vec![1; FILLER_BYTES]);
    let mut backup = cluster.command(&["backup", "-"]).stdout(Stdio::piped()).spawn().unwrap();
    backup.stdout.as_mut().unwrap().read_exact(&mut vec![0; 4 * MIB]).unwrap();
    cluster.run_ok(&["invoke", "alice/f", "--", "overwrite", "/filler", "16", "b"]);
    // Without a pin, overwritten data is deleted after a second.
    std::thread::sleep(Duration::from_secs(2));
    let fits = || admin.request(1, "PUT /v1/state/alice/value", &vec![1; 16 * MIB]).status < 300;
    assert!(!fits(), "the overwritten data should still be stored");
    backup.kill().unwrap();
    backup.wait().unwrap();
    wait_for("the storage is freed", WAIT_TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(1));
        fits().then_some(())
    });
}
