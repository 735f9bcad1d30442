//! Tests of a replica's exact effects, and of its robustness against invalid messages.

mod diff;
mod doubt;
mod membership;
mod retransmission;

use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::state::replicas::{
    LogPoint, ReplicaEpoch, ReplicaLogStatus, ReplicaMessage, ReplicaMessageKind,
    ReplicaRecordHeader,
};
use faasm_wire::state::shards::{ShardChange, ShardEntry, ShardId, ShardStep};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{
    OpenedLog, PreviousPrimary, ReplicaEffect, ReplicaEvent, ReplicaRecord, ReplicaRole,
    ShardReplica, TICK, WriteError, WriteResult,
};

const SHARD: ShardId = ShardId(7);

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn table(revision: u64, epoch: u64, owner: u64, in_sync: &[u64], targets: &[u64]) -> ReplicaEvent {
    ReplicaEvent::Table(Some(ShardEntry {
        epoch,
        revision,
        owner: NodeId(owner),
        in_sync: nodes(in_sync),
        targets: nodes(targets),
    }))
}

fn new_replica(me: u64) -> ShardReplica {
    ShardReplica::new(NodeId(me), Incarnation(1), SHARD, &OpenedLog::default())
}

fn primary_epoch(epoch: u64) -> ReplicaEpoch {
    ReplicaEpoch::new(epoch, Incarnation(1), 0)
}

fn point(epoch: u64, seq: u64) -> LogPoint {
    LogPoint { epoch: primary_epoch(epoch), seq }
}

fn message_from(
    from: u64,
    epoch: u64,
    round: u64,
    kind: ReplicaMessageKind,
    body: &'static [u8],
) -> ReplicaEvent {
    let message = ReplicaMessage { shard: SHARD, epoch: primary_epoch(epoch), round, kind };
    ReplicaEvent::Message { from: NodeId(from), message, body: Bytes::from_static(body) }
}

fn send(to: u64, epoch: u64, round: u64, kind: ReplicaMessageKind) -> ReplicaEffect {
    let message = ReplicaMessage { shard: SHARD, epoch: primary_epoch(epoch), round, kind };
    ReplicaEffect::Send { to: NodeId(to), message, body: Bytes::new() }
}

fn record(epoch: u64, seq: u64, body: &'static [u8]) -> ReplicaRecord {
    ReplicaRecord { epoch: primary_epoch(epoch), seq, body: Bytes::from_static(body) }
}

/// Delivers the events and returns the effects.
fn deliver(
    replica: &mut ShardReplica,
    now: Instant,
    events: impl IntoIterator<Item = ReplicaEvent>,
) -> Vec<ReplicaEffect> {
    events.into_iter().for_each(|event| replica.handle(now, event).unwrap());
    replica.flush(now)
}

fn append(prev: LogPoint, heads: &[(u64, u32)], commit: u64) -> ReplicaMessageKind {
    let records = heads
        .iter()
        .map(|(epoch, len)| ReplicaRecordHeader { epoch: primary_epoch(*epoch), len: *len })
        .collect();
    ReplicaMessageKind::Append { prev, records, commit, compact_through: 0 }
}

#[test]
fn a_single_replica_serves_and_commits_after_a_sync() {
    let (mut replica, now) = (new_replica(1), Instant::now());
    let effects = deliver(&mut replica, now, [table(1, 1, 1, &[1], &[1])]);
    assert_eq!(effects, [ReplicaEffect::Append { op: 1, records: vec![record(1, 1, b"")] }]);
    assert_eq!((replica.role(), replica.serving_epoch()), (ReplicaRole::Activating, None));
    assert_eq!(replica.write(1, Bytes::new()), Err(WriteError::NotServing));
    let effects = deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);
    assert_eq!(effects, [ReplicaEffect::Apply { through: 1 }]);
    assert_eq!(replica.serving_epoch(), Some(1));

    assert_eq!(replica.write(5, Bytes::from_static(b"a")), Ok(2));
    assert_eq!(replica.write(6, Bytes::from_static(b"b")), Ok(3));
    let both = vec![record(1, 2, b"a"), record(1, 3, b"b")];
    assert_eq!(replica.flush(now), [ReplicaEffect::Append { op: 2, records: both }]);
    let settle = |ticket, seq| ReplicaEffect::CompleteWrite {
        ticket,
        outcome: WriteResult::Committed { seq },
    };
    let effects = deliver(&mut replica, now, [ReplicaEvent::Synced { op: 2 }]);
    assert_eq!(effects, [ReplicaEffect::Apply { through: 3 }, settle(5, 2), settle(6, 3)]);
}

#[test]
fn an_idle_primary_frees_only_committed_records() {
    let (mut replica, mut now) = (new_replica(1), Instant::now());
    deliver(&mut replica, now, [table(1, 1, 1, &[1], &[1])]);
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);
    let body = Bytes::from(vec![7; 1_000]);
    assert_eq!(replica.write(5, body.clone()), Ok(2));
    let mut idle_after = |events: Vec<ReplicaEvent>| {
        deliver(&mut replica, now, events);
        for _ in 0..2 {
            now += Duration::from_secs(60);
            deliver(&mut replica, now, [ReplicaEvent::Tick]);
        }
    };
    idle_after(Vec::new());
    assert!(!body.is_unique(), "the record is not committed");
    idle_after(vec![ReplicaEvent::Synced { op: 2 }]);
    assert!(body.is_unique(), "the primary still holds the record");
}

#[test]
fn a_new_primary_probes_and_waits_for_every_member() {
    let (mut replica, now) = (new_replica(1), Instant::now());
    let effects = deliver(&mut replica, now, [table(1, 1, 1, &[1, 2, 3], &[1, 2, 3])]);
    assert_eq!(
        effects,
        [send(2, 1, 1, ReplicaMessageKind::Probe), send(3, 1, 1, ReplicaMessageKind::Probe)]
    );
    let empty = || ReplicaMessageKind::Position(ReplicaLogStatus::default());
    assert_eq!(
        deliver(&mut replica, now, [message_from(2, 1, 1, empty(), b"")]),
        [],
        "one has not answered"
    );
    let effects = deliver(&mut replica, now, [message_from(3, 1, 1, empty(), b"")]);
    let append_to = |to, round| send(to, 1, round, append(LogPoint::default(), &[(1, 0)], 0));
    let first = ReplicaEffect::Append { op: 1, records: vec![record(1, 1, b"")] };
    assert_eq!(effects, [first, append_to(2, 2), append_to(3, 3)]);
    let ack = || ReplicaMessageKind::Ack { through: 1 };
    let effects = deliver(
        &mut replica,
        now,
        [ReplicaEvent::Synced { op: 1 }, message_from(2, 1, 2, ack(), b"")],
    );
    assert_eq!(
        (effects, replica.serving_epoch()),
        (vec![], None),
        "a member has not acknowledged it"
    );
    let effects = deliver(&mut replica, now, [message_from(3, 1, 3, ack(), b"")]);
    assert_eq!(
        (effects, replica.serving_epoch()),
        (vec![ReplicaEffect::Apply { through: 1 }], Some(1))
    );
}

#[test]
fn nothing_commits_below_the_quorum_and_a_deposed_primary_abandons_its_writes() {
    let (mut replica, now) = (new_replica(1), Instant::now());
    deliver(&mut replica, now, [table(1, 1, 1, &[1], &[1])]);
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);
    deliver(&mut replica, now, [table(2, 1, 1, &[1], &[1, 2, 3])]);
    assert_eq!(replica.write(5, Bytes::from_static(b"a")), Ok(2));
    replica.flush(now);
    assert_eq!(deliver(&mut replica, now, [ReplicaEvent::Synced { op: 2 }]), []);
    let effects = deliver(&mut replica, now, [table(3, 2, 2, &[1, 2], &[1, 2, 3])]);
    let hello = ReplicaMessage {
        shard: SHARD,
        epoch: ReplicaEpoch::new(2, Incarnation(0), 0),
        round: 0,
        kind: ReplicaMessageKind::Hello,
    };
    let hello = ReplicaEffect::Send { to: NodeId(2), message: hello, body: Bytes::new() };
    assert_eq!(
        effects,
        [ReplicaEffect::CompleteWrite { ticket: 5, outcome: WriteResult::Indeterminate }, hello]
    );
    assert_eq!((replica.role(), replica.serving_epoch()), (ReplicaRole::Follower, None));
}

#[test]
fn a_follower_acknowledges_synced_records_and_truncates_conflicts() {
    let (mut replica, now) = (new_replica(2), Instant::now());
    deliver(&mut replica, now, [table(1, 1, 1, &[1, 2], &[1, 2])]);
    let two = append(LogPoint::default(), &[(1, 1), (1, 1)], 0);
    let effects = deliver(&mut replica, now, [message_from(1, 1, 1, two, b"ab")]);
    let records = vec![record(1, 1, b"a"), record(1, 2, b"b")];
    assert_eq!(effects, [ReplicaEffect::Append { op: 1, records }]);
    let effects = deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);
    assert_eq!(effects, [send(1, 1, 1, ReplicaMessageKind::Ack { through: 2 })]);

    let other = append(point(1, 1), &[(2, 1)], 1);
    let events = [table(2, 2, 3, &[1, 2, 3], &[1, 2, 3]), message_from(3, 2, 1, other, b"c")];
    let effects = deliver(&mut replica, now, events);
    let expected = [
        ReplicaEffect::Truncate { op: 2, after: 1 },
        ReplicaEffect::Append { op: 3, records: vec![record(2, 2, b"c")] },
        ReplicaEffect::Apply { through: 1 },
        send(3, 2, 1, ReplicaMessageKind::Ack { through: 1 }),
    ];
    assert_eq!(effects, expected);
    let late = append(point(1, 2), &[(1, 1)], 2);
    assert_eq!(
        deliver(&mut replica, now, [message_from(1, 1, 9, late, b"x")]),
        [],
        "the message is from an older epoch"
    );
    let effects = deliver(&mut replica, now, [ReplicaEvent::Synced { op: 3 }]);
    assert_eq!(effects, [send(3, 2, 1, ReplicaMessageKind::Ack { through: 2 })]);
}

/// A node whose Raft log lags can hear from a new primary before it applies earlier table entries.
#[test]
fn a_follower_ignores_table_entries_that_its_primary_has_superseded() {
    let all = [1, 2, 3];
    for superseded in [table(2, 2, 1, &[1, 2], &all), table(2, 2, 2, &[2, 3], &[2, 3, 4])] {
        let (mut replica, now) = (new_replica(1), Instant::now());
        deliver(&mut replica, now, [table(1, 1, 2, &all, &all)]);
        let first = append(LogPoint::default(), &[(3, 1)], 0);
        deliver(&mut replica, now, [message_from(3, 3, 1, first, b"a")]);
        deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);

        let empty = ReplicaMessageKind::Position(ReplicaLogStatus::default());
        let events = [superseded, message_from(2, 2, 1, empty, b"")];
        assert_eq!(deliver(&mut replica, now, events), []);

        let second = append(point(3, 1), &[(3, 1)], 0);
        let events = [table(3, 3, 3, &all, &all), message_from(3, 3, 1, second, b"b")];
        let appended = ReplicaEffect::Append { op: 2, records: vec![record(3, 2, b"b")] };
        assert_eq!(deliver(&mut replica, now, events), [appended]);
        deliver(&mut replica, now, [table(4, 4, 1, &all, &all)]);
        assert_eq!(replica.primary_epoch(), Some(primary_epoch(4)));
    }
}

/// A node whose Raft log lags can be removed and readmitted before it applies the removal.
#[test]
fn a_removed_replica_is_discarded_only_if_a_barrier_confirms_the_removal() {
    let (mut replica, now, all) = (new_replica(1), Instant::now(), [1, 2, 3]);
    let first = append(LogPoint::default(), &[(1, 1)], 0);
    deliver(&mut replica, now, [table(1, 1, 2, &all, &all), message_from(2, 1, 1, first, b"a")]);
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);

    let heartbeat = || message_from(2, 1, 2, append(point(1, 1), &[], 0), b"");
    let effects = deliver(&mut replica, now, [table(3, 1, 2, &[2, 3], &[2, 3]), heartbeat()]);
    assert_eq!(effects, [ReplicaEffect::ConfirmTable { revision: 3 }]);

    let stale = || ReplicaEvent::TableConfirmed { revision: 3 };
    deliver(&mut replica, now, [table(5, 1, 2, &all, &all)]);
    let effects = deliver(&mut replica, now, [stale(), heartbeat()]);
    assert_eq!(effects, [send(2, 1, 2, ReplicaMessageKind::Ack { through: 1 })]);

    let effects = deliver(&mut replica, now, [table(7, 1, 2, &[2, 3], &[2, 3]), stale()]);
    assert_eq!(effects, [ReplicaEffect::ConfirmTable { revision: 7 }]);
    let confirmed = |revision| ReplicaEvent::TableConfirmed { revision };
    let effects = deliver(&mut replica, now, [confirmed(7), table(8, 1, 2, &[2, 3], &all)]);
    assert!(!effects.contains(&ReplicaEffect::Discard), "it is a target again: {effects:?}");

    deliver(&mut replica, now, [table(9, 1, 2, &[2, 3], &[2, 3])]);
    assert_eq!(deliver(&mut replica, now, [confirmed(9)]), [ReplicaEffect::Discard]);
}

/// In the skipped revision, the target may have been removed and have deleted its data.
#[test]
fn a_primary_that_skips_a_revision_needs_a_new_acknowledgement_to_admit_a_target() {
    let ack = |round| message_from(2, 1, round, ReplicaMessageKind::Ack { through: 1 }, b"");
    let admits = |effects: Vec<ReplicaEffect>| {
        effects.iter().any(|effect| matches!(effect, ReplicaEffect::Propose(_)))
    };
    for (revision, is_skipped) in [(2, false), (3, true)] {
        let (mut replica, now) = (new_replica(1), Instant::now());
        deliver(&mut replica, now, [table(1, 1, 1, &[1], &[1, 2])]);
        deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }, ack(2)]);
        let events = [table(revision, 1, 1, &[1], &[1, 2]), ack(2), ReplicaEvent::Tick];
        assert_eq!(admits(deliver(&mut replica, now, events)), !is_skipped);
        assert_eq!(admits(deliver(&mut replica, now, [ack(3), ReplicaEvent::Tick])), is_skipped);
    }
}

/// The only other member is permanently down, and the third replica has not been admitted yet.
#[test]
fn a_complete_primary_takes_over_without_a_dead_member() {
    let begins_after = |events: Vec<ReplicaEvent>| {
        let (mut replica, now) = (new_replica(2), Instant::now());
        deliver(&mut replica, now, [table(1, 1, 1, &[1, 2], &[1, 2, 3])]);
        deliver(&mut replica, now, events);
        deliver(&mut replica, now, [table(2, 2, 2, &[1, 2], &[1, 2, 3])]);
        let effects = deliver(
            &mut replica,
            now + super::progress::UNRESPONSIVE_TIMEOUT,
            [ReplicaEvent::Tick],
        );
        effects.iter().any(|effect| matches!(effect, ReplicaEffect::Append { .. }))
    };
    let first = || message_from(1, 1, 1, append(LogPoint::default(), &[(1, 0)], 0), b"");
    let committed = message_from(1, 1, 1, append(point(1, 1), &[], 1), b"");
    assert!(begins_after(vec![first(), ReplicaEvent::Synced { op: 1 }, committed]));
    assert!(
        !begins_after(vec![first(), ReplicaEvent::Synced { op: 1 }]),
        "it may lack what follows"
    );
    assert!(!begins_after(Vec::new()));
}

#[test]
fn a_complete_primary_does_not_wait_for_a_replaced_member() {
    let begins_at_once = |commit: u64, targets: &[u64]| {
        let (mut replica, now) = (new_replica(2), Instant::now());
        deliver(&mut replica, now, [table(1, 1, 1, &[1, 2, 3], &[1, 2, 3])]);
        let first = message_from(1, 1, 1, append(LogPoint::default(), &[(1, 0)], 0), b"");
        let second = message_from(1, 1, 1, append(point(1, 1), &[], commit), b"");
        deliver(&mut replica, now, [first, ReplicaEvent::Synced { op: 1 }, second]);
        let effects = deliver(&mut replica, now, [table(2, 2, 2, &[2, 3], targets)]);
        effects.iter().any(|effect| matches!(effect, ReplicaEffect::Append { .. }))
    };
    assert!(begins_at_once(1, &[2, 4, 5]));
    assert!(!begins_at_once(1, &[2, 3, 4]), "node 3 is still a target");
    assert!(!begins_at_once(0, &[2, 4, 5]), "the primary may lack committed records");
}

#[test]
fn a_failed_replica_reports_its_failure_and_acknowledges_nothing() {
    let (mut replica, now) = (new_replica(2), Instant::now());
    let failed = ReplicaEvent::Failed("no space".into());
    deliver(&mut replica, now, [table(1, 1, 1, &[1, 2], &[1, 2]), failed]);
    let one = append(LogPoint::default(), &[(1, 1)], 1);
    let effects = deliver(&mut replica, now, [message_from(1, 1, 1, one, b"a")]);
    assert_eq!(effects, [send(1, 1, 1, ReplicaMessageKind::Failed { reason: "no space".into() })]);
}

/// Followers can be ahead of the primary within its epoch, until it restarts in a new one.
#[test]
fn a_primary_ignores_responses_about_records_that_its_disk_lost() {
    let (mut replica, now) = (new_replica(1), Instant::now());
    deliver(&mut replica, now, [table(1, 1, 1, &[1, 2], &[1, 2])]);
    deliver(
        &mut replica,
        now,
        [message_from(2, 1, 1, ReplicaMessageKind::Position(ReplicaLogStatus::default()), b"")],
    );
    let ack = |through| message_from(2, 1, 2, ReplicaMessageKind::Ack { through }, b"");
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }, ack(1)]);
    assert_eq!(replica.write(5, Bytes::from_static(b"a")), Ok(2));
    replica.flush(now);
    let opened = OpenedLog {
        epoch_starts: vec![(primary_epoch(1), 1)],
        last: 1,
        applied: 1,
        ..OpenedLog::default()
    };
    deliver(
        &mut replica,
        now,
        [ReplicaEvent::Failed("no space".into()), ReplicaEvent::Reopened(opened)],
    );
    let behind = ReplicaMessageKind::Behind(ReplicaLogStatus {
        last: point(1, 2),
        committed: 1,
        needs_diff: false,
    });
    assert_eq!(deliver(&mut replica, now, [ack(2), message_from(2, 1, 2, behind, b"")]), []);
}

/// The node has not restarted, so the incarnation is the same and the old proposal may still take
/// effect.
#[test]
fn a_resumed_primary_has_a_new_epoch_and_inherits_the_proposal() {
    let begin = |change: Option<ShardChange>| {
        let (mut replica, now) = (new_replica(1), Instant::now());
        replica.set_previous_primary(PreviousPrimary { epoch: primary_epoch(1), proposal: change });
        deliver(&mut replica, now, [table(3, 1, 1, &[1], &[1])]);
        assert_eq!(replica.primary_epoch(), Some(ReplicaEpoch::new(1, Incarnation(1), 1)));
        deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);
        let serves = replica.serving_epoch().is_some();
        (serves, deliver(&mut replica, now, [ReplicaEvent::Tick]))
    };
    let change = |was, step| ShardChange { shard: SHARD, expected_revision: was, step };
    let proposes = |effects: &[ReplicaEffect], change: &ShardChange| {
        effects.contains(&ReplicaEffect::Propose(change.clone()))
    };
    assert!(begin(None).0);
    let admit = change(3, ShardStep::Admit { node: NodeId(2) });
    let (serves, effects) = begin(Some(admit.clone()));
    assert!(!serves, "node 2 may already be a member, and has no records");
    assert!(proposes(&effects, &admit), "{effects:?}");
    let promote = change(3, ShardStep::Promote { owner: NodeId(2) });
    let (serves, effects) = begin(Some(promote.clone()));
    assert!(!serves, "node 2 may already be the primary");
    assert!(proposes(&effects, &promote), "{effects:?}");
    let (serves, effects) = begin(Some(change(2, ShardStep::Promote { owner: NodeId(2) })));
    assert!(serves && !effects.iter().any(|one| matches!(one, ReplicaEffect::Propose(_))));
}

#[test]
fn failed_replicas_back_off_when_they_promote_each_other() {
    let (mut replica, start) = (new_replica(1), Instant::now());
    deliver(&mut replica, start, [ReplicaEvent::Failed("no log".into())]);
    let mut proposed = 0;
    let mut revision = 1;
    for tick in 0..60_000 / TICK.as_millis() as u32 {
        let now = start + TICK * tick;
        // The other replica promotes this one again immediately.
        let back = table(revision, revision, 1, &[1, 2], &[1, 2]);
        let effects = deliver(&mut replica, now, [back, ReplicaEvent::Tick]);
        let promotes = |effect: &ReplicaEffect| match effect {
            ReplicaEffect::Propose(change) => matches!(change.step, ShardStep::Promote { .. }),
            _ => false,
        };
        if effects.iter().any(promotes) {
            (proposed, revision) = (proposed + 1, revision + 2);
            deliver(&mut replica, now, [table(revision - 1, revision - 1, 2, &[1, 2], &[1, 2])]);
        }
    }
    assert!((3..10).contains(&proposed), "{proposed} times in a minute");
}

#[test]
fn a_primary_restarts_without_backoff_when_its_disk_recovers() {
    let (mut replica, mut now) = (new_replica(1), Instant::now());
    deliver(&mut replica, now, [ReplicaEvent::Failed("no space".into())]);
    for revision in [1, 3, 5, 7] {
        now += Duration::from_secs(60);
        deliver(&mut replica, now, [table(revision, revision, 1, &[1, 2], &[1, 2])]);
        now += Duration::from_secs(60);
        deliver(&mut replica, now, [ReplicaEvent::Tick]);
        deliver(&mut replica, now, [table(revision + 1, revision + 1, 2, &[1, 2], &[1, 2])]);
    }
    deliver(&mut replica, now, [table(9, 9, 1, &[1, 2], &[1, 2])]);
    now += TICK;
    let effects = deliver(
        &mut replica,
        now,
        [ReplicaEvent::Reopened(OpenedLog::default()), ReplicaEvent::Tick],
    );
    let asks = |effect: &ReplicaEffect| match effect {
        ReplicaEffect::Send { to, message, .. } => {
            *to == NodeId(2) && message.kind == ReplicaMessageKind::Probe
        }
        _ => false,
    };
    assert!(effects.iter().any(asks), "{effects:?}");
}

fn any_point(rng: &mut StdRng) -> LogPoint {
    let seq = [0, 1, 2, 3, 9, u64::MAX, u64::MAX - 1][rng.random_range(0..7)];
    LogPoint { epoch: any_epoch(rng), seq }
}

fn any_epoch(rng: &mut StdRng) -> ReplicaEpoch {
    [ReplicaEpoch(0), primary_epoch(1), primary_epoch(2), primary_epoch(3), ReplicaEpoch(u64::MAX)]
        [rng.random_range(0..5)]
}

fn any_held(rng: &mut StdRng) -> ReplicaLogStatus {
    let known = any_point(rng).seq;
    ReplicaLogStatus { last: any_point(rng), committed: known, needs_diff: rng.random() }
}

fn any_kind(rng: &mut StdRng) -> ReplicaMessageKind {
    let records = (0..rng.random_range(0..4))
        .map(|_| ReplicaRecordHeader {
            epoch: any_epoch(rng),
            len: [0, 1, 2, u32::MAX][rng.random_range(0..4)],
        })
        .collect();
    let (prev, number) = (any_point(rng), any_point(rng).seq);
    match rng.random_range(0..13) {
        0 => ReplicaMessageKind::Probe,
        1 => ReplicaMessageKind::Fetch(any_held(rng)),
        2..=4 => ReplicaMessageKind::Append {
            prev,
            records,
            commit: number,
            compact_through: any_point(rng).seq,
        },
        5 => ReplicaMessageKind::BeginDiff { base: prev },
        6 => ReplicaMessageKind::DiffPart { number },
        7 => ReplicaMessageKind::Position(any_held(rng)),
        8 => ReplicaMessageKind::Tail { prev, records },
        9 => ReplicaMessageKind::TailGone,
        10 => ReplicaMessageKind::Ack { through: number },
        11 => ReplicaMessageKind::Behind(any_held(rng)),
        _ => [
            ReplicaMessageKind::Hello,
            ReplicaMessageKind::DiffRequest { number },
            ReplicaMessageKind::Failed { reason: "x".into() },
        ][rng.random_range(0..3)]
        .clone(),
    }
}

#[test]
fn arbitrary_peer_messages_never_cause_a_panic() {
    let start = Instant::now();
    for seed in 0..300 {
        faasm_harness::announce_seed(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut replica = new_replica(rng.random_range(1..=2));
        let mut now = start;
        deliver(&mut replica, now, [table(1, 1, 1, &[1, 2], &[1, 2, 3])]);
        for _ in 0..200 {
            now += super::TICK;
            let message = ReplicaMessage {
                shard: SHARD,
                epoch: any_epoch(&mut rng),
                round: rng.random_range(0..6),
                kind: any_kind(&mut rng),
            };
            let body = Bytes::from(vec![0; rng.random_range(0..4)]);
            let from = NodeId(rng.random_range(1..=3));
            let _ = replica.handle(now, ReplicaEvent::Message { from, message, body });
            let _ = replica.write(1, Bytes::from_static(b"w"));
            replica.handle(now, ReplicaEvent::Tick).unwrap();
            for effect in replica.flush(now) {
                let (ReplicaEffect::Append { op, .. } | ReplicaEffect::Truncate { op, .. }) =
                    effect
                else {
                    continue;
                };
                replica.handle(now, ReplicaEvent::Synced { op }).unwrap();
            }
        }
    }
}
