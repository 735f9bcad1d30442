//! The leader's side of sessions: grants renewals and detects expiry.
//!
//! A node measures its lease from when it *sent* a renewal that was granted. The leader may
//! therefore expire a session once the TTL plus 10% (for clock drift) has passed since the last
//! renewal that could have been granted. Three rules make this safe:
//! - A renewal is granted only after a majority has confirmed, after the renewal arrived, that this
//!   member is still the leader. No later leader can have started its timer before the renewal was
//!   sent.
//! - A new leader grants nothing until it has applied an entry of its own term, by which time any
//!   expiry proposed by an earlier leader has been decided. It then gives every session a full TTL.
//! - Once an expiry is proposed, the session is not renewed until the outcome is known.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::consensus::{RenewalRequest, SessionId};

/// The limit on unconfirmed rounds. Older rounds are dropped, and their nodes renew again.
const MAX_PENDING_ROUNDS: usize = 64;
/// A round sends a heartbeat to every member, so one round for each renewal would cost a quadratic number of
/// them. Rounds are therefore this far apart for each session, up to a fraction of the TTL.
const ROUND_GAP_PER_SESSION: Duration = Duration::from_millis(1);
const MAX_ROUND_GAP_DIVISOR: u32 = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SessionTimer {
    id: SessionId,
    renewed: Instant,
    applied: u64,
    /// When the session's expiry was last proposed.
    expiring: Option<Instant>,
    /// Whether an earlier expiry proposal is already in the log.
    is_expiry_retry: bool,
}

/// The leader's session timers. Empty on all other members.
#[derive(Debug)]
pub struct LeaderSessions {
    ttl: Duration,
    is_leader: bool,
    leases: BTreeMap<NodeId, SessionTimer>,
    queued_renewals: BTreeMap<NodeId, RenewalRequest>,
    rounds: BTreeMap<u64, Vec<RenewalRequest>>,
    round: u64,
    /// No round starts before this time.
    next_round: Option<Instant>,
    last_check: Option<Instant>,
}

impl LeaderSessions {
    /// Starts as a non-leader. Confirmation rounds are numbered from `number_base + 1`.
    pub fn new(ttl: Duration, number_base: u64) -> Self {
        Self {
            ttl,
            is_leader: false,
            leases: BTreeMap::new(),
            queued_renewals: BTreeMap::new(),
            rounds: BTreeMap::new(),
            round: number_base,
            next_round: None,
            last_check: None,
        }
    }

    pub fn is_leader(&self) -> bool {
        self.is_leader
    }

    /// Starts granting renewals and gives every session a full TTL. Call it once this member is the
    /// leader and has applied an entry of its own term.
    pub fn become_leader(&mut self, sessions: impl IntoIterator<Item = SessionId>, now: Instant) {
        self.step_down();
        self.is_leader = true;
        self.last_check = Some(now);
        sessions.into_iter().for_each(|id| self.on_opened(id, now));
    }

    pub fn step_down(&mut self) {
        self.is_leader = false;
        self.leases.clear();
        self.queued_renewals.clear();
        self.rounds.clear();
    }

    pub fn on_opened(&mut self, id: SessionId, now: Instant) {
        if self.is_leader {
            let lease = SessionTimer {
                id,
                renewed: now,
                applied: id.opened,
                expiring: None,
                is_expiry_retry: false,
            };
            self.leases.insert(id.node, lease);
        }
    }

    pub fn on_ended(&mut self, id: SessionId) {
        if self.leases.get(&id.node).is_some_and(|lease| lease.id == id) {
            self.leases.remove(&id.node);
        }
    }

    /// Queues a renewal request, which [`LeaderSessions::on_confirmed`] may later grant.
    pub fn renew(&mut self, renewal: RenewalRequest) {
        if self.is_renewable(&renewal) {
            self.queued_renewals.insert(renewal.session.node, renewal);
        }
    }

    fn is_renewable(&self, renewal: &RenewalRequest) -> bool {
        let lease = self.leases.get(&renewal.session.node);
        lease.is_some_and(|lease| lease.id == renewal.session && lease.expiring.is_none())
    }

    /// Starts a round of leadership confirmation and returns its number, if any renewals are
    /// queued and the previous round is old enough.
    pub fn poll_round(&mut self, now: Instant) -> Option<u64> {
        if self.next_round.is_some_and(|next| now < next) {
            return None;
        }
        let round = self.start_round()?;
        let gap = ROUND_GAP_PER_SESSION * self.leases.len() as u32;
        self.next_round = Some(now + gap.min(self.ttl / MAX_ROUND_GAP_DIVISOR));
        Some(round)
    }

    fn start_round(&mut self) -> Option<u64> {
        if self.queued_renewals.is_empty() {
            return None;
        }
        self.round += 1;
        let renewals = std::mem::take(&mut self.queued_renewals).into_values().collect();
        self.rounds.insert(self.round, renewals);
        if self.rounds.len() > MAX_PENDING_ROUNDS {
            self.rounds.pop_first();
        }
        Some(self.round)
    }

    /// Handles a majority's confirmation of leadership for `round`. Returns the renewals that are
    /// granted, including those of earlier rounds.
    pub fn on_confirmed(&mut self, round: u64, now: Instant) -> Vec<RenewalRequest> {
        let later = self.rounds.split_off(&round.saturating_add(1));
        let confirmed = std::mem::replace(&mut self.rounds, later);
        let mut granted = Vec::new();
        for renewal in confirmed.into_values().flatten() {
            if !self.is_renewable(&renewal) {
                continue;
            }
            if let Some(lease) = self.leases.get_mut(&renewal.session.node) {
                // Measure from the grant rather than the request: a later start is always safe.
                lease.renewed = now;
                lease.applied = lease.applied.max(renewal.applied);
                granted.push(renewal);
            }
        }
        granted
    }

    /// Returns the sessions whose expiry should be proposed now. An expiry without an outcome is
    /// returned again after a timeout, because the proposal may have been lost.
    pub fn expire(&mut self, now: Instant) -> Vec<SessionId> {
        if !self.is_leader {
            debug_assert!(self.leases.is_empty(), "only the leader tracks sessions");
            return Vec::new();
        }
        let timeout = self.ttl + self.ttl / 10;
        let paused =
            self.last_check.is_some_and(|at| now.saturating_duration_since(at) > self.ttl / 3);
        self.last_check = Some(now);
        if paused {
            // This process was paused, so renewals sent in the meantime may still be unread.
            self.leases.values_mut().for_each(|lease| lease.renewed = now);
            return Vec::new();
        }
        let mut expired = Vec::new();
        for lease in self.leases.values_mut() {
            let since = lease.expiring.unwrap_or(lease.renewed);
            if now.saturating_duration_since(since) >= timeout {
                lease.is_expiry_retry = lease.expiring.replace(now).is_some();
                expired.push(lease.id);
            }
        }
        expired
    }

    /// Reports that an expiry could not be appended to the log. Renewals resume until the next
    /// attempt, unless an earlier attempt was appended and may still commit.
    pub fn on_expiry_not_proposed(&mut self, id: SessionId) {
        if let Some(lease) = self.leases.get_mut(&id.node)
            && lease.id == id
            && !lease.is_expiry_retry
        {
            lease.expiring = None;
        }
    }

    /// The lowest applied index among the live nodes, according to their renewals.
    pub fn min_applied(&self) -> Option<u64> {
        self.leases.values().map(|lease| lease.applied).min()
    }
}

#[cfg(test)]
#[path = "leader_tests.rs"]
mod tests;
