//! The node's side of its session. The session is opened at startup, reopened whenever it expires,
//! and renewed with the leader. It is live for one TTL after the last granted renewal was *sent*,
//! measured on this node's monotonic clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::{RenewalRequest, SessionId};

/// Renewals are frequent enough that several can be lost.
const RENEWALS_PER_TTL: u32 = 6;
const MAX_PENDING_RENEWALS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionAction {
    /// Propose opening a session.
    Open,
    /// Send this renewal to the leader.
    Renew(NodeId, RenewalRequest),
}

/// The session of one incarnation of a node.
#[derive(Debug)]
pub struct SessionLease {
    node: NodeId,
    incarnation: Incarnation,
    ttl: Duration,
    session: Option<SessionId>,
    opening: bool,
    closed: bool,
    live_until: Option<Instant>,
    leader: Option<NodeId>,
    number: u64,
    sent: BTreeMap<u64, Instant>,
    last_sent: Option<Instant>,
}

impl SessionLease {
    /// Starts without a session. Renewals are numbered from `number_base + 1`.
    pub fn new(node: NodeId, incarnation: Incarnation, ttl: Duration, number_base: u64) -> Self {
        Self {
            node,
            incarnation,
            ttl,
            session: None,
            opening: false,
            closed: false,
            live_until: None,
            leader: None,
            number: number_base,
            sent: BTreeMap::new(),
            last_sent: None,
        }
    }

    /// When the lease expires, or `None` if there is no lease. The time may be in the past.
    pub fn live_until(&self) -> Option<Instant> {
        self.live_until
    }

    pub fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Handles the opening of any node's session. Sessions of this node's earlier incarnations,
    /// which reappear when the log is replayed, are ignored.
    pub fn on_opened(&mut self, id: SessionId) {
        if id.node == self.node && id.incarnation == self.incarnation {
            self.clear();
            self.session = Some(id);
        }
    }

    /// Handles the end of any node's session.
    pub fn on_ended(&mut self, id: SessionId) {
        if self.session == Some(id) {
            self.clear();
        }
    }

    /// Reports that the proposal to open the session was applied or has failed.
    pub fn on_open_finished(&mut self) {
        self.opening = false;
    }

    /// Gives up the lease permanently. Returns the session, which the caller should expire.
    pub fn close(&mut self) -> Option<SessionId> {
        self.closed = true;
        self.live_until = None;
        self.sent.clear();
        self.session
    }

    fn clear(&mut self) {
        self.session = None;
        self.live_until = None;
        self.sent.clear();
        self.last_sent = None;
    }

    /// Returns the action that is due, if any. Call it at every tick and after every change.
    /// `applied` is reported to the leader in the renewal.
    pub fn next_action(
        &mut self,
        leader: Option<NodeId>,
        applied: u64,
        now: Instant,
    ) -> Option<SessionAction> {
        if self.closed {
            return None;
        }
        let Some(session) = self.session else {
            debug_assert!(self.live_until.is_none(), "a lease requires an open session");
            let open = !self.opening;
            self.opening = true;
            return open.then_some(SessionAction::Open);
        };
        let changed = std::mem::replace(&mut self.leader, leader) != leader;
        let due = self
            .last_sent
            .is_none_or(|at| now.saturating_duration_since(at) >= self.ttl / RENEWALS_PER_TTL);
        let leader = leader.filter(|_| changed || due)?;
        self.number += 1;
        self.sent.insert(self.number, now);
        self.last_sent = Some(now);
        if self.sent.len() > MAX_PENDING_RENEWALS {
            self.sent.pop_first();
        }
        Some(SessionAction::Renew(leader, RenewalRequest { session, number: self.number, applied }))
    }

    /// Extends the lease after the leader has granted renewal `number`.
    pub fn on_renewed(&mut self, session: SessionId, number: u64) {
        if self.closed || self.session != Some(session) {
            return;
        }
        let Some(sent) = self.sent.get(&number).copied() else { return };
        self.sent = self.sent.split_off(&(number + 1));
        let until = sent + self.ttl;
        self.live_until = Some(self.live_until.map_or(until, |old| old.max(until)));
    }
}

#[cfg(test)]
#[path = "lease_tests.rs"]
mod tests;
