//! A salvage keeps what is intact and names what is not, and its dry run changes nothing.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use super::faults::{find, flip, try_read};
use super::support::*;
use super::*;
use crate::store::offline::{OfflineStore, SalvageReport};
use crate::store::quarantine::Quarantine;

/// Inspects the store, accepts the loss, and opens the store as an only member.
fn salvage(dir: &Path) -> (SalvageReport, StoreFixture) {
    let before = contents(dir);
    let offline = OfflineStore::open(dir).unwrap();
    let report = offline.inspect(SHARD).unwrap().salvage;
    assert!(contents(dir) == before, "the inspection has changed a file");
    offline.accept_loss(&[SHARD]).unwrap();
    assert!(OfflineStore::open(dir).unwrap().inspect(SHARD).unwrap().salvage.is_intact());

    let options = StoreOptions { has_peers: false, ..StoreFixture::options(dir) };
    let mut node = StoreFixture::of(ShardStore::open(options, 0).unwrap(), dir);
    assert_eq!(node.store.shard_status(SHARD).unwrap().doubt.trust, ReplicaTrust::Accepted);
    node.number = 100;
    node.acknowledged_below = 100;
    (report, node)
}

/// Three values, with a checkpoint and a compacted log.
fn checkpointed(dir: &Path) -> StoreFixture {
    let mut node = StoreFixture::open(dir);
    node.write("first", push(&[(0, &[1; 5_000])])).unwrap();
    node.write("second", push(&[(0, &[2; 5_000])])).unwrap();
    node.append("list", b"one").unwrap();
    node.store.allow_compaction(SHARD, node.last()).unwrap();
    node.store.checkpoint(0).unwrap();
    node
}

#[test]
fn a_damaged_value_is_named_and_the_others_and_the_log_are_kept() {
    let dir = temp_dir();
    let mut node = checkpointed(dir.path());
    node.append("list", b"two").unwrap();
    node.write("second", with(PushOp { len: Some(2), create: false, ..plain() }, &[(1, b"x")]))
        .unwrap();
    flip(&find(&node, 'v'), 4_500);
    let last = node.last();
    drop(node);

    let (report, mut node) = salvage(dir.path());
    assert_eq!(report.lost_values, [key("first")].into());
    assert_eq!(report.problems, [""; 0]);
    assert_eq!(stat(&mut node, "first"), None);
    assert_eq!(node.bytes("second"), [2, b'x']);
    assert_eq!(node.bytes("list"), b"onetwo");
    assert!(node.append("list", b"!").unwrap().version.seq > last + 1_000);
    let kept = contents(&dir.path().join("quarantine"));
    assert!(kept.values().any(|bytes| bytes.starts_with(&[1; 4_500])), "the remains are kept");
}

#[test]
fn a_damaged_log_costs_only_the_writes_from_the_damage_on() {
    let dir = temp_dir();
    let mut node = checkpointed(dir.path());
    node.append("list", b" intact").unwrap();
    node.append("list", b" damaged").unwrap();
    node.append("new", b"lost").unwrap();
    find(&node, 'v');
    drop(node);
    damage_log_after(dir.path(), b" damaged");

    let before = contents(dir.path());
    let options = StoreOptions { has_peers: false, ..StoreFixture::options(dir.path()) };
    assert!(ShardStore::open(options, 0).is_err());
    assert!(contents(dir.path()) == before, "the failed start has changed a file");

    let (report, mut node) = salvage(dir.path());
    assert_eq!(report.problems, ["the log lacks acknowledged writes"]);
    assert_eq!(report.unnamed_values, 1);
    assert_eq!(node.bytes("list"), b"one intact");
    assert_eq!(node.bytes("first"), [1; 5_000]);
}

#[test]
fn values_outlive_the_log_that_names_their_checkpoint() {
    let dir = temp_dir();
    drop(checkpointed(dir.path()));
    fs::remove_dir_all(dir.path().join("log")).unwrap();
    let (report, mut node) = salvage(dir.path());
    assert_eq!(report.values, 3);
    assert_eq!(node.bytes("second"), [2; 5_000]);
}

#[test]
fn a_bad_bit_in_a_checkpoint_costs_only_the_value_that_it_describes() {
    let dir = temp_dir();
    let node = checkpointed(dir.path());
    // The length of the first item.
    flip(&find(&node, 'm'), 1);
    drop(node);
    let (report, mut node) = salvage(dir.path());
    assert!(report.problems.iter().any(|problem| problem.contains("missing or old")), "{report:?}");
    assert_eq!(stat(&mut node, "first"), None);
    assert_eq!(node.bytes("second"), [2; 5_000]);
}

#[test]
fn a_quarantined_replica_is_used_if_its_rebuild_never_finished() {
    let dir = temp_dir();
    let mut node = checkpointed(dir.path());
    node.append("list", b"two").unwrap();
    flip(&find(&node, 'v'), 0);
    try_read(&mut node, "first").unwrap_err();
    node.store.import_begin(SHARD, (node.epoch, 9)).unwrap();
    drop(node);
    fs::write(dir.path().join(format!("values/{}/v00000000000000ff", SHARD.0)), "newer").unwrap();
    let (report, mut node) = salvage(dir.path());
    assert_eq!(report.lost_values, [key("first")].into());
    assert_eq!(node.bytes("list"), b"onetwo");
    assert!(contents(&dir.path().join("quarantine")).values().any(|bytes| bytes == b"newer"));
}

#[test]
fn an_accepted_replica_stays_accepted_in_an_earlier_state() {
    let dir = temp_dir();
    drop(checkpointed(dir.path()));
    OfflineStore::open(dir.path()).unwrap().accept_loss(&[SHARD]).unwrap();
    let options = StoreOptions { is_outdated: true, ..StoreFixture::options(dir.path()) };
    let store = ShardStore::open(options, 0).unwrap();
    let trust = |shard| store.shard_status(shard).unwrap().doubt.trust;
    assert_eq!(trust(SHARD), ReplicaTrust::Accepted);
    assert_eq!(trust(ShardId(SHARD.0 + 1)), ReplicaTrust::Suspect);
}

#[test]
fn damage_that_an_overwrite_has_found_is_still_known_after_a_restart() {
    let dir = temp_dir();
    let mut node = checkpointed(dir.path());
    flip(&find(&node, 'v'), 100);
    let overwrite = with(PushOp { create: false, ..plain() }, &[(0, b"x")]);
    let failed = catch_unwind(AssertUnwindSafe(|| node.write("first", overwrite)));
    assert!(!matches!(failed, Ok(Ok(_))), "the damaged chunk was overwritten");
    let last = node.last();
    drop(node);

    let store = ShardStore::open(StoreFixture::options(dir.path()), 0).unwrap();
    assert!(matches!(store.apply(SHARD, last, 0), Err(StoreError::Replica { .. })));
    drop(store);
    let (report, mut node) = salvage(dir.path());
    assert_eq!(report.lost_values, [key("first")].into());
    assert_eq!(node.bytes("second"), [2; 5_000]);
}

/// Flips a bit in a payload of the log, which the log's own recovery does not read.
fn damage_payload(dir: &Path, payload: &[u8]) {
    let path = dir.join("log/0000000000000001.raftlog");
    let log = fs::read(&path).unwrap();
    flip(&path, log.windows(payload.len()).position(|bytes| bytes == payload).unwrap() as _);
}

#[test]
fn a_damaged_payload_is_found_before_its_replay() {
    let dir = temp_dir();
    let mut node = checkpointed(dir.path());
    node.append("list", b" damaged").unwrap();
    node.append("list", b" last").unwrap();
    drop(node);
    damage_payload(dir.path(), b" damaged");
    let store = ShardStore::open(StoreFixture::options(dir.path()), 0).unwrap();
    assert!(store.shard_status(SHARD).unwrap().damage.is_some());
}

#[test]
fn a_log_that_a_start_has_quarantined_is_used_and_then_kept() {
    let dir = temp_dir();
    let mut node = checkpointed(dir.path());
    node.append("list", b"two").unwrap();
    drop(node);
    let log = Quarantine::open(&disk::DiskPath::os(dir.path()))
        .unwrap()
        .take_log(&disk::DiskPath::os(dir.path().join("log")))
        .unwrap();
    drop(ShardStore::open(StoreFixture::options(dir.path()), 0).unwrap());

    let (_, mut node) = salvage(dir.path());
    assert_eq!(node.bytes("list"), b"onetwo");
    assert!(!log.exists().unwrap() && dir.path().join("quarantine/1-kept/log").exists());
}
