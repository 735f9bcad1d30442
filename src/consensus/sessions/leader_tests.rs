use faasm_types::id::Incarnation;

use super::*;

const TTL: Duration = Duration::from_millis(3000);
const EXPIRY_TIMEOUT: Duration = Duration::from_millis(3300);

fn id(node: u64, opened: u64) -> SessionId {
    SessionId { node: NodeId(node), incarnation: Incarnation(1), opened }
}

fn renewal(node: u64, number: u64) -> RenewalRequest {
    RenewalRequest { session: id(node, 5), number, applied: 5 + number }
}

/// A leader since `now`, of sessions of n1 and n2 that were opened at 5.
fn leading() -> (LeaderSessions, Instant) {
    let now = Instant::now();
    let mut sessions = LeaderSessions::new(TTL, 0);
    sessions.become_leader([id(1, 5), id(2, 5)], now);
    (sessions, now)
}

/// Checks for expiry every 100 ms, as ticks would, until `to` after `now`.
fn expire_until(
    sessions: &mut LeaderSessions,
    now: Instant,
    to: Duration,
) -> Vec<(u128, SessionId)> {
    let mut expired = Vec::new();
    let mut after = Duration::ZERO;
    while after <= to {
        expired.extend(sessions.expire(now + after).into_iter().map(|id| (after.as_millis(), id)));
        after += Duration::from_millis(100);
    }
    expired
}

#[test]
fn nothing_is_granted_before_leadership_is_confirmed() {
    let (mut sessions, now) = leading();
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), Some(1));
    sessions.renew(renewal(2, 7));
    assert_eq!(sessions.on_confirmed(1, now), vec![renewal(1, 1)], "n2 came after the question");
    assert_eq!(sessions.on_confirmed(1, now), vec![], "once");
    assert_eq!(sessions.start_round(), Some(2));
    assert_eq!(sessions.on_confirmed(2, now), vec![renewal(2, 7)]);
    assert_eq!(sessions.start_round(), None);
    assert_eq!(sessions.min_applied(), Some(6));
}

#[test]
fn a_later_confirmation_serves_earlier_renewals() {
    let (mut sessions, now) = leading();
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), Some(1));
    sessions.renew(renewal(2, 1));
    assert_eq!(sessions.start_round(), Some(2));
    assert_eq!(sessions.on_confirmed(2, now), vec![renewal(1, 1), renewal(2, 1)]);
}

#[test]
fn a_session_expires_a_tenth_after_its_ttl() {
    let (mut sessions, now) = leading();
    let at = now + Duration::from_millis(1000);
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), Some(1));
    sessions.on_confirmed(1, at);
    let expired = expire_until(&mut sessions, now, Duration::from_millis(4300));
    assert_eq!(expired, vec![(3300, id(2, 5)), (4300, id(1, 5))]);
}

#[test]
fn a_session_whose_end_is_proposed_is_not_renewed_until_the_outcome_is_known() {
    let (mut sessions, now) = leading();
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), Some(1), "confirmed too late");
    let expired = expire_until(&mut sessions, now, EXPIRY_TIMEOUT);
    assert_eq!(expired.len(), 2);
    assert_eq!(sessions.on_confirmed(1, now + EXPIRY_TIMEOUT), vec![]);
    sessions.renew(renewal(1, 2));
    assert_eq!(sessions.start_round(), None);
    sessions.on_ended(id(1, 5));
    sessions.on_opened(id(1, 9), now + EXPIRY_TIMEOUT);
    let new = RenewalRequest { session: id(1, 9), number: 3, applied: 9 };
    sessions.renew(new);
    assert_eq!(sessions.start_round(), Some(2));
    assert_eq!(sessions.on_confirmed(2, now + EXPIRY_TIMEOUT), vec![new]);
}

#[test]
fn an_unproposed_expiry_is_retried_and_renewals_resume() {
    let (mut sessions, now) = leading();
    expire_until(&mut sessions, now, EXPIRY_TIMEOUT);
    sessions.on_expiry_not_proposed(id(1, 5));
    let next = now + EXPIRY_TIMEOUT + Duration::from_millis(100);
    assert_eq!(sessions.expire(next), vec![id(1, 5)]);
    sessions.on_expiry_not_proposed(id(1, 5));
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), Some(1));
}

#[test]
fn a_failed_retry_does_not_resume_renewals_while_the_first_expiry_may_commit() {
    let (mut sessions, now) = leading();
    assert_eq!(expire_until(&mut sessions, now, 2 * EXPIRY_TIMEOUT).len(), 4, "two attempts each");
    sessions.on_expiry_not_proposed(id(1, 5));
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), None);
}
#[test]
fn a_new_leader_gives_every_session_a_full_ttl() {
    let (mut sessions, now) = leading();
    let later = now + Duration::from_secs(3);
    sessions.become_leader([id(1, 5), id(2, 5)], later);
    assert_eq!(sessions.expire(later), vec![]);
    let expired = expire_until(&mut sessions, later, EXPIRY_TIMEOUT);
    assert_eq!(expired, vec![(3300, id(1, 5)), (3300, id(2, 5))]);
}

#[test]
fn a_non_leader_neither_grants_nor_expires() {
    let (mut sessions, now) = leading();
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), Some(1));
    sessions.step_down();
    assert_eq!(sessions.on_confirmed(1, now), vec![]);
    sessions.on_opened(id(3, 6), now);
    sessions.renew(RenewalRequest { session: id(3, 6), number: 1, applied: 6 });
    assert_eq!(sessions.start_round(), None);
    assert_eq!(sessions.expire(now + 10 * TTL), vec![]);
}

#[test]
fn renewals_of_other_sessions_than_the_open_one_are_ignored() {
    let (mut sessions, _) = leading();
    sessions.renew(RenewalRequest { session: id(1, 4), number: 1, applied: 5 });
    sessions.renew(RenewalRequest { session: id(7, 5), number: 1, applied: 5 });
    assert_eq!(sessions.start_round(), None);
    sessions.on_ended(id(1, 4));
    sessions.renew(renewal(1, 1));
    assert_eq!(
        sessions.start_round(),
        Some(1),
        "the end of an older session does not touch this one"
    );
}

#[test]
fn a_paused_leader_restarts_its_timers() {
    let (mut sessions, now) = leading();
    assert_eq!(sessions.expire(now), vec![]);
    let woken = now + 3 * TTL;
    assert_eq!(sessions.expire(woken), vec![]);
    let expired = expire_until(&mut sessions, woken, EXPIRY_TIMEOUT);
    assert_eq!(expired.len(), 2, "but it ends those that stay silent");
    assert_eq!(expired[0].0, 3300);
}

/// The round number may have been forged by a peer.
#[test]
fn the_maximum_round_number_does_not_overflow() {
    let (mut sessions, now) = leading();
    sessions.renew(renewal(1, 1));
    assert_eq!(sessions.start_round(), Some(1));
    assert_eq!(sessions.on_confirmed(u64::MAX, now), vec![renewal(1, 1)]);
}

#[test]
fn the_renewals_of_many_nodes_share_rounds() {
    const NODES: u64 = 250;
    let start = Instant::now();
    let mut sessions = LeaderSessions::new(TTL, 0);
    sessions.become_leader((1..=NODES).map(|node| id(node, 5)), start);
    let (mut rounds, mut granted) = (0, 0);
    // Each node renews twice in this second.
    for step in 0..=2 * NODES {
        let now = start + Duration::from_millis(2 * step);
        sessions.renew(renewal(step % NODES + 1, step));
        if let Some(round) = sessions.poll_round(now) {
            rounds += 1;
            granted += sessions.on_confirmed(round, now).len() as u64;
        }
    }
    assert_eq!((rounds, granted), (21, 2 * NODES + 1));
}
