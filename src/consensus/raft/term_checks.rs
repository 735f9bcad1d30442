//! Protects a healthy leader from disruption. In standard Raft, any message with a higher term
//! deposes the leader, so one faulty or malicious peer could do so repeatedly. This module extends
//! the leader stickiness of Ongaro's dissertation (section 4.2.3) from vote requests to all
//! messages.
//!
//! While a member is the leader or is in contact with it, a message with a higher term (a *claim*)
//! is dropped, unless one of these holds:
//! - The leader has announced a leadership transfer to the sender.
//! - So many voters claim a higher term that the others are not a majority.
//! - The sender has persisted for a long time. It may have been partitioned during an election that
//!   it started, in which case only a new election lets it rejoin. The required time doubles with
//!   each accepted claim.
//!
//! Dropping is safe because Raft tolerates message loss. A leader that has really been replaced
//! stops receiving responses, steps down through check-quorum, and then accepts any term.

use std::collections::BTreeMap;

use raft::eraftpb::{Message as RaftMessage, MessageType};
use raft::{CAMPAIGN_TRANSFER, INVALID_ID, Raft, StateRole, Storage};

/// A claim lapses unless it is repeated within this many ticks.
const CLAIM_TTL_TICKS: u64 = 20;
/// How long a single peer must persist before its first claim is accepted.
const INITIAL_DELAY_TICKS: u64 = 100;
/// The limit on doublings of the delay, at which it amounts to days.
const MAX_DOUBLINGS: u32 = 14;
const MAX_PEERS: usize = 4096;

#[derive(Debug, Clone, Copy)]
struct TermClaim {
    first: u64,
    last: u64,
    times_accepted: u32,
}

/// The higher terms that peers have claimed.
#[derive(Debug, Default)]
pub struct TermClaims {
    now: u64,
    peers: BTreeMap<u64, TermClaim>,
    /// The term and the target of the last announced leadership transfer.
    successor: Option<(u64, u64)>,
}

impl TermClaims {
    pub fn tick(&mut self) {
        self.now += 1;
    }

    /// Records that the leader of `term` is transferring leadership to `to`.
    pub fn record_transfer(&mut self, term: u64, to: u64) {
        self.successor = Some((term, to));
    }

    /// Records any claim in `message`, and returns whether its term allows it to be handled.
    pub fn admit<S: Storage>(&mut self, raft: &Raft<S>, message: &RaftMessage) -> bool {
        if message.term <= raft.term || !raises_term(message) || !has_live_leader(raft) {
            return true;
        }
        if self.successor == Some((raft.term, message.from)) {
            return true;
        }
        let Some(claim) = self.record_claim(message.from) else { return false };
        if self.is_outnumbered(raft) {
            return true;
        }
        let delay = INITIAL_DELAY_TICKS << claim.times_accepted.min(MAX_DOUBLINGS);
        if claim.last - claim.first < delay {
            return false;
        }
        let times_accepted = claim.times_accepted + 1;
        self.peers
            .insert(message.from, TermClaim { first: self.now, last: self.now, times_accepted });
        true
    }

    fn record_claim(&mut self, from: u64) -> Option<TermClaim> {
        let now = self.now;
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&from) {
            return None;
        }
        let claim = self.peers.entry(from).or_insert(TermClaim {
            first: now,
            last: now,
            times_accepted: 0,
        });
        if now - claim.last > CLAIM_TTL_TICKS {
            claim.first = now;
        }
        claim.last = now;
        Some(*claim)
    }

    /// Whether the voters without a recent claim are too few for a quorum.
    fn is_outnumbered<S: Storage>(&self, raft: &Raft<S>) -> bool {
        let claims = |id: &u64| {
            self.peers.get(id).is_some_and(|claim| self.now - claim.last <= CLAIM_TTL_TICKS)
        };
        let others = raft.prs().iter().map(|(id, _)| *id).filter(|id| !claims(id)).collect();
        !raft.prs().has_quorum(&others)
    }
}

/// Whether raft-rs would adopt the message's term. While it is in contact with a leader, it already
/// ignores vote requests that are not part of a leadership transfer.
fn raises_term(message: &RaftMessage) -> bool {
    match message.get_msg_type() {
        MessageType::MsgRequestPreVote => false,
        MessageType::MsgRequestPreVoteResponse => message.reject,
        MessageType::MsgRequestVote => message.context == CAMPAIGN_TRANSFER,
        _ => true,
    }
}

fn has_live_leader<S: Storage>(raft: &Raft<S>) -> bool {
    let has_contact =
        raft.leader_id != INVALID_ID && raft.election_elapsed < raft.election_timeout();
    raft.state == StateRole::Leader || has_contact
}
