//! What protocol version 14 adds to the store, in cases that the simulation rarely reaches.

use std::fs;
use std::path::Path;

use faasm_types::id::CallId;
use faasm_wire::calls::records::RowOp;
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::CHUNK;
use faasm_wire::state::repair::StoredParts;
use xxhash_rust::xxh3::xxh3_64;

use super::rebuild::catch_up;
use super::rows::row;
use super::support::*;
use super::*;
use crate::store::disk::DiskPath;
use crate::store::offline::OfflineStore;

fn open_upgraded(dir: &Path) -> StoreFixture {
    let node = StoreFixture::open(dir);
    node.store.options.version.raise(PROTOCOL_0_5);
    node
}

#[test]
fn a_checkpoint_of_another_shard_is_not_loaded() {
    let dirs = [temp_dir(), temp_dir()];
    let [node, other] = [(0, "a"), (1, "b")].map(|(index, name)| {
        let mut node = open_upgraded(dirs[index].path());
        node.write(name, push(&[(0, b"value")])).unwrap();
        node.store.checkpoint(0).unwrap();
        node
    });
    let foreign = DiskPath::os(other.dir.join("values/4"));
    let values = &mut other.store.shard(SHARD).unwrap().lock().values;
    checkpoint_file::write(&foreign, (1, 0), values, true).unwrap();
    let own = node.dir.join("values/3/meta-1");
    let own_len = fs::metadata(&own).unwrap().len();
    assert_eq!(fs::copy(foreign.as_path().join("meta-1"), own).unwrap(), own_len);

    assert_eq!(node.restart().bytes("a"), b"value");
}

#[test]
fn a_replica_supplies_its_payloads_until_its_rebuild_is_complete() {
    for old in [OldReplica::Outdated, OldReplica::Diverged] {
        let dirs = [temp_dir(), temp_dir()];
        let [source, node] = dirs.each_ref().map(|dir| {
            let mut node = open_upgraded(dir.path());
            node.row(1, RowOp::Accept(Box::new(row(1))), b"input");
            node
        });
        if old == OldReplica::Diverged {
            node.store.checkpoint(0).unwrap();
        }
        node.store.prepare_imports(&[(SHARD, old)]).unwrap();
        node.store.import_begin(SHARD, (node.epoch, 1)).unwrap();

        let wanted = StoredParts::RowFragment { call: CallId(1), hash: xxh3_64(b"input") };
        let (_, copy) = node.store.copies(SHARD, &wanted, Some(1)).unwrap();
        assert_eq!(copy, &b"input"[..], "{old:?}");
        catch_up(&source, &node.store);
        assert!(!node.dir.join("values/3/old-rows").exists());
    }
}

#[test]
fn a_push_that_spans_the_upgrade_survives_an_overwrite_and_a_crash() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    let mut expected = vec![1; 3 * CHUNK as usize];
    let (extents, bytes) = split(&[(0, &expected)]);
    let id = node.id();
    let stage = WriteWithPayload(WriteOp::Stage { push: id.number, extents }, bytes);
    node.write_as("a", id, stage).unwrap();
    node.store.options.version.raise(PROTOCOL_0_5);
    node.store.checkpoint(0).unwrap();
    node.write("a", WriteOp::Push(PushOp { staged: Some(id.number), ..plain() })).unwrap();
    node.write("a", push(&[(5, &[2])])).unwrap();
    expected[5] = 2;
    node.store.release_held_chunks().unwrap();
    node.store.shard(SHARD).unwrap().lock().files.flush().unwrap();

    assert!(node.restart().bytes("a") == expected);
}

#[test]
fn later_commits_show_that_a_damaged_one_was_not_torn() {
    let dir = temp_dir();
    let mut node = open_upgraded(dir.path());
    node.append("a", b"first").unwrap();
    let unsynced = ["confirmed", "log-summary"].map(|name| dir.path().join(name));
    let before_power_failure = unsynced.each_ref().map(|path| fs::read(path).unwrap());
    node.append("a", b"second").unwrap();
    node.append("a", b"third").unwrap();
    drop(node);
    for (path, bytes) in unsynced.iter().zip(before_power_failure) {
        fs::write(path, bytes).unwrap();
    }
    damage_log_after(dir.path(), b"second");

    let options = StoreOptions { has_peers: false, ..StoreFixture::options(dir.path()) };
    let error = ShardStore::open(options, 0).err().expect("the store should not open");
    assert!(error.to_string().contains("acknowledged writes are missing"), "{error}");
}

#[test]
fn a_checkpoint_leaves_no_hashes_that_the_engine_would_have_to_rewrite() {
    let dir = temp_dir();
    let mut node = open_upgraded(dir.path());
    node.write("a", push(&[(0, b"value")])).unwrap();
    for byte in [b"1", b"2"] {
        node.write("a", push(&[(1, byte)])).unwrap();
        node.store.release_held_chunks().unwrap();
        assert_ne!(node.store.log.last_hash_entry(SHARD), 0);
        node.store.checkpoint(0).unwrap();
        assert_eq!(node.store.log.last_hash_entry(SHARD), 0);
    }
    assert_eq!(node.restart().bytes("a"), b"v2lue");
}

#[test]
fn a_log_file_whose_header_the_engine_has_replaced_is_intact() {
    let dir = temp_dir();
    drop(open_upgraded(dir.path()));
    let left_by_crash = dir.path().join("log/0000000000000002.raftlog");
    fs::write(&left_by_crash, []).unwrap();
    let mut node = open_upgraded(dir.path());
    node.write("a", push(&[(0, b"value")])).unwrap();
    assert_eq!(fs::read(left_by_crash).unwrap()[60], 1, "the file should have format version 1");

    assert_eq!(unreadable_records(&DiskPath::os(dir.path().to_owned()), true).unwrap(), []);
    assert_eq!(node.restart().bytes("a"), b"value");
}

#[test]
fn a_recovery_continues_after_a_record_whose_payload_is_damaged() {
    let dir = temp_dir();
    let mut node = open_upgraded(dir.path());
    node.write("hit", push(&[(0, b"damaged payload")])).unwrap();
    node.write("later", push(&[(0, b"value")])).unwrap();
    drop(node);
    for (path, bytes) in contents(dir.path()) {
        if let Some(at) = bytes.windows(15).position(|bytes| bytes == b"damaged payload") {
            super::faults::flip(&dir.path().join(path), at as _);
        }
    }

    let report = OfflineStore::open(dir.path()).unwrap().inspect(SHARD).unwrap().salvage;
    assert_eq!(report.lost_values, [key("hit")].into());
    assert_eq!((report.values, report.problems), (1, Vec::new()));
}
