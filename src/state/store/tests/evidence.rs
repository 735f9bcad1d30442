//! Only evidence means damage, and a damaged replica is kept until its replacement is complete.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};

use faasm_types::id::NodeId;
use faasm_wire::state::CHUNK;
use faasm_wire::state::shards::{SHARDS, ShardEntry};

use super::faults::{assert_damaged, find, flip, try_read};
use super::rebuild::catch_up;
use super::support::*;
use super::*;

#[test]
fn a_replay_of_appends_does_not_give_a_damaged_chunk_a_valid_checksum() {
    for is_damaged in [false, true] {
        let dir = temp_dir();
        let mut node = StoreFixture::open(dir.path());
        node.append("a", b"first").unwrap();
        node.store.checkpoint(0).unwrap();
        node.append("a", b"second").unwrap();
        node.append("a", b"third").unwrap();
        let file = find(&node, 'v');
        if is_damaged {
            flip(&file, 1);
        }
        let mut node = node.restart();
        // The hash must stay invalid in a checkpoint too.
        node.store.checkpoint(0).unwrap();
        node = node.restart();
        if is_damaged {
            let read = try_read(&mut node, "a");
            assert_damaged(&node, read);
        } else {
            assert_eq!(node.bytes("a"), b"firstsecondthird");
        }
    }
}

#[test]
fn a_replica_whose_directory_is_away_for_a_while_loses_nothing() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.write("a", push(&[(0, &[1; 10_000])])).unwrap();
    node.store.checkpoint(0).unwrap();
    let mut node = node.restart();
    let values = dir.path().join("values");
    let away = dir.path().join("away");
    fs::rename(&values, &away).unwrap();

    let read = try_read(&mut node, "a");
    assert!(matches!(read, Err(StoreError::Io(_))), "{read:?}");
    assert!(node.store.reload(SHARD, 0).unwrap().blank);
    assert!(matches!(node.store.import_begin(SHARD, (1, 1)), Err(StoreError::Io(_))));
    assert!(!node.store.has_returned(SHARD));

    fs::rename(&away, &values).unwrap();
    assert!(node.store.has_returned(SHARD));
    assert!(!node.store.reload(SHARD, 0).unwrap().blank);
    assert_eq!(node.bytes("a"), [1; 10_000]);
}

#[test]
fn a_newer_checkpoint_that_cannot_be_read_is_not_taken_for_an_empty_one() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.append("a", b"first").unwrap();
    node.store.checkpoint(0).unwrap();
    drop(node);
    // A directory can be opened, but not read.
    let unreadable = dir.path().join("values/3/meta-2");
    std::fs::create_dir(&unreadable).unwrap();
    let store = ShardStore::open(StoreFixture::options(dir.path()), 0).unwrap();
    assert!(matches!(store.reload(SHARD, 0), Err(StoreError::Io(_))));
    std::fs::remove_dir(unreadable).unwrap();
    assert_eq!(store.reload(SHARD, 0).unwrap().damage, None);
}

#[test]
fn a_write_does_not_create_a_missing_file_anew() {
    for kind in ['v', 'b'] {
        let dir = temp_dir();
        let mut node = StoreFixture::open(dir.path());
        node.append("a", &[1; CHUNK as usize]).unwrap();
        node.store.checkpoint(0).unwrap();
        let file = find(&node, kind);
        let away = dir.path().join("away");
        let mut node = node.restart();
        fs::rename(&file, &away).unwrap();
        let failed = catch_unwind(AssertUnwindSafe(|| node.append("a", b"more")));
        assert!(!matches!(failed, Ok(Ok(_))), "the append was applied without its `{kind}` file");

        fs::rename(&away, &file).unwrap();
        assert!(node.restart().bytes("a").ends_with(b"\x01more"));
    }
}

#[test]
fn a_checkpoint_is_rewritten_if_its_file_has_disappeared() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.append("a", b"one").unwrap();
    node.store.checkpoint(0).unwrap();
    fs::remove_file(find(&node, 'm')).unwrap();
    node.append("b", b"two").unwrap();
    node.store.checkpoint(0).unwrap();
    assert_eq!(node.restart().bytes("a"), b"one");
}

#[test]
fn a_damaged_replica_is_quarantined_and_its_intact_chunks_are_reused() {
    let dirs = [temp_dir(), temp_dir()];
    let [mut source, mut damaged] = dirs.each_ref().map(|dir| StoreFixture::open(dir.path()));
    source.write("a", push(&[(0, &[1; 10_000])])).unwrap();
    catch_up(&source, &damaged.store);
    // Each replica has a bad bit in another chunk.
    flip(&find(&source, 'v'), 9_000);
    flip(&find(&damaged, 'v'), 10);
    let read = try_read(&mut damaged, "a");
    assert_damaged(&damaged, read);
    assert_eq!(damaged.store.quarantine_size(), 0, "nothing moves before a rebuild begins");

    catch_up(&source, &damaged.store);
    assert_eq!(damaged.bytes("a"), [1; 10_000]);
    let damaged = damaged.restart();
    assert_eq!(damaged.store.shard_status(SHARD).unwrap().doubt.trust, ReplicaTrust::Suspect);

    let store = &damaged.store;
    store.release_quarantine(&store.plan_release(|shard| shard != SHARD).unwrap()).unwrap();
    assert_eq!(store.quarantined_directories(SHARD).unwrap().len(), 1);
    store.release_quarantine(&store.plan_release(|_| true).unwrap()).unwrap();
    assert_eq!(store.quarantine_size(), 0);
}

#[test]
fn a_replica_that_has_diverged_is_never_released() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.append("a", b"only here").unwrap();
    node.store.prepare_imports(&[(SHARD, OldReplica::Diverged)]).unwrap();
    assert!(node.store.plan_release(|_| true).is_none());
    // An entry has the layout of a store.
    assert_eq!(StoreFixture::open(&dir.path().join("quarantine/1-kept")).bytes("a"), b"only here");
}

#[test]
fn a_truncated_log_makes_all_replicas_suspect_and_its_tail_is_saved() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.append("a", b"an intact write").unwrap();
    node.append("a", b"the first write").unwrap();
    node.append("a", b"the second write").unwrap();
    drop(node);
    damage_log_after(dir.path(), b"the first write");

    let mut node = StoreFixture::open(dir.path());
    node.append("b", b"a commit hides the loss").unwrap();
    let node = node.restart();
    let trust = |shard| node.store.shard_status(ShardId(shard)).unwrap().doubt.trust;
    assert!((0..SHARDS).all(|shard| trust(shard) == ReplicaTrust::Suspect));
    let saved = contents(&dir.path().join("quarantine")).into_values().collect::<Vec<_>>().concat();
    assert!(saved.windows(16).any(|bytes| bytes == b"the second write"));
}

#[test]
fn a_missing_log_leaves_all_replicas_blank_and_can_be_put_back() {
    let dir = temp_dir();
    StoreFixture::open(dir.path()).append("a", b"kept").unwrap();
    let log = dir.path().join("log");
    let away = dir.path().join("away");
    fs::rename(&log, &away).unwrap();
    for _ in 0..2 {
        let node = StoreFixture::open(dir.path());
        assert!((0..SHARDS).all(|shard| node.store.shard_status(ShardId(shard)).unwrap().blank));
    }
    fs::remove_dir_all(&log).unwrap();
    fs::rename(&away, &log).unwrap();
    let mut node = StoreFixture::open(dir.path());
    assert_eq!(node.store.shard_status(SHARD).unwrap().doubt, ReplicaDoubt::default());
    assert_eq!(node.bytes("a"), b"kept");
}

#[test]
fn a_power_failure_does_not_bring_back_the_files_of_a_deleted_replica() {
    use rand::SeedableRng;

    use crate::sim::disk::{CrashKind, SimDisk};

    for seed in 0..8 {
        let root = temp_dir();
        let disk = SimDisk::new(root.path().to_owned(), rand::rngs::StdRng::seed_from_u64(seed));
        let open = || {
            let dir = disk::DiskPath::new(disk.clone(), root.path().join("state"));
            ShardStore::open(StoreOptions { dir, ..StoreFixture::options(root.path()) }, 0).unwrap()
        };
        let mut node = StoreFixture::of(open(), root.path());
        node.append("a", b"first").unwrap();
        node.store.checkpoint(0).unwrap();
        node.store.wipe(SHARD, false).unwrap();
        drop(node);
        disk.lock().crash(CrashKind::PowerFailure);
        assert_eq!(open().shard_status(SHARD).unwrap().damage, None, "seed {seed}");
    }
}

#[test]
fn a_reassigned_replica_is_deleted_only_when_all_its_replacements_are_in_sync() {
    let has_proof = |in_sync: &[u64]| {
        let in_sync = in_sync.iter().copied().map(NodeId).collect();
        let targets = [1, 2, 3].map(NodeId).to_vec();
        let entry = ShardEntry { epoch: 1, revision: 9, owner: NodeId(1), in_sync, targets };
        DeletionProof::reassigned(SHARD, &entry, NodeId(4)).is_some()
    };
    assert!(has_proof(&[1, 2, 3]));
    assert!(!has_proof(&[1, 2]));
    assert!(!has_proof(&[1, 2, 3, 4]));
}
