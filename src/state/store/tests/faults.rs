//! Corrupt files and full disks.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bytes::Bytes;
use faasm_harness::isolated;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::model::{copy_tree, seeds};
use super::support::*;
use super::*;
use crate::values::SNAPSHOT_PIN_MS;

pub fn flip(path: &Path, at: u64) {
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 4], at).unwrap();
}

pub fn find(node: &StoreFixture, kind: char) -> PathBuf {
    // Buffered writes are not in the files yet.
    node.store.shard(SHARD).unwrap().lock().files.flush().unwrap();
    let all = files(&node.dir.join("values").join(SHARD.0.to_string()));
    let of_kind = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with(kind);
    all.into_iter().find(of_kind).unwrap()
}

pub fn assert_damaged<T: std::fmt::Debug>(node: &StoreFixture, result: Result<T, StoreError>) {
    assert!(matches!(result, Err(StoreError::Replica { shard: SHARD, .. })), "{result:?}");
    let opened = node.store.shard_status(SHARD).unwrap();
    assert!(opened.blank && opened.damage.is_some());
    assert!(!node.store.shard_status(ShardId(4)).unwrap().blank, "the others are as they were");
}

pub fn try_read(
    node: &mut StoreFixture,
    name: &str,
) -> Result<(OwnerResponse, bytes::Bytes), StoreError> {
    match node.decide(name, ValueOp::Pull(range(0, 1 << 40)), &bytes::Bytes::new()) {
        OpDecision::Read(plan) => node.store.read(SHARD, &plan),
        other => panic!("{other:?}"),
    }
}

#[test]
fn compacted_records_that_reappear_leave_no_gap() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    for _ in 0..9 {
        node.append("k", b"a").unwrap();
    }
    let last = node.last();
    node.store.allow_compaction(SHARD, last).unwrap();
    node.store.checkpoint(0).unwrap();
    assert_eq!(node.store.log.span(SHARD), None);
    // The engine leaves this state if it rewrites the records and then loses the compaction
    // command.
    let old: Vec<ShardRecord> =
        (1..=3).map(|seq| ShardRecord { epoch: 1 << 24, seq, body: bytes::Bytes::new() }).collect();
    node.store.log.commit(&[super::log::LogStep::Entries(SHARD, &old)]).unwrap();
    let mut node = node.restart();
    assert_eq!(node.last(), last);
    node.append("k", b"b").unwrap();
    assert_eq!(node.restart().bytes("k"), b"aaaaaaaaab");
}

#[test]
fn a_corrupt_truncated_or_missing_value_is_never_served() {
    let losses: [fn(&Path); 3] = [
        |path| flip(path, 4_100),
        |path| std::fs::File::options().write(true).open(path).unwrap().set_len(4_099).unwrap(),
        |path| std::fs::remove_file(path).unwrap(),
    ];
    for lose in losses {
        let dir = temp_dir();
        let mut node = StoreFixture::open(dir.path());
        node.write("a", push(&[(0, &[1; 5_000])])).unwrap();
        node.store.checkpoint(0).unwrap();
        node = node.restart();
        lose(&find(&node, 'v'));
        let read = try_read(&mut node, "a");
        assert_damaged(&node, read);
        let opened = node.store.wipe(SHARD, true).unwrap();
        assert!(opened.blank && opened.damage.is_none());
        assert!(node.restart().store.shard_status(SHARD).unwrap().blank, "also after a start");
    }
}

#[test]
fn a_partial_write_detects_a_corrupt_chunk_also_after_a_restart() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.write("a", push(&[(0, &[1; 5_000])])).unwrap();
    node.store.checkpoint(0).unwrap();
    flip(&find(&node, 'v'), 100);
    // The first attempt to record the finding fails.
    let obstacle = node.dir.join("values/3/failed-record.new");
    std::fs::create_dir(&obstacle).unwrap();
    let WriteWithPayload(write, bytes) = push(&[(7, b"x")]);
    let id = node.id();
    let OpDecision::Append(body) = node.decide("a", ValueOp::Write { id, write }, &bytes.into())
    else {
        panic!("it is not logged");
    };
    let seq = node.log(body);
    let applied = node.store.apply(SHARD, seq, 0);
    assert_damaged(&node, applied);

    std::fs::remove_dir(obstacle).unwrap();
    node.store.save_failed_records();
    drop(node);
    let store = ShardStore::open(StoreFixture::options(dir.path()), 0).unwrap();
    let node = StoreFixture::of(store, dir.path());
    assert_damaged(&node, node.store.apply(SHARD, seq, 0));
}

/// A rebuilt replica finds stale files, and a crashed one finds files with later records.
#[test]
fn stale_file_contents_in_unwritten_chunks_are_ignored() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.write("a", with(PushOp { len: Some(20_000), ..plain() }, &[(0, b"x")])).unwrap();
    let file = std::fs::File::options().write(true).open(find(&node, 'v')).unwrap();
    file.write_all_at(&[9; 10_000], 4_096).unwrap();
    node.write("a", push(&[(8_200, b"y")])).unwrap();
    let bytes = node.bytes("a");
    assert_eq!((bytes[0], bytes[8_200]), (b'x', b'y'));
    assert_eq!(bytes.iter().filter(|byte| **byte != 0).count(), 2);
}

#[test]
fn damaged_bounds_staged_bytes_and_checkpoints_are_found() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.append("a", b"one").unwrap();
    flip(&find(&node, 'b'), 9);
    let op = ValueOp::Appended { limit: 1, off: 0, at: None };
    let OpDecision::Read(plan) = node.decide("a", op, &bytes::Bytes::new()) else { panic!() };
    let read = node.store.read(SHARD, &plan);
    assert_damaged(&node, read);
    node.store.wipe(SHARD, false).unwrap();

    // Packed fragments are verified when the push is applied, and in-place ones when they are read.
    for (off, kind) in [(1, 'p'), (0, 's')] {
        let id = node.id();
        let (extents, bytes) = split(&[(off, b"staged")]);
        let stage = WriteWithPayload(WriteOp::Stage { push: id.number, extents }, bytes);
        node.write_as("a", id, stage).unwrap();
        flip(&find(&node, kind), 2);
        let (staged, write) = (Some(id.number), node.id());
        let op = ValueOp::Write { id: write, write: WriteOp::Push(PushOp { staged, ..plain() }) };
        let OpDecision::Append(body) = node.decide("a", op, &bytes::Bytes::new()) else { panic!() };
        let seq = node.log(body);
        let applied = node.store.apply(SHARD, seq, 0);
        if kind == 'p' {
            assert_damaged(&node, applied);
        } else {
            let read = try_read(&mut node, "a");
            assert_damaged(&node, read);
        }
        node.store.wipe(SHARD, false).unwrap();
    }

    for cut in [false, true] {
        node.write("a", push(&[(0, b"x")])).unwrap();
        node.store.checkpoint(0).unwrap();
        let path = find(&node, 'm');
        match cut {
            true => std::fs::File::options().write(true).open(path).unwrap().set_len(30).unwrap(),
            false => flip(&path, 30),
        }
        node = node.restart();
        let opened = node.store.shard_status(SHARD).unwrap();
        assert!(opened.blank && opened.damage.is_some(), "{opened:?}");
        node.store.wipe(SHARD, false).unwrap();
    }
}

/// After any single corruption, a cleanly closed store serves what was written or nothing. Only the
/// end of the log may be lost silently, because other replicas have it.
#[test]
fn no_single_damage_makes_a_store_serve_what_was_never_written() {
    let mut rng = StdRng::seed_from_u64(0);
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    let mut states = vec![None];
    for step in 0..12_u8 {
        let bytes = vec![step; rng.random_range(1..6_000)];
        node.write("a", push(&[(rng.random_range(0..9_000), &bytes)])).unwrap();
        node.append("a", &[step; 10]).unwrap();
        states.push(Some(node.bytes("a")));
        if step == 5 {
            node.store.checkpoint(0).unwrap();
        }
    }
    node.store.checkpoint(0).unwrap();
    drop(node.store);
    for seed in seeds(60) {
        faasm_harness::announce_seed(seed);
        let (mut rng, broken) = (StdRng::seed_from_u64(seed), temp_dir());
        copy_tree(dir.path(), broken.path(), &mut |_, bytes| Some(bytes));
        let all: Vec<_> = files(broken.path());
        let sized: Vec<_> = all.iter().filter(|path| path.metadata().unwrap().len() > 0).collect();
        let path = sized[rng.random_range(0..sized.len())];
        let len = path.metadata().unwrap().len();
        // The log's file is longer than what is in it.
        let at = rng.random_range(0..len.min(60_000));
        match rng.random_bool(0.7) {
            true => flip(path, at),
            false => std::fs::File::options().write(true).open(path).unwrap().set_len(at).unwrap(),
        }
        let in_log = path.starts_with(broken.path().join("log"));
        let Ok(store) = ShardStore::open(StoreFixture::options(broken.path()), 0) else { continue };
        let opened = store.shard_status(SHARD).unwrap();
        if opened.blank || store.apply(SHARD, opened.last, 0).is_err() {
            continue;
        }
        let mut node = StoreFixture::of(store, broken.path());
        let read = match stat(&mut node, "a") {
            Some(_) => match try_read(&mut node, "a") {
                Ok((_, bytes)) => Some(bytes.to_vec()),
                Err(_) => continue,
            },
            None => None,
        };
        match in_log {
            false => assert_eq!(&read, states.last().unwrap(), "{}", path.display()),
            // An append that was cut off leaves a state between two of these.
            true => {
                let prefix = |state: &Option<Vec<u8>>| match (state, &read) {
                    (Some(state), Some(read)) => {
                        state == read || state[..state.len() - 10] == read[..]
                    }
                    (state, read) => state == read,
                };
                assert!(opened.last == 0 || states.iter().any(prefix), "{}", path.display());
            }
        }
    }
}

#[test]
fn a_full_disk_rejects_writes_before_they_are_logged() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.write("a", push(&[(0, b"x")])).unwrap();
    let reserve = node.store.free_bytes() + (1 << 30);
    node.store.options.reserve = reserve;
    let last = node.last();
    assert_eq!(node.write("a", push(&[(0, b"y")])).unwrap_err(), OpRejection::NoSpace);
    assert_eq!(node.append("a", b"y").unwrap_err(), OpRejection::NoSpace);
    assert_eq!(node.last(), last);
    assert_eq!(node.bytes("a"), b"x");
    node.write("a", WriteOp::Delete { condition: WriteCondition::Any }).unwrap();
    node.store.options.reserve = 4 * reserve;
    let (term, seq) = (node.epoch, node.last() + 1);
    let with = |body| [LogWrite::Append(SHARD, vec![ShardRecord { epoch: term, seq, body }])];
    let some = bytes::Bytes::from_static(b"z");
    assert_eq!(node.store.write(&with(some)), Err(StoreError::Full));
    // A primary needs an empty record to start, so that it can report the full disk.
    assert_eq!(node.store.write(&with(bytes::Bytes::new())), Ok(()));
}

#[test]
fn a_really_full_disk_loses_nothing() {
    let setup = r#"mount -t tmpfs -o size=40m none "$DIR""#;
    if let Some(dir) = isolated(&["--map-root-user", "--mount"], setup) {
        fill(&dir);
    }
}

/// Another process fills the disk while records are logged and applied.
fn fill_from_outside(dir: &Path) {
    let dir = dir.join("beside");
    let mut node = StoreFixture::open(&dir);
    node.write("a", push(&[(0, &[1; 1 << 18])])).unwrap();
    node.append("list", b"held back").unwrap();
    node.store.checkpoint(0).unwrap();
    node.write("a", push(&[(0, &[2; 1 << 18])])).unwrap();
    let WriteWithPayload(write, bytes) = push(&[(1 << 17, &[3; 1 << 18])]);
    let op = ValueOp::Write { id: node.id(), write };
    let OpDecision::Append(body) = node.decide("a", op, &bytes.into()) else { panic!() };
    let seq = node.log(body);

    let other = dir.join("other");
    std::fs::write(&other, vec![1; 64 << 20]).unwrap_err();
    assert_eq!(node.store.apply(SHARD, seq, 0).unwrap_err(), StoreError::Full);
    let opened = node.store.shard_status(SHARD).unwrap();
    assert!(!opened.blank && opened.last == seq, "it is as good as before: {opened:?}");
    // What was free a moment ago is not any more.
    node.store.free_space.lock().bytes = u64::MAX;
    node.store.free_space.lock().measured_at = Some(Instant::now());
    let record = |seq| ShardRecord { epoch: node.epoch, seq, body: vec![4; 1 << 20].into() };
    let long = [LogWrite::Append(ShardId(SHARD.0 + 1), (1..9).map(record).collect())];
    assert_eq!(node.store.write(&long), Err(StoreError::Full));

    std::fs::remove_file(&other).unwrap();
    node.store.write(&long).unwrap();
    node.store.apply(SHARD, seq, 0).unwrap();
    let bytes = node.bytes("a");
    assert!(bytes[..1 << 17].iter().all(|b| *b == 2) && bytes[1 << 17..].iter().all(|b| *b == 3));
    assert_eq!(node.bytes("list"), b"held back");
    node.store.checkpoint(0).unwrap();
    let mut node = node.restart();
    assert_eq!(node.bytes("a"), bytes);
    drop(node);
    std::fs::remove_dir_all(&dir).unwrap();
}

/// A full disk rolls the metadata back to the checkpoint, but the files keep the later bytes.
#[test]
fn a_read_during_a_rollback_does_not_mark_the_replica_as_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = StoreFixture::open(dir.path());
    node.write("a", push(&[(0, &[1; 1 << 16])])).unwrap();
    node.store.checkpoint(0).unwrap();
    let decision = node.decide("a", ValueOp::Pull(range(0, 1 << 16)), &Bytes::new());
    let OpDecision::Read(plan) = decision else { panic!("{decision:?}") };
    node.write("a", push(&[(0, &[2; 1 << 16])])).unwrap();
    {
        let mut replica = node.store.shard(SHARD).unwrap().lock();
        replica.files.flush().unwrap();
        node.store.roll_back(SHARD, &mut replica, 0).unwrap();
    }
    let response = node.store.read(SHARD, &plan).map(|(response, _)| response);
    assert_eq!(response, Ok(OwnerResponse::Rejected(OpRejection::Retry)));
    node.store.apply(SHARD, node.last(), 0).unwrap();
    assert_eq!(node.bytes("a"), [2; 1 << 16]);
}

fn fill(dir: &Path) {
    fill_from_outside(dir);
    for reserve in [8 << 20, 0] {
        let dir = dir.join(reserve.to_string());
        let mut node = StoreFixture::open(&dir);
        node.store.options.reserve = reserve;
        let mut done = 0_u64;
        let full = loop {
            let WriteWithPayload(write, bytes) = push(&[(done << 18, &[done as u8 + 1; 1 << 18])]);
            let op = ValueOp::Write { id: node.id(), write };
            match node.decide("a", op, &bytes.into()) {
                OpDecision::Append(body) => {
                    let record = ShardRecord { epoch: node.epoch, seq: node.last() + 1, body };
                    node.store.track_logged(SHARD, &record).unwrap();
                    let seq = record.seq;
                    let logged = node.store.write(&[LogWrite::Append(SHARD, vec![record])]);
                    match logged.and_then(|()| node.store.apply(SHARD, seq, 0)) {
                        Ok(_) => done += 1,
                        Err(error) => break Some(error),
                    }
                }
                OpDecision::Respond(OwnerResponse::Rejected(OpRejection::NoSpace)) => break None,
                other => panic!("{other:?}"),
            }
        };
        if reserve > 0 {
            assert_eq!(full, None, "with a reserve nothing fails that was logged");
            assert!(
                node.read("a", (done - 1) << 18, 1 << 18)
                    .unwrap()
                    .1
                    .iter()
                    .all(|b| *b == done as u8)
            );
            node.write("a", WriteOp::Delete { condition: WriteCondition::Any }).unwrap();
            let last = node.last();
            node.store.allow_compaction(SHARD, last).unwrap();
            // Nobody reads it any more.
            node.store.checkpoint(SNAPSHOT_PIN_MS).unwrap();
            node.write("b", push(&[(0, &[1; 1 << 18])])).unwrap();
        }
        node = node.restart();
        let name = if reserve > 0 { "b" } else { "a" };
        let value = stat(&mut node, name).unwrap();
        assert!(reserve > 0 || value.len >= done << 18, "{} of {done}", value.len);
        drop(node);
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
