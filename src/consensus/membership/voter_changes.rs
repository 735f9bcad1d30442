//! Reconciles the Raft configuration on the leader: tracks the health of the nodes, gets the next
//! step from [`voters`], and proposes it. It performs no I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;

use super::voters::{self, VoterHealthMap, VoterPlan};
use crate::machine::StateMachine;
use crate::raft::log::RaftDisk;
use crate::raft::node::RaftNode;

/// The leader's state for changing the voters. It is empty on all other nodes.
#[derive(Debug)]
pub struct VoterPlanner {
    me: NodeId,
    replace_after: Duration,
    /// When each node without a session was first seen to be down.
    down_since: BTreeMap<NodeId, Instant>,
    /// The number of leadership transfers attempted to each node.
    transfer_attempts: BTreeMap<NodeId, u32>,
    blocked_reason: Option<String>,
}

impl VoterPlanner {
    /// A voter that has been down for `replace_after` is replaced.
    pub fn new(me: NodeId, replace_after: Duration) -> Self {
        let (down_since, transfer_attempts) = (BTreeMap::new(), BTreeMap::new());
        Self { me, replace_after, down_since, transfer_attempts, blocked_reason: None }
    }

    /// Why a pending change of the voters cannot be made yet.
    pub fn blocked_reason(&self) -> Option<&str> {
        self.blocked_reason.as_deref()
    }

    /// Takes the next step, if there is one. `is_leader` is true only for a leader that has applied
    /// an entry of its own term. A leader that is stopping transfers its leadership.
    pub fn tick<D: RaftDisk>(
        &mut self,
        raft: &mut RaftNode<D>,
        is_leader: bool,
        is_stopping: bool,
        now: Instant,
    ) {
        if !is_leader {
            self.down_since.clear();
            self.transfer_attempts.clear();
            self.blocked_reason = None;
            return;
        }
        if raft.has_pending_conf_change() || raft.is_transferring_leadership() {
            return;
        }
        if raft.machine().conf().is_joint() {
            // An earlier leader entered the joint configuration, so this one has to leave it.
            raft.leave_joint();
            return;
        }
        let nodes = self.node_health(raft.machine(), &raft.caught_up(), now);
        let plan = if is_stopping {
            let to = voters::successor(self.me, raft.machine().conf(), &nodes);
            to.map_or(VoterPlan::NoChange, VoterPlan::TransferLeadership)
        } else {
            let replicas = raft.machine().placement.replicas();
            voters::next_step(self.me, raft.machine().conf(), &nodes, replicas, self.replace_after)
        };
        let blocked_reason = match &plan {
            VoterPlan::Wait(reason) => Some(reason.clone()),
            _ => None,
        };
        if blocked_reason.is_some() && blocked_reason != self.blocked_reason {
            tracing::warn!(reason = blocked_reason.as_deref(), "cannot change the voters yet");
        }
        self.blocked_reason = blocked_reason;
        match plan {
            VoterPlan::NoChange | VoterPlan::Wait(_) => {}
            VoterPlan::Change(changes) => {
                let taken = raft.change_voters(&changes);
                tracing::info!(?changes, taken, "proposing a Raft configuration change");
            }
            VoterPlan::TransferLeadership(to) => {
                tracing::info!(%to, "transferring leadership");
                *self.transfer_attempts.entry(to).or_default() += 1;
                raft.transfer_leadership(to);
            }
        }
    }

    fn node_health(
        &mut self,
        machine: &StateMachine,
        caught_up: &[NodeId],
        now: Instant,
    ) -> VoterHealthMap {
        let mut nodes = machine.node_health();
        self.down_since.retain(|id, _| nodes.get(id).is_some_and(|node| !node.live));
        for (id, node) in &mut nodes {
            node.caught_up = caught_up.contains(id);
            node.transfer_attempts = self.transfer_attempts.get(id).copied().unwrap_or_default();
            if !node.live {
                let since = *self.down_since.entry(*id).or_insert(now);
                node.downtime = now.saturating_duration_since(since);
            }
        }
        nodes
    }
}
