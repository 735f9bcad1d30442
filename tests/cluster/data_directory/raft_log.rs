//! A damaged Raft log.

use faasm_testkit::commands::succeeds;

use super::*;

const LOG_FILE: &str = "raft/log/0000000000000001.raftlog";

#[test]
fn a_log_that_lacks_acknowledged_entries_stays_unchanged() {
    let cluster = stopped_node();
    let dir = cluster.directory("n1");
    let intact = fs::read(dir.join(LOG_FILE)).unwrap();
    let mut damaged = intact.clone();
    let end = intact.iter().rposition(|byte| *byte != 0).unwrap();
    damaged[end / 2..end].fill(0xff);
    fs::write(dir.join(LOG_FILE), &damaged).unwrap();
    for option in ["--dry-run", "--yes"] {
        assert_fails(faasm(&[], &["recover", option], &dir), &dir, &["raft/log is corrupt"]);
    }
    assert_fails(faasm(&[], &["node"], &dir), &dir.join("raft"), &["raft/log is corrupt"]);
    fs::write(dir.join(LOG_FILE), &intact).unwrap();
    assert_starts_with_its_data(&cluster);
}

#[test]
fn a_torn_tail_is_ignored_by_a_dry_run_and_saved_by_a_start() {
    const TAIL: &[u8] = b"the beginning of a write that a crash has interrupted";
    let cluster = stopped_node();
    let dir = cluster.directory("n1");
    let raft = dir.join("raft");
    let intact = fs::read(dir.join(LOG_FILE)).unwrap();
    fs::write(dir.join(LOG_FILE), [&intact, TAIL].concat()).unwrap();
    let before = contents(&raft);
    // Containers often have no temporary directory.
    succeeds(faasm(&[], &["recover", "--dry-run"], &dir).env("TMPDIR", dir.join("none")));
    assert_eq!(contents(&raft), before);
    for name in ["confirmed", "log/LOCK", "log/0000000000000001.rewrite"] {
        fs::remove_file(raft.join(name)).unwrap();
    }
    fs::write(raft.join("snapshot-unused.new"), "half").unwrap();
    let before = contents(&raft);
    succeeds(&mut faasm(&[], &["recover", "--dry-run"], &dir));
    assert_eq!(contents(&raft), before);

    assert_starts_with_its_data(&cluster);
    let tails = contents(&raft.join("tails"));
    assert_eq!(tails.len(), 1);
    assert!(tails.keys().all(|path| fs::read(path).unwrap().ends_with(TAIL)));
}
