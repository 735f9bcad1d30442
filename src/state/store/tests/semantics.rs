//! The semantics of concurrent operations: fencing, retries, staged data and quotas.

use bytes::Bytes;
use faasm_wire::consensus::locks::{LockMode, LockProof};
use faasm_wire::state::WriteId;

use super::support::*;
use super::*;
use crate::values::{KEY_COST, SNAPSHOT_PIN_MS, STAGING_TIMEOUT_MS};

fn node() -> (tempfile::TempDir, StoreFixture) {
    let dir = temp_dir();
    let node = StoreFixture::open(dir.path());
    (dir, node)
}

fn start(node: &mut StoreFixture, name: &str, bulk: WriteWithPayload) -> (WriteId, OpDecision) {
    let id = node.id();
    (id, node.decide(name, ValueOp::Write { id, write: bulk.0 }, &bulk.1.into()))
}

fn record(decision: OpDecision) -> Bytes {
    match decision {
        OpDecision::Append(body) | OpDecision::AppendAndRetry(body) => body,
        other => panic!("{other:?}"),
    }
}

fn append(bytes: &[u8]) -> WriteWithPayload {
    WriteWithPayload(WriteOp::Append, bytes.to_vec())
}

#[test]
fn pipelined_appends_are_stored_in_order() {
    let (_dir, mut node) = node();
    let mut ids = Vec::new();
    for n in 0..50_u8 {
        let (id, decision) = start(&mut node, "a", append(&[n; 100]));
        node.log(record(decision));
        ids.push(id);
    }
    assert_eq!(stat(&mut node, "a"), None, "none of them is committed");
    let last = node.last();
    let all = node.store.apply(SHARD, last, 0).unwrap();
    for (n, ((seq, applied), id)) in all.into_iter().zip(ids).enumerate() {
        let (whose, written) = applied.outcome.unwrap();
        assert_eq!((seq, whose, written.offset), (n as u64 + 1, id, n as u64 * 100));
    }
    let expected: Vec<u8> = (0..50).flat_map(|n| [n; 100]).collect();
    assert_eq!(node.bytes("a"), expected);
    let op = ValueOp::Appended { limit: 3, off: 150, at: None };
    let (response, bytes) = node.execute("a", op, vec![]);
    assert_eq!(bytes, &expected[150..300]);
    assert!(
        matches!(response, OwnerResponse::Pulled(pulled) if pulled.len == 300 && pulled.next_offset == 300)
    );
}

#[test]
fn rejections_and_retries_wait_for_uncommitted_records() {
    let (_dir, mut node) = node();
    let (id, made) = start(&mut node, "a", WriteOp::Create { len: 5 }.into());
    let body = record(made);
    node.log(body);
    let (_, again) = start(&mut node, "a", WriteOp::Create { len: 5 }.into());
    assert!(matches!(again, OpDecision::WaitFor(1)), "{again:?}");
    let op = ValueOp::Write { id, write: WriteOp::Create { len: 5 } };
    let repeat = node.decide("a", op.clone(), &Bytes::new());
    assert!(matches!(repeat, OpDecision::WaitFor(1)), "{repeat:?}");
    // Truncate the record, as if it had never been logged.
    node.store.write(&[LogWrite::Truncate(SHARD, 0)]).unwrap();
    node.store.clear_unapplied(SHARD).unwrap();
    let made = node.decide("a", op, &Bytes::new());
    assert!(matches!(made, OpDecision::Append(_)), "{made:?}");
}

#[test]
fn a_write_outcome_survives_restarts_until_it_is_acknowledged() {
    let (_dir, mut node) = node();
    let id = node.id();
    let first = node.write_as("a", id, append(b"once")).unwrap();
    for _ in 0..2 {
        assert_eq!(node.write_as("a", id, append(b"once")).unwrap(), first);
        node.store.checkpoint(0).unwrap();
        let last = node.last();
        node.store.allow_compaction(SHARD, last).unwrap();
        node = node.restart();
    }
    assert_eq!(node.bytes("a"), b"once");
    node.acknowledged_below = 2;
    node.number = 1;
    node.append("a", b"two").unwrap();
    let late = node.write_as("a", id, append(b"once")).unwrap_err();
    assert!(matches!(late, OpRejection::Invalid(_)), "{late:?}");
    let ahead = WriteId { number: 100_000, ..node.id() };
    assert!(matches!(node.write_as("a", ahead, append(b"")), Err(OpRejection::Invalid(_))));
    let over = node.store.cleanup_record(SHARD, 0, &|_| true).unwrap().unwrap();
    let seq = node.log(over);
    node.store.apply(SHARD, seq, 0).unwrap();
    assert!(node.store.cleanup_record(SHARD, 0, &|_| true).unwrap().is_none());
}

fn proof(token: u64, mode: LockMode) -> Option<LockProof> {
    Some(LockProof { token, mode, epoch: 1 })
}

#[test]
fn a_fencing_token_is_logged_before_the_response_and_survives_deletion() {
    let (_dir, mut node) = node();
    node.write("a", push(&[(0, b"x")])).unwrap();
    node.proof = proof(7, LockMode::Write);
    // Even a pull is logged first.
    let pull = ValueOp::Pull(range(0, 1));
    let fence = node.decide("a", pull.clone(), &Bytes::new());
    assert!(matches!(fence, OpDecision::AppendAndRetry(_)), "{fence:?}");
    let seq = node.log(record(fence));
    let wait = node.decide("a", pull.clone(), &Bytes::new());
    assert!(matches!(wait, OpDecision::WaitFor(s) if s == seq), "{wait:?}");
    node.store.apply(SHARD, seq, 0).unwrap();
    assert!(matches!(node.decide("a", pull.clone(), &Bytes::new()), OpDecision::Read(_)));
    node.write("a", WriteOp::Delete { condition: WriteCondition::Any }).unwrap();
    node.store.checkpoint(0).unwrap();
    let last = node.last();
    node.store.allow_compaction(SHARD, last).unwrap();
    node = node.restart();
    node.proof = proof(6, LockMode::Write);
    assert_eq!(node.write("a", push(&[(0, b"y")])).unwrap_err(), OpRejection::LockLost);
    assert_eq!(node.execute("a", pull, vec![]).0, OwnerResponse::Rejected(OpRejection::LockLost));
    node.proof = proof(8, LockMode::Read);
    assert_eq!(node.write("a", push(&[(0, b"y")])).unwrap_err(), OpRejection::ReadLock);
    // That also counts as a response.
    node.proof = proof(7, LockMode::Write);
    assert_eq!(node.write("a", push(&[(0, b"y")])).unwrap_err(), OpRejection::LockLost);
    node.proof = None;
    node.write("a", push(&[(0, b"y")])).unwrap();
    assert_eq!(stat(&mut node, "a").unwrap().token, 8);
}

#[test]
fn writes_to_an_old_generation_are_stale() {
    let (_dir, mut node) = node();
    let first = node.write("a", WriteOp::Create { len: 3 }).unwrap().version;
    node.write("a", WriteOp::Delete { condition: WriteCondition::Version(first) }).unwrap();
    let old = |only| with(PushOp { condition: only, ..plain() }, &[(0, b"z")]);
    let generation = WriteCondition::Generation(first.generation);
    assert_eq!(node.write("a", old(generation)).unwrap_err(), OpRejection::Stale);
    let second = node.write("a", WriteOp::Create { len: 3 }).unwrap().version;
    assert!(second.generation > first.generation && second.seq > first.seq);
    assert_eq!(node.write("a", old(generation)).unwrap_err(), OpRejection::Stale);
    let mismatch = OpRejection::Mismatch(Some(second));
    assert_eq!(node.write("a", old(WriteCondition::Version(first))).unwrap_err(), mismatch);
    node.write("a", old(WriteCondition::Generation(second.generation))).unwrap();
}

#[test]
fn staged_data_appears_atomically_or_expires() {
    let (_dir, mut node) = node();
    let stage = |node: &mut StoreFixture, push: Option<u64>, off: u64| {
        let id = node.id();
        let (extents, bytes) = split(&[(off, b"staged")]);
        let push = push.unwrap_or(id.number);
        node.write_as("a", id, WriteWithPayload(WriteOp::Stage { push, extents }, bytes))
            .map(|_| push)
    };
    let first = stage(&mut node, None, 0).unwrap();
    stage(&mut node, Some(first), 10_000).unwrap();
    assert_eq!(stat(&mut node, "a"), None);
    node.store.checkpoint(0).unwrap();
    node = node.restart();
    let commit = WriteOp::Push(PushOp { staged: Some(first), ..plain() });
    let written = node.write("a", commit.clone()).unwrap();
    assert_eq!(written.len, 10_006);
    // Recovery replays the push, from data that was staged before the checkpoint.
    node = node.restart();
    assert_eq!(&node.bytes("a")[10_000..], b"staged");
    assert_eq!(node.write("a", commit).unwrap_err(), OpRejection::Retry, "it is used");

    let second = stage(&mut node, None, 0).unwrap();
    assert!(
        node.store.cleanup_record(SHARD, STAGING_TIMEOUT_MS - 1, &|_| false).unwrap().is_none()
    );
    let over = node.store.cleanup_record(SHARD, STAGING_TIMEOUT_MS, &|_| false).unwrap().unwrap();
    let seq = node.log(over);
    node.store.apply(SHARD, seq, 0).unwrap();
    assert_eq!(stage(&mut node, Some(second), 1).unwrap_err(), OpRejection::Retry);
    let commit = WriteOp::Push(PushOp { staged: Some(second), ..plain() });
    assert_eq!(node.write("a", commit).unwrap_err(), OpRejection::Retry);

    // The writer can discard staged data immediately, which leaves the value unchanged.
    let third = stage(&mut node, None, 0).unwrap();
    let before = stat(&mut node, "a");
    node.write("a", WriteOp::Unstage { push: third }).unwrap();
    assert_eq!(node.store.usage(SHARD, "u").unwrap().1, 0);
    assert_eq!(
        node.write("a", WriteOp::Unstage { push: third }).unwrap_err(),
        OpRejection::Missing
    );
    node = node.restart();
    assert_eq!(stage(&mut node, Some(third), 1).unwrap_err(), OpRejection::Retry);
    assert_eq!(stat(&mut node, "a"), before);
}

#[test]
fn quotas_and_lengths_bound_a_value() {
    let (_dir, mut node) = node();
    node.write("a", push(&[(0, &[1; 8_192])])).unwrap();
    assert_eq!(node.store.usage(SHARD, "u").unwrap(), (8_192 + KEY_COST, 0));
    node.quota_left = 10;
    assert!(matches!(node.append("a", &[1; 11]), Err(OpRejection::TooBig(_))));
    assert!(matches!(node.write("b", push(&[(0, &[1; 1])])), Err(OpRejection::TooBig(_))));
    node.write("a", push(&[(0, &[2; 8_192])])).unwrap();
    let same = PushOp { replace: true, len: Some(8_192), ..plain() };
    node.write("a", with(same, &[(0, &[3; 8_192])])).unwrap();
    node.write("a", WriteOp::ClearAppended).unwrap();
    assert_eq!(node.store.usage(SHARD, "u").unwrap(), (KEY_COST, 0));
    node.quota_left = u64::MAX;
    let long = WriteOp::Create { len: (1 << 40) + 1 };
    assert!(matches!(node.write("c", long), Err(OpRejection::TooBig(_))));
    let far = push(&[((1 << 40) - 1, b"xy")]);
    assert!(matches!(node.write("c", far), Err(OpRejection::Invalid(_))));
    let cut = with(PushOp { len: Some(1), ..plain() }, &[(0, b"xy")]);
    assert!(matches!(node.write("c", cut), Err(OpRejection::Invalid(_))));
}

#[test]
fn empty_values_and_unapplied_writes_count_towards_the_quota() {
    let (_dir, mut node) = node();
    let quota = 100 * KEY_COST;
    let mut made = 0;
    for name in 0..1_000 {
        // Nothing is applied meanwhile.
        node.quota_left = quota - node.store.usage(SHARD, "u").unwrap().0;
        let write = if name % 2 == 0 { WriteOp::Create { len: 0 } } else { WriteOp::Append };
        let id = node.id();
        match node.decide(&name.to_string(), ValueOp::Write { id, write }, &Bytes::new()) {
            OpDecision::Append(body) => drop(node.log(body)),
            OpDecision::Respond(OwnerResponse::Rejected(OpRejection::TooBig(reason))) => {
                assert!(reason.contains("quota of u has 0 bytes left"), "{reason}");
                continue;
            }
            other => panic!("{other:?}"),
        }
        made += 1;
    }
    assert_eq!(made, 100);
    let last = node.last();
    node.store.apply(SHARD, last, 0).unwrap();
    assert_eq!(node.store.usage(SHARD, "u").unwrap(), (quota, 0));
    node.write("0", WriteOp::Delete { condition: WriteCondition::Any }).unwrap();
    assert_eq!(node.store.usage(SHARD, "u").unwrap(), (quota - KEY_COST, 0));
}

#[test]
fn staged_data_counts_until_it_is_pushed_or_discarded() {
    let (_dir, mut node) = node();
    let stage = |node: &mut StoreFixture, push: Option<u64>, at: u64| {
        let id = node.id();
        let extents = vec![ByteExtent { off: at * 4_096, len: 4_096 }];
        let stage = WriteOp::Stage { push: push.unwrap_or(id.number), extents };
        node.write_as("a", id, WriteWithPayload(stage, vec![1; 4_096])).map(|_| id.number)
    };
    let first = stage(&mut node, None, 0).unwrap();
    stage(&mut node, Some(first), 1).unwrap();
    assert_eq!(node.store.usage(SHARD, "u").unwrap(), (0, 8_192 + KEY_COST));
    node.quota_left = 4_096;
    assert!(matches!(stage(&mut node, Some(first), 2), Err(OpRejection::TooBig(_))));
    node.quota_left = 8_192 + KEY_COST;
    let id = node.id();
    let write = WriteOp::Push(PushOp { staged: Some(first), ..plain() });
    let OpDecision::Append(body) = node.decide("a", ValueOp::Write { id, write }, &Bytes::new())
    else {
        panic!("it fits exactly")
    };
    let seq = node.log(body);
    let (used, _) = node.store.usage(SHARD, "u").unwrap();
    assert!(used >= 8_192 + KEY_COST, "it is logged: {used}");
    node.store.apply(SHARD, seq, 0).unwrap();
    assert_eq!(node.store.usage(SHARD, "u").unwrap(), (8_192 + KEY_COST, 0));
}

#[test]
fn the_largest_record_fits_in_one_message() {
    let (_dir, mut node) = node();
    let (one, count) = (vec![1; 512], 2_048_u64);
    let parts: Vec<_> = (0..count).map(|n| (n * 1_000, &one[..])).collect();
    let long = "k".repeat(512);
    for staged in [false, true] {
        let bulk = if staged {
            let (extents, bytes) = split(&parts);
            WriteWithPayload(WriteOp::Stage { push: node.number + 1, extents }, bytes)
        } else {
            push(&parts)
        };
        assert_eq!(bulk.1.len(), 1 << 20);
        let body = record(start(&mut node, &long, bulk).1);
        assert!(body.len() <= (1 << 20) + (64 << 10), "{} bytes", body.len());
        let seq = node.log(body);
        let all = node.store.apply(SHARD, seq, 0).unwrap();
        let (_, written) = all[0].1.outcome.clone().unwrap();
        assert_eq!(written.partial_chunks.len(), if staged { 0 } else { 500 });
    }
}

#[test]
fn a_pinned_version_is_readable_until_it_expires() {
    let (_dir, mut node) = node();
    node.write("a", push(&[(0, &[1; 10_000])])).unwrap();
    let (first, _) = node.read("a", 0, 4_096).unwrap();
    let at = |node: &mut StoreFixture| {
        let rest = PullOp { at: Some(first.version), ..range(first.next_offset, 10_000) };
        node.pull("a", rest).map(|(_, bytes)| bytes.iter().all(|byte| *byte == 1))
    };
    node.write("a", push(&[(0, &[2; 10_000])])).unwrap();
    node.write("a", with(PushOp { len: Some(5_000), ..plain() }, &[])).unwrap();
    assert_eq!(at(&mut node), Ok(true));
    node.write("a", with(PushOp { replace: true, ..plain() }, &[(0, b"new")])).unwrap();
    assert_eq!(at(&mut node), Ok(true));
    node.write("a", WriteOp::Delete { condition: WriteCondition::Any }).unwrap();
    node.store.checkpoint(0).unwrap();
    assert_eq!(at(&mut node), Ok(true), "of what is deleted too");
    node.now = SNAPSHOT_PIN_MS;
    assert_eq!(at(&mut node), Err(OpRejection::Retry));
    let last = node.last();
    node.store.allow_compaction(SHARD, last).unwrap();
    node.store.checkpoint(node.now).unwrap();
    let files = std::fs::read_dir(node.dir.join("values/3")).unwrap();
    let names = files.flatten().map(|file| file.file_name().into_string().unwrap());
    assert!(names.into_iter().all(|name| name.starts_with("meta")), "the space is given back");
}

#[test]
fn a_pin_retains_nothing_that_was_written_after_its_version() {
    let (_dir, mut node) = node();
    node.write("a", push(&[(0, &[1; 5_000])])).unwrap();
    let (first, _) = node.read("a", 0, 4_096).unwrap();
    for _ in 0..3 {
        for record in 5..15 {
            node.write("a", push(&[(record * 1_000, &[2; 1_000])])).unwrap();
        }
        node.write("a", with(PushOp { replace: true, ..plain() }, &[(0, &[3; 5_000])])).unwrap();
    }
    let (_, bytes) = node.pull("a", PullOp { at: Some(first.version), ..range(0, 5_000) }).unwrap();
    assert!(bytes == [1; 5_000][..]);
    let mut replica = node.store.shard(SHARD).unwrap().lock();
    let snapshots = &mut replica.values.snapshots;
    snapshots.clear();
    assert_eq!((snapshots.freed_slots.len(), snapshots.obsolete_files.len()), (1, 1));
}

#[test]
fn clearing_elements_during_a_read_is_not_corruption() {
    let (_dir, mut node) = node();
    node.append("a", b"one").unwrap();
    let op = ValueOp::Appended { limit: 1, off: 0, at: None };
    let OpDecision::Read(plan) = node.decide("a", op, &Bytes::new()) else { panic!("not read") };
    node.write("a", WriteOp::ClearAppended).unwrap();
    node.store.checkpoint(0).unwrap();
    let (response, _) = node.store.read(SHARD, &plan).unwrap();
    assert_eq!(response, OwnerResponse::Rejected(OpRejection::Retry));
    assert_eq!(node.store.shard_status(SHARD).unwrap().damage, None);
}

#[test]
fn a_planned_read_is_not_torn_by_a_write() {
    let (_dir, mut node) = node();
    node.write("a", push(&[(0, &[1; 8_000])])).unwrap();
    let OpDecision::Read(plan) = node.decide("a", ValueOp::Pull(range(0, 8_000)), &Bytes::new())
    else {
        panic!("it is not read");
    };
    node.write("a", push(&[(0, &[2; 8_000])])).unwrap();
    let (_, bytes) = node.store.read(SHARD, &plan).unwrap();
    assert!(bytes.iter().all(|byte| *byte == 1));
}

#[test]
fn truncation_and_compaction_survive_a_restart() {
    let (_dir, mut node) = node();
    for epoch in [1, 1, 2, 2, 5_u64] {
        node.epoch = epoch << 24;
        node.append("a", &[epoch as u8]).unwrap();
    }
    let epoch = |n: u64| n << 24;
    let read = |node: &StoreFixture, from| {
        let records = node.store.read_log(SHARD, from, 1 << 20).unwrap();
        records.iter().map(|record| (record.epoch >> 24, record.seq)).collect::<Vec<_>>()
    };
    let opened = node.store.shard_status(SHARD).unwrap();
    assert_eq!(opened.epoch_starts, [(epoch(1), 1), (epoch(2), 3), (epoch(5), 5)]);
    assert_eq!(read(&node, 2), [(1, 2), (2, 3), (2, 4), (5, 5)]);
    node.store.allow_compaction(SHARD, 3).unwrap();
    let (compacted, failed) = node.store.checkpoint(0).unwrap();
    assert_eq!((compacted, failed), (vec![(SHARD, 3)], vec![]));
    let record = |epoch, seq| ShardRecord { epoch, seq, body: Bytes::new() };
    node.store
        .write(&[LogWrite::Append(SHARD, vec![record(epoch(6), 6), record(epoch(6), 7)])])
        .unwrap();
    node.store.write(&[LogWrite::Truncate(SHARD, 5)]).unwrap();
    for _ in 0..2 {
        let opened = node.store.shard_status(SHARD).unwrap();
        assert_eq!(opened.base, (epoch(2), 3));
        assert_eq!((opened.last, opened.applied), (5, 5));
        assert_eq!(opened.epoch_starts.last(), Some(&(epoch(5), 5)));
        assert_eq!(read(&node, 3), []);
        assert_eq!(read(&node, 4), [(2, 4), (5, 5)]);
        assert_eq!(read(&node, 6), []);
        node = node.restart();
    }
    node.store.write(&[LogWrite::Append(SHARD, vec![record(epoch(7), 6)])]).unwrap();
    node = node.restart();
    assert_eq!(read(&node, 5), [(5, 5), (7, 6)]);
    let gap = node.store.write(&[LogWrite::Append(SHARD, vec![record(epoch(7), 8)])]);
    assert!(matches!(gap, Err(StoreError::InvalidRequest(_))));
    let late = node.store.write(&[LogWrite::Truncate(SHARD, 2)]);
    assert!(matches!(late, Err(StoreError::InvalidRequest(_))));
    let last = node.last();
    let many = [
        LogWrite::Append(SHARD, vec![record(epoch(7), last + 1)]),
        LogWrite::Truncate(SHARD, last),
        LogWrite::Append(ShardId(9), vec![record(epoch(1), 1)]),
        LogWrite::Append(SHARD, vec![record(epoch(8), last + 1)]),
    ];
    node.store.write(&many).unwrap();
    node = node.restart();
    assert_eq!(read(&node, last + 1), [(8, last + 1)]);
    assert_eq!(node.store.shard_status(ShardId(9)).unwrap().last, 1);
    assert!(node.store.shard_status(ShardId(10)).unwrap().is_new);
    assert!(!node.store.shard_status(ShardId(9)).unwrap().is_new);
}

#[test]
fn elements_are_read_in_fragments_from_one_version() {
    let (_dir, mut node) = node();
    let mut expected = Vec::new();
    for n in 0..40_u8 {
        let element = vec![n; 70_000 + usize::from(n)];
        node.append("a", &element).unwrap();
        expected.extend(element);
    }
    let (mut got, mut at, mut len) = (Vec::new(), None, u64::MAX);
    while (got.len() as u64) < len {
        let op = ValueOp::Appended { limit: u64::MAX, off: got.len() as u64, at };
        let (response, bytes) = node.execute("a", op, vec![]);
        let OwnerResponse::Pulled(pulled) = response else { panic!("{response:?}") };
        assert!(!bytes.is_empty() && bytes.len() <= 1 << 20);
        (at, len) = (Some(pulled.version), pulled.len);
        got.extend(bytes);
        assert_eq!(pulled.next_offset, got.len() as u64);
        // Data is appended, and the existing data is overwritten.
        node.append("a", b"later").unwrap();
        node.write("a", push(&[(0, b"later"), (1_500_000, b"later")])).unwrap();
    }
    assert!(got == expected);
}

#[test]
fn nothing_is_decided_after_an_untracked_record() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.append("list", b"one").unwrap();
    let append = |id| ValueOp::Write { id, write: WriteOp::Append };
    let (two, three) = (Bytes::from_static(b"two"), Bytes::from_static(b"three"));
    let (op, later) = (append(node.id()), append(node.id()));
    let OpDecision::Append(body) = node.decide("list", op, &two) else { panic!("not appended") };
    let seq = node.log(body);
    // As on a new primary, the record is logged but neither tracked nor applied.
    node.store.clear_unapplied(SHARD).unwrap();
    assert!(!node.store.is_current(SHARD, seq + 1));
    // Tracking a later record must not hide that gap.
    let cleanup = node.store.cleanup_record(SHARD, 0, &|_| true).unwrap().unwrap();
    let seq = node.log(cleanup);
    for (op, body) in [(later.clone(), &three), (ValueOp::Stat, &Bytes::new())] {
        let decision = node.decide("list", op, body);
        let is_rejected =
            matches!(decision, OpDecision::Respond(OwnerResponse::Rejected(OpRejection::NotOwner)));
        assert!(is_rejected, "{decision:?}");
    }
    node.store.apply(SHARD, seq, 0).unwrap();
    assert!(matches!(node.execute("list", later, three.to_vec()).0, OwnerResponse::Written(_)));
    assert_eq!(node.bytes("list"), b"onetwothree");
}
