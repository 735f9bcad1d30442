//! A large push is applied in batches, between which other values and its own previous version stay
//! accessible. A push that forms a whole value is not copied.

use std::os::unix::fs::MetadataExt;

use bytes::Bytes;
use faasm_wire::state::{ListValues, ValueVersion};

use super::support::*;
use super::*;

/// The number of fragments in the push, and the size of each.
const FRAGMENTS: u64 = 8;
const FRAGMENT_BYTES: u64 = 1 << 20;
const TOTAL_BYTES: u64 = FRAGMENTS * FRAGMENT_BYTES;

fn all() -> ListValues {
    ListValues { user: String::new(), prefix: String::new(), after: None, limit: 10 }
}

/// Reads without applying any records.
fn read_now(node: &mut StoreFixture, name: &str, pull: PullOp) -> (ValueVersion, Bytes) {
    match node.decide(name, ValueOp::Pull(pull), &Bytes::new()) {
        OpDecision::Read(plan) => match node.store.read(SHARD, &plan).unwrap() {
            (OwnerResponse::Pulled(pulled), bytes) => (pulled.version, bytes),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

/// Stages fragments in this order, starting at offset `from`. Returns the number of the push.
fn stage(node: &mut StoreFixture, name: &str, order: &[u64], (from, byte): (u64, u8)) -> u64 {
    let mut number = 0;
    for (nth, fragment) in order.iter().enumerate() {
        let id = node.id();
        number = if nth == 0 { id.number } else { number };
        let extents =
            vec![ByteExtent { off: from + fragment * FRAGMENT_BYTES, len: FRAGMENT_BYTES }];
        let bytes = vec![byte.wrapping_add(*fragment as u8); FRAGMENT_BYTES as usize];
        let stage = WriteWithPayload(WriteOp::Stage { push: number, extents }, bytes);
        node.write_as(name, id, stage).unwrap();
    }
    number
}

/// Logs the push of the staged data, and returns its record.
fn commit(node: &mut StoreFixture, name: &str, staged: u64, replace: bool) -> u64 {
    let id = node.id();
    let len = replace.then_some(TOTAL_BYTES);
    let push = PushOp { staged: Some(staged), len, replace, ..plain() };
    match node.decide(name, ValueOp::Write { id, write: WriteOp::Push(push) }, &Bytes::new()) {
        OpDecision::Append(body) => node.log(body),
        other => panic!("{other:?}"),
    }
}

const ORDER: [u64; FRAGMENTS as usize] = [0, 2, 1, 3, 4, 7, 6, 5];

fn push_all(node: &mut StoreFixture, replace: bool, byte: u8) -> u64 {
    let staged = stage(node, "large", &ORDER, (0, byte));
    commit(node, "large", staged, replace)
}

fn is_pushed(bytes: &[u8], byte: u8) -> bool {
    bytes.chunks(FRAGMENT_BYTES as usize).zip(0..).all(|(fragment, nth): (_, u8)| {
        fragment.iter().all(|found| *found == byte.wrapping_add(nth))
    })
}

/// All of the large value.
fn read_all(node: &mut StoreFixture) -> Vec<u8> {
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < TOTAL_BYTES {
        let (_, some) = node.read("large", bytes.len() as u64, FRAGMENT_BYTES).unwrap();
        bytes.extend_from_slice(&some);
    }
    bytes
}

#[test]
fn a_staging_file_becomes_the_value_without_a_copy() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    let first = push_all(&mut node, true, 1);
    let files = dir.path().join("values").join(SHARD.0.to_string());
    let inodes = |kind: char| -> Vec<u64> {
        let entries = std::fs::read_dir(&files).unwrap().map(|entry| entry.unwrap());
        let those = entries.filter(|entry| entry.file_name().to_str().unwrap().starts_with(kind));
        those.map(|entry| entry.metadata().unwrap().ino()).collect()
    };
    let staged = inodes('s');
    let batch = node.store.apply_batch(SHARD, first, 0).unwrap();
    assert_eq!(
        (batch.applied_through, batch.partial, batch.applied.len()),
        (first, None, 1),
        "one turn is all"
    );
    assert_eq!(inodes('v'), staged, "the very file");
    assert!(is_pushed(&read_all(&mut node), 1));
    // Later writes go to the file, which has two names until the next checkpoint.
    node.append("large", b"behind it").unwrap();
    node.write("large", push(&[(5000, b"within")])).unwrap();
    for checkpoint in [false, true, true] {
        if checkpoint {
            node.store.checkpoint(0).unwrap();
        }
        node = node.restart();
        let bytes = read_all(&mut node);
        assert_eq!(&bytes[5000..5006], b"within");
        assert!(is_pushed(&[&bytes[..5000], &[1; 6], &bytes[5006..]].concat(), 1));
        assert_eq!(node.read("large", TOTAL_BYTES, 100).unwrap().1, "behind it");
    }
    assert_eq!(inodes('s'), [] as [u64; 0]);
    assert_eq!(inodes('v'), staged);
}

#[test]
fn a_push_staged_before_a_checkpoint_is_replayed_with_later_writes() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    let staged = stage(&mut node, "large", &ORDER, (0, 1));
    // The checkpoint has what is staged, the log the push and what came behind it.
    node.store.checkpoint(0).unwrap();
    let pushed = commit(&mut node, "large", staged, true);
    node.store.apply(SHARD, pushed, 0).unwrap();
    node.write("large", push(&[(FRAGMENT_BYTES + 7, b"within")])).unwrap();
    let mut node = node.restart();
    let bytes = read_all(&mut node);
    let (start, end) = (FRAGMENT_BYTES as usize + 7, FRAGMENT_BYTES as usize + 13);
    assert_eq!(&bytes[start..end], b"within");
    assert!(is_pushed(&[&bytes[..start], &[2; 6], &bytes[end..]].concat(), 1));
}

#[test]
fn overlapping_fragments_are_applied_in_order() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    let mut number = 0;
    for (off, byte, len) in [(0, 1_u8, 9000), (4096, 2, 5000), (100, 3, 50)] {
        let id = node.id();
        number = if off == 0 { id.number } else { number };
        let extents = vec![ByteExtent { off, len }];
        let stage = WriteOp::Stage { push: number, extents };
        node.write_as("large", id, WriteWithPayload(stage, vec![byte; len as usize])).unwrap();
    }
    let id = node.id();
    let all = PushOp { staged: Some(number), len: Some(9096), replace: true, ..plain() };
    node.write_as("large", id, WriteWithPayload(WriteOp::Push(all), vec![])).unwrap();
    let expected = [vec![1; 100], vec![3; 50], vec![1; 3946], vec![2; 5000]].concat();
    assert_eq!(node.bytes("large"), expected);
    assert_eq!(node.restart().bytes("large"), expected);
}

#[test]
fn a_large_push_is_atomic_and_does_not_block_other_values() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    node.append("other", b"0").unwrap();
    let first = push_all(&mut node, true, 1);
    node.store.apply(SHARD, first, 0).unwrap();
    let old = stat(&mut node, "large").unwrap().version;

    let record = push_all(&mut node, false, 9);
    let (mut batches, mut last) = (0, record);
    loop {
        batches += 1;
        let batch = node.store.apply_batch(SHARD, last, 0).unwrap();
        if batch.partial.is_none() {
            break;
        }
        assert!(batch.applied.iter().all(|(seq, _)| *seq > record));
        assert!(
            batches == 1 || batch.applied_through == last,
            "what is logged behind it is applied"
        );
        for at in [0, 2 * FRAGMENT_BYTES, 7 * FRAGMENT_BYTES] {
            let (version, bytes) = read_now(&mut node, "large", range(at, 10));
            let byte = 1 + (at / FRAGMENT_BYTES) as u8;
            assert_eq!((version, &bytes[..10]), (old, &[byte; 10][..]), "turn {batches}");
        }
        let since = PullOp { since: Some(old), ..range(0, TOTAL_BYTES) };
        assert_eq!(read_now(&mut node, "large", since).0, old);
        // Another value of the shard; it is written while the push is applied.
        let id = node.id();
        let append = ValueOp::Write { id, write: WriteOp::Append };
        match node.decide("other", append, &Bytes::from_static(b"+")) {
            OpDecision::Append(body) => last = node.log(body),
            other => panic!("{other:?}"),
        }
        // This one waits.
        let id = node.id();
        let append = ValueOp::Write { id, write: WriteOp::Append };
        let later = node.decide("large", append, &Bytes::from_static(b"+"));
        assert!(matches!(later, OpDecision::WaitFor(seq) if seq == record), "{later:?}");
        assert_eq!(node.store.list(SHARD, &all()).unwrap().len(), 2);
    }
    assert!(batches >= FRAGMENTS, "{batches}");
    node.store.apply(SHARD, last, 0).unwrap();
    assert!(is_pushed(&read_all(&mut node), 9));
    assert_eq!(node.bytes("other").len() as u64, batches);
    let (version, bytes) =
        read_now(&mut node, "large", PullOp { at: Some(old), ..range(0, FRAGMENT_BYTES) });
    assert_eq!((version, bytes[9]), (old, 1), "an earlier reader still sees its version");
    assert!(stat(&mut node, "large").unwrap().version > old);
}

#[test]
fn an_interrupted_large_push_is_replayed_with_later_records() {
    for (replace, stop) in [(false, 1), (false, 4), (false, 7), (true, 1)] {
        for checkpoint in [false, true] {
            let dir = temp_dir();
            let mut node = StoreFixture::open(dir.path());
            let first = push_all(&mut node, true, 1);
            node.store.apply(SHARD, first, 0).unwrap();
            let record = push_all(&mut node, replace, 5);
            let mut last = record;
            for _ in 0..stop {
                node.store.apply_batch(SHARD, last, 0).unwrap();
                let id = node.id();
                let append = ValueOp::Write { id, write: WriteOp::Append };
                let OpDecision::Append(body) = node.decide("other", append, &Bytes::from("12"))
                else {
                    panic!("it waits")
                };
                last = node.log(body);
            }
            if checkpoint {
                node.store.checkpoint(0).unwrap();
            }
            node.store.apply_batch(SHARD, last, 0).unwrap();
            let mut node = node.restart();
            assert!(is_pushed(&read_all(&mut node), 5), "{replace} {stop} {checkpoint}");
            assert_eq!(node.bytes("other").len(), 2 * stop, "{replace} {stop} {checkpoint}");
            assert_eq!(stat(&mut node, "other").unwrap().appended, stop as u64);
        }
    }
}
