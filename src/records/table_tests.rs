//! Eviction and updates of the record table.

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::calls::{CallPhase, CallRecord, PayloadRef};

use super::*;
use crate::stored::empty_record;

fn stored(call: u128, phase: CallPhase, output: &'static [u8]) -> StoredRecord {
    let record = CallRecord {
        coordinator_incarnation: Incarnation(1),
        coordinator_session: 1,
        phase,
        output: PayloadRef::Inline(output.len() as u64),
        ..empty_record(CallId(call), "u", "f", NodeId(1))
    };
    StoredRecord { record, output: Bytes::from_static(output), log: Bytes::new() }
}

fn records(count: usize, bytes: usize) -> RecordTable {
    RecordTable::new(RecordLimits {
        age: Duration::from_secs(10),
        count,
        bytes,
        failure_bytes: bytes / 16,
    })
}

#[test]
fn the_oldest_go_first_by_age_number_and_bytes() {
    let (mut records, now) = (records(2, 9), Instant::now());
    for call in 1..=3 {
        records.insert(stored(call, CallPhase::Done, b"x"), now);
    }
    assert!(records.get(CallId(1)).is_none() && records.get(CallId(3)).is_some());
    records.insert(stored(4, CallPhase::Done, b"12345"), now);
    assert!(records.get(CallId(3)).is_none() && records.get(CallId(4)).is_some());
    records.trim(now + Duration::from_secs(10));
    assert!(records.entries.is_empty() && records.bytes == 0 && records.order.is_empty());
}

#[test]
fn a_record_that_changes_often_leaves_no_trail() {
    let (mut records, now) = (records(9, 9), Instant::now());
    records.insert(stored(1, CallPhase::Done, b"x"), now);
    for n in 0..10_000 {
        records.insert(stored(2, CallPhase::Running, b""), now + Duration::from_micros(n));
    }
    assert!(records.order.len() <= 4 + MAX_STALE_ENTRIES, "{} changes", records.order.len());
    assert_eq!((records.len(), records.bytes), (2, 5));
}

#[test]
fn the_texts_of_records_count() {
    let (mut records, now) = (records(9, 100), Instant::now());
    for call in 1..=9 {
        let mut long = stored(call, CallPhase::Done, b"");
        long.record.name = "x".repeat(60);
        records.insert(long, now);
    }
    assert_eq!(records.len(), 1);
}

#[test]
fn the_records_of_one_user_are_forgotten() {
    let (mut records, now) = (records(9, 9), Instant::now());
    records.insert(stored(1, CallPhase::Done, b"x"), now);
    let mut other = stored(2, CallPhase::Done, b"yy");
    other.record.user = "v".into();
    records.insert(other, now);
    records.remove_user("u");
    assert!(records.get(CallId(1)).is_none() && records.get(CallId(2)).is_some());
    assert_eq!(records.bytes, records.get(CallId(2)).map_or(0, StoredRecord::heap_size));
    records.trim(now + Duration::from_secs(10));
    assert!(records.entries.is_empty() && records.order.is_empty());
}

#[test]
fn a_late_message_does_not_undo_the_end() {
    let (mut records, now) = (records(9, 9), Instant::now());
    records.insert(stored(1, CallPhase::Done, b"x"), now);
    records.insert(stored(1, CallPhase::Running, b""), now);
    assert_eq!(records.get(CallId(1)).unwrap().record.phase, CallPhase::Done);
}
