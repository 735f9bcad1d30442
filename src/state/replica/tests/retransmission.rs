//! What a primary sends to a follower that has not acknowledged a record.

use super::*;
use crate::replica::progress::RETRANSMIT_TIMEOUT;

const PAYLOAD: &[u8] = b"payload";

fn from_follower(kind: ReplicaMessageKind) -> ReplicaEvent {
    message_from(2, 1, 2, kind, b"")
}

/// Node 1 has logged its second record, and sent it to node 2.
fn waiting_primary(now: Instant) -> ShardReplica {
    let mut replica = new_replica(1);
    let position = ReplicaMessageKind::Position(ReplicaLogStatus::default());
    let events = [table(1, 1, 1, &[1, 2], &[1, 2]), message_from(2, 1, 1, position, b"")];
    deliver(&mut replica, now, events);
    let ack = from_follower(ReplicaMessageKind::Ack { through: 1 });
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 1 }, ack]);
    assert_eq!(replica.write(5, Bytes::from_static(PAYLOAD)), Ok(2));
    assert_eq!(sent_bodies(replica.flush(now)), [PAYLOAD]);
    deliver(&mut replica, now, [ReplicaEvent::Synced { op: 2 }]);
    replica
}

fn sent_bodies(effects: Vec<ReplicaEffect>) -> Vec<Bytes> {
    let body = |effect| match effect {
        ReplicaEffect::Send { body, .. } => Some(body),
        _ => None,
    };
    effects.into_iter().filter_map(body).collect()
}

#[test]
fn a_delayed_record_is_sent_only_once() {
    let mut now = Instant::now();
    let mut replica = waiting_primary(now);
    for _ in 0..10 {
        now += RETRANSMIT_TIMEOUT;
        let effects = deliver(&mut replica, now, [ReplicaEvent::Tick]);
        assert_eq!(sent_bodies(effects), [Bytes::new()]);
    }
    let ack = from_follower(ReplicaMessageKind::Ack { through: 2 });
    let outcome = WriteResult::Committed { seq: 2 };
    assert_eq!(
        deliver(&mut replica, now, [ack]),
        [ReplicaEffect::Apply { through: 2 }, ReplicaEffect::CompleteWrite { ticket: 5, outcome }]
    );
}

#[test]
fn a_lost_record_is_sent_again_when_the_follower_reports_it() {
    let start = Instant::now();
    let mut replica = waiting_primary(start);
    let now = start + RETRANSMIT_TIMEOUT;
    assert_eq!(sent_bodies(deliver(&mut replica, now, [ReplicaEvent::Tick])), [Bytes::new()]);
    let status = ReplicaLogStatus { last: point(1, 1), committed: 1, needs_diff: false };
    let behind = from_follower(ReplicaMessageKind::Behind(status));
    assert_eq!(sent_bodies(deliver(&mut replica, now, [behind])), [PAYLOAD]);
}
