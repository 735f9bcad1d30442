//! Configuration changes and leadership transfer.

use faasm_types::id::NodeId;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, Message as RaftMessage, MessageType,
};
use raft::{Progress, ProgressState};

use super::log::RaftDisk;
use super::node::RaftNode;
use crate::membership::voters::VoterChange;

/// A follower that lags by at most this many entries counts as caught up, because some entries are
/// always in flight.
const MAX_CAUGHT_UP_LAG: u64 = 256;

impl<D: RaftDisk> RaftNode<D> {
    /// On the leader, the members that have (nearly) all committed entries.
    pub fn caught_up(&self) -> Vec<NodeId> {
        let (me, commit) = (self.raw.raft.id, self.commit());
        // The probe state counts too: a follower that has installed a snapshot stays in it until
        // the next entry, which may take a long time. A follower that has acknowledged nothing is
        // never caught up, however short the log is.
        let is_caught_up = |progress: &Progress| {
            progress.state != ProgressState::Snapshot
                && progress.matched > 0
                && progress.matched + MAX_CAUGHT_UP_LAG >= commit
        };
        let all = self.raw.raft.prs().iter();
        let caught_up = all.filter(|(id, progress)| **id == me || is_caught_up(progress));
        let mut nodes: Vec<NodeId> = caught_up.map(|(id, _)| NodeId(*id)).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Whether the log may contain a configuration change that has not been applied.
    pub fn has_pending_conf_change(&self) -> bool {
        self.raw.raft.has_pending_conf()
    }

    /// Proposes `changes` as one atomic configuration change, which takes effect when it is
    /// applied. Returns `false` if raft-rs drops the proposal.
    pub fn change_voters(&mut self, changes: &[VoterChange]) -> bool {
        let single = |change: &VoterChange| {
            let (node, kind) = match *change {
                VoterChange::Voter(node) => (node, ConfChangeType::AddNode),
                VoterChange::Learner(node) => (node, ConfChangeType::AddLearnerNode),
                VoterChange::Remove(node) => (node, ConfChangeType::RemoveNode),
            };
            let mut single = ConfChangeSingle { node_id: node.0, ..ConfChangeSingle::default() };
            single.set_change_type(kind);
            single
        };
        let mut change = ConfChangeV2::default();
        // Several changes go through a joint configuration, which raft-rs leaves automatically.
        change.set_changes(changes.iter().map(single).collect::<Vec<_>>().into());
        self.raw.propose_conf_change(Vec::new(), change).is_ok()
    }

    /// Proposes to leave the joint configuration.
    pub fn leave_joint(&mut self) -> bool {
        self.raw.propose_conf_change(Vec::new(), ConfChangeV2::default()).is_ok()
    }

    pub fn is_transferring_leadership(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Transfers leadership to a voter and notifies the other members. Proposals are dropped during
    /// the transfer, for at most an election timeout.
    pub fn transfer_leadership(&mut self, to: NodeId) {
        self.raw.transfer_leader(to.0);
        self.term_claims.record_transfer(self.term(), to.0);
        let others = self.raw.raft.prs().iter().map(|(id, _)| *id);
        let others = others.filter(|id| *id != self.raw.raft.id && *id != to.0);
        let notices = others.map(|other| RaftMessage {
            msg_type: MessageType::MsgTransferLeader,
            from: self.raw.raft.id,
            to: other,
            term: self.raw.raft.term,
            index: to.0,
            ..RaftMessage::default()
        });
        self.transfer_notices = notices.collect();
    }

    /// Returns whether `message` is a leadership transfer notice. If it comes from the current
    /// leader, the successor is recorded, so that its higher term is accepted without waiting for
    /// an election timeout.
    pub(crate) fn consume_transfer_notice(&mut self, message: &RaftMessage) -> bool {
        let is_notice = message.get_msg_type() == MessageType::MsgTransferLeader;
        let raft = &self.raw.raft;
        if is_notice && message.from == raft.leader_id && message.term == raft.term {
            self.term_claims.record_transfer(message.term, message.index);
        }
        is_notice
    }
}
