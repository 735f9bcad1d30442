//! Decides whether this node may participate in Raft, as a pure state machine.
//!
//! A voter that lost its log must not vote or acknowledge entries again, because a majority would
//! rely on entries that it has forgotten. An empty log does not distinguish a first start from data
//! loss. Each log therefore has a random *log id*, which other nodes remember. A node with an empty
//! log presents it in a [`JoinRequest`](crate::wire::consensus::ConsensusMessage::JoinRequest):
//! - An initial member sends it to the other initial voters, its *witnesses*, which persist it
//!   before they respond. The node bootstraps its log once a majority of the witnesses have
//!   responded. Two such majorities intersect, so if it had an earlier log, a witness remembers
//!   that log's id.
//! - A node that joins later sends it to the leader that contacts it. The log id is in the
//!   replicated state from the node's first session on, and a node that never had a session is not
//!   made a voter.
//!
//! A node drops Raft messages until it is admitted. An admitted node that has no leader also sends
//! join requests, to all nodes that it knows, so that it finds out if it has been removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::consensus::membership::members::MAX_NODES;
use crate::consensus::raft::fatal_error::FatalError;
use crate::consensus::raft::group_config::GroupConfig;
use crate::id::NodeId;
use crate::wire::consensus::JoinVerdict;

/// Ticks between the join requests of a node that is bootstrapping.
const OFTEN: u32 = 2;
/// Ticks without a leader after which an admitted member sends join requests.
const SELDOM: u32 = 40;

#[derive(Debug, Clone, PartialEq, Eq)]
enum AdmissionStage {
    /// Participating in Raft.
    In,
    /// Waiting for a majority of `witnesses` to record the log id.
    Founding { witnesses: Vec<NodeId>, noted: BTreeSet<NodeId> },
    /// Waiting for the leader's response.
    Joining,
}

/// This node's admission, and the log ids that it has witnessed for other nodes.
#[derive(Debug)]
pub struct MemberAdmission {
    me: NodeId,
    birth: u64,
    stage: AdmissionStage,
    witnessed: BTreeMap<NodeId, u64>,
    ticks: u32,
}

impl MemberAdmission {
    /// `is_log_empty` describes the log with this id. `bootstrap_config` is the initial
    /// configuration if this node is an initial member, and `witnessed` has the log ids that it
    /// persisted earlier.
    pub fn new(
        me: NodeId,
        birth: u64,
        blank: bool,
        founds: Option<&GroupConfig>,
        witnessed: BTreeMap<NodeId, u64>,
    ) -> Self {
        let stage = match founds {
            _ if !blank => AdmissionStage::In,
            Some(conf) => AdmissionStage::Founding {
                witnesses: conf.voters().iter().copied().filter(|id| *id != me).collect(),
                noted: BTreeSet::new(),
            },
            None => AdmissionStage::Joining,
        };
        Self { me, birth, stage, witnessed, ticks: 0 }
    }

    pub fn birth(&self) -> u64 {
        self.birth
    }

    pub fn admitted(&self) -> bool {
        self.stage == AdmissionStage::In
    }

    /// Whether this node is waiting to bootstrap its log.
    pub fn founds(&self) -> bool {
        matches!(self.stage, AdmissionStage::Founding { .. })
    }

    /// Whether a majority of the witnesses have recorded the log id.
    pub fn may_found(&self) -> bool {
        match &self.stage {
            AdmissionStage::Founding { witnesses, noted } => {
                let heard = witnesses.iter().filter(|id| noted.contains(id)).count();
                witnesses.is_empty() || 2 * heard > witnesses.len()
            }
            AdmissionStage::In | AdmissionStage::Joining => false,
        }
    }

    /// The witnesses that have not responded yet.
    pub fn missing(&self) -> Vec<NodeId> {
        match &self.stage {
            AdmissionStage::Founding { witnesses, noted } => {
                witnesses.iter().copied().filter(|id| !noted.contains(id)).collect()
            }
            AdmissionStage::In | AdmissionStage::Joining => Vec::new(),
        }
    }

    /// Admits this node after it has bootstrapped its log.
    pub fn founded(&mut self) {
        debug_assert!(self.may_found(), "bootstrapped without a majority of the witnesses");
        self.stage = AdmissionStage::In;
    }

    /// Returns the nodes to send a join request to at this tick. `known` lists all known nodes.
    pub fn tick(&mut self, leader: bool, known: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        self.ticks += 1;
        match &self.stage {
            AdmissionStage::Founding { .. } if self.ticks >= OFTEN => {
                self.ticks = 0;
                self.missing()
            }
            AdmissionStage::In if leader => {
                self.ticks = 0;
                Vec::new()
            }
            AdmissionStage::In if self.ticks >= SELDOM => {
                self.ticks = 0;
                known.filter(|id| *id != self.me).collect()
            }
            AdmissionStage::In | AdmissionStage::Founding { .. } | AdmissionStage::Joining => {
                Vec::new()
            }
        }
    }

    /// Returns the node to send a join request to, if a Raft message from `from` calls for one.
    pub fn heard(&self, from: NodeId) -> Option<NodeId> {
        (self.stage == AdmissionStage::Joining).then_some(from)
    }

    /// Whether a node's log id differs from the one witnessed here, or from the one `recorded` in
    /// the replicated state.
    pub fn contradicts(&self, from: NodeId, birth: u64, recorded: Option<u64>) -> bool {
        let other = |known: &u64| *known != birth;
        self.witnessed.get(&from).is_some_and(other) || recorded.as_ref().is_some_and(other)
    }

    /// Records a node's log id. If it is new, returns the table that must be persisted before the
    /// response is sent.
    pub fn note(&mut self, from: NodeId, birth: u64) -> Option<&BTreeMap<NodeId, u64>> {
        debug_assert!(!self.contradicts(from, birth, None), "witnessed two log ids for {from}");
        if self.witnessed.contains_key(&from) || self.witnessed.len() >= MAX_NODES {
            return None;
        }
        self.witnessed.insert(from, birth);
        Some(&self.witnessed)
    }

    pub fn noted(&self, from: NodeId, birth: u64) -> bool {
        self.witnessed.get(&from) == Some(&birth)
    }

    /// Handles a response to this node's join request.
    pub fn answered(&mut self, from: NodeId, verdict: JoinVerdict) -> Result<(), FatalError> {
        match verdict {
            JoinVerdict::Removed => return Err(FatalError::Removed(self.me)),
            JoinVerdict::Lost => return Err(FatalError::Lost { node: self.me, by: from }),
            JoinVerdict::Noted => {}
        }
        match &mut self.stage {
            AdmissionStage::In => {}
            AdmissionStage::Founding { noted, .. } => drop(noted.insert(from)),
            AdmissionStage::Joining => self.stage = AdmissionStage::In,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn founder(me: u64, voters: &[u64]) -> MemberAdmission {
        let conf = GroupConfig::new(nodes(voters), vec![]);
        MemberAdmission::new(NodeId(me), me, true, Some(&conf), BTreeMap::new())
    }

    #[test]
    fn a_founder_waits_for_its_witnesses() {
        assert!(founder(1, &[1]).may_found());
        let mut node = founder(1, &[1, 2, 3]);
        assert_eq!(node.tick(false, [].into_iter()), nodes(&[]));
        assert_eq!(node.tick(false, [].into_iter()), nodes(&[2, 3]));
        node.answered(NodeId(2), JoinVerdict::Noted).unwrap();
        node.answered(NodeId(9), JoinVerdict::Noted).unwrap();
        assert!(!node.may_found(), "a lost log could have been witnessed by the other voter");
        assert_eq!(node.missing(), nodes(&[3]));
        node.answered(NodeId(3), JoinVerdict::Noted).unwrap();
        assert!(node.may_found() && !node.admitted());
        let mut follower = founder(4, &[1, 2, 3]);
        follower.answered(NodeId(1), JoinVerdict::Noted).unwrap();
        assert!(!follower.may_found());
        follower.answered(NodeId(3), JoinVerdict::Noted).unwrap();
        assert!(follower.may_found());
    }

    #[test]
    fn a_second_birth_is_contradicted_by_whoever_knows_the_first() {
        let mut witness = founder(2, &[1, 2, 3]);
        assert!(!witness.contradicts(NodeId(1), 7, None));
        assert!(witness.note(NodeId(1), 7).is_some());
        assert!(witness.note(NodeId(1), 7).is_none() && witness.noted(NodeId(1), 7));
        assert!(witness.contradicts(NodeId(1), 8, None));
        assert!(witness.contradicts(NodeId(3), 8, Some(9)), "the state knows it");
        let mut lost = founder(1, &[1, 2, 3]);
        let why = lost.answered(NodeId(2), JoinVerdict::Lost).unwrap_err().to_string();
        assert!(why.contains("data directory") && why.contains("--replace n1"), "{why}");
    }

    #[test]
    fn a_joiner_asks_whoever_leads_it() {
        let mut node = MemberAdmission::new(NodeId(8), 1, true, None, BTreeMap::new());
        assert!(!node.admitted());
        assert_eq!(node.heard(NodeId(2)), Some(NodeId(2)));
        node.answered(NodeId(2), JoinVerdict::Noted).unwrap();
        assert!(node.admitted() && node.heard(NodeId(2)).is_none());
    }

    #[test]
    fn without_a_leader_for_long_it_asks_all_to_join() {
        let mut node = MemberAdmission::new(NodeId(1), 1, false, None, BTreeMap::new());
        let known = || nodes(&[1, 2, 3]).into_iter();
        for _ in 1..SELDOM {
            assert!(node.tick(false, known()).is_empty());
        }
        assert_eq!(node.tick(false, known()), nodes(&[2, 3]));
        assert!((0..SELDOM * 2).all(|_| node.tick(true, known()).is_empty()));
    }
}
