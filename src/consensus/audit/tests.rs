use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::audit::{AuditBatch, AuditEvent, AuditOutcome};
use faasm_wire::consensus::{CommandResponse, RequestId};

use super::queue::{AuditQueue, MAX_DISTINCT, MAX_QUEUED};
use super::table::{AuditTable, MAX_CHANGES, MAX_FAILURES};
use crate::entry::MAX_ENTRY_BYTES;

fn change(user: &str, time_ms: u64) -> AuditEvent {
    let (user, outcome) = (user.to_owned(), AuditOutcome::Ok);
    AuditEvent { user, outcome, time_ms, last_ms: time_ms, count: 1, ..Default::default() }
}

fn rejection(client: usize, time_ms: u64) -> AuditEvent {
    let (token, address) = (format!("token {client}"), format!("address {client}"));
    AuditEvent { token, address, outcome: AuditOutcome::Denied, ..change("", time_ms) }
}

fn apply(table: &mut AuditTable, number: u64, events: Vec<AuditEvent>) {
    let id = RequestId { node: NodeId(1), incarnation: Incarnation(1), number };
    let json = serde_json::to_string(&AuditBatch { number, events }).unwrap();
    assert_eq!(table.apply(id, &json), CommandResponse::Done);
}

#[test]
fn floods_evict_neither_the_changes_nor_the_failures_of_other_users() {
    let mut table = AuditTable::default();
    let denied = AuditEvent { outcome: AuditOutcome::Denied, ..change("alice", 2) };
    apply(&mut table, 1, vec![change("alice", 1), denied.clone()]);
    apply(&mut table, 2, (0..MAX_FAILURES + 5).map(|client| rejection(client, 3)).collect());
    apply(&mut table, 3, (0..MAX_CHANGES as u64 + 5).map(|n| change("bob", 10 + n)).collect());
    assert_eq!(table.events().count(), MAX_CHANGES + MAX_FAILURES);
    let of = |user: &'static str| table.events().filter(move |event| event.user == user);
    assert_eq!(of("alice").collect::<Vec<_>>(), [&change("alice", 1), &denied]);
    assert_eq!(of("bob").next().unwrap().time_ms, 16, "the oldest should be evicted");
    assert_eq!(AuditTable::from_section(&table.section().unwrap()).unwrap(), table);
}

#[test]
fn a_resent_batch_counts_once_and_repeats_are_merged_for_a_while() {
    let mut table = AuditTable::default();
    apply(&mut table, 1, vec![rejection(1, 1000)]);
    apply(&mut table, 1, vec![rejection(1, 1000)]);
    apply(&mut table, 2, vec![rejection(1, 2000), rejection(1, 3_600_000)]);
    let events: Vec<_> = table.events().map(|e| (e.time_ms, e.last_ms, e.count)).collect();
    assert_eq!(events, [(1000, 2000, 2), (3_600_000, 3_600_000, 1)]);
}

#[test]
fn a_flood_of_distinct_failures_becomes_a_few_events_with_the_same_total() {
    let mut queue = AuditQueue::default();
    for client in 0..10_000 {
        queue.push(AuditEvent { user: client.to_string(), ..rejection(client, 1) });
    }
    assert_eq!(queue.next_batch(), None, "failures should wait for their interval");
    queue.release_failures();
    let events = queue.next_batch().unwrap().events;
    assert_eq!(events.len(), 3 * MAX_DISTINCT + 1);
    assert_eq!(events.iter().map(|event| event.count).sum::<u64>(), 10_000);
}

#[test]
fn the_queue_is_bounded_and_its_batches_fit_a_log_entry() {
    let mut queue = AuditQueue::default();
    let accepted = (0..MAX_QUEUED + 1).filter(|_| queue.push(change("alice", 1))).count();
    assert_eq!(accepted, MAX_QUEUED);
    let batches: Vec<_> = std::iter::from_fn(|| queue.next_batch()).collect();
    assert_eq!(batches.iter().map(|batch| batch.events.len()).sum::<usize>(), MAX_QUEUED);
    for (batch, number) in batches.iter().zip(1..) {
        assert_eq!(batch.number, number);
        assert!(serde_json::to_vec(batch).unwrap().len() < MAX_ENTRY_BYTES - 1024);
    }
}

#[test]
fn only_changes_to_actors_are_merged() {
    let mut table = AuditTable::default();
    let actions = ["actor.delete", "function.delete"].repeat(2).into_iter();
    let events = actions.map(|action| AuditEvent { action: action.into(), ..change("alice", 1) });
    apply(&mut table, 1, events.collect());
    let events: Vec<_> = table.events().map(|event| (&*event.action, event.count)).collect();
    assert_eq!(events, [("actor.delete", 2), ("function.delete", 1), ("function.delete", 1)]);
}
