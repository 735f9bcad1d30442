//! A replica that may lack acknowledged records never serves, unless the operator accepts it.

use super::membership::proposals;
use super::*;
use crate::replica::doubt::ACCEPTED_STATUS;
use crate::replica::{ReplicaDoubt, ReplicaTrust, SEQUENCE_GAP};

const ALL: [u64; 3] = [1, 2, 3];

fn replica_with(me: u64, trust: ReplicaTrust) -> ShardReplica {
    let doubt = ReplicaDoubt { trust, witnesses: Vec::new() };
    ShardReplica::new(NodeId(me), Incarnation(1), SHARD, &OpenedLog { doubt, ..Default::default() })
}

fn position(from: u64, epoch: u64, status: ReplicaLogStatus) -> ReplicaEvent {
    message_from(from, epoch, 1, ReplicaMessageKind::Position(status), b"")
}

fn has_data(from: u64, epoch: u64) -> ReplicaEvent {
    position(from, epoch, ReplicaLogStatus::default())
}

fn promote(node: u64) -> ShardStep {
    ShardStep::Promote { owner: NodeId(node) }
}

fn admit(node: u64) -> ShardStep {
    ShardStep::Admit { node: NodeId(node) }
}

/// Node 1 has handed the shard to node 2, the only other member, and has been handed it back.
fn handed_back(trust: ReplicaTrust, first_members: &[u64], now: Instant) -> ShardReplica {
    let mut replica = replica_with(1, trust);
    let events =
        [table(1, 1, 1, first_members, &ALL), table(2, 1, 1, &[1, 2], &ALL), has_data(2, 1)];
    assert_eq!(proposals(deliver(&mut replica, now, events)), [promote(2)]);
    assert!(replica.serving_epoch().is_none());
    deliver(&mut replica, now, [table(3, 2, 2, &[1, 2], &ALL), table(4, 3, 1, &[1, 2], &ALL)]);
    replica
}

#[test]
fn suspects_wait_for_a_member_that_was_dropped_after_their_start() {
    let now = Instant::now();
    let mut replica = handed_back(ReplicaTrust::Suspect, &ALL, now);
    assert_eq!(deliver(&mut replica, now, [has_data(2, 3)]), []);
    assert!(replica.lacks_complete_replica(now));
    assert_eq!(replica.take_new_doubt().map(|doubt| doubt.witnesses), Some(nodes(&[2, 3])));

    assert_eq!(proposals(deliver(&mut replica, now, [has_data(3, 3)])), [admit(3)]);
    let effects = deliver(&mut replica, now, [table(5, 3, 1, &ALL, &ALL)]);
    assert_eq!(proposals(effects), [promote(3)]);
}

#[test]
fn a_target_that_was_dropped_earlier_is_admitted_only_if_the_operator_has_accepted_it() {
    for (status, expected) in [(Default::default(), vec![]), (ACCEPTED_STATUS, vec![admit(3)])] {
        let now = Instant::now();
        let mut replica = handed_back(ReplicaTrust::Suspect, &[1, 2], now);
        let effects = deliver(&mut replica, now, [has_data(2, 3), position(3, 3, status)]);
        assert_eq!(proposals(effects), expected);
    }
}

#[test]
fn an_accepted_replica_takes_over_only_after_every_other_member_has_declined() {
    let now = Instant::now();
    let mut replica = handed_back(ReplicaTrust::Accepted, &[1, 2], now);
    let effects = deliver(&mut replica, now, [has_data(2, 3)]);
    assert!(effects.contains(&ReplicaEffect::Append { op: 1, records: vec![record(3, 1, b"")] }));
    assert_eq!(replica.take_new_doubt(), Some(ReplicaDoubt::default()));
}

#[test]
fn an_accepted_replica_without_its_data_does_not_take_over() {
    let doubt = ReplicaDoubt { trust: ReplicaTrust::Accepted, witnesses: Vec::new() };
    let opened = OpenedLog { blank: true, doubt, ..OpenedLog::default() };
    let mut replica = ShardReplica::new(NodeId(1), Incarnation(1), SHARD, &opened);
    assert_eq!(deliver(&mut replica, Instant::now(), [table(1, 1, 1, &[1], &[1])]), []);
}

#[test]
fn an_imported_member_is_suspect_until_it_has_a_record_of_its_primarys_epoch() {
    let now = Instant::now();
    let mut replica = new_replica(2);
    let begin = ReplicaMessageKind::BeginDiff { base: point(1, 5) };
    let events = [table(1, 2, 1, &[1, 2], &ALL), message_from(1, 2, 1, begin, b"")];
    deliver(&mut replica, now, events);
    deliver(&mut replica, now, [ReplicaEvent::ImportDone { round: 1 }]);
    assert_eq!(replica.trust(), ReplicaTrust::Suspect);

    let records = append(point(1, 5), &[(1, 0), (2, 0)], 5);
    deliver(&mut replica, now, [message_from(1, 2, 1, records, b"")]);
    assert_eq!(replica.trust(), ReplicaTrust::Suspect, "the records are not durable yet");
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);
    assert_eq!(replica.trust(), ReplicaTrust::Trusted);
}

#[test]
fn a_replica_is_superseded_only_by_a_commit_in_the_primarys_own_epoch() {
    for (prev, expected) in [(point(1, 5), false), (point(2, 5), true)] {
        let mut replica = new_replica(3);
        let heartbeat = message_from(1, 2, 1, append(prev, &[], 5), b"");
        deliver(&mut replica, Instant::now(), [table(1, 2, 1, &[1, 2], &ALL), heartbeat]);
        assert_eq!(replica.is_superseded(), expected);
    }
}

#[test]
fn a_replica_that_an_accepted_one_replaces_is_kept() {
    for (base, expected) in [(9, false), (SEQUENCE_GAP + 2, true)] {
        let mut replica = new_replica(2);
        let records = message_from(1, 1, 1, append(LogPoint::default(), &[(1, 0)], 1), b"");
        let begin = ReplicaMessageKind::BeginDiff { base: point(2, base) };
        let events = [table(1, 1, 1, &ALL, &ALL), records, message_from(3, 2, 1, begin, b"")];
        deliver(&mut replica, Instant::now(), events);
        assert!(replica.is_blank());
        assert_eq!(replica.has_diverged(), expected);
    }
}

#[test]
fn an_accepted_replica_that_is_being_rebuilt_claims_no_committed_record() {
    let base = point(1, SEQUENCE_GAP + 5);
    let doubt = ReplicaDoubt { trust: ReplicaTrust::Accepted, witnesses: Vec::new() };
    let opened =
        OpenedLog { base, last: base.seq, applied: base.seq, doubt, ..OpenedLog::default() };
    let mut replica = ShardReplica::new(NodeId(1), Incarnation(1), SHARD, &opened);
    let begin = message_from(2, 2, 1, ReplicaMessageKind::BeginDiff { base: point(2, 9) }, b"");
    deliver(&mut replica, Instant::now(), [table(1, 2, 2, &[1, 2], &ALL), begin]);
    let probe = message_from(2, 3, 1, ReplicaMessageKind::Probe, b"");
    let status = ReplicaLogStatus { last: base, committed: 0, needs_diff: true };
    let effects = deliver(&mut replica, Instant::now(), [probe]);
    assert!(effects.contains(&send(2, 3, 1, ReplicaMessageKind::Position(status))), "{effects:?}");
}

#[test]
fn a_primary_that_has_used_up_its_attempts_hands_over() {
    let now = Instant::now();
    let mut replica = new_replica(1);
    deliver(&mut replica, now, [table(1, 1, 1, &[1, 2], &ALL)]);
    replica.core.attempt = u8::MAX;
    let failed = ReplicaEvent::Failed("permission denied".into());
    let events = [failed, ReplicaEvent::Reopened(OpenedLog::default()), ReplicaEvent::Tick];
    assert_eq!(proposals(deliver(&mut replica, now, events)), [promote(2)]);
}
