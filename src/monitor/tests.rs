//! Tests of span retention and queries.

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, FunctionKey};
use faasm_wire::calls::{CallEntry, CallTimes};
use faasm_wire::jobs::SentTraffic;
use faasm_wire::mpi::RankAssignment;
use faasm_wire::{MAX_ARCHIVE_BYTES, encode};

use super::*;

const ROOT: CallId = CallId(0);

fn span(user: &str, call: u32, depth: u32) -> CallSpan {
    let at = u64::from(call) + 1;
    CallSpan {
        call: CallId(call.into()),
        root: ROOT,
        parent: (depth > 0).then_some(ROOT),
        depth,
        trace: 1,
        caller_span: 0,
        attempt: Attempt(0),
        key: FunctionKey::new(user, "f").unwrap(),
        entry: CallEntry::Main,
        role: SpanRole::Plain,
        times: CallTimes { accepted_us: at, started_us: at, ended_us: at },
        result: Some(Ok(0)),
    }
}

/// A rank that has sent one byte to each rank.
fn rank(rank: u32, ranks: u32, epoch: u32) -> CallSpan {
    let assignment = RankAssignment::new(ROOT, epoch, rank, vec![NodeId(1); ranks as usize]);
    let sent: Vec<_> = (0..ranks).map(|to| SentTraffic { to, messages: 1, bytes: 1 }).collect();
    let role = SpanRole::rank(&assignment, &sent, None);
    CallSpan { role, ..span("alice", 1 + epoch * ranks + rank, 1) }
}

fn tree(max: u32) -> SpanQuery {
    SpanQuery { subject: SpanSubject::Tree(ROOT), user: None, since_us: 0, limit: max }
}

fn answer(query: &SpanQuery, spans: &[CallSpan]) -> SpanSet {
    select::evaluate(NodeId(1), query, spans.iter())
}

fn calls(set: &SpanSet) -> Vec<u128> {
    set.rows.iter().map(|row| row.call.0).collect()
}

#[test]
fn a_flood_displaces_only_its_own_oldest_spans() {
    const LIMIT: usize = 100_000;
    let log = SpanLog::new(LIMIT, None);
    log.record(span("bob", 1, 1));
    log.record(CallSpan { role: SpanRole::Job(2), ..span("alice", 2, 1) });
    (3..=10_000).for_each(|call| log.record(span("alice", call, 1)));
    let kept: Vec<_> = log.blocks(None).iter().flat_map(|block| block.spans.clone()).collect();
    assert!((LIMIT * 3 / 4..=LIMIT).contains(&kept.iter().map(CallSpan::bytes).sum()));
    let kept = calls(&answer(&tree(u32::MAX), &kept));
    assert_eq!([1, 2, 3, 10_000].map(|call| kept.contains(&call)), [true, true, false, true]);
}

#[test]
fn a_call_that_ends_during_a_search_is_found_once_with_its_end() {
    let active = CallSpan { result: None, ..span("alice", 0, 0) };
    let found = answer(&tree(9), &[active, span("alice", 0, 0)]);
    assert_eq!((found.total, &found.rows[0].result), (1, &Some(Ok(0))));
}

#[test]
fn users_find_neither_the_spans_of_others_nor_those_of_an_earlier_namesake() {
    let query = SpanQuery { user: Some("alice".to_owned()), since_us: 5, ..tree(9) };
    let found = answer(&query, &[span("alice", 1, 1), span("bob", 6, 1), span("alice", 7, 1)]);
    assert_eq!((calls(&found), found.total), (vec![7], 1));
}

#[test]
fn a_tree_that_is_too_large_loses_its_leaves() {
    let query = tree(3);
    let here = answer(&query, &[span("alice", 2, 2), span("alice", 9, 1)]);
    let there = answer(&query, &[span("alice", 1, 1), span("alice", 0, 0)]);
    let all = select::merge(&query, vec![here, there]);
    assert_eq!((calls(&all), all.total), (vec![0, 1, 9], 4));
}

#[test]
fn the_matrix_of_a_large_job_sums_groups_of_its_newest_try() {
    let ranks: Vec<_> = (0..256).map(|at| rank(at, 256, 1)).chain([rank(0, 256, 0)]).collect();
    let parts = ranks.chunks(99).map(|ranks| answer(&tree(1), ranks)).collect();
    let cells = select::merge(&tree(1), parts).traffic.unwrap().cells;
    assert_eq!(cells.len(), 64 * 64);
    assert!(cells.iter().all(|cell| cell.bytes == 16 && cell.from % 4 == 0 && cell.to % 4 == 0));
}

#[test]
fn the_largest_answer_fits_into_a_message() {
    for detail in [String::new(), "😀".repeat(1000)] {
        let result = Some(Err(CallError::new(Errno::Failed, detail)));
        let failed = |call| CallSpan { result: result.clone(), ..span("alice", call, 1) };
        let ranks = (0..64).map(|at| rank(at, 64, 0));
        let spans: Vec<_> = ranks.chain((100..10_000).map(failed)).collect();
        assert!(
            (MAX_ARCHIVE_BYTES / 2..=MAX_ARCHIVE_BYTES)
                .contains(&encode(&answer(&tree(9999), &spans)).len())
        );
    }
}
