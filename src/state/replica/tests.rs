//! Tests of a replica's exact effects, and of its robustness against invalid messages.

use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{
    OpenedLog, PastReign, ReplicaEffect, ReplicaEvent, ReplicaRecord, ReplicaRole, ShardReplica,
    TICK, WriteError, WriteResult,
};
use crate::id::{Incarnation, NodeId};
use crate::wire::replicas::{
    HeldLog, LogPoint, RecordHead, ReplicaMessage, ReplicaMessageKind, ReplicaTerm,
};
use crate::wire::shards::{ShardChange, ShardEntry, ShardId, ShardStep};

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

fn copy(me: u64) -> ShardReplica {
    ShardReplica::new(NodeId(me), Incarnation(1), SHARD, &OpenedLog::default())
}

fn term(epoch: u64) -> ReplicaTerm {
    ReplicaTerm::new(epoch, Incarnation(1), 0)
}

fn point(epoch: u64, seq: u64) -> LogPoint {
    LogPoint { term: term(epoch), seq }
}

fn told(
    from: u64,
    epoch: u64,
    round: u64,
    what: ReplicaMessageKind,
    body: &'static [u8],
) -> ReplicaEvent {
    let message = ReplicaMessage { shard: SHARD, term: term(epoch), round, what };
    ReplicaEvent::Message { from: NodeId(from), message, body: Bytes::from_static(body) }
}

fn send(to: u64, epoch: u64, round: u64, what: ReplicaMessageKind) -> ReplicaEffect {
    let message = ReplicaMessage { shard: SHARD, term: term(epoch), round, what };
    ReplicaEffect::Send { to: NodeId(to), message, body: Bytes::new() }
}

fn record(epoch: u64, seq: u64, body: &'static [u8]) -> ReplicaRecord {
    ReplicaRecord { term: term(epoch), seq, body: Bytes::from_static(body) }
}

/// Delivers the events and returns the effects.
fn after(
    copy: &mut ShardReplica,
    now: Instant,
    events: impl IntoIterator<Item = ReplicaEvent>,
) -> Vec<ReplicaEffect> {
    events.into_iter().for_each(|event| copy.handle(now, event).unwrap());
    copy.flush(now)
}

fn append(prev: LogPoint, heads: &[(u64, u32)], commit: u64) -> ReplicaMessageKind {
    let records =
        heads.iter().map(|(epoch, len)| RecordHead { term: term(*epoch), len: *len }).collect();
    ReplicaMessageKind::Append { prev, records, commit, keep: 0 }
}

#[test]
fn a_single_copy_serves_and_commits_when_its_disk_has_synced() {
    let (mut copy, now) = (copy(1), Instant::now());
    let effects = after(&mut copy, now, [table(1, 1, 1, &[1], &[1])]);
    assert_eq!(effects, [ReplicaEffect::Append { op: 1, records: vec![record(1, 1, b"")] }]);
    assert_eq!((copy.role(), copy.serving()), (ReplicaRole::Activating, None));
    assert_eq!(copy.write(1, Bytes::new()), Err(WriteError::NotServing));
    let effects = after(&mut copy, now, [ReplicaEvent::Synced { op: 1 }]);
    assert_eq!(effects, [ReplicaEffect::Apply { through: 1 }]);
    assert_eq!(copy.serving(), Some(1));

    assert_eq!(copy.write(5, Bytes::from_static(b"a")), Ok(2));
    assert_eq!(copy.write(6, Bytes::from_static(b"b")), Ok(3));
    let both = vec![record(1, 2, b"a"), record(1, 3, b"b")];
    assert_eq!(copy.flush(now), [ReplicaEffect::Append { op: 2, records: both }]);
    let settle =
        |ticket, seq| ReplicaEffect::Settle { ticket, outcome: WriteResult::Committed { seq } };
    let effects = after(&mut copy, now, [ReplicaEvent::Synced { op: 2 }]);
    assert_eq!(effects, [ReplicaEffect::Apply { through: 3 }, settle(5, 2), settle(6, 3)]);
}

#[test]
fn an_idle_owner_frees_its_committed_records_and_keeps_the_others() {
    let (mut copy, mut now) = (copy(1), Instant::now());
    after(&mut copy, now, [table(1, 1, 1, &[1], &[1])]);
    after(&mut copy, now, [ReplicaEvent::Synced { op: 1 }]);
    let body = Bytes::from(vec![7; 1_000]);
    assert_eq!(copy.write(5, body.clone()), Ok(2));
    let mut idle_after = |events: Vec<ReplicaEvent>| {
        after(&mut copy, now, events);
        for _ in 0..2 {
            now += Duration::from_secs(60);
            after(&mut copy, now, [ReplicaEvent::Tick]);
        }
    };
    idle_after(Vec::new());
    assert!(!body.is_unique(), "the record is not committed");
    idle_after(vec![ReplicaEvent::Synced { op: 2 }]);
    assert!(body.is_unique(), "the primary still holds the record");
}

#[test]
fn a_new_owner_asks_every_member_and_commits_with_every_member() {
    let (mut copy, now) = (copy(1), Instant::now());
    let effects = after(&mut copy, now, [table(1, 1, 1, &[1, 2, 3], &[1, 2, 3])]);
    assert_eq!(
        effects,
        [send(2, 1, 1, ReplicaMessageKind::Probe), send(3, 1, 1, ReplicaMessageKind::Probe)]
    );
    let empty = || ReplicaMessageKind::Position(HeldLog::default());
    assert_eq!(after(&mut copy, now, [told(2, 1, 1, empty(), b"")]), [], "one has not answered");
    let effects = after(&mut copy, now, [told(3, 1, 1, empty(), b"")]);
    let told_of = |to, round| send(to, 1, round, append(LogPoint::default(), &[(1, 0)], 0));
    let first = ReplicaEffect::Append { op: 1, records: vec![record(1, 1, b"")] };
    assert_eq!(effects, [first, told_of(2, 2), told_of(3, 3)]);
    let ack = || ReplicaMessageKind::Ack { through: 1 };
    let effects =
        after(&mut copy, now, [ReplicaEvent::Synced { op: 1 }, told(2, 1, 2, ack(), b"")]);
    assert_eq!((effects, copy.serving()), (vec![], None), "a member has not acknowledged it");
    let effects = after(&mut copy, now, [told(3, 1, 3, ack(), b"")]);
    assert_eq!((effects, copy.serving()), (vec![ReplicaEffect::Apply { through: 1 }], Some(1)));
}

#[test]
fn below_the_quorum_nothing_is_committed_and_a_deposed_owner_loses_its_tickets() {
    let (mut copy, now) = (copy(1), Instant::now());
    after(&mut copy, now, [table(1, 1, 1, &[1], &[1])]);
    after(&mut copy, now, [ReplicaEvent::Synced { op: 1 }]);
    after(&mut copy, now, [table(2, 1, 1, &[1], &[1, 2, 3])]);
    assert_eq!(copy.write(5, Bytes::from_static(b"a")), Ok(2));
    copy.flush(now);
    assert_eq!(after(&mut copy, now, [ReplicaEvent::Synced { op: 2 }]), []);
    let effects = after(&mut copy, now, [table(3, 2, 2, &[1, 2], &[1, 2, 3])]);
    let hello = ReplicaMessage {
        shard: SHARD,
        term: ReplicaTerm::new(2, Incarnation(0), 0),
        round: 0,
        what: ReplicaMessageKind::Hello,
    };
    let hello = ReplicaEffect::Send { to: NodeId(2), message: hello, body: Bytes::new() };
    assert_eq!(effects, [ReplicaEffect::Settle { ticket: 5, outcome: WriteResult::Lost }, hello]);
    assert_eq!((copy.role(), copy.serving()), (ReplicaRole::Follower, None));
}

#[test]
fn a_follower_acknowledges_what_is_synced_and_removes_what_differs() {
    let (mut copy, now) = (copy(2), Instant::now());
    after(&mut copy, now, [table(1, 1, 1, &[1, 2], &[1, 2])]);
    let two = append(LogPoint::default(), &[(1, 1), (1, 1)], 0);
    let effects = after(&mut copy, now, [told(1, 1, 1, two, b"ab")]);
    let records = vec![record(1, 1, b"a"), record(1, 2, b"b")];
    assert_eq!(effects, [ReplicaEffect::Append { op: 1, records }]);
    let effects = after(&mut copy, now, [ReplicaEvent::Synced { op: 1 }]);
    assert_eq!(effects, [send(1, 1, 1, ReplicaMessageKind::Ack { through: 2 })]);

    let other = append(point(1, 1), &[(2, 1)], 1);
    let news = [table(2, 2, 3, &[1, 2, 3], &[1, 2, 3]), told(3, 2, 1, other, b"c")];
    let effects = after(&mut copy, now, news);
    let expected = [
        ReplicaEffect::Truncate { op: 2, after: 1 },
        ReplicaEffect::Append { op: 3, records: vec![record(2, 2, b"c")] },
        ReplicaEffect::Apply { through: 1 },
        send(3, 2, 1, ReplicaMessageKind::Ack { through: 1 }),
    ];
    assert_eq!(effects, expected);
    let late = append(point(1, 2), &[(1, 1)], 2);
    assert_eq!(
        after(&mut copy, now, [told(1, 1, 9, late, b"x")]),
        [],
        "the message is from an older epoch"
    );
    let effects = after(&mut copy, now, [ReplicaEvent::Synced { op: 3 }]);
    assert_eq!(effects, [send(3, 2, 1, ReplicaMessageKind::Ack { through: 2 })]);
}

/// The only other member is permanently down, and the third replica has not been admitted yet.
#[test]
fn a_new_owner_that_is_sure_to_have_all_goes_on_without_a_dead_member() {
    let begins_after = |news: Vec<ReplicaEvent>| {
        let (mut copy, now) = (copy(2), Instant::now());
        after(&mut copy, now, [table(1, 1, 1, &[1, 2], &[1, 2, 3])]);
        after(&mut copy, now, news);
        after(&mut copy, now, [table(2, 2, 2, &[1, 2], &[1, 2, 3])]);
        let effects = after(&mut copy, now + super::progress::SILENT, [ReplicaEvent::Tick]);
        effects.iter().any(|effect| matches!(effect, ReplicaEffect::Append { .. }))
    };
    let first = || told(1, 1, 1, append(LogPoint::default(), &[(1, 0)], 0), b"");
    let committed = told(1, 1, 1, append(point(1, 1), &[], 1), b"");
    assert!(begins_after(vec![first(), ReplicaEvent::Synced { op: 1 }, committed]));
    assert!(
        !begins_after(vec![first(), ReplicaEvent::Synced { op: 1 }]),
        "it may lack what follows"
    );
    assert!(!begins_after(Vec::new()));
}

#[test]
fn a_complete_owner_does_not_wait_for_a_member_that_is_being_replaced() {
    let begins_at_once = |commit: u64, targets: &[u64]| {
        let (mut copy, now) = (copy(2), Instant::now());
        after(&mut copy, now, [table(1, 1, 1, &[1, 2, 3], &[1, 2, 3])]);
        let first = told(1, 1, 1, append(LogPoint::default(), &[(1, 0)], 0), b"");
        let second = told(1, 1, 1, append(point(1, 1), &[], commit), b"");
        after(&mut copy, now, [first, ReplicaEvent::Synced { op: 1 }, second]);
        let effects = after(&mut copy, now, [table(2, 2, 2, &[2, 3], targets)]);
        effects.iter().any(|effect| matches!(effect, ReplicaEffect::Append { .. }))
    };
    assert!(begins_at_once(1, &[2, 4, 5]));
    assert!(!begins_at_once(1, &[2, 3, 4]), "node 3 is still a target");
    assert!(!begins_at_once(0, &[2, 4, 5]), "the primary may lack committed records");
}

#[test]
fn a_copy_that_failed_acknowledges_nothing_and_says_why() {
    let (mut copy, now) = (copy(2), Instant::now());
    let failed = ReplicaEvent::Failed("no space".into());
    after(&mut copy, now, [table(1, 1, 1, &[1, 2], &[1, 2]), failed]);
    let one = append(LogPoint::default(), &[(1, 1)], 1);
    let effects = after(&mut copy, now, [told(1, 1, 1, one, b"a")]);
    assert_eq!(effects, [send(1, 1, 1, ReplicaMessageKind::Failed { why: "no space".into() })]);
}

/// Followers can be ahead of the primary within its epoch, until it restarts in a new one.
#[test]
fn an_owner_whose_disk_lost_what_it_sent_believes_nobody_who_has_it() {
    let (mut copy, now) = (copy(1), Instant::now());
    after(&mut copy, now, [table(1, 1, 1, &[1, 2], &[1, 2])]);
    after(&mut copy, now, [told(2, 1, 1, ReplicaMessageKind::Position(HeldLog::default()), b"")]);
    let ack = |through| told(2, 1, 2, ReplicaMessageKind::Ack { through }, b"");
    after(&mut copy, now, [ReplicaEvent::Synced { op: 1 }, ack(1)]);
    assert_eq!(copy.write(5, Bytes::from_static(b"a")), Ok(2));
    copy.flush(now);
    let opened =
        OpenedLog { starts: vec![(term(1), 1)], last: 1, applied: 1, ..OpenedLog::default() };
    after(
        &mut copy,
        now,
        [ReplicaEvent::Failed("no space".into()), ReplicaEvent::Reopened(opened)],
    );
    let behind = ReplicaMessageKind::Behind(HeldLog { last: point(1, 2), known: 1, blank: false });
    assert_eq!(after(&mut copy, now, [ack(2), told(2, 1, 2, behind, b"")]), []);
}

/// The node has not restarted, so the incarnation is the same and the old proposal may still take
/// effect.
#[test]
fn an_owner_made_anew_has_another_term_and_stands_by_what_was_proposed() {
    let begin = |change: Option<ShardChange>| {
        let (mut copy, now) = (copy(1), Instant::now());
        copy.succeed(PastReign { term: term(1), proposed: change });
        after(&mut copy, now, [table(3, 1, 1, &[1], &[1])]);
        assert_eq!(copy.reign(), Some(ReplicaTerm::new(1, Incarnation(1), 1)));
        after(&mut copy, now, [ReplicaEvent::Synced { op: 1 }]);
        let serves = copy.serving().is_some();
        (serves, after(&mut copy, now, [ReplicaEvent::Tick]))
    };
    let change = |was, step| ShardChange { shard: SHARD, was, step };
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
fn copies_that_all_failed_do_not_pass_a_shard_around_without_pause() {
    let (mut copy, start) = (copy(1), Instant::now());
    after(&mut copy, start, [ReplicaEvent::Failed("no log".into())]);
    let mut proposed = 0;
    let mut revision = 1;
    for tick in 0..60_000 / TICK.as_millis() as u32 {
        let now = start + TICK * tick;
        // The other replica promotes this one again immediately.
        let back = table(revision, revision, 1, &[1, 2], &[1, 2]);
        let effects = after(&mut copy, now, [back, ReplicaEvent::Tick]);
        let promotes = |effect: &ReplicaEffect| match effect {
            ReplicaEffect::Propose(change) => matches!(change.step, ShardStep::Promote { .. }),
            _ => false,
        };
        if effects.iter().any(promotes) {
            (proposed, revision) = (proposed + 1, revision + 2);
            after(&mut copy, now, [table(revision - 1, revision - 1, 2, &[1, 2], &[1, 2])]);
        }
    }
    assert!((3..10).contains(&proposed), "{proposed} times in a minute");
}

#[test]
fn an_owner_begins_anew_as_soon_as_its_disk_works_however_often_it_gave_the_shard_away() {
    let (mut copy, mut now) = (copy(1), Instant::now());
    after(&mut copy, now, [ReplicaEvent::Failed("no space".into())]);
    for revision in [1, 3, 5, 7] {
        now += Duration::from_secs(60);
        after(&mut copy, now, [table(revision, revision, 1, &[1, 2], &[1, 2])]);
        now += Duration::from_secs(60);
        after(&mut copy, now, [ReplicaEvent::Tick]);
        after(&mut copy, now, [table(revision + 1, revision + 1, 2, &[1, 2], &[1, 2])]);
    }
    after(&mut copy, now, [table(9, 9, 1, &[1, 2], &[1, 2])]);
    now += TICK;
    let effects =
        after(&mut copy, now, [ReplicaEvent::Reopened(OpenedLog::default()), ReplicaEvent::Tick]);
    let asks = |effect: &ReplicaEffect| match effect {
        ReplicaEffect::Send { to, message, .. } => {
            *to == NodeId(2) && message.what == ReplicaMessageKind::Probe
        }
        _ => false,
    };
    assert!(effects.iter().any(asks), "{effects:?}");
}

fn any_point(rng: &mut StdRng) -> LogPoint {
    let seq = [0, 1, 2, 3, 9, u64::MAX, u64::MAX - 1][rng.random_range(0..7)];
    LogPoint { term: any_term(rng), seq }
}

fn any_term(rng: &mut StdRng) -> ReplicaTerm {
    [ReplicaTerm(0), term(1), term(2), term(3), ReplicaTerm(u64::MAX)][rng.random_range(0..5)]
}

fn any_held(rng: &mut StdRng) -> HeldLog {
    let known = any_point(rng).seq;
    HeldLog { last: any_point(rng), known, blank: rng.random() }
}

fn any_what(rng: &mut StdRng) -> ReplicaMessageKind {
    let records = (0..rng.random_range(0..4))
        .map(|_| RecordHead {
            term: any_term(rng),
            len: [0, 1, 2, u32::MAX][rng.random_range(0..4)],
        })
        .collect();
    let (prev, number) = (any_point(rng), any_point(rng).seq);
    match rng.random_range(0..13) {
        0 => ReplicaMessageKind::Probe,
        1 => ReplicaMessageKind::Fetch(any_held(rng)),
        2..=4 => {
            ReplicaMessageKind::Append { prev, records, commit: number, keep: any_point(rng).seq }
        }
        5 => ReplicaMessageKind::Begin { base: prev },
        6 => ReplicaMessageKind::Part { number },
        7 => ReplicaMessageKind::Position(any_held(rng)),
        8 => ReplicaMessageKind::Tail { prev, records },
        9 => ReplicaMessageKind::TailGone,
        10 => ReplicaMessageKind::Ack { through: number },
        11 => ReplicaMessageKind::Behind(any_held(rng)),
        _ => [
            ReplicaMessageKind::Hello,
            ReplicaMessageKind::Want { number },
            ReplicaMessageKind::Failed { why: "x".into() },
        ][rng.random_range(0..3)]
        .clone(),
    }
}

#[test]
fn whatever_a_peer_says_is_taken_or_refused_without_a_panic() {
    let start = Instant::now();
    for seed in 0..300 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut copy = copy(rng.random_range(1..=2));
        let mut now = start;
        after(&mut copy, now, [table(1, 1, 1, &[1, 2], &[1, 2, 3])]);
        for _ in 0..200 {
            now += super::TICK;
            let message = ReplicaMessage {
                shard: SHARD,
                term: any_term(&mut rng),
                round: rng.random_range(0..6),
                what: any_what(&mut rng),
            };
            let body = Bytes::from(vec![0; rng.random_range(0..4)]);
            let from = NodeId(rng.random_range(1..=3));
            let _ = copy.handle(now, ReplicaEvent::Message { from, message, body });
            let _ = copy.write(1, Bytes::from_static(b"w"));
            copy.handle(now, ReplicaEvent::Tick).unwrap();
            for effect in copy.flush(now) {
                let (ReplicaEffect::Append { op, .. } | ReplicaEffect::Truncate { op, .. }) =
                    effect
                else {
                    continue;
                };
                copy.handle(now, ReplicaEvent::Synced { op }).unwrap();
            }
        }
    }
}
