//! What protocol version 14 adds to the store, in cases that the simulation rarely reaches.

use std::fs;
use std::path::Path;

use faasm_types::id::CallId;
use faasm_wire::calls::records::RowOp;
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::CHUNK;
use faasm_wire::state::repair::StoredParts;
use xxhash_rust::xxh3::xxh3_64;

use super::faults::try_read;
use super::rebuild::{catch_up, follow};
use super::rows::row;
use super::support::*;
use super::*;
use crate::store::disk::DiskPath;
use crate::store::error::ReplicaFault;
use crate::store::log::{LogStep, ShardLog};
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

/// Rebuilds a replica from a restarted source that has lost the hash of an overwrite, which is the
/// second record after its checkpoint. Returns the source and the replica, which has no records yet.
fn rebuild_without_hash(
    dirs: &[tempfile::TempDir; 2],
    old: OldReplica,
    is_in_checkpoint: bool,
) -> (StoreFixture, StoreFixture) {
    let [source, node] = dirs.each_ref().map(|dir| {
        let mut node = open_upgraded(dir.path());
        node.write("a", push(&[(0, b"value")])).unwrap();
        node.store.checkpoint(0).unwrap();
        node.write("b", push(&[(0, b"other")])).unwrap();
        node.write("a", push(&[(1, b"A")])).unwrap();
        node.store.release_held_chunks().unwrap();
        node.store.shard(SHARD).unwrap().lock().files.flush().unwrap();
        node
    });
    source.store.log.commit(&[LogStep::CleanHashes(SHARD)]).unwrap();
    drop(source);
    let store = ShardStore::open(StoreFixture::options(dirs[0].path()), 0).unwrap();
    let source = StoreFixture::of(store, dirs[0].path());
    if is_in_checkpoint {
        node.store.checkpoint(0).unwrap();
    }
    let damage = ReplicaFault::Damaged("its log has lost a record".into());
    node.store.shard(SHARD).unwrap().lock().fault = Some(damage);

    node.store.prepare_imports(&[(SHARD, old)]).unwrap();
    let base = (source.epoch, source.last() - 2);
    let mut next = Some(node.store.import_begin(SHARD, base).unwrap());
    while let Some(request) = next {
        let part = source.store.export(SHARD, &request, UnreplayedData::Send, 0).unwrap();
        next = node.store.import(SHARD, &part).unwrap();
    }
    assert_eq!(node.store.import_finish(&[SHARD]).unwrap(), []);
    (source, node)
}

#[test]
fn a_rebuilt_replica_verifies_a_chunk_whose_hash_only_it_has_kept() {
    for (is_in_checkpoint, restarts) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let dirs = [temp_dir(), temp_dir()];
        let (source, mut node) =
            rebuild_without_hash(&dirs, OldReplica::Outdated, is_in_checkpoint);
        if restarts {
            // A checkpoint before the overwrite must keep its hash.
            node = node.restart();
            let first = source.store.read_log(SHARD, node.last() + 1, 0).unwrap();
            assert_eq!(first.len(), 1);
            node.store.write(&[LogWrite::Append(SHARD, first)]).unwrap();
            node.store.apply(SHARD, node.last(), 0).unwrap();
            node.store.checkpoint(0).unwrap();
            node = node.restart();
        }
        follow(&source, &node.store);
        assert_eq!(node.bytes("a"), b"vAlue", "{is_in_checkpoint}, {restarts}");
    }
}

#[test]
fn the_hashes_of_a_replica_that_has_diverged_verify_nothing() {
    for is_in_checkpoint in [false, true] {
        let dirs = [temp_dir(), temp_dir()];
        let (source, mut node) =
            rebuild_without_hash(&dirs, OldReplica::Diverged, is_in_checkpoint);
        follow(&source, &node.store);
        let read = try_read(&mut node, "a");
        assert!(matches!(read, Err(StoreError::Corrupt { .. })), "{is_in_checkpoint}: {read:?}");

        let kept = node.store.quarantine.entries_of(SHARD).unwrap()[0].dir.join(LOG_DIR);
        let kept = ShardLog::open(&kept, &node.store.log.options_for_copy()).unwrap();
        assert_eq!(kept.logged_hashes(SHARD, 0).unwrap().len(), usize::from(!is_in_checkpoint));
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
