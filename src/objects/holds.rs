//! Ends a session before its lease does, if its client has closed the connection that held it. Pure.
//!
//! The client has probably been killed, but it may also have moved to another connection. All nodes
//! receive its renewals, so the node that saw the disconnection waits for one.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use faasm_wire::objects::{ObjectSession, ObjectUser};

/// The grace period after a disconnection is this fraction of the lease: 15 s by default.
const GRACE_DIVISOR: u32 = 12;
/// Longer than a crashed node delays a renewal.
const MIN_GRACE: Duration = Duration::from_secs(5);
/// A hold renews its session three times within the grace period of a hold that it has replaced.
pub const RENEWALS_PER_LEASE: u32 = 3 * GRACE_DIVISOR;
/// Further sessions end with their leases.
const MAX_DISCONNECTED: usize = 16_384;
/// A client normally has one hold for each session.
const MAX_WAITERS: usize = 4;
/// A renewal may have left a client just before its death. A lease would cover that case for the
/// session's objects, but nothing else would notify a waiter.
const LATE_RENEWAL: Duration = Duration::from_secs(1);

type SessionKey = (ObjectUser, ObjectSession);

/// The sessions that have not been renewed since their clients disconnected from this node. Each may
/// have waiters of type `W`, which are dropped if it is renewed.
pub struct DisconnectedSessions<W> {
    grace: Duration,
    sessions: HashMap<SessionKey, DisconnectedSession<W>>,
}

struct DisconnectedSession<W> {
    deadline: Instant,
    /// Earlier renewals do not count.
    renewable_at: Instant,
    waiters: Vec<W>,
}

impl<W> DisconnectedSessions<W> {
    pub fn new(lease: Duration) -> Self {
        Self { grace: (lease / GRACE_DIVISOR).max(MIN_GRACE), sessions: HashMap::new() }
    }

    pub fn on_disconnected(&mut self, key: SessionKey, waiter: Option<W>, now: Instant) {
        if self.sessions.len() >= MAX_DISCONNECTED {
            return;
        }
        let deadline = now + self.grace;
        let new = || DisconnectedSession { deadline, renewable_at: now, waiters: Vec::new() };
        let session = self.sessions.entry(key).or_insert_with(new);
        session.deadline = deadline;
        if let Some(waiter) = waiter.filter(|_| session.waiters.len() < MAX_WAITERS) {
            session.renewable_at = now + LATE_RENEWAL;
            session.waiters.push(waiter);
        }
    }

    pub fn on_renewed(&mut self, key: &SessionKey, now: Instant) {
        if self.sessions.get(key).is_some_and(|session| now >= session.renewable_at) {
            self.sessions.remove(key);
        }
    }

    /// Restarts all grace periods, because a renewal may have been lost.
    pub fn postpone(&mut self, now: Instant) {
        self.sessions.values_mut().for_each(|session| session.deadline = now + self.grace);
    }

    pub fn take_ended(&mut self, now: Instant) -> Vec<(SessionKey, Vec<W>)> {
        let ended = self.sessions.extract_if(|_, session| session.deadline <= now);
        ended.map(|(key, session)| (key, session.waiters)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ends_after_its_grace_period_unless_it_is_renewed() {
        let user = ObjectUser { name: "alice".to_owned(), created_ms: 1 };
        let [killed, moved, alive] = [1, 2, 3].map(|id| (user.clone(), ObjectSession([id; 16])));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut sessions = DisconnectedSessions::new(Duration::from_secs(180));
        sessions.on_disconnected(killed.clone(), Some("waiter"), at(0));
        sessions.on_renewed(&killed, at(0));
        sessions.on_disconnected(moved.clone(), None, at(0));
        sessions.on_renewed(&moved, at(0));
        sessions.on_disconnected(alive.clone(), Some("dropped"), at(0));
        sessions.on_renewed(&alive, at(5));
        assert_eq!(sessions.take_ended(at(14)), []);
        sessions.postpone(at(10));
        assert_eq!(sessions.take_ended(at(24)), []);
        assert_eq!(sessions.take_ended(at(25)), [(killed, vec!["waiter"])]);
        assert_eq!(sessions.take_ended(at(1000)), []);
    }
}
