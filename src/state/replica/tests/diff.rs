//! What a primary sends to a follower that waits for a part of its diff.

use super::membership::{committing_primary, member_is_blank, target_has_caught_up};
use super::*;
use crate::replica::diff_transfer::{EXPORT_RETRY_INTERVAL, MIN_PART_TIMEOUT};
use crate::replica::progress::RETRANSMIT_TIMEOUT;

fn request() -> ReplicaEvent {
    message_from(2, 1, 4, ReplicaMessageKind::DiffRequest { number: 1 }, b"")
}

fn export() -> ReplicaEffect {
    let request = Bytes::new();
    ReplicaEffect::Export { to: NodeId(2), round: 4, number: 1, request, lacks_quorum: false }
}

fn begin_diff() -> ReplicaEffect {
    send(2, 1, 4, ReplicaMessageKind::BeginDiff { base: LogPoint::default() })
}

/// Node 2 has requested its first part, and node 3 follows the log.
fn exporting_primary(now: Instant) -> ShardReplica {
    let mut replica = committing_primary(now);
    deliver(&mut replica, now, [member_is_blank(), target_has_caught_up()]);
    assert_eq!(deliver(&mut replica, now, [request()]), [export()]);
    replica
}

/// Delivers an event, and returns the effects that concern node 2.
fn diff_effects(
    replica: &mut ShardReplica,
    now: Instant,
    event: ReplicaEvent,
) -> Vec<ReplicaEffect> {
    let mut effects = deliver(replica, now, [event]);
    effects.retain(|effect| {
        matches!(effect, ReplicaEffect::Export { .. } | ReplicaEffect::Send { to: NodeId(2), .. })
    });
    effects
}

#[test]
fn a_request_that_crosses_its_part_is_not_answered_until_the_part_may_be_lost() {
    let start = Instant::now();
    let mut replica = exporting_primary(start);
    let part = ReplicaEvent::Exported { to: NodeId(2), round: 4, number: 1, part: Bytes::new() };
    let sent = send(2, 1, 4, ReplicaMessageKind::DiffPart { number: 1 });
    assert_eq!(diff_effects(&mut replica, start, part), [sent]);
    let now = start + RETRANSMIT_TIMEOUT;
    assert_eq!(diff_effects(&mut replica, now, ReplicaEvent::Tick), []);
    assert_eq!(diff_effects(&mut replica, now, request()), []);

    let now = start + MIN_PART_TIMEOUT;
    assert_eq!(diff_effects(&mut replica, now, ReplicaEvent::Tick), [begin_diff()]);
    assert_eq!(diff_effects(&mut replica, now, request()), [export()]);
}

#[test]
fn a_follower_can_wait_for_minutes_in_the_same_round() {
    let mut now = Instant::now();
    let mut replica = exporting_primary(now);
    for _ in 0..30 {
        assert_eq!(diff_effects(&mut replica, now + RETRANSMIT_TIMEOUT, ReplicaEvent::Tick), []);
        now += EXPORT_RETRY_INTERVAL;
        deliver(&mut replica, now, [target_has_caught_up()]);
        assert_eq!(diff_effects(&mut replica, now, ReplicaEvent::Tick), [begin_diff()]);
        assert_eq!(diff_effects(&mut replica, now, request()), [export()]);
    }
}

#[test]
fn pacing_ends_when_the_other_follower_stays_silent_but_not_when_it_is_late() {
    let start = Instant::now();
    let mut replica = exporting_primary(start);
    let admitted = table(2, 1, 1, &[1, 3], &[1, 2, 3]);
    deliver(&mut replica, start, [admitted, ReplicaEvent::Tick]);
    replica.write(1, Bytes::from_static(b"a")).unwrap();
    replica.flush(start);
    for (millis, expected) in [(400, vec![]), (800, vec![]), (2_000, vec![begin_diff()])] {
        let now = start + Duration::from_millis(millis);
        assert_eq!(diff_effects(&mut replica, now, ReplicaEvent::Tick), expected, "{millis} ms");
    }
    let effects = diff_effects(&mut replica, start + Duration::from_secs(2), request());
    assert!(matches!(effects[..], [ReplicaEffect::Export { lacks_quorum: true, .. }]));
}
