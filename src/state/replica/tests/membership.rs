//! How a primary replaces members of the in-sync set that have lost their data or cannot write.

use super::*;
use crate::replica::progress::UNRESPONSIVE_TIMEOUT;

const TARGETS: [u64; 3] = [1, 2, 3];

/// Node 1 has logged the first record of its epoch. Node 2 is a member, and node 3 only a target.
pub fn committing_primary(now: Instant) -> ShardReplica {
    let mut replica = new_replica(1);
    let position = ReplicaMessageKind::Position(ReplicaLogStatus::default());
    let events = [table(1, 1, 1, &[1, 2], &TARGETS), message_from(2, 1, 1, position, b"")];
    deliver(&mut replica, now, events);
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }]);
    replica
}

pub fn member_is_blank() -> ReplicaEvent {
    let status = ReplicaLogStatus { needs_diff: true, ..ReplicaLogStatus::default() };
    message_from(2, 1, 2, ReplicaMessageKind::Behind(status), b"")
}

pub fn target_has_caught_up() -> ReplicaEvent {
    message_from(3, 1, 3, ReplicaMessageKind::Ack { through: 1 }, b"")
}

pub fn proposals(effects: Vec<ReplicaEffect>) -> Vec<ShardStep> {
    let step = |effect| match effect {
        ReplicaEffect::Propose(change) => Some(change.step),
        _ => None,
    };
    effects.into_iter().filter_map(step).collect()
}

#[test]
fn a_blank_member_is_dropped_once_its_replacement_is_admitted() {
    let now = Instant::now();
    let mut replica = committing_primary(now);
    let events = [member_is_blank(), target_has_caught_up(), ReplicaEvent::Tick];
    let effects = deliver(&mut replica, now, events);
    assert_eq!(proposals(effects), [ShardStep::Admit { node: NodeId(3) }]);

    let events = [table(2, 1, 1, &TARGETS, &TARGETS), ReplicaEvent::Tick];
    let effects = deliver(&mut replica, now, events);
    assert_eq!(proposals(effects), [ShardStep::Drop { node: NodeId(2) }]);

    deliver(&mut replica, now, [table(3, 1, 1, &[1, 3], &TARGETS)]);
    assert_eq!(replica.serving_epoch(), Some(1));
}

#[test]
fn a_failed_member_does_not_prevent_the_admission_of_its_replacement() {
    let now = Instant::now();
    let mut replica = committing_primary(now);
    let failed =
        || message_from(2, 1, 2, ReplicaMessageKind::Failed { reason: "full".into() }, b"");
    let effects = deliver(&mut replica, now, [target_has_caught_up(), failed()]);
    assert_eq!(proposals(effects), [ShardStep::Admit { node: NodeId(3) }]);

    let effects = deliver(&mut replica, now, [table(2, 1, 1, &TARGETS, &TARGETS), failed()]);
    assert_eq!(proposals(effects), [ShardStep::Drop { node: NodeId(2) }]);
}

#[test]
fn an_export_waits_for_the_replay_only_if_the_log_can_commit_without_it() {
    let now = Instant::now();
    let mut replica = committing_primary(now);
    let request = |number| message_from(2, 1, 4, ReplicaMessageKind::DiffRequest { number }, b"");
    let export = |number, lacks_quorum| ReplicaEffect::Export {
        to: NodeId(2),
        round: 4,
        number,
        request: Bytes::new(),
        lacks_quorum,
    };
    deliver(&mut replica, now, [member_is_blank()]);
    assert_eq!(deliver(&mut replica, now, [request(1)]), [export(1, true)]);
    let effects = deliver(&mut replica, now, [target_has_caught_up(), request(2)]);
    assert_eq!(effects, [export(2, false)]);
}

#[test]
fn a_blank_member_is_dropped_before_an_unresponsive_one() {
    let now = Instant::now();
    let mut replica = committing_primary(now);
    deliver(&mut replica, now, [member_is_blank()]);
    let events = [table(2, 1, 1, &[1, 3, 2], &TARGETS), ReplicaEvent::Tick];
    let effects = deliver(&mut replica, now + UNRESPONSIVE_TIMEOUT, events);
    assert_eq!(proposals(effects), [ShardStep::Drop { node: NodeId(2) }]);
}

#[test]
fn a_blank_primary_drops_a_silent_member_only_if_another_has_the_data() {
    let dropped = vec![ShardStep::Drop { node: NodeId(3) }];
    for (needs_diff, expected) in [(true, Vec::new()), (false, dropped)] {
        let (now, blank) = (Instant::now(), OpenedLog { blank: true, ..OpenedLog::default() });
        let mut replica = ShardReplica::new(NodeId(1), Incarnation(1), SHARD, &blank);
        let status = ReplicaLogStatus { needs_diff, ..ReplicaLogStatus::default() };
        let position = message_from(2, 1, 1, ReplicaMessageKind::Position(status), b"");
        deliver(&mut replica, now, [table(1, 1, 1, &TARGETS, &TARGETS), position]);
        let effects = deliver(&mut replica, now + UNRESPONSIVE_TIMEOUT, [ReplicaEvent::Tick]);
        assert_eq!(proposals(effects), expected);
    }
}
