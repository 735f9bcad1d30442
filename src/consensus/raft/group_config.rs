//! The voters and learners of the Raft group. The configuration is part of the replicated state:
//! each node holds the one at its applied index, and snapshots include it.

use faasm_config::ClusterConfig;
use faasm_types::id::NodeId;
use raft::eraftpb::ConfState;
use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupConfig {
    voters: Vec<NodeId>,
    learners: Vec<NodeId>,
    /// The previous voters during a joint configuration, in which both sets need a majority.
    outgoing: Vec<NodeId>,
    /// Outgoing voters that become learners when the joint configuration is left.
    learners_next: Vec<NodeId>,
    auto_leave: bool,
}

impl GroupConfig {
    pub fn new(voters: Vec<NodeId>, learners: Vec<NodeId>) -> Self {
        Self { voters, learners, ..Self::default() }
    }

    /// The initial configuration according to a configuration file.
    pub fn from_cluster(cluster: &ClusterConfig) -> Self {
        let voters = cluster.voters();
        let nodes = cluster.nodes.iter().map(|node| NodeId(node.id));
        let learners = nodes.filter(|node| !voters.contains(node)).collect();
        Self::new(voters, learners)
    }

    /// The voters. In a joint configuration, the incoming voters.
    pub fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// The outgoing voters. Empty unless the configuration is joint.
    pub fn outgoing(&self) -> &[NodeId] {
        &self.outgoing
    }

    pub fn learners(&self) -> &[NodeId] {
        &self.learners
    }

    /// Whether a voter change is in progress (joint consensus).
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `node` is an incoming or outgoing voter.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.contains(&node) || self.learners_next.contains(&node)
    }

    /// All voters and learners, sorted by id.
    pub fn all(&self) -> impl Iterator<Item = NodeId> {
        let mut all: Vec<NodeId> =
            [&self.voters[..], &self.outgoing, &self.learners, &self.learners_next].concat();
        all.sort_unstable();
        all.dedup();
        all.into_iter()
    }

    /// Whether the configuration is empty, as on a node that the group has not contacted yet.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the nodes that satisfy `has` are a majority of the voters and, in a joint
    /// configuration, of the outgoing voters.
    pub fn has_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        let is_majority =
            |voters: &[NodeId]| 2 * voters.iter().filter(|node| has(**node)).count() > voters.len();
        is_majority(&self.voters) && (!self.is_joint() || is_majority(&self.outgoing))
    }
}

impl From<&ConfState> for GroupConfig {
    fn from(state: &ConfState) -> Self {
        Self {
            voters: nodes(state.get_voters()),
            learners: nodes(state.get_learners()),
            outgoing: nodes(state.get_voters_outgoing()),
            learners_next: nodes(state.get_learners_next()),
            auto_leave: state.auto_leave,
        }
    }
}

impl From<&GroupConfig> for ConfState {
    fn from(conf: &GroupConfig) -> Self {
        let mut state = Self::default();
        state.set_voters(ids(&conf.voters));
        state.set_learners(ids(&conf.learners));
        state.set_voters_outgoing(ids(&conf.outgoing));
        state.set_learners_next(ids(&conf.learners_next));
        state.auto_leave = conf.auto_leave;
        state
    }
}

/// Sorts the ids, because raft-rs keeps them in hash sets and equal configurations must compare
/// equal.
fn nodes(ids: &[u64]) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = ids.iter().copied().map(NodeId).collect();
    nodes.sort_unstable();
    nodes
}

fn ids(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn conversion_to_conf_state_round_trips() {
        let mut conf = GroupConfig::new(nodes(&[1, 2, 4]), nodes(&[5]));
        conf.outgoing = nodes(&[1, 2, 3]);
        conf.learners_next = nodes(&[3]);
        conf.auto_leave = true;
        assert_eq!(GroupConfig::from(&ConfState::from(&conf)), conf);
        assert_eq!(conf.all().collect::<Vec<_>>(), nodes(&[1, 2, 3, 4, 5]));
        assert!(conf.is_joint() && conf.is_voter(NodeId(3)) && !conf.is_voter(NodeId(5)));
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let mut conf = GroupConfig::new(nodes(&[3, 4, 5]), vec![]);
        conf.outgoing = nodes(&[1, 2, 3]);
        let quorum = |ids: &[u64]| conf.has_quorum(|node| ids.contains(&node.0));
        assert!(quorum(&[2, 3, 4]) && !quorum(&[3, 4, 5]) && !quorum(&[1, 2, 3]));
    }
}
