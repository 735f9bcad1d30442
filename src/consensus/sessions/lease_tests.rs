use super::*;

const TTL: Duration = Duration::from_millis(3000);
const LEADER: Option<NodeId> = Some(NodeId(9));

fn id(incarnation: u64, opened: u64) -> SessionId {
    SessionId { node: NodeId(1), incarnation: Incarnation(incarnation), opened }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn lease() -> (SessionLease, Instant) {
    (SessionLease::new(NodeId(1), Incarnation(2), TTL, 0), Instant::now())
}

fn renew(to: u64, number: u64) -> Option<SessionAction> {
    Some(SessionAction::Renew(NodeId(to), RenewalRequest { session: id(2, 5), number, applied: 7 }))
}

#[test]
fn opening_is_retried_only_after_the_previous_attempt_finishes() {
    let (mut lease, now) = lease();
    assert_eq!(lease.next_action(None, 0, now), Some(SessionAction::Open));
    assert_eq!(lease.next_action(LEADER, 0, now), None);
    lease.on_open_finished();
    assert_eq!(lease.next_action(LEADER, 0, now), Some(SessionAction::Open));
}

#[test]
fn sessions_of_other_incarnations_and_nodes_are_ignored() {
    let (mut lease, _) = lease();
    lease.on_opened(id(1, 5));
    lease.on_opened(SessionId { node: NodeId(3), ..id(2, 5) });
    assert_eq!(lease.session(), None);
}

#[test]
fn it_is_live_from_when_the_renewal_was_sent() {
    let (mut lease, now) = lease();
    lease.on_opened(id(2, 5));
    assert_eq!(lease.live_until(), None, "not before the first grant");
    assert_eq!(lease.next_action(LEADER, 7, now), renew(9, 1));
    assert_eq!(lease.next_action(LEADER, 7, now + ms(499)), None);
    assert_eq!(lease.next_action(LEADER, 7, now + ms(500)), renew(9, 2));
    lease.on_renewed(id(2, 5), 2);
    assert_eq!(lease.live_until(), Some(now + ms(3500)));
    lease.on_renewed(id(2, 5), 1);
    assert_eq!(lease.live_until(), Some(now + ms(3500)), "an older grant takes nothing back");
    lease.on_renewed(id(2, 5), 99);
    lease.on_renewed(id(2, 4), 2);
    assert_eq!(lease.live_until(), Some(now + ms(3500)), "nobody asked for these");
}

#[test]
fn a_new_leader_is_asked_at_once() {
    let (mut lease, now) = lease();
    lease.on_opened(id(2, 5));
    assert_eq!(lease.next_action(LEADER, 7, now), renew(9, 1));
    assert_eq!(lease.next_action(None, 7, now), None);
    assert_eq!(lease.next_action(Some(NodeId(8)), 7, now), renew(8, 2));
}

#[test]
fn a_session_that_was_ended_is_not_live_and_is_opened_again() {
    let (mut lease, now) = lease();
    lease.on_opened(id(2, 5));
    lease.next_action(LEADER, 7, now);
    lease.on_renewed(id(2, 5), 1);
    lease.on_ended(id(2, 4));
    assert!(lease.live_until().is_some(), "another one ended");
    lease.on_ended(id(2, 5));
    assert_eq!((lease.live_until(), lease.session()), (None, None));
    assert_eq!(lease.next_action(LEADER, 8, now), Some(SessionAction::Open));
    lease.on_renewed(id(2, 5), 1);
    assert_eq!(lease.live_until(), None, "a late grant does not revive it");
}

#[test]
fn a_closed_lease_does_nothing_more() {
    let (mut lease, now) = lease();
    lease.on_opened(id(2, 5));
    lease.next_action(LEADER, 7, now);
    assert_eq!(lease.close(), Some(id(2, 5)));
    lease.on_renewed(id(2, 5), 1);
    assert_eq!((lease.live_until(), lease.next_action(LEADER, 7, now + TTL)), (None, None));
}

#[test]
fn pending_renewals_are_bounded() {
    let (mut lease, now) = lease();
    lease.on_opened(id(2, 5));
    for n in 0..10 * MAX_PENDING_RENEWALS as u64 {
        lease.next_action(LEADER, 7, now + ms(500 * n));
    }
    assert_eq!(lease.sent.len(), MAX_PENDING_RENEWALS);
}
