//! Tests of when a message with a higher term deposes the leader.

use raft::CAMPAIGN_TRANSFER;

use super::tests::{CoreFixture, from_leader};
use super::*;

/// The message types whose term raft-rs adopts.
const TERM_RAISING_TYPES: [MessageType; 6] = [
    MessageType::MsgAppend,
    MessageType::MsgHeartbeat,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgRequestVote,
];

impl CoreFixture {
    /// A node claims a newer term.
    fn claim(&mut self, from: u64, kind: MessageType) {
        let mut claim = from_leader(kind);
        (claim.from, claim.term) = (from, self.core.status().term + 3);
        if kind == MessageType::MsgRequestVote {
            // As if the leader had asked for it.
            claim.context = CAMPAIGN_TRANSFER.into();
        }
        self.core.on_raft_message(claim).unwrap();
        self.flush().into_iter().for_each(|effect| self.respond(effect));
    }

    fn ticks(&mut self, count: usize) {
        for _ in 0..count {
            self.tick().into_iter().for_each(|effect| self.respond(effect));
        }
    }

    /// How many ticks node 3 needs to depose the leader.
    fn ticks_until_deposed(&mut self) -> usize {
        let term = self.core.status().term;
        (0..1000)
            .find(|_| {
                self.claim(3, MessageType::MsgHeartbeatResponse);
                let deposed = self.core.status().term > term;
                self.ticks(usize::from(!deposed));
                deposed
            })
            .unwrap_or(1000)
    }
}

#[test]
fn one_peer_that_claims_newer_terms_deposes_no_leader() {
    let mut test = CoreFixture::leader();
    let term = test.core.status().term;
    for tick in 0..90 {
        test.claim(3, TERM_RAISING_TYPES[tick % TERM_RAISING_TYPES.len()]);
        test.ticks(1);
    }
    assert!(test.core.raft().is_leader());
    assert_eq!(test.core.status().term, term);
}

#[test]
fn a_persistent_claim_is_accepted_with_exponential_backoff() {
    let mut test = CoreFixture::leader();
    let mut took = Vec::new();
    for _ in 0..3 {
        took.push(test.ticks_until_deposed());
        while !test.core.raft().is_leader() {
            test.ticks(1);
        }
    }
    let doubled = took.iter().zip([100, 200, 400]);
    let all = doubled.into_iter().all(|(took, max)| (max - 20..=max).contains(took));
    assert!(all, "a member that was cut off in an election is freed: {took:?}");
}

#[test]
fn a_claim_by_a_majority_is_accepted_immediately() {
    let mut test = CoreFixture::leader();
    test.claim(3, MessageType::MsgAppend);
    assert!(test.core.raft().is_leader());
    test.claim(2, MessageType::MsgAppendResponse);
    assert!(!test.core.raft().is_leader());
}

#[test]
fn a_follower_accepts_a_claim_after_a_transfer_notice_or_a_timeout() {
    let heartbeat = from_leader(MessageType::MsgHeartbeat);
    for announced in [false, true] {
        let mut test = CoreFixture::new(3);
        test.core.on_raft_message(heartbeat.clone()).unwrap();
        test.flush();
        if announced {
            let mut notice = from_leader(MessageType::MsgTransferLeader);
            notice.index = 3;
            test.core.on_raft_message(notice).unwrap();
        }
        test.claim(3, MessageType::MsgRequestVote);
        assert_eq!(test.core.status().term > heartbeat.term, announced);
    }
    let mut test = CoreFixture::new(3);
    test.core.on_raft_message(heartbeat.clone()).unwrap();
    test.flush();
    for _ in 0..10 {
        test.claim(3, MessageType::MsgHeartbeat);
        assert_eq!(test.core.status().leader, Some(NodeId(2)));
        let now = test.core.status().term;
        assert_eq!(now, heartbeat.term);
        test.tick();
    }
    test.claim(3, MessageType::MsgHeartbeat);
    assert_eq!(test.core.status().leader, Some(NodeId(3)));
}

#[test]
fn only_the_leader_can_announce_a_transfer() {
    let mut test = CoreFixture::new(3);
    test.core.on_raft_message(from_leader(MessageType::MsgHeartbeat)).unwrap();
    test.flush();
    let mut notice = from_leader(MessageType::MsgTransferLeader);
    (notice.from, notice.index) = (3, 3);
    test.core.on_raft_message(notice).unwrap();
    test.claim(3, MessageType::MsgRequestVote);
    assert_eq!(test.core.status().leader, Some(NodeId(2)));
}
