//! Decides whether this node may participate in Raft, as a pure state machine.
//!
//! A voter that lost its log must not vote or acknowledge entries again, because a majority would
//! rely on entries that it has forgotten. An empty log does not distinguish a first start from data
//! loss. Each log therefore has a random *log id*, which other nodes remember. A node with an empty
//! log presents it in a [`JoinRequest`](faasm_wire::consensus::ConsensusMessage::JoinRequest):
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

use faasm_types::id::NodeId;
use faasm_wire::consensus::JoinVerdict;

use crate::membership::members::MAX_NODES;
use crate::raft::fatal_error::FatalError;
use crate::raft::group_config::GroupConfig;

/// Ticks between the join requests of a node that is bootstrapping.
const BOOTSTRAP_RETRY_TICKS: u32 = 2;
/// Ticks without a leader after which an admitted member sends join requests.
const LEADERLESS_PROBE_TICKS: u32 = 40;

#[derive(Debug, Clone, PartialEq, Eq)]
enum AdmissionStage {
    /// Participating in Raft.
    Admitted,
    /// Waiting for a majority of `witnesses` to record the log id.
    Bootstrapping { witnesses: Vec<NodeId>, confirmed: BTreeSet<NodeId> },
    /// Waiting for the leader's response.
    Joining,
}

/// This node's admission, and the log ids that it has witnessed for other nodes.
#[derive(Debug)]
pub struct MemberAdmission {
    me: NodeId,
    log_id: u64,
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
        log_id: u64,
        is_log_empty: bool,
        bootstrap_config: Option<&GroupConfig>,
        witnessed: BTreeMap<NodeId, u64>,
    ) -> Self {
        let stage = match bootstrap_config {
            _ if !is_log_empty => AdmissionStage::Admitted,
            Some(conf) => AdmissionStage::Bootstrapping {
                witnesses: conf.voters().iter().copied().filter(|id| *id != me).collect(),
                confirmed: BTreeSet::new(),
            },
            None => AdmissionStage::Joining,
        };
        Self { me, log_id, stage, witnessed, ticks: 0 }
    }

    pub fn log_id(&self) -> u64 {
        self.log_id
    }

    pub fn is_admitted(&self) -> bool {
        self.stage == AdmissionStage::Admitted
    }

    /// Whether this node is waiting to bootstrap its log.
    pub fn is_bootstrapping(&self) -> bool {
        matches!(self.stage, AdmissionStage::Bootstrapping { .. })
    }

    /// Whether a majority of the witnesses have recorded the log id.
    pub fn can_bootstrap(&self) -> bool {
        match &self.stage {
            AdmissionStage::Bootstrapping { witnesses, confirmed } => {
                let confirmations = witnesses.iter().filter(|id| confirmed.contains(id)).count();
                witnesses.is_empty() || 2 * confirmations > witnesses.len()
            }
            AdmissionStage::Admitted | AdmissionStage::Joining => false,
        }
    }

    /// The witnesses that have not responded yet.
    pub fn missing_witnesses(&self) -> Vec<NodeId> {
        match &self.stage {
            AdmissionStage::Bootstrapping { witnesses, confirmed } => {
                witnesses.iter().copied().filter(|id| !confirmed.contains(id)).collect()
            }
            AdmissionStage::Admitted | AdmissionStage::Joining => Vec::new(),
        }
    }

    /// Admits this node after it has bootstrapped its log.
    pub fn on_bootstrapped(&mut self) {
        debug_assert!(self.can_bootstrap(), "bootstrapped without a majority of the witnesses");
        self.stage = AdmissionStage::Admitted;
    }

    /// Returns the nodes to send a join request to at this tick. `known` lists all known nodes.
    pub fn tick(&mut self, has_leader: bool, known: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        self.ticks += 1;
        let targets = match &self.stage {
            AdmissionStage::Bootstrapping { .. } if self.ticks >= BOOTSTRAP_RETRY_TICKS => {
                self.missing_witnesses()
            }
            AdmissionStage::Admitted if has_leader => Vec::new(),
            AdmissionStage::Admitted if self.ticks >= LEADERLESS_PROBE_TICKS => {
                known.filter(|id| *id != self.me).collect()
            }
            _ => return Vec::new(),
        };
        self.ticks = 0;
        targets
    }

    /// Returns the node to send a join request to, if a Raft message from `from` calls for one.
    pub fn on_raft_message(&self, from: NodeId) -> Option<NodeId> {
        (self.stage == AdmissionStage::Joining).then_some(from)
    }

    /// Whether a node's log id differs from the one witnessed here, or from the one `recorded` in
    /// the replicated state.
    pub fn contradicts(&self, from: NodeId, log_id: u64, recorded: Option<u64>) -> bool {
        let differs = |known: &u64| *known != log_id;
        self.witnessed.get(&from).is_some_and(differs) || recorded.as_ref().is_some_and(differs)
    }

    /// Records a node's log id. If it is new, returns the table that must be persisted before the
    /// response is sent.
    pub fn witness(&mut self, from: NodeId, log_id: u64) -> Option<&BTreeMap<NodeId, u64>> {
        debug_assert!(!self.contradicts(from, log_id, None), "witnessed two log ids for {from}");
        if self.witnessed.contains_key(&from) || self.witnessed.len() >= MAX_NODES {
            return None;
        }
        self.witnessed.insert(from, log_id);
        Some(&self.witnessed)
    }

    pub fn has_witnessed(&self, from: NodeId, log_id: u64) -> bool {
        self.witnessed.get(&from) == Some(&log_id)
    }

    /// Handles a response to this node's join request.
    pub fn on_join_response(
        &mut self,
        from: NodeId,
        verdict: JoinVerdict,
    ) -> Result<(), FatalError> {
        match verdict {
            JoinVerdict::Removed => return Err(FatalError::Removed(self.me)),
            JoinVerdict::LogLost => {
                return Err(FatalError::LogReplaced { node: self.me, by: from });
            }
            JoinVerdict::Accepted => {}
        }
        match &mut self.stage {
            AdmissionStage::Admitted => {}
            AdmissionStage::Bootstrapping { confirmed, .. } => drop(confirmed.insert(from)),
            AdmissionStage::Joining => self.stage = AdmissionStage::Admitted,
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

    fn initial_member(me: u64, voters: &[u64]) -> MemberAdmission {
        let conf = GroupConfig::new(nodes(voters), vec![]);
        MemberAdmission::new(NodeId(me), me, true, Some(&conf), BTreeMap::new())
    }

    #[test]
    fn an_initial_member_waits_for_its_witnesses() {
        assert!(initial_member(1, &[1]).can_bootstrap());
        let mut node = initial_member(1, &[1, 2, 3]);
        assert_eq!(node.tick(false, [].into_iter()), nodes(&[]));
        assert_eq!(node.tick(false, [].into_iter()), nodes(&[2, 3]));
        node.on_join_response(NodeId(2), JoinVerdict::Accepted).unwrap();
        node.on_join_response(NodeId(9), JoinVerdict::Accepted).unwrap();
        assert!(!node.can_bootstrap(), "a lost log could have been witnessed by the other voter");
        assert_eq!(node.missing_witnesses(), nodes(&[3]));
        node.on_join_response(NodeId(3), JoinVerdict::Accepted).unwrap();
        assert!(node.can_bootstrap() && !node.is_admitted());
        let mut follower = initial_member(4, &[1, 2, 3]);
        follower.on_join_response(NodeId(1), JoinVerdict::Accepted).unwrap();
        assert!(!follower.can_bootstrap());
        follower.on_join_response(NodeId(3), JoinVerdict::Accepted).unwrap();
        assert!(follower.can_bootstrap());
    }

    #[test]
    fn a_second_log_id_contradicts_the_first() {
        let mut witness = initial_member(2, &[1, 2, 3]);
        assert!(!witness.contradicts(NodeId(1), 7, None));
        assert!(witness.witness(NodeId(1), 7).is_some());
        assert!(witness.witness(NodeId(1), 7).is_none() && witness.has_witnessed(NodeId(1), 7));
        assert!(witness.contradicts(NodeId(1), 8, None));
        assert!(witness.contradicts(NodeId(3), 8, Some(9)), "the state knows it");
        let mut lost = initial_member(1, &[1, 2, 3]);
        let reason =
            lost.on_join_response(NodeId(2), JoinVerdict::LogLost).unwrap_err().to_string();
        assert!(reason.contains("data directory") && reason.contains("--replace n1"), "{reason}");
    }

    #[test]
    fn a_joining_node_sends_its_request_to_the_leader() {
        let mut node = MemberAdmission::new(NodeId(8), 1, true, None, BTreeMap::new());
        assert!(!node.is_admitted());
        assert_eq!(node.on_raft_message(NodeId(2)), Some(NodeId(2)));
        node.on_join_response(NodeId(2), JoinVerdict::Accepted).unwrap();
        assert!(node.is_admitted() && node.on_raft_message(NodeId(2)).is_none());
    }

    #[test]
    fn a_leaderless_node_probes_all_known_nodes() {
        let mut node = MemberAdmission::new(NodeId(1), 1, false, None, BTreeMap::new());
        let known = || nodes(&[1, 2, 3]).into_iter();
        for _ in 1..LEADERLESS_PROBE_TICKS {
            assert!(node.tick(false, known()).is_empty());
        }
        assert_eq!(node.tick(false, known()), nodes(&[2, 3]));
        assert!((0..LEADERLESS_PROBE_TICKS * 2).all(|_| node.tick(true, known()).is_empty()));
    }
}
