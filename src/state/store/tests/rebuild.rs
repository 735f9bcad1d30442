//! Rebuilding a replica from a diff while the source accepts writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::Rng;

use super::model::{StoreModelWorld, seeds};
use super::support::*;
use super::*;
use crate::store::UnreplayedData::{self, Withhold};

/// Transfers one part, and returns the next request. Finishes the import after the last part.
fn step(from: &StoreFixture, to: &ShardStore, request: &Bytes) -> Option<Bytes> {
    let part = from.store.export(SHARD, request, Withhold, from.now).unwrap();
    assert!(part.len() <= (1 << 20) + (64 << 10), "{} bytes", part.len());
    let next = to.import(SHARD, &part).unwrap();
    if next.is_none() {
        assert_eq!(to.import_finish(&[SHARD]).unwrap(), []);
    }
    next
}

/// Rebuilds `to` from `from`.
pub fn catch_up(from: &StoreFixture, to: &ShardStore) {
    let base = (from.epoch, from.last());
    let mut next = Some(to.import_begin(SHARD, base).unwrap());
    while let Some(request) = next {
        next = step(from, to, &request);
    }
    follow(from, to);
}

/// Copies and applies the records that `to` lacks.
pub fn follow(from: &StoreFixture, to: &ShardStore) {
    loop {
        let last = to.shard_status(SHARD).unwrap().last;
        let records = from.store.read_log(SHARD, last + 1, 1 << 20).unwrap();
        if records.is_empty() {
            break;
        }
        to.write(&[LogWrite::Append(SHARD, records)]).unwrap();
    }
    let last = to.shard_status(SHARD).unwrap().last;
    to.apply(SHARD, last, 0).unwrap();
}

fn assert_same_values(one: &ShardStore, other: &ShardStore) {
    let (one, other) = (one.shard(SHARD).unwrap().lock(), other.shard(SHARD).unwrap().lock());
    let (one, other) = (&one.values, &other.values);
    assert_eq!((one.applied, one.epoch), (other.applied, other.epoch));
    assert_eq!(one.keys, other.keys);
    let outcomes = |values: &crate::values::ShardValues| {
        let sessions = values.sessions.all.iter();
        sessions
            .map(|(id, session)| {
                let known = |(number, w): (&u64, &faasm_wire::state::WriteOutcome)| {
                    (*number, w.version, w.len, w.offset)
                };
                (
                    *id,
                    session.acknowledged_below,
                    session.outcomes.iter().map(known).collect::<Vec<_>>(),
                )
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(outcomes(one), outcomes(other));
    let staged = |values: &crate::values::ShardValues| {
        let staged = values.staged.iter();
        staged
            .map(|(id, staged)| (*id, staged.key.clone(), staged.fragments().to_vec()))
            .collect::<Vec<_>>()
    };
    assert_eq!(staged(one), staged(other));
}

#[test]
fn a_diff_and_the_following_log_rebuild_a_replica_under_writes() {
    for seed in seeds(6) {
        let mut world = StoreModelWorld::new(seed);
        let dir = temp_dir();
        let mut to = ShardStore::open(StoreFixture::options(dir.path()), 0).unwrap();
        for round in 0..6 {
            // The first diff contains everything, and later ones only the changes.
            for _ in 0..world.rng.random_range(0..60) {
                world.change();
            }
            if world.rng.random_bool(0.5) {
                world.checkpoint();
            }
            let opened = world.node.store.shard_status(SHARD).unwrap();
            let epoch = opened.epoch_starts.iter().rev().find(|(_, first)| *first <= opened.last);
            let base = (epoch.map_or(opened.base.0, |(epoch, _)| *epoch), opened.last);
            let mut next = Some(to.import_begin(SHARD, base).unwrap());
            let (mut steps, mut is_complete) = (0, true);
            while let Some(request) = next {
                next = step(&world.node, &to, &request);
                steps += 1;
                // Sometimes the importer crashes midway, which leaves it blank.
                if next.is_some() && round % 2 == 1 && world.rng.random_bool(0.1) {
                    is_complete = false;
                    break;
                }
                for _ in 0..world.rng.random_range(0..6) {
                    world.change();
                    assert!(steps < 10_000, "the import does not terminate");
                }
            }
            drop(to);
            to = ShardStore::open(StoreFixture::options(dir.path()), 0).unwrap();
            let opened = to.shard_status(SHARD).unwrap();
            assert_eq!(opened.blank, !is_complete);
            if is_complete {
                assert_eq!((opened.base, opened.applied), (base, base.1));
                follow(&world.node, &to);
                assert_same_values(&world.node.store, &to);
            }
        }
        let last = world.node.last();
        let mut next = Some(to.import_begin(SHARD, (world.node.epoch, last)).unwrap());
        while let Some(request) = next {
            next = step(&world.node, &to, &request);
        }
        // It serves what the other one served, also what had to be read again.
        let (node, dir) = (&mut world.node, temp_dir());
        std::mem::swap(&mut node.store, &mut to);
        world.check();
        drop(dir);
    }
}

#[test]
fn large_and_many_values_are_exported_in_parts() {
    let (one, other) = (temp_dir(), temp_dir());
    let mut node = StoreFixture::open(one.path());
    let large: Vec<u8> =
        (0..1 << 20).map(|n: u32| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    for piece in 0..130 {
        node.write("large", push(&[(piece << 20, &large)])).unwrap();
    }
    node.write("sparse", WriteOp::Create { len: 100 << 30 }).unwrap();
    node.write("sparse", push(&[(99 << 30, b"far")])).unwrap();
    for n in 0..300 {
        node.append("log", &[7; 40]).unwrap();
        node.write(&format!("small{n}"), push(&[(n, b"x")])).unwrap();
    }
    let to = ShardStore::open(StoreFixture::options(other.path()), 0).unwrap();
    let base = (node.epoch, node.last());
    let count = |node: &StoreFixture, to: &ShardStore| {
        let (mut next, mut steps) = (Some(to.import_begin(SHARD, base).unwrap()), 0);
        while let Some(request) = next {
            next = step(node, to, &request);
            steps += 1;
        }
        steps
    };
    let steps = count(&node, &to);
    assert!((140..200).contains(&steps), "{steps} steps");
    assert_same_values(&node.store, &to);
    let steps = count(&node, &to);
    assert!(steps < 10, "{steps} steps, though nothing is missing");
    node.store = to;
    assert_eq!(node.read("sparse", 99 << 30, 3).unwrap().1[..3], *b"far");
    let tail = node.read("large", 129 << 20, 1 << 20).unwrap().1;
    assert!(tail == large);
}

#[test]
fn a_blank_replica_exports_nothing() {
    let dir = temp_dir();
    let node = StoreFixture::open(dir.path());
    let request = node.store.import_begin(SHARD, (0, 0)).unwrap();
    assert!(matches!(
        node.store.export(SHARD, &request, Withhold, 0),
        Err(StoreError::InvalidRequest(_))
    ));
    let bad = Bytes::from_static(b"\x05\0\0\0nonsense");
    assert!(matches!(
        node.store.export(SHARD, &bad, Withhold, 0),
        Err(StoreError::InvalidRequest(_))
    ));
    assert!(matches!(node.store.import(SHARD, &bad), Err(StoreError::Replica { .. })));
}

#[test]
fn a_slow_checkpoint_does_not_block_imports_or_wipes() {
    let (one, other) = (temp_dir(), temp_dir());
    let mut node = StoreFixture::open(one.path());
    node.append("log", b"one").unwrap();
    let to = Arc::new(ShardStore::open(StoreFixture::options(other.path()), 0).unwrap());
    let slow = to.checkpoints.lock();
    let (done, finished) = std::sync::mpsc::channel();
    let (store, base) = (to.clone(), (node.epoch, node.last()));
    let worker = std::thread::spawn(move || {
        let mut next = Some(store.import_begin(SHARD, base).unwrap());
        while let Some(request) = next {
            let part = node.store.export(SHARD, &request, Withhold, node.now).unwrap();
            next = store.import(SHARD, &part).unwrap();
        }
        store.wipe(ShardId(8), false).unwrap();
        done.send(()).unwrap();
        node
    });
    finished
        .recv_timeout(Duration::from_secs(30))
        .expect("the import and the wipe should not wait for the checkpoint");
    drop(slow);
    let node = worker.join().unwrap();
    assert!(to.shard_status(SHARD).unwrap().blank, "it is not durable yet");
    assert_eq!(to.import_finish(&[SHARD]).unwrap(), []);
    assert!(!to.shard_status(SHARD).unwrap().blank);
    assert_same_values(&node.store, &to);
}

#[test]
fn a_reset_invalidates_earlier_imports_and_checkpoints() {
    let (one, other) = (temp_dir(), temp_dir());
    let mut node = StoreFixture::open(one.path());
    node.append("log", b"one").unwrap();
    let to = ShardStore::open(StoreFixture::options(other.path()), 0).unwrap();
    let base = (node.epoch, node.last());
    let fill = || {
        let mut next = Some(to.import_begin(SHARD, base).unwrap());
        while let Some(request) = next {
            next = to
                .import(SHARD, &node.store.export(SHARD, &request, Withhold, 0).unwrap())
                .unwrap();
        }
    };
    fill();
    to.import_begin(SHARD, base).unwrap();
    assert_eq!(to.import_finish(&[SHARD]).unwrap(), []);
    assert!(to.shard_status(SHARD).unwrap().blank, "it lacks everything");
    fill();
    assert_eq!(to.import_finish(&[SHARD]).unwrap(), []);

    let records = vec![ShardRecord { epoch: base.0, seq: base.1 + 1, body: Bytes::new() }];
    to.write(&[LogWrite::Append(SHARD, records)]).unwrap();
    to.apply(SHARD, base.1 + 1, 0).unwrap();
    let written = to.write_checkpoint(SHARD, 0).unwrap().expect("there is something new");
    to.wipe(SHARD, false).unwrap();
    to.commit_checkpoints(std::slice::from_ref(&written)).unwrap();
    to.remove_obsolete_files(&written).unwrap();
    to.save_doubts().unwrap();
    drop(to);
    let opened = ShardStore::open(StoreFixture::options(other.path()), 0)
        .unwrap()
        .shard_status(SHARD)
        .unwrap();
    assert_eq!(opened, OpenedShard { is_new: true, ..OpenedShard::default() });
}

#[test]
fn an_export_before_the_replay_does_not_mistake_newer_files_for_corruption() {
    let (source, target) = (temp_dir(), temp_dir());
    let (mut from, to) = (StoreFixture::open(source.path()), StoreFixture::open(target.path()));
    from.write("a", push(&[(0, &[1; 10_000])])).unwrap();
    from.store.checkpoint(0).unwrap();
    let base = (from.epoch, from.last());
    from.write("a", push(&[(0, &[2; 10_000])])).unwrap();
    drop(from);
    let store = ShardStore::open(StoreFixture::options(source.path()), 0).unwrap();
    let from = StoreFixture::of(store, source.path());
    let mut request = to.store.import_begin(SHARD, base).unwrap();
    while let Ok(part) = from.store.export(SHARD, &request, Withhold, 0) {
        request = to.store.import(SHARD, &part).unwrap().expect("the pages should be withheld");
    }
    assert_eq!(from.store.shard_status(SHARD).unwrap().damage, None);
    from.store.apply(SHARD, from.last(), 0).unwrap();
    while let Some(next) = step(&from, &to.store, &request) {
        request = next;
    }
    follow(&from, &to.store);
    assert_same_values(&from.store, &to.store);
}

/// Stages two chunks, and returns the push that makes them the value "staged".
fn stage(node: &mut StoreFixture) -> WriteOp {
    let (id, (extents, bytes)) = (node.id(), split(&[(0, &[7; 8_192])]));
    let staged = Some(id.number);
    let stage = WriteWithPayload(WriteOp::Stage { push: id.number, extents }, bytes);
    node.write_as("staged", id, stage).unwrap();
    WriteOp::Push(PushOp { staged, ..plain() })
}

#[test]
fn a_primary_without_a_quorum_rebuilds_a_replica_before_its_own_replay() {
    rebuild_from_restarted_primary(None);
}

#[test]
fn a_primary_can_regain_its_quorum_and_replay_between_any_parts_of_a_diff() {
    (1..=4).for_each(|parts| rebuild_from_restarted_primary(Some(parts)));
}

fn rebuild_from_restarted_primary(replay_after_parts: Option<usize>) {
    let (source, target) = (temp_dir(), temp_dir());
    let (mut from, mut to) = (StoreFixture::open(source.path()), StoreFixture::open(target.path()));
    from.write("a", push(&[(0, &[1; 10_000])])).unwrap();
    let commit = stage(&mut from);
    from.store.checkpoint(0).unwrap();
    let base = (from.epoch, from.last());
    from.write("staged", commit).unwrap();
    let expected = ["a", "staged"].map(|name| {
        from.write(name, push(&[(100, &[2; 5_000])])).unwrap();
        (name, from.bytes(name))
    });
    drop(from);
    let store = ShardStore::open(StoreFixture::options(source.path()), 0).unwrap();
    let from = StoreFixture::of(store, source.path());
    let mut next = Some(to.store.import_begin(SHARD, base).unwrap());
    for parts in 0.. {
        let Some(request) = next else { break };
        if replay_after_parts == Some(parts) {
            from.store.apply(SHARD, from.last(), 0).unwrap();
        }
        let part = from.store.export(SHARD, &request, UnreplayedData::Send, 0).unwrap();
        next = to.store.import(SHARD, &part).unwrap();
    }
    assert_eq!(to.store.import_finish(&[SHARD]).unwrap(), []);
    to = to.restart();
    follow(&from, &to.store);
    from.store.apply(SHARD, from.last(), 0).unwrap();
    assert_same_values(&from.store, &to.store);
    for (name, bytes) in expected {
        assert_eq!(to.bytes(name), bytes, "{name}");
    }
}

#[test]
fn corrupt_staged_data_is_not_exported() {
    use crate::values::{FileId, ShardFileSystem};
    let (source, target) = (temp_dir(), temp_dir());
    let (mut from, to) = (StoreFixture::open(source.path()), StoreFixture::open(target.path()));
    stage(&mut from);
    let base = (from.epoch, from.last());
    from.store.shard(SHARD).unwrap().lock().files.write(FileId::Stage(base.1), 9, b"x").unwrap();
    let request = to.store.import_begin(SHARD, base).unwrap();
    let error = from.store.export(SHARD, &request, Withhold, 0).unwrap_err();
    assert!(error.to_string().contains("the staged data"), "{error}");
    assert!(from.store.shard_status(SHARD).unwrap().damage.is_some());
}
