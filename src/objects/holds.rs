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

type SessionKey = (ObjectUser, ObjectSession);

/// The sessions that have not been renewed since their clients disconnected from this node.
pub struct DisconnectedSessions {
    grace: Duration,
    deadlines: HashMap<SessionKey, Instant>,
}

impl DisconnectedSessions {
    pub fn new(lease: Duration) -> Self {
        Self { grace: (lease / GRACE_DIVISOR).max(MIN_GRACE), deadlines: HashMap::new() }
    }

    pub fn on_disconnected(&mut self, session: SessionKey, now: Instant) {
        if self.deadlines.len() < MAX_DISCONNECTED {
            self.deadlines.insert(session, now + self.grace);
        }
    }

    pub fn on_renewed(&mut self, session: &SessionKey) {
        self.deadlines.remove(session);
    }

    /// Restarts all grace periods, because a renewal may have been lost.
    pub fn postpone(&mut self, now: Instant) {
        self.deadlines.values_mut().for_each(|deadline| *deadline = now + self.grace);
    }

    pub fn take_ended(&mut self, now: Instant) -> Vec<SessionKey> {
        self.deadlines.extract_if(|_, deadline| *deadline <= now).map(|(key, _)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ends_after_its_grace_period_unless_it_is_renewed() {
        let user = ObjectUser { name: "alice".to_owned(), created_ms: 1 };
        let [killed, moved] = [1, 2].map(|id| (user.clone(), ObjectSession([id; 16])));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut sessions = DisconnectedSessions::new(Duration::from_secs(180));
        sessions.on_disconnected(killed.clone(), at(0));
        sessions.on_disconnected(moved.clone(), at(0));
        sessions.on_renewed(&moved);
        assert_eq!(sessions.take_ended(at(14)), []);
        sessions.postpone(at(10));
        assert_eq!(sessions.take_ended(at(24)), []);
        assert_eq!(sessions.take_ended(at(25)), [killed]);
        assert_eq!(sessions.take_ended(at(1000)), []);
    }
}
